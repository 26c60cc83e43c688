//! The settings by which Kafka's file says that a broker is not alone. They become `cluster.join`, or the file is refused. Pure.
//!
//! | the file names | the node |
//! |---|---|
//! | several controllers, and is one of them | joins them, on its controller's listener |
//! | controllers, and is a broker only; or ZooKeeper and several replicas | is refused, because the file does not name the other brokers |
//! | one controller, or only ZooKeeper | runs alone, with a warning unless it is that controller |
//!
//! `cluster.join` overrides all of them.

use super::file::FileValue;
use super::listener::{self, ListenerSettings};
use super::{ConfigBuilder, HostPort, Settings, Source, Value};

const VOTERS: &str = "controller.quorum.voters";
const SERVERS: &str = "controller.quorum.bootstrap.servers";
const ZOOKEEPER: &str = "zookeeper.connect";
const ROLES: &str = "process.roles";
const KEYS: [&str; 4] = [VOTERS, SERVERS, ZOOKEEPER, ROLES];
const ADD_JOIN: &str = "add cluster.join=HOST1,HOST2,HOST3 with the hosts of the brokers to the file of each";

/// The last value of each of these settings, with its source.
#[derive(Debug, Default)]
pub(super) struct KafkaQuorum([Option<(String, Source)>; KEYS.len()]);

impl KafkaQuorum {
    /// Keeps a setting if it is one of these.
    pub(super) fn note(&mut self, name: &str, value: &FileValue, source: &Source) {
        if let Some(index) = KEYS.iter().position(|key| *key == name) {
            self.0[index] = Some((value.text(), source.clone())).filter(|(text, _)| !text.trim().is_empty());
        }
    }
}

/// The setting that was probably meant by an unknown name with several addresses. Without it each node would run alone.
pub(super) fn misspelled(name: &str, value: &FileValue) -> Option<String> {
    let meant = coreline_text::nearest::nearest(name, [VOTERS, SERVERS].into_iter())?;
    (meant != name && value.text().contains(',')).then(|| meant.to_owned())
}

impl ConfigBuilder {
    /// Applies the table above. Returns the warning.
    pub(super) fn follow_kafka_quorum(&mut self) -> Option<String> {
        let [voters, servers, zookeeper, roles] = std::mem::take(&mut self.kafka_quorum).0;
        let (key, (text, source)) = KEYS.into_iter().zip([voters, servers, zookeeper]).find_map(|(key, set)| Some((key, set?)))?;
        let settings = Settings::from_values(&self.entries.iter().map(|entry| entry.value.clone()).collect::<Vec<Value>>());
        if settings.cluster_join.is_some() {
            return None;
        }
        match decide(key, &text, roles.is_none_or(|(roles, _)| roles.contains("controller")), &settings) {
            Ok(Meaning::Alone) => {}
            Ok(Meaning::PerhapsAlone) => {
                return Some(format!("{source}: {key}: this node runs alone; if it is one of several, {ADD_JOIN}"));
            }
            Ok(Meaning::Cluster(lines)) => {
                self.passed_over.retain(|(_, name, _)| name != key);
                lines.into_iter().for_each(|(name, value)| self.apply(name, &FileValue::Plain(value), source.clone(), false));
            }
            Err(reason) => self.problem(source.to_string(), key, reason),
        }
        None
    }
}

enum Meaning {
    Alone,
    PerhapsAlone,
    /// The settings that say the same.
    Cluster(Vec<(&'static str, String)>),
}

fn decide(key: &str, text: &str, is_controller: bool, settings: &Settings) -> Result<Meaning, String> {
    let apart =
        || format!("does not name the other brokers, so each would be a cluster of its own: {ADD_JOIN}, or remove this line to run alone");
    if key == ZOOKEEPER {
        let copies = [settings.default_replication_factor, settings.offsets_topic_replication_factor.into(), settings.min_insync_replicas];
        return if copies.into_iter().any(|count| count > 1) { Err(apart()) } else { Ok(Meaning::PerhapsAlone) };
    } else if !is_controller {
        return Err(apart());
    }
    let controllers = match controllers(text) {
        Err(_) if !text.contains(',') => return Ok(Meaning::PerhapsAlone),
        parsed => parsed?,
    };
    let written = ListenerSettings { controllers: settings.controller_listener_names.as_deref(), ..ListenerSettings::default() };
    let bound = written.of_controller(&settings.listeners);
    let as_voter = controllers.iter().find(|(id, _)| *id == Some(settings.node_id)).map(|(_, address)| address.clone());
    let reached = as_voter.or_else(|| written.of_controller(settings.advertised_listeners.as_deref()?));
    if controllers.len() < 2 {
        let is_own = |address: &HostPort| {
            let is_this_host = !address.is_public() || address.host == listener::host_name();
            reached.as_ref() == Some(address) || bound.as_ref().is_none_or(|own| own == address || is_this_host && own.port == address.port)
        };
        return Ok(if controllers.iter().all(|(_, address)| is_own(address)) { Meaning::Alone } else { Meaning::PerhapsAlone });
    }
    let mut lines = vec![("cluster.join", controllers.iter().map(|(_, address)| address.to_string()).collect::<Vec<_>>().join(","))];
    if settings.cluster_listen.is_none() {
        lines.extend(bound.as_ref().or(reached.as_ref()).map(|address| ("cluster.listen", address.to_string())));
    }
    lines.extend(reached.filter(|_| settings.cluster_advertise.is_none()).map(|address| ("cluster.advertise", address.to_string())));
    Ok(Meaning::Cluster(lines))
}

/// Reads `[ID@]HOST:PORT,...`. The result is sorted, because all nodes must agree on the first one, and Kafka's files need not.
fn controllers(text: &str) -> Result<Vec<(Option<i32>, HostPort)>, String> {
    let parse = |item: &str| {
        let (id, address) = item.split_once('@').map_or((None, item), |(id, address)| (Some(id), address));
        let id = id.map(str::parse).transpose().map_err(|_| format!("expected ID@HOST:PORT, found {item:?}"))?;
        let address = address.split_once("://").map_or(address, |(_, address)| address);
        Ok((id, address.parse::<HostPort>().map_err(|why| format!("{why}, found {item:?}"))?))
    };
    let mut all = text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(parse).collect::<Result<Vec<_>, String>>()?;
    all.sort_by_key(|(id, address)| (*id, address.to_string()));
    all.dedup();
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn meaning(lines: &str) -> String {
        let mut builder = ConfigBuilder::new();
        builder.file("server.properties", &format!("node.id=2\nlisteners=PLAINTEXT://b:9092,CONTROLLER://:7\n{lines}"));
        match builder.finish() {
            Ok(config) if config.is_clustered() => {
                let reached = config.cluster_address(([0, 0, 0, 0], 7).into());
                format!("joins {} on {} as {reached}", config.join_addresses().join(","), config.cluster_bind_address())
            }
            Ok(config) if config.notes().iter().any(|note| note.contains(ADD_JOIN)) => "warns".to_owned(),
            Ok(_) => "is silent".to_owned(),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn the_file_of_a_cluster_never_runs_alone_without_a_word() {
        for (lines, expected) in [
            ("controller.quorum.voters=3@c:7, 1@[::2]:7,2@nat:8,", "joins [::2]:7,nat:8,c:7 on 0.0.0.0:7 as nat:8"),
            ("controller.quorum.voters=\ncontroller.quorum.bootstrap.servers=c:7,b:7,a:7", "joins a:7,b:7,c:7 on 0.0.0.0:7 as b:7"),
            ("controller.quorum.voters=1@a:7,2@b:7\ncluster.join=x,b", "joins x:9093,b:9093 on b:9093"),
            ("controller.quorum.voters=2@kafka:7", "is silent"),
            ("controller.quorum.bootstrap.servers=localhost:7", "is silent"),
            ("controller.quorum.bootstrap.servers=elsewhere:7", "warns"),
            ("controller.quorum.voter=1@a:7,2@b:7", "did you mean controller.quorum.voters?"),
            ("controller.quorum.bootstrap.server=a:7,b:7", "did you mean controller.quorum.bootstrap.servers?"),
            ("zookeeper.connect=z:2181", "warns"),
            ("zookeeper.connect=z:2181\nmin.insync.replicas=2", ":3: zookeeper.connect: does not name the other brokers"),
            ("process.roles=broker\ncontroller.quorum.voters=9@k:7", ADD_JOIN),
            ("controller.quorum.voters=1@a:7,b@b:7", "expected ID@HOST:PORT, found \"b@b:7\""),
            ("controller.quorum.voters=1@a:7,2@b:7\nlistener.security.protocol.map=CONTROLLER:SSL", "would let anybody in"),
        ] {
            assert!(meaning(lines).contains(expected), "{lines}: {}", meaning(lines));
        }
    }
}
