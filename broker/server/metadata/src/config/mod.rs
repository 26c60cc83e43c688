//! Configuration: the declared keys, their values with the source of each, and the typed settings that the broker reads.
//!
//! Static settings come from the defaults, a file (TOML or Kafka's `server.properties`), `--set` and dedicated flags; each source overrides
//! the ones before it, and [`Config`] remembers which one applied. Topic settings and some broker settings are dynamic: their values are
//! records of the metadata log and override static ones (`topic.rs`). All keys are declared in `broker_keys/`, `topic_keys.rs` and
//! `resource_keys.rs`.
//!
//! Only [`Config::load`] does I/O: it reads the file, and those that placeholders name.

pub mod agreement;
pub mod alter;
pub mod authorization;
pub mod balance;
pub mod broker_keys;
pub mod budget;
pub mod certificate_reload;
mod cluster;
mod console;
mod container;
pub mod describe;
pub mod durability;
pub mod effective;
mod empty;
mod environment;
pub mod exposure;
pub mod file;
pub mod group;
pub mod kafka_absent;
mod kafka_file;
mod kafka_quorum;
pub mod keeping;
pub mod kerberos;
pub mod key;
pub mod listener;
mod mistakes;
pub mod node_keys;
mod per_listener;
mod placeholders;
pub mod print;
mod problem;
pub mod promise;
pub mod registry;
pub mod reload;
pub mod resource;
pub mod resource_keys;
mod sasl;
pub mod shortening;
pub mod tiering;
pub mod topic;
pub mod topic_keys;
pub mod unapplied;
pub mod value;

use std::ops::Deref;
use std::path::{Path, PathBuf};

use coreline_text::providers::Providers;
use coreline_text::text_file::{self, TextError};
use coreline_wire::ids::BrokerId;

pub use broker_keys::{BROKER_KEYS, Settings};
pub use describe::DescribedConfig;
pub use environment::Environment;
use file::FileValue;
pub use key::{Applies, Key, Kind, Unit};
use listener::ListenerSettings;
pub use listener::{HostPort, Listener, Protocol};
use per_listener::ListenerEntry;
pub use problem::{ConfigError, Problem, Source};
pub use resource_keys::{CLIENT_METRICS_KEYS, ClientMetricsSettings, GROUP_KEYS, GroupSettings};
pub use topic::{ConfigMap, ConfigSource, Overrides, Resolved, Synonym};
pub use topic_keys::{TOPIC_KEYS, TopicSettings};
pub use value::Value;

/// A value and its source.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    /// The value, checked.
    pub value: Value,
    /// Its source.
    pub source: Source,
    /// The text as it was written, if a config provider has resolved it. It is printed instead of the value, which may be a secret.
    pub placeholder: Option<String>,
}

impl Entry {
    /// The value to print.
    pub fn shown(&self) -> Value {
        self.placeholder.clone().map_or_else(|| self.value.clone(), Value::Text)
    }
}

/// The static configuration of one process: immutable, shared by all shards. Dereferences to [`Settings`], for `config.num_partitions`.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    settings: Settings,
    /// What the settings of listeners come to.
    client_listeners: Vec<Listener>,
    /// The settings of each of them.
    listener_settings: Vec<Settings>,
    entries: Vec<Entry>,
    listener_entries: Vec<ListenerEntry>,
    providers: Providers,
    supplied: Vec<placeholders::Supplied>,
    notes: Vec<String>,
}

impl Deref for Config {
    type Target = Settings;

    fn deref(&self) -> &Settings {
        &self.settings
    }
}

impl Default for Config {
    /// All defaults.
    fn default() -> Config {
        ConfigBuilder::new().finish().expect("a test checks that the defaults are consistent")
    }
}

/// The paths in a value of `log.dirs`. Spaces count only in a single one.
fn directories(text: &str) -> Vec<PathBuf> {
    text.split(',').map(|dir| if dir == text { dir } else { dir.trim() }).filter(|dir| !dir.is_empty()).map(PathBuf::from).collect()
}

impl Config {
    /// Reads the file, if one is given, then applies `--set` pairs and flags (`(flag, key, value)`).
    pub fn load(file: Option<&Path>, sets: &[String], flags: &[(&'static str, &'static str, String)]) -> Result<Config, ConfigError> {
        Config::load_in(&Environment::default(), file, sets, flags)
    }

    /// The same with `KAFKA_*` variables, which override the file if they are taken.
    pub fn load_in(
        environment: &Environment,
        file: Option<&Path>,
        sets: &[String],
        flags: &[(&'static str, &'static str, String)],
    ) -> Result<Config, ConfigError> {
        let mut builder = ConfigBuilder::new();
        builder.providers.declare(environment.settings().chain(sets.iter().filter_map(|pair| pair.split_once('='))));
        if let Some(path) = file {
            let name = path.display().to_string();
            match text_file::read(path, FILE_BYTES_MAX) {
                // Starting with defaults would use another data directory, as if all data were lost. /dev/null is accepted as an empty
                // file.
                Ok(text) if text.trim().is_empty() && path.is_file() => {
                    let why = "is empty, perhaps because saving it failed; omit --config to start with the defaults";
                    builder.problem(name, "", why.into());
                }
                Ok(text) => builder.file(&name, &text),
                Err(TextError { line: Some(line), reason }) => builder.problem(format!("{name}:{line}"), "", reason),
                Err(TextError { line: None, reason }) => builder.problem(name, "", reason),
            }
        }
        builder.environment(environment);
        for pair in sets {
            builder.set(pair);
        }
        for (flag, key, value) in flags {
            builder.flag(flag, key, value);
        }
        builder.finish()
    }

    /// Defaults overridden by `KEY=VALUE` pairs; for tests.
    pub fn with(pairs: &[&str]) -> Result<Config, ConfigError> {
        let mut builder = ConfigBuilder::new();
        for pair in pairs {
            builder.set(pair);
        }
        builder.finish()
    }

    /// Every key with its value and source, in table order.
    pub fn entries(&self) -> impl Iterator<Item = (&'static Key, &Entry)> {
        BROKER_KEYS.iter().zip(&self.entries)
    }

    /// The same with the name of each setting, followed by the settings of single listeners.
    pub fn named_entries(&self) -> impl Iterator<Item = (String, &'static Key, &Entry)> {
        let own = self.listener_entries.iter().map(|own| (own.name(), own.key(), &own.entry));
        self.entries().map(|(key, entry)| (key.name.to_owned(), key, entry)).chain(own)
    }

    /// The entry of a broker key by name.
    pub fn entry(&self, name: &str) -> Option<(&'static Key, &Entry)> {
        let index = registry::broker_index(name)?;
        Some((&BROKER_KEYS[index], &self.entries[index]))
    }

    /// The settings that declare config providers, as lines of TOML. A printed file needs them for its placeholders.
    pub fn provider_lines(&self) -> String {
        let line = |(name, value): (&str, &str)| format!("{} = {}\n", serde_json::Value::from(name), serde_json::Value::from(value));
        self.providers.declarations().map(line).collect()
    }

    /// Warnings for the operator, such as settings without effect.
    pub fn notes(&self) -> &[String] {
        &self.notes
    }

    /// The data directory.
    pub fn data_dir(&self) -> PathBuf {
        self.data_dirs().into_iter().next().unwrap_or_default()
    }

    /// All data directories, of which [`Config::data_dir`] is the first.
    pub fn data_dirs(&self) -> Vec<PathBuf> {
        directories(&self.settings.log_dirs)
    }

    /// `node.id`.
    pub fn broker_id(&self) -> BrokerId {
        BrokerId::new(self.settings.node_id)
    }

    /// The listeners for clients, at least one, in the order of `listeners`.
    pub fn client_listeners(&self) -> &[Listener] {
        &self.client_listeners
    }

    /// Address of the admin listener.
    pub fn admin_listen(&self) -> HostPort {
        listener::parse_address(&self.settings.admin_listen).expect("checked when it was set")
    }

    /// How long a connection may be idle, milliseconds; a negative setting means for ever.
    pub fn idle_ms(&self) -> i64 {
        if self.settings.connections_max_idle_ms < 0 { i64::MAX } else { self.settings.connections_max_idle_ms }
    }

    /// Age at which a segment is rolled, in milliseconds: `log.roll.ms` or `log.roll.hours`.
    pub fn roll_ms(&self) -> i64 {
        self.settings.log_roll_ms.unwrap_or(i64::from(self.settings.log_roll_hours) * MS_PER_HOUR)
    }

    /// Largest jitter of that age, in milliseconds: `log.roll.jitter.ms` or `log.roll.jitter.hours`.
    pub(crate) fn roll_jitter_ms(&self) -> i64 {
        self.settings.log_roll_jitter_ms.unwrap_or(i64::from(self.settings.log_roll_jitter_hours) * MS_PER_HOUR)
    }

    /// Retention time in milliseconds, -1 for unlimited: the first of `log.retention.ms`, `.minutes`, `.hours` that is set.
    pub fn retention_ms(&self) -> i64 {
        let in_ms = |n: i32, ms: i64| if n < 0 { -1 } else { i64::from(n) * ms };
        match (self.settings.log_retention_ms, self.settings.log_retention_minutes) {
            (Some(ms), _) => ms.max(-1),
            (None, Some(minutes)) => in_ms(minutes, MS_PER_MINUTE),
            (None, None) => in_ms(self.settings.log_retention_hours, MS_PER_HOUR),
        }
    }
}

/// Largest configuration file.
const FILE_BYTES_MAX: usize = 4 << 20;
const MS_PER_MINUTE: i64 = 60_000;
const MS_PER_HOUR: i64 = 60 * MS_PER_MINUTE;

/// Collects values from their sources in order of precedence, and all errors.
#[derive(Debug)]
pub struct ConfigBuilder {
    entries: Vec<Entry>,
    listener_entries: Vec<ListenerEntry>,
    problems: Vec<Problem>,
    /// Settings without effect: place, name and reason.
    passed_over: Vec<(String, String, &'static str)>,
    /// Kafka's `security.inter.broker.protocol` is set to one with TLS or SASL.
    secures_brokers: bool,
    kafka_quorum: kafka_quorum::KafkaQuorum,
    providers: Providers,
    supplied: Vec<placeholders::Supplied>,
}

impl Default for ConfigBuilder {
    fn default() -> Self {
        ConfigBuilder::new()
    }
}

impl ConfigBuilder {
    /// All defaults.
    pub fn new() -> ConfigBuilder {
        let entries =
            BROKER_KEYS.iter().map(|key| Entry { value: key.default_value(), source: Source::Default, placeholder: None }).collect();
        ConfigBuilder {
            entries,
            listener_entries: Vec::new(),
            problems: Vec::new(),
            passed_over: Vec::new(),
            secures_brokers: false,
            kafka_quorum: Default::default(),
            providers: Providers::default(),
            supplied: Vec::new(),
        }
    }

    /// Adds an error.
    fn problem(&mut self, place: String, key: &str, reason: String) {
        self.problems.push(Problem { place, key: key.to_string(), reason });
    }

    /// Applies the text of a file; `name` is the path as given by the operator.
    pub fn file(&mut self, name: &str, text: &str) {
        let mut file = match file::read(name, text) {
            Ok(file) => file,
            Err((line, reason)) => return self.problem(format!("{name}:{line}"), "", reason),
        };
        if let Some(reason) = mistakes::wrong_file(&file) {
            return self.problem(name.to_owned(), "", reason);
        }
        for (line, key, reason) in kafka_file::translate(&mut file) {
            self.problem(format!("{name}:{line}"), &key, reason);
        }
        let mut own = Providers::default();
        own.declare(file.lines.iter().map(|line| (&line.key, line.value.text())));
        self.providers = own.overridden_by(&self.providers);
        for line in file.lines {
            let source = Source::File { path: name.to_string(), line: line.line };
            self.apply(&line.key, &line.value, source, file.is_properties);
            if let Some(first) = line.duplicate_of {
                self.problem(format!("{name}:{}", line.line), &line.key, format!("set twice, first on line {first}"));
            }
        }
    }

    /// Applies one `--set KEY=VALUE`.
    fn set(&mut self, pair: &str) {
        match pair.split_once('=') {
            Some((key, value)) => self.apply(key.trim(), &FileValue::Plain(value.to_owned()), Source::Set, false),
            None => self.problem("--set".into(), "", format!("expected KEY=VALUE, found {pair:?}")),
        }
    }

    /// Applies a dedicated flag for a key.
    fn flag(&mut self, flag: &'static str, key: &str, value: &str) {
        let Some(index) = registry::broker_index(key) else {
            return self.problem(flag.into(), "", format!("stands for the unknown key {key}"));
        };
        match BROKER_KEYS[index].parse(value) {
            _ if self.passes_over_empty(key, &FileValue::Plain(value.to_owned()), &Source::Flag(flag)) => {}
            Ok(value) => self.entries[index] = Entry { value, source: Source::Flag(flag), placeholder: None },
            Err(reason) => self.problem(flag.into(), "", format!("{reason}, found {:?}", value.trim())),
        }
    }

    /// With `strangers`, unknown names are ignored unless they look like typing errors.
    fn apply(&mut self, name: &str, value: &FileValue, source: Source, strangers: bool) {
        let name = registry::broker_alias(name);
        let written = value;
        let Some(value) = &self.resolved(name, value, &source) else { return };
        let placeholder = Some(written.text().to_string()).filter(|text| **text != *value.text());
        if self.passes_over_empty(name, value, &source) {
            return;
        }
        self.kafka_quorum.note(name, value, &source);
        let own = per_listener::split(name);
        if let Some(index) = own.as_ref().map(|(_, index)| *index).or_else(|| registry::broker_index(name)) {
            let key = &BROKER_KEYS[index];
            if key.is_sensitive() && source == Source::Set && !mistakes::is_store_password(key) {
                let why = "is a secret, which --set would show in the list of processes: write it into the file of --config";
                return self.problem(source.to_string(), name, why.into());
            }
            return match (value.to_value(key).map(Value::with_items_once), own) {
                (Err(reason), _) => {
                    let reason = placeholder.map_or(reason, |text| format!("{text} stands for no valid {}", key.kind));
                    self.problem(source.to_string(), name, reason)
                }
                (Ok(value), None) => self.entries[index] = Entry { value, source, placeholder },
                (Ok(value), Some((listener, _))) => {
                    let mechanism = per_listener::mechanism(name);
                    self.listener_entries.retain(|other| (&other.listener, other.index, other.mechanism) != (&listener, index, mechanism));
                    self.listener_entries.push(ListenerEntry { listener, index, mechanism, entry: Entry { value, source, placeholder } });
                }
            };
        }
        if let Some(meant) = mistakes::misspelled_security_key(name).or_else(|| kafka_quorum::misspelled(name, value)) {
            return self.problem(source.to_string(), name, format!("unknown key; did you mean {meant}?"));
        }
        if name == exposure::INTER_BROKER_PROTOCOL {
            self.secures_brokers = exposure::is_secured(&value.text());
        }
        let place = file_or_option(&source);
        match kafka_absent::find(name) {
            Some(absent) if absent.may_be(&value.text()) => self.passed_over.push((place, name.to_owned(), absent.why)),
            Some(absent) => {
                self.problem(source.to_string(), name, format!("has no effect here ({}): remove this line if that is enough", absent.why))
            }
            None if strangers && registry::nearest_broker_key(name).is_none() => {
                self.passed_over.push((place, name.to_owned(), "not a Kafka broker setting"));
            }
            None => self.problem(source.to_string(), name, registry::unknown_broker_key(name)),
        }
    }

    /// One sentence per place, with the names grouped by reason.
    fn notes(&self) -> Vec<String> {
        let mut places: Vec<(&str, Vec<(&str, Vec<&str>)>)> = Vec::new();
        for (place, name, why) in &self.passed_over {
            let at = places.iter().position(|(known, _)| known == place).unwrap_or_else(|| {
                places.push((place, Vec::new()));
                places.len() - 1
            });
            let reasons = &mut places[at].1;
            match reasons.iter_mut().find(|(known, _)| known == why) {
                Some((_, names)) => names.push(name),
                None => reasons.push((why, vec![name])),
            }
        }
        let sentence = |(place, reasons): (&str, Vec<(&str, Vec<&str>)>)| {
            let groups: Vec<String> = reasons.iter().map(|(why, names)| format!("{} ({why})", names.join(", "))).collect();
            format!("{place}: these settings have no effect here: {}", groups.join("; "))
        };
        places.into_iter().map(sentence).collect()
    }

    /// The listeners for clients; what is wrong with them is a problem, unless one of their settings could not be read in the first place.
    fn client_listeners(&mut self, settings: &Settings) -> Vec<Listener> {
        let unread = |problem: &Problem| problem.key.contains("listener") || ["--listen", "--advertise"].contains(&problem.place.as_str());
        if self.problems.iter().any(unread) {
            return Vec::new();
        }
        let written = ListenerSettings {
            listeners: &settings.listeners,
            advertised: settings.advertised_listeners.as_deref(),
            protocols: &settings.listener_security_protocol_map,
            controllers: settings.controller_listener_names.as_deref(),
            inter_broker: settings.inter_broker_listener_name.as_deref().filter(|name| !name.is_empty()),
        };
        written.resolve().unwrap_or_else(|(key, reason)| {
            self.problem(place_of(&self.entries, key), key, reason);
            Vec::new()
        })
    }

    /// The configuration, or all that is wrong with it.
    pub fn finish(self) -> Result<Config, ConfigError> {
        let supplied = self.supplied.clone();
        let mut checked = self.check();
        match &mut checked {
            Ok(config) => config.notes.iter_mut().for_each(|note| *note = placeholders::without_supplied(&supplied, "", note)),
            Err(ConfigError(all)) => {
                all.iter_mut().for_each(|one| one.reason = placeholders::without_supplied(&supplied, &one.key, &one.reason))
            }
        }
        checked
    }

    fn check(mut self) -> Result<Config, ConfigError> {
        self.derive_listeners();
        let runs_alone = self.follow_kafka_quorum();
        let values: Vec<Value> = self.entries.iter().map(|e| e.value.clone()).collect();
        let settings = Settings::from_values(&values);
        let all_read = self.problems.is_empty();
        let client_listeners = self.client_listeners(&settings);
        if !all_read {
            return Err(ConfigError(self.problems));
        }
        for own in self.listener_entries.iter().filter(|own| !client_listeners.iter().any(|listener| listener.name == own.listener)) {
            self.passed_over.push((file_or_option(&own.entry.source), own.name(), "no such listener for clients"));
        }
        let mut notes = self.notes();
        notes.extend(runs_alone);
        if settings.message_max_bytes > settings.socket_request_max_bytes {
            notes.push(format!(
                "message.max.bytes is {}, but requests are limited to socket.request.max.bytes, which is {}",
                settings.message_max_bytes, settings.socket_request_max_bytes
            ));
        }
        let (of_offsets, of_transactions) = (settings.offsets_topic_replication_factor, settings.transaction_state_log_replication_factor);
        let no_topics = "topics cannot be created without an explicit replication factor";
        let factors = [
            ("default.replication.factor", settings.default_replication_factor, no_topics),
            ("offsets.topic.replication.factor", of_offsets.into(), "consumer groups cannot work"),
            ("transaction.state.log.replication.factor", of_transactions.into(), "transactions cannot work"),
        ];
        for (name, factor, harm) in factors.into_iter().filter(|(_, factor, _)| *factor > 1 && settings.cluster_join.is_none()) {
            notes.push(format!("{name} is {factor}, but the cluster has one node: {harm}; set it to 1"));
        }
        if client_listeners.iter().any(Listener::advertises_host_name) {
            let name = listener::host_name();
            notes.push(format!(
                "clients are told to connect to {name}, this host's name; set advertised.listeners (--advertise) to change it"
            ));
        }
        if settings.ssl_keystore_location.is_some() && !client_listeners.iter().any(|listener| listener.protocol.is_tls()) {
            notes.push("ssl.keystore.location is set, but no listener has the protocol SSL or SASL_SSL: nothing is encrypted".into());
        }
        let listener_settings = per_listener::settings(&client_listeners, &values, &self.listener_entries);
        let (entries, listener_entries) = (std::mem::take(&mut self.entries), std::mem::take(&mut self.listener_entries));
        let (providers, supplied) = (std::mem::take(&mut self.providers), std::mem::take(&mut self.supplied));
        let mut config = Config { settings, client_listeners, listener_settings, entries, listener_entries, providers, supplied, notes };
        config.offer_kerberos_by_default();
        config.notes.extend(sasl::notes(&config).into_iter().chain(kerberos::notes(&config)));
        config.notes.extend(mistakes::shown_passwords(&config).into_iter().chain(exposure::note(&config)));
        config.notes.extend(exposure::client_auth_notes(&config));
        relations(&config).into_iter().for_each(|(key, reason)| self.problem(place_of(&config.entries, key), key, reason));
        self.problems.extend(mistakes::unknown_listeners(&config));
        if let Some((key, reason)) = exposure::check_between_nodes(&config, self.secures_brokers) {
            self.problem(place_of(&config.entries, key), key, reason);
        }
        if self.problems.is_empty() { Ok(config) } else { Err(ConfigError(self.problems)) }
    }
}

/// A source without its line.
fn file_or_option(source: &Source) -> String {
    match source {
        Source::File { path, .. } => path.clone(),
        Source::Variable(_) => environment::PLACE.to_owned(),
        _ => source.to_string(),
    }
}

/// Where a key was set; nothing for a default.
fn place_of(entries: &[Entry], key: &str) -> String {
    match registry::broker_index(key).map(|index| &entries[index].source) {
        None | Some(Source::Default) => String::new(),
        Some(source) => source.to_string(),
    }
}

/// Checks that values fit together.
fn relations(config: &Config) -> Vec<(&'static str, String)> {
    let mut found = Vec::new();
    if config.group_min_session_timeout_ms > config.group_max_session_timeout_ms {
        let reason = format!("must not exceed group.max.session.timeout.ms, which is {}", config.group_max_session_timeout_ms);
        found.push(("group.min.session.timeout.ms", reason));
    }
    found.extend(group::contradictions(config));
    if config.max_connections_per_ip <= 0 && config.max_connections_per_ip_overrides.is_empty() {
        let reason = "can be 0 only if max.connections.per.ip.overrides is set: otherwise no client could connect";
        found.push(("max.connections.per.ip", reason.into()));
    }
    found.extend(cluster::contradictions(config));
    if config.journal_max_bytes < 3 * config.journal_file_bytes {
        let reason = format!("must be at least three times journal.file.bytes, which is {}", config.journal_file_bytes);
        found.push(("journal.max.bytes", reason));
    }
    found.extend(exposure::check(config));
    found
}

#[cfg(test)]
mod kafka_file_tests;
#[cfg(test)]
mod kafka_listing;
pub mod live;
#[cfg(test)]
mod tests;
