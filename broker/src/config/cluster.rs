//! The settings that make a node part of a cluster: whom it asks, and where it is reached. Pure, but for the host's name.

use std::net::SocketAddr;

use coreline_wire::ids::BrokerId;

use super::{Config, HostPort, Source, Value, registry};

/// The port between nodes if an address has none.
const PORT: u16 = 9093;

impl Config {
    /// True if this node is started as part of a cluster.
    pub fn is_clustered(&self) -> bool {
        self.cluster_join.is_some()
    }

    /// The addresses of `cluster.join`, each with its port; none for a node that runs alone.
    pub fn join_addresses(&self) -> Vec<String> {
        let addresses = self.cluster_join.iter().flatten().filter_map(|text| with_port(text).ok());
        addresses.map(|address| address.to_string()).collect()
    }

    /// The address of the port between nodes.
    pub fn cluster_bind_address(&self) -> HostPort {
        let set = self.cluster_listen.as_deref().and_then(|text| with_port(text).ok());
        set.unwrap_or_else(|| HostPort { port: PORT, ..self.client_listeners()[0].bind_address() })
    }

    /// Where other nodes reach this one, once the port is bound.
    pub fn cluster_address(&self, bound: SocketAddr) -> HostPort {
        let set = self.cluster_advertise.as_deref().and_then(|text| with_port(text).ok());
        let mut address = set.unwrap_or_else(|| HostPort { port: 0, ..self.cluster_bind_address() });
        if address.is_wildcard() {
            let for_clients = self.client_listeners().iter().find_map(|listener| listener.advertised(bound));
            address.host = for_clients.map_or_else(super::listener::host_name, |address| address.host);
        }
        if address.port == 0 {
            address.port = bound.port();
        }
        address
    }

    /// `node.id` if it is set. Otherwise a cluster chooses it.
    pub fn chosen_node_id(&self) -> Option<BrokerId> {
        self.entry("node.id").filter(|(_, entry)| entry.source != Source::Default).map(|_| self.broker_id())
    }

    /// The same configuration with the id that the cluster gave this node in place of the default.
    pub fn with_node_id(&self, id: BrokerId) -> Config {
        let mut config = self.clone();
        if let (None, Some(index)) = (self.chosen_node_id(), registry::broker_index("node.id")) {
            config.entries[index].value = Value::Int(id.get().into());
            config.settings.node_id = id.get();
        }
        config
    }
}

/// Reads `HOST` or `HOST:PORT`.
fn with_port(text: &str) -> Result<HostPort, String> {
    if text.contains(':') && !text.ends_with(']') { text.parse() } else { format!("{text}:{PORT}").parse() }
}

pub(super) fn check_address(text: &str) -> Result<(), String> {
    with_port(text).map(drop)
}

pub(super) fn check_addresses(text: &str) -> Result<(), String> {
    text.split(',').try_for_each(|text| check_address(text.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_follow_from_the_listener_for_clients() {
        let bound = SocketAddr::from(([0, 0, 0, 0], 7));
        for (pairs, binds, advertises) in [
            (&["listeners=n1:9092"][..], "n1:9093", "n1:7"),
            (&["listeners=0.0.0.0:9092", "advertised.listeners=n2:9092"], "0.0.0.0:9093", "n2:7"),
            (&["cluster.listen=[::1]:0"], "[::1]:0", "[::1]:7"),
            (&["cluster.listen=10.0.0.1", "cluster.advertise=n3"], "10.0.0.1:9093", "n3:9093"),
        ] {
            let config = Config::with(&[pairs, &["cluster.join=a, b:1,[::1]"]].concat()).expect("valid");
            assert_eq!(config.join_addresses(), ["a:9093", "b:1", "[::1]:9093"]);
            assert_eq!(config.cluster_bind_address().to_string(), binds);
            assert_eq!(config.cluster_address(bound).to_string(), advertises);
        }
        for wrong in ["cluster.join=", "cluster.join=a:b", "cluster.listen=a:1"] {
            assert!(Config::with(&[wrong]).is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_id_from_the_cluster_survives_a_reload() {
        let given = Config::with(&["cluster.join=a"]).expect("valid");
        let running = given.with_node_id(BrokerId::new(3));
        let reloaded = running.reloaded(&given.with_node_id(BrokerId::new(3)));
        assert_eq!((reloaded.config.node_id, reloaded.waiting.len(), running.chosen_node_id()), (3, 0, None));
    }
}
