//! Settings of producers and consumers, under the names of Kafka's Java clients or of librdkafka, as keys of a scenario.
//!
//! Each setting is used, refused as malformed, or listed as not used. The list never has a value, which might be a secret.

use std::collections::BTreeMap;
use std::path::Path;

use coreline_client::access::Protection;
use coreline_text::properties;
use coreline_text::providers::Providers;

use super::import::{Import, Named};
use super::parse::read_text;
use super::reader::Scalar;

const FOR_OTHER_TARGET: &str = "this is only used for a target HOST:PORT without a file of its own";

/// The clients that a setting is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Both,
    Producer,
    Consumer,
}

/// A setting of a file.
#[derive(Clone)]
pub(super) struct Setting {
    pub(super) name: String,
    pub(super) value: String,
    /// File, line and name.
    pub(super) place: String,
    pub(super) side: Side,
}

/// What the value of a setting is.
#[derive(Clone, Copy)]
enum Kind {
    Number,
    Flag,
    /// Each word with the scenario's word for it.
    Word(&'static [(&'static str, &'static str)]),
    /// A number of which only counts whether it is 0.
    Retries,
}

/// A setting that has a key.
struct Rule {
    names: &'static [&'static str],
    /// Below `producers` or `consumers.NAME`.
    key: &'static str,
    kind: Kind,
    example: &'static str,
}

const fn rule(names: &'static [&'static str], key: &'static str, kind: Kind, example: &'static str) -> Rule {
    Rule { names, key, kind, example }
}

const ACKS: Kind = Kind::Word(&[("all", "all"), ("-1", "all"), ("1", "1"), ("0", "0")]);
const CODEC: Kind =
    Kind::Word(&[("none", "none"), ("gzip", "gzip"), ("snappy", "snappy"), ("lz4", "lz4"), ("zstd", "zstd"), ("inherit", "none")]);
const ISOLATION: Kind = Kind::Word(&[("read_committed", "read_committed"), ("read_uncommitted", "read_uncommitted")]);
const PROTOCOL: Kind = Kind::Word(&[("classic", "classic"), ("consumer", "consumer")]);
const START: Kind = Kind::Word(&[
    ("earliest", "start"),
    ("smallest", "start"),
    ("beginning", "start"),
    ("latest", "end"),
    ("largest", "end"),
    ("end", "end"),
]);

const OF_PRODUCERS: &[Rule] = &[
    rule(&["acks", "request.required.acks"], "acks", ACKS, "all"),
    rule(&["linger.ms", "queue.buffering.max.ms"], "linger_ms", Kind::Number, "5"),
    rule(&["batch.size"], "batch_bytes", Kind::Number, "16384"),
    rule(&["compression.type", "compression.codec"], "compression", CODEC, "lz4"),
    rule(&["enable.idempotence"], "idempotent", Kind::Flag, "true"),
    rule(&["max.in.flight.requests.per.connection", "max.in.flight"], "in_flight", Kind::Number, "5"),
    rule(&["retries", "message.send.max.retries"], "retries", Kind::Retries, "3"),
    rule(&["request.timeout.ms"], "request_timeout_ms", Kind::Number, "30000"),
    rule(&["delivery.timeout.ms", "message.timeout.ms"], "delivery_timeout_ms", Kind::Number, "120000"),
    rule(&["buffer.memory"], "buffer_bytes", Kind::Number, "33554432"),
    rule(&["transaction.timeout.ms"], "transaction_timeout_ms", Kind::Number, "60000"),
];

const OF_CONSUMERS: &[Rule] = &[
    rule(&["fetch.min.bytes"], "min_bytes", Kind::Number, "1"),
    rule(&["fetch.max.wait.ms", "fetch.wait.max.ms"], "max_wait_ms", Kind::Number, "500"),
    rule(&["fetch.max.bytes"], "max_bytes", Kind::Number, "52428800"),
    rule(&["max.partition.fetch.bytes", "fetch.message.max.bytes"], "partition_max_bytes", Kind::Number, "1048576"),
    rule(&["isolation.level"], "isolation", ISOLATION, "read_committed"),
    rule(&["group.protocol"], "protocol", PROTOCOL, "consumer"),
    rule(&["session.timeout.ms"], "session_timeout_ms", Kind::Number, "45000"),
    rule(&[COMMIT_INTERVAL], "commit_ms", Kind::Number, "5000"),
];
const OFFSET_RESET: Rule = rule(&["auto.offset.reset"], "from", START, "earliest");
const AUTO_COMMIT: Rule = rule(&["enable.auto.commit"], "commit_ms", Kind::Flag, "false");
pub(super) const BROKERS: [&str; 2] = ["bootstrap.servers", "metadata.broker.list"];

/// Their value as the clients read it: `SASL_SSL://host` is `host:9092`. A wrong list is refused where it is used.
pub(crate) fn brokers_of_file(list: &str) -> String {
    let bare = Vec::from_iter(list.split(',').filter_map(|one| one.rsplit("://").next())).join(",");
    coreline_client::address::parse_list(&bare).map_or(bare, |all| all.join(","))
}
const COMMIT_INTERVAL: &str = "auto.commit.interval.ms";
const COMMIT_MS_DEFAULT: i64 = 5_000;
/// The smallest `producers.batch_bytes`, which like any smaller `batch.size` holds one record.
const BATCH_BYTES_MIN: i64 = 128;

/// The settings in a text; `line_of` turns a line of the text into one of the file.
pub(super) fn parse(text: &str, file: &str, side: Side, line_of: impl Fn(usize) -> usize) -> Result<Vec<Setting>, String> {
    let all = properties::parse(text).map_err(|(line, why)| format!("{file}:{}: {why}", line_of(line)))?;
    let setting = |own: properties::Property| Setting {
        place: format!("{file}:{}: {}", line_of(own.line), own.key),
        name: own.key,
        value: own.value,
        side,
    };
    Ok(all.into_iter().map(setting).collect())
}

/// Replaces the placeholders in the settings of one file. Those in a setting that is not used may be for another program.
pub(super) fn resolve(mut settings: Vec<Setting>) -> Result<Vec<Setting>, String> {
    let mut providers = Providers::default();
    providers.declare(settings.extract_if(.., |setting| Providers::takes(&setting.name)).map(|setting| (setting.name, setting.value)));
    for setting in &mut settings {
        match providers.resolve(&setting.name, &setting.value) {
            Ok(value) => setting.value = value,
            Err(why) if Protection::takes(&setting.name) || BROKERS.contains(&setting.name.as_str()) => {
                return Err(format!("{}: {why}", setting.place));
            }
            Err(_) => {}
        }
    }
    Ok(settings)
}

/// The settings of `-F`.
pub(super) fn read(path: &Path, import: &mut Import) -> Result<Vec<Setting>, String> {
    let file = path.display().to_string();
    if std::fs::metadata(path).is_ok_and(|meta| !meta.is_file() && !meta.is_dir()) {
        import.skip(&file, "a pipe can be read only once, so only its settings of TLS and SASL are used");
        return Ok(Vec::new());
    }
    parse(&read_text(path).map_err(|why| format!("{file}: {why}"))?, &file, Side::Both, |line| line).and_then(resolve)
}

/// The settings of a driver, then those of `-F`. TLS and SASL come from one file, so that no password goes with another file's user.
pub(super) fn join(mut of_driver: Vec<Setting>, of_properties: Vec<Setting>, import: &mut Import) -> Vec<Setting> {
    if of_properties.iter().any(|setting| Protection::takes(&setting.name)) {
        for setting in of_driver.extract_if(.., |setting| Protection::takes(&setting.name)) {
            import.skip(&setting.place, "-F has its own settings of TLS and SASL");
        }
    }
    of_driver.extend(of_properties);
    of_driver
}

/// What decides beside the settings.
pub(super) struct Surroundings<'a> {
    /// The keys of the command line.
    pub(super) changes: &'a BTreeMap<String, String>,
    pub(super) target: Named,
}

/// Turns settings into keys; a later setting overrides an earlier one.
pub(super) fn apply(settings: &[Setting], around: &Surroundings<'_>, import: &mut Import) -> Result<(), String> {
    let mut applier = Applier { settings, around, import };
    let mut for_other_target = Vec::new();
    for setting in settings {
        match applier.take(setting)? {
            Some(why) if why == FOR_OTHER_TARGET => for_other_target.push(&setting.place),
            Some(why) => applier.import.skip(&setting.place, why),
            None => {}
        }
    }
    // TLS and SASL take many settings, which would bury the other lines.
    match for_other_target[..] {
        [] => {}
        [place] => applier.import.skip(place, FOR_OTHER_TARGET),
        [first, ref others @ ..] => applier.import.skip(&format!("{first} and {} more", others.len()), FOR_OTHER_TARGET),
    }
    applier.settle_idempotence();
    Ok(())
}

struct Applier<'a> {
    settings: &'a [Setting],
    around: &'a Surroundings<'a>,
    import: &'a mut Import,
}

impl Applier<'_> {
    /// Returns why the setting is not used, if it is not.
    fn take(&mut self, setting: &Setting) -> Result<Option<String>, String> {
        let name = setting.name.to_ascii_lowercase();
        // librdkafka has this prefix for the settings of topics.
        let name = name.strip_prefix("topic.").unwrap_or(&name);
        let why_not = |why: &str| Ok(Some(why.to_owned()));
        let has_brokers = || self.settings.iter().any(|other| BROKERS.contains(&other.name.as_str()));
        let reaches_target = self.around.target == Named::Address || self.around.target == Named::Nothing && has_brokers();
        let is_for_tool = self.value_of("tool.program").is_some_and(|program| program != "none");
        if !reaches_target && (is_for_tool || Protection::takes(name)) {
            return why_not(FOR_OTHER_TARGET);
        }
        if Protection::takes(name) {
            return Ok(None);
        }
        if setting.value.is_empty() {
            return why_not("it has no value");
        }
        let of_producers = OF_PRODUCERS.iter().find(|rule| rule.names.contains(&name));
        let of_consumers = OF_CONSUMERS.iter().chain([&OFFSET_RESET, &AUTO_COMMIT]).find(|rule| rule.names.contains(&name));
        match (name, of_producers, of_consumers) {
            _ if BROKERS.contains(&name) && self.around.target != Named::Nothing => why_not("the command line names the target"),
            _ if BROKERS.contains(&name) => {
                self.import.brokers = Some(brokers_of_file(&setting.value));
                Ok(None)
            }
            // The stock client gets the whole file.
            _ if is_for_tool => Ok(None),
            (_, Some(_), _) if setting.side == Side::Consumer => why_not("the load tester has this setting only for producers"),
            (_, _, Some(_)) if setting.side == Side::Producer => why_not("it is a setting of consumers"),
            (_, Some(rule), _) => self.for_producers(setting, rule),
            (_, _, Some(rule)) => self.for_consumers(setting, rule),
            ("partitioner.class", ..)
                if setting.value.ends_with(".RoundRobinPartitioner")
                    && self.value_of("producers.partitioner").as_deref() != Some("keyed") =>
            {
                Ok(self.set("producers.partitioner", Scalar::Text("round-robin".to_owned()), setting))
            }
            ("transactional.id", ..) => why_not("a run has its own ids, and --set producers.transaction_records=N turns transactions on"),
            ("group.id" | "group.instance.id" | "client.id", ..) => why_not("a run has its own names, so that it disturbs no application"),
            _ => why_not("the load tester has no such setting"),
        }
    }

    /// The value that a key has or will get from the command line.
    fn value_of(&self, key: &str) -> Option<String> {
        self.around.changes.get(key).map(|value| value.to_ascii_lowercase()).or_else(|| self.import.text(key))
    }

    fn set(&mut self, key: &str, value: Scalar, setting: &Setting) -> Option<String> {
        if self.around.changes.contains_key(key) {
            return Some(format!("the command line sets {key}"));
        }
        let earlier = self.import.found.get(key).and_then(|found| found.place.clone());
        if let Some(earlier) = earlier.filter(|place| self.settings.iter().any(|other| other.place == *place && other.name == setting.name))
        {
            self.import.skip(&earlier, format!("{} overrides it", setting.place));
        }
        self.import.change(key, value, &setting.place);
        None
    }

    fn for_producers(&mut self, setting: &Setting, rule: &Rule) -> Result<Option<String>, String> {
        let key = format!("producers.{}", rule.key);
        let value = match rule.value(setting)? {
            Scalar::Int(bytes) if rule.key == "batch_bytes" => Scalar::Int(bytes.max(BATCH_BYTES_MIN)),
            value => value,
        };
        let is_on = |key: &str| self.value_of(key).is_some_and(|value| value != "0");
        if rule.key == "transaction_timeout_ms" && !is_on("producers.transaction_records") && !is_on("producers.transaction_ms") {
            return Ok(Some("the run has no transactions".to_owned()));
        }
        Ok(out_of_range(&key, &value).or_else(|| self.set(&key, value, setting)))
    }

    fn for_consumers(&mut self, setting: &Setting, rule: &Rule) -> Result<Option<String>, String> {
        let why_not = |why: &str| Ok(Some(why.to_owned()));
        let has = |name: &str, value: &str| {
            self.settings.iter().rfind(|other| other.name == name).is_some_and(|other| other.value.eq_ignore_ascii_case(value))
        };
        let value = match rule.value(setting) {
            _ if rule.key == "from" && !self.import.is_workload => return why_not("the scenario says where its consumers begin"),
            // The groups begin before the load, so new topics are empty either way.
            Ok(_) if rule.key == "from" && self.value_of("topic.existing").is_none() && !self.import.consumers().is_empty() => {
                return Ok(None);
            }
            Err(_) if rule.key == "from" => return why_not("consumers begin at the start or at the end"),
            Ok(Scalar::Bool(false)) if self.import.is_workload && !self.import.consumers().is_empty() => return Ok(None),
            Ok(Scalar::Bool(false)) => return why_not("the scenario says whether and how often its consumers commit"),
            Ok(Scalar::Bool(true)) if self.settings.iter().any(|other| other.name == COMMIT_INTERVAL) => return Ok(None),
            Ok(Scalar::Bool(true)) => Scalar::Int(COMMIT_MS_DEFAULT),
            Ok(_) if rule.key == "commit_ms" && has("enable.auto.commit", "false") => return why_not("enable.auto.commit is false"),
            Ok(_) if rule.key == "session_timeout_ms" && has("group.protocol", "consumer") => {
                return why_not("the server sets it for the new consumer protocol");
            }
            value => value?,
        };
        if let Some(why) = out_of_range(&format!("consumers.NAME.{}", rule.key), &value) {
            return Ok(Some(why));
        }
        let mut why = Some("the scenario has no consumers that it applies to".to_owned());
        for set in self.import.consumers() {
            let assignment = self.value_of(&format!("{set}.assignment"));
            let applies = match rule.key {
                "protocol" | "session_timeout_ms" | "commit_ms" => assignment.as_deref() == Some("group"),
                "isolation" | "partition_max_bytes" => assignment.as_deref() != Some("share"),
                _ => true,
            };
            let key = format!("{set}.{}", rule.key);
            let is_streams_own = set.starts_with("streams.") && self.import.found.get(&key).is_some_and(|found| found.place.is_none());
            if applies && !is_streams_own {
                let refused = self.set(&key, value.clone(), setting);
                why = why.and(refused);
            }
        }
        Ok(why)
    }

    /// As in the Java client, idempotence gives way to settings that exclude it, unless it was asked for. Then the scenario gives way.
    fn settle_idempotence(&mut self) {
        const KEY: &str = "producers.idempotent";
        let is_from_file = |key: &str| self.import.changed.iter().any(|changed| changed == key);
        let is_beyond_five = |value: String| value.parse::<u32>().is_ok_and(|in_flight| in_flight > 5);
        let obstacles = [
            ("producers.acks", self.value_of("producers.acks").is_some_and(|acks| acks != "all"), Scalar::Text("all".to_owned())),
            ("producers.in_flight", self.value_of("producers.in_flight").is_some_and(is_beyond_five), Scalar::Int(5)),
            ("producers.retries", self.value_of("producers.retries").is_some_and(|retries| retries == "false"), Scalar::Bool(true)),
        ];
        let mut changes = Vec::new();
        for (key, _, fitting) in obstacles.into_iter().filter(|(_, is_in_the_way, _)| *is_in_the_way) {
            // The command line overrides a file that asks for it. Without retries a producer may stay idempotent.
            let is_typed = self.around.changes.contains_key(key) && key != "producers.retries";
            if is_typed || is_from_file(key) && !is_from_file(KEY) {
                changes.push((KEY, Scalar::Bool(false), key));
            } else if !is_from_file(key) && is_from_file(KEY) && self.value_of(KEY).as_deref() == Some("true") {
                changes.push((key, fitting, KEY));
            }
        }
        for (key, value, cause) in changes.into_iter().filter(|(key, ..)| !self.around.changes.contains_key(*key)) {
            let place = self.import.found.get(cause).and_then(|found| found.place.clone()).unwrap_or(cause.to_owned());
            self.import.change(key, value, &place);
        }
    }
}

impl Rule {
    fn value(&self, setting: &Setting) -> Result<Scalar, String> {
        let text = setting.value.to_ascii_lowercase();
        let number = text.parse::<f64>().ok().filter(|number| (0.0..1e19).contains(number));
        let (value, wanted) = match self.kind {
            Kind::Number => {
                (number.map(|n| if n.fract() == 0.0 { Scalar::Int(n as i64) } else { Scalar::Float(n) }), "a number".to_owned())
            }
            Kind::Retries => (number.map(|retries| Scalar::Bool(retries > 0.0)), "a number".to_owned()),
            Kind::Flag => (text.parse().ok().map(Scalar::Bool), "true or false".to_owned()),
            Kind::Word(words) => {
                let own = words.iter().find(|(word, _)| *word == text).map(|(_, own)| Scalar::Text((*own).to_owned()));
                (own, format!("one of {}", words.iter().map(|(word, _)| *word).collect::<Vec<_>>().join(", ")))
            }
        };
        let comment = if setting.value.contains('#') { " (a comment needs a line of its own)" } else { "" };
        value.ok_or_else(|| {
            format!("{}: `{}` is not {wanted}{comment}; for example {}={}", setting.place, setting.value, setting.name, self.example)
        })
    }
}

/// A number that clients take and the load tester does not is no reason to refuse an application's file.
fn out_of_range(key: &str, value: &Scalar) -> Option<String> {
    let number: f64 = value.plain().parse().ok()?;
    let bounds = super::keys().into_iter().find(|doc| doc.key == key)?.bounds;
    let (low, high) = bounds.split_once(" to ")?;
    (!(low.parse().ok()?..=high.parse().ok()?).contains(&number)).then(|| format!("the load tester takes only {bounds}"))
}
