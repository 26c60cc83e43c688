//! `ClientConfig`: client settings under the names that Kafka's Java clients and librdkafka use, from `--command-config FILE` and `-X
//! NAME=VALUE`.
//!
//! Settings with an effect are listed in `USED`. Other settings of those clients are ignored, as the clients ignore each other's.
//! Those of TLS and SASL are collected for `security.rs`.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use coreline_text::nearest::nearest;
use coreline_text::properties;
use coreline_text::providers::Providers;
use coreline_text::text_file;

use crate::sasl;
use crate::security::{PROTOCOL, SecurityProperties};

/// Largest configuration file, in bytes.
const FILE_BYTES_MAX: usize = 1 << 20;

/// A file or a setting that cannot be used. The text names its place and the cause.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct BadSetting(pub String);

/// What a setting controls.
#[allow(missing_docs, reason = "`USED` has the names of each")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    Brokers,
    ClientId,
    /// Longest time for an operation, retries included.
    OperationTimeout,
    /// Longest wait for one response.
    RequestTimeout,
    Acks,
    Codec,
    CodecLevel,
    Linger,
    BatchBytes,
    BatchRecords,
    Idempotence,
    Partitioner,
    /// Where a group without committed offsets starts.
    Start,
    Group,
    Instance,
    Isolation,
    AutoCommit,
    CommitInterval,
    SessionTimeout,
    /// How long the other members wait for this one in a rebalance.
    RebalanceTimeout,
    FetchWait,
    /// The address of another schema registry. The keys after it are for that registry too.
    RegistryUrl,
    RegistryLogin,
    RegistryToken,
    RegistryTruststore,
    RegistryKeystore,
}

/// Settings that have an effect.
const USED: &[(&str, Key)] = &[
    ("bootstrap.servers", Key::Brokers),
    ("metadata.broker.list", Key::Brokers),
    ("client.id", Key::ClientId),
    ("default.api.timeout.ms", Key::OperationTimeout),
    ("delivery.timeout.ms", Key::OperationTimeout),
    ("message.timeout.ms", Key::OperationTimeout),
    ("request.timeout.ms", Key::RequestTimeout),
    ("socket.timeout.ms", Key::RequestTimeout),
    ("acks", Key::Acks),
    ("request.required.acks", Key::Acks),
    ("compression.type", Key::Codec),
    ("compression.codec", Key::Codec),
    ("compression.level", Key::CodecLevel),
    ("compression.gzip.level", Key::CodecLevel),
    ("compression.zstd.level", Key::CodecLevel),
    ("linger.ms", Key::Linger),
    ("queue.buffering.max.ms", Key::Linger),
    ("batch.size", Key::BatchBytes),
    ("batch.num.messages", Key::BatchRecords),
    ("enable.idempotence", Key::Idempotence),
    ("partitioner", Key::Partitioner),
    ("partitioner.class", Key::Partitioner),
    ("auto.offset.reset", Key::Start),
    ("group.id", Key::Group),
    ("group.instance.id", Key::Instance),
    ("isolation.level", Key::Isolation),
    ("enable.auto.commit", Key::AutoCommit),
    ("auto.commit.enable", Key::AutoCommit),
    ("auto.commit.interval.ms", Key::CommitInterval),
    ("session.timeout.ms", Key::SessionTimeout),
    ("max.poll.interval.ms", Key::RebalanceTimeout),
    ("fetch.max.wait.ms", Key::FetchWait),
    ("fetch.wait.max.ms", Key::FetchWait),
    ("schema.registry.url", Key::RegistryUrl),
    ("basic.auth.user.info", Key::RegistryLogin),
    ("schema.registry.basic.auth.user.info", Key::RegistryLogin),
    ("bearer.auth.token", Key::RegistryToken),
    ("schema.registry.ssl.truststore.location", Key::RegistryTruststore),
    ("schema.registry.ssl.ca.location", Key::RegistryTruststore),
    ("schema.registry.ssl.keystore.location", Key::RegistryKeystore),
];

/// Settings of Kafka's clients or librdkafka that have no effect here.
const UNUSED: &str = "\
allow.auto.create.topics api.version.fallback.ms api.version.request api.version.request.timeout.ms bootstrap.controllers broker.address.family \
broker.address.ttl broker.version.fallback buffer.memory builtin.features check.crcs client.dns.lookup client.rack compression.lz4.level \
connections.max.idle.ms consume.callback.max.messages coordinator.query.interval.ms debug delivery.report.only.error enable.auto.offset.store \
enable.gapless.guarantee enable.metrics.push enable.partition.eof enable.random.seed enabled_events exclude.internal.topics fetch.error.backoff.ms \
fetch.max.bytes fetch.message.max.bytes fetch.min.bytes fetch.queue.backoff.ms group.protocol group.protocol.type group.remote.assignor \
heartbeat.interval.ms interceptor.classes interceptors internal.termination.signal key.deserializer key.serializer log.connection.close log.queue \
log.thread.name log_level max.block.ms max.in.flight max.in.flight.requests.per.connection max.partition.fetch.bytes max.poll.records max.request.size \
message.copy.max.bytes message.max.bytes message.send.max.retries metadata.max.age.ms metadata.max.idle.ms metadata.recovery.rebootstrap.trigger.ms \
metadata.recovery.strategy metric.reporters metrics.num.samples metrics.recording.level metrics.sample.window.ms offset.store.method offset.store.path \
offset.store.sync.interval.ms partition.assignment.strategy partitioner.adaptive.partitioning.enable partitioner.availability.timeout.ms \
partitioner.ignore.keys plugin.library.paths produce.offset.report queue.buffering.backpressure.threshold queue.buffering.max.kbytes \
queue.buffering.max.messages queued.max.messages.kbytes queued.min.messages queuing.strategy receive.buffer.bytes receive.message.max.bytes \
reconnect.backoff.jitter.ms reconnect.backoff.max.ms reconnect.backoff.ms retries retry.backoff.max.ms retry.backoff.ms security.providers \
send.buffer.bytes share.acknowledgement.mode share.acquire.mode socket.blocking.max.ms socket.connection.setup.timeout.max.ms \
socket.connection.setup.timeout.ms socket.keepalive.enable socket.max.fails socket.nagle.disable socket.receive.buffer.bytes socket.send.buffer.bytes \
statistics.interval.ms sticky.partitioning.linger.ms topic.blacklist topic.metadata.propagation.max.ms topic.metadata.refresh.fast.cnt \
topic.metadata.refresh.fast.interval.ms topic.metadata.refresh.interval.ms topic.metadata.refresh.sparse transaction.timeout.ms \
transaction.two.phase.commit.enable transactional.id value.deserializer value.serializer \
basic.auth.credentials.source bearer.auth.credentials.source";

/// A value and where it was set.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Given {
    place: String,
    value: String,
    is_option: bool,
}

/// Settings of a client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientConfig(BTreeMap<Key, Given>, SecurityProperties, Vec<String>);

impl ClientConfig {
    /// Reads the file, then the options, which override it. Also returns a warning about unknown names in the file.
    pub fn read(file: Option<&Path>, options: &[String]) -> Result<(ClientConfig, Option<String>), BadSetting> {
        let mut config = ClientConfig::default();
        let mut note = None;
        let mut providers = Providers::default();
        providers.declare(options.iter().filter_map(|option| option.split_once('=')));
        if let Some(path) = file {
            let text = text_file::read(path, FILE_BYTES_MAX).map_err(|e| BadSetting(format!("{}: {e}", path.display())))?;
            note = config.take_file(&path.display().to_string(), &text, &mut providers).map_err(BadSetting)?;
        }
        let mut of_options = ClientConfig::default();
        for option in options {
            let (name, value) = option
                .split_once('=')
                .filter(|(name, _)| !name.trim().is_empty())
                .ok_or_else(|| BadSetting(format!("-X {option}: write NAME=VALUE, such as -X client.id=me")))?;
            let place = format!("-X {}", name.trim());
            let value = resolve(&providers, name.trim(), value.trim(), &place).map_err(BadSetting)?;
            of_options.set(name.trim(), &value, place).map_err(BadSetting)?;
        }
        config.0.extend(of_options.0.into_iter().map(|(key, given)| (key, Given { is_option: true, ..given })));
        sasl::forget_user(&mut config.1, &of_options.1);
        config.1.0.extend(of_options.1.0);
        Ok((config, note))
    }

    /// Reads the settings of a file. Unknown ones cause a warning, not an error: Java clients do the same, and other tools keep settings in
    /// the same file.
    fn take_file(&mut self, path: &str, text: &str, providers: &mut Providers) -> Result<Option<String>, String> {
        let all = properties::parse(text).map_err(|(line, why)| format!("{path}:{line}: {why}"))?;
        let mut own = Providers::default();
        own.declare(all.iter().map(|property| (&property.key, &property.value)));
        *providers = own.overridden_by(providers);
        let (mut unknown, mut unresolved) = (Vec::new(), Vec::new());
        for property in all {
            let place = format!("{path}:{}: {}", property.line, property.key);
            match resolve(providers, &property.key, &property.value, &place) {
                Ok(value) => {
                    let Err(why) = self.set(&property.key, &value, place.clone()) else { continue };
                    let name = property.key.to_ascii_lowercase().replace(['-', '_'], ".");
                    let names_brokers = name.ends_with("bootstrap.servers") || nearest(&name, known()) == Some("bootstrap.servers");
                    self.2.extend(names_brokers.then_some(place));
                    unknown.push(why);
                }
                Err(why) => unresolved.push(why),
            }
        }
        if !unresolved.is_empty() {
            return Err(unresolved.join("\n"));
        }
        Ok((!unknown.is_empty()).then(|| format!("settings without effect: {}", unknown.join("; "))))
    }

    fn set(&mut self, name: &str, value: &str, place: String) -> Result<(), String> {
        // librdkafka uses this prefix for topic settings.
        let bare = name.strip_prefix("topic.").filter(|bare| known().any(|k| k == *bare)).unwrap_or(name).to_ascii_lowercase();
        if let Some((_, key)) = USED.iter().find(|(used, _)| *used == bare) {
            // librdkafka's topics take the producer's codec with that word.
            if *key != Key::Codec || !value.eq_ignore_ascii_case("inherit") {
                self.0.insert(*key, Given { place, value: value.to_string(), is_option: false });
            }
            return Ok(());
        }
        if SecurityProperties::takes(&bare) {
            self.1.0.insert(bare, value.trim().to_string());
            return Ok(());
        }
        if known().any(|k| k == bare) || bare.ends_with("_cb") || Providers::takes(&bare) {
            return Ok(());
        }
        let near = nearest(&bare, known()).map_or(String::new(), |near| format!("; did you mean {near}?"));
        Err(format!("{place}: unknown client setting{near}"))
    }

    /// The settings of TLS and SASL.
    pub fn security(&self) -> &SecurityProperties {
        &self.1
    }

    /// The places of unknown settings that name brokers, such as those of MirrorMaker's clusters. The file is not meant for the default.
    pub fn other_brokers(&self) -> &[String] {
        &self.2
    }

    /// The value of a setting, if it is set.
    pub fn text(&self, key: Key) -> Option<&str> {
        self.0.get(&key).map(|given| given.value.as_str()).filter(|value| !value.is_empty())
    }

    /// The value of a setting that `-X` has given, and not the file.
    pub fn option(&self, key: Key) -> Option<&str> {
        self.text(key).filter(|_| self.0.get(&key).is_some_and(|given| given.is_option))
    }

    /// The parsed value of a setting; `wanted` describes the valid values.
    pub fn value<T>(&self, key: Key, wanted: &str, parse: impl FnOnce(&str) -> Option<T>) -> Result<Option<T>, BadSetting> {
        let Some(given) = self.0.get(&key).filter(|given| !given.value.is_empty()) else { return Ok(None) };
        parse(&given.value).map(Some).ok_or_else(|| BadSetting(format!("{}={} is not {wanted}", given.place, given.value)))
    }

    /// Milliseconds. librdkafka takes fractions.
    pub fn millis(&self, key: Key) -> Result<Option<Duration>, BadSetting> {
        self.value(key, "a number of milliseconds", |text| match text.parse() {
            Ok(ms) => Some(Duration::from_millis(ms)),
            Err(_) => Duration::try_from_secs_f64(text.parse::<f64>().ok()? / 1e3).ok(),
        })
    }

    /// A time that must be above zero.
    pub fn timeout(&self, key: Key) -> Result<Option<Duration>, BadSetting> {
        match (self.millis(key)?, self.0.get(&key)) {
            // To librdkafka that means no limit. A command keeps its own.
            (Some(Duration::ZERO), Some(given)) if key == Key::OperationTimeout && !given.is_option => Ok(None),
            (Some(time), Some(given)) if time < Duration::from_millis(1) => {
                Err(BadSetting(format!("{}={}: the timeout must be greater than zero", given.place, given.value)))
            }
            (time, _) => Ok(time),
        }
    }

    /// `true` or `false`, also as librdkafka abbreviates them.
    pub fn flag(&self, key: Key) -> Result<Option<bool>, BadSetting> {
        self.value(key, "true or false", |text| match &*text.to_ascii_lowercase() {
            "true" | "t" | "1" => Some(true),
            "false" | "f" | "0" => Some(false),
            _ => None,
        })
    }
}

/// The value without its placeholders. Those in a setting without effect may be for another program.
fn resolve(providers: &Providers, name: &str, value: &str, place: &str) -> Result<String, String> {
    let name = name.to_ascii_lowercase();
    match SecurityProperties::takes(&name) || USED.iter().any(|(used, _)| *used == name.trim_start_matches("topic.")) {
        true => providers.resolve(&name, value).map_err(|why| format!("{place}: {why}")),
        false => Ok(value.to_owned()),
    }
}

/// All setting names of all clients.
fn known() -> impl Iterator<Item = &'static str> {
    USED.iter().map(|(name, _)| *name).chain([PROTOCOL]).chain(UNUSED.split_ascii_whitespace())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str, options: &[&str]) -> Result<(ClientConfig, Option<String>), String> {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), text).expect("written");
        let options: Vec<String> = options.iter().map(|o| o.to_string()).collect();
        let plain = |text: &str| text.replace(&file.path().display().to_string(), "F");
        let read = ClientConfig::read(Some(file.path()), &options);
        read.map(|(config, note)| (config, note.map(|n| plain(&n)))).map_err(|e| plain(&e.0))
    }

    #[test]
    fn names_of_both_families_are_read_and_options_go_first() {
        let text = "\u{feff}bootstrap.servers=a:1\r\nkey.serializer=x.y.Z\r\nacks=1\r\nlinger.ms=7\r\n";
        let (config, note) = read(text, &["metadata.broker.list=b:2", "topic.request.required.acks=all"]).expect("read");
        assert_eq!((config.text(Key::Brokers), config.text(Key::Acks), note), (Some("b:2"), Some("all"), None));
        assert_eq!(config.millis(Key::Linger), Ok(Some(Duration::from_millis(7))));
        assert_eq!(config.flag(Key::Idempotence), Ok(None));
    }

    #[test]
    fn a_placeholder_is_never_taken_for_the_password() {
        let secrets = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(secrets.path(), "a=hunter2").expect("written");
        let line = format!("sasl.password=${{f:{}:a}}", secrets.path().display());
        let declared = "config.providers=f\nconfig.providers.f.class=org.apache.kafka.common.config.provider.FileConfigProvider\n";
        for read in [read(&format!("{line}\n{declared}interceptor.classes=${{other:a}}"), &[]), read(declared, &[&line])] {
            let (config, note) = read.expect("read");
            assert_eq!((config.security().get("sasl.password"), note), (Some("hunter2"), None));
        }
        assert!(read(&line, &[]).is_err_and(|why| why.starts_with("F:1: sasl.password: has a placeholder")));
    }

    #[test]
    fn what_is_unknown_or_wrong_is_named() {
        let note = read("# c\nboostrap.servers=a\n", &[]).expect("read").1.unwrap_or_default();
        assert_eq!(note, "settings without effect: F:2: boostrap.servers: unknown client setting; did you mean bootstrap.servers?");
        assert!(read("", &["ack=1"]).is_err_and(|e| e.starts_with("-X ack: unknown client setting") && e.ends_with("did you mean acks?")));
        assert!(read("", &["acks"]).is_err_and(|e| e.contains("write NAME=VALUE")));
        let (config, _) = read("security.protocol=SASL_SSL\n", &["security.protocol=plaintext", "linger.ms=soon"]).expect("read");
        assert_eq!(config.security().get(PROTOCOL), Some("plaintext"));
        assert_eq!(config.millis(Key::Linger), Err(BadSetting("-X linger.ms=soon is not a number of milliseconds".into())));
    }

    #[test]
    fn values_are_read_as_librdkafka_reads_them() {
        let text = "linger.ms=0.5\nmessage.timeout.ms=0\ncompression.type=lz4\ntopic.compression.codec=inherit\nenable.idempotence=1\n";
        let (config, _) = read(text, &["request.timeout.ms=0"]).expect("read");
        assert_eq!((config.millis(Key::Linger), config.timeout(Key::OperationTimeout)), (Ok(Some(Duration::from_micros(500))), Ok(None)));
        assert_eq!((config.text(Key::Codec), config.flag(Key::Idempotence)), (Some("lz4"), Ok(Some(true))));
        assert!(config.timeout(Key::RequestTimeout).is_err_and(|why| why.0.starts_with("-X request.timeout.ms=0: ")));
    }

    #[test]
    fn brokers_under_another_name_are_noticed() {
        let (config, _) =
            read("clusters=a\na.bootstrap.servers=a:1\nspring.kafka.bootstrap-servers=b\nboostrap.servers=c\n", &[]).expect("read");
        assert_eq!((config.text(Key::Brokers), config.other_brokers().len()), (None, 3));
    }
}
