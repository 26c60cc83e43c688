//! The settings that make a node part of a cluster: whom it asks, and where it is reached. Pure, but for the host's name.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use coreline_wire::ids::BrokerId;

use super::{Config, HostPort, Listener, Source, Value, registry};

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
        let set = self.cluster_listen.as_deref().and_then(|text| own_address(text).ok());
        set.unwrap_or_else(|| HostPort { port: PORT, ..self.listener_beside_cluster_port().bind_address() })
    }

    /// True if that address is written without a host, which means all addresses of IPv4 and IPv6.
    pub fn cluster_port_has_no_host(&self) -> bool {
        self.cluster_listen.as_deref().map_or_else(|| self.listener_beside_cluster_port().has_no_host(), |text| text.starts_with(':'))
    }

    /// True if `cluster.join` has an address that is not written as loopback.
    pub fn joins_other_hosts(&self) -> bool {
        self.cluster_join.iter().flatten().any(|text| with_port(text).is_ok_and(|address| address.is_public()))
    }

    fn joins_host(&self, host: &str) -> bool {
        self.cluster_join.iter().flatten().any(|text| with_port(text).is_ok_and(|address| address.host.eq_ignore_ascii_case(host)))
    }

    /// The listeners, beginning with that of `inter.broker.listener.name`.
    fn listeners_for_nodes(&self) -> impl Iterator<Item = &Listener> {
        let is_named = |listener: &&Listener| self.inter_broker_listener_name.iter().any(|name| name.eq_ignore_ascii_case(&listener.name));
        self.client_listeners().iter().filter(is_named).chain(self.client_listeners())
    }

    /// The listener on whose host the port between nodes is by default: the first, unless the others would not find the port there.
    fn listener_beside_cluster_port(&self) -> &Listener {
        let (all, first) = (self.client_listeners(), &self.client_listeners()[0]);
        let joined = all.iter().find(|listener| self.joins_host(&listener.bind_address().host));
        let public = self.listeners_for_nodes().find(|listener| listener.is_public() && !first.is_public() && self.joins_other_hosts());
        joined.or(public).filter(|_| !first.bind_address().is_wildcard()).unwrap_or(first)
    }

    /// Where other nodes reach this one, once the port is bound.
    pub fn cluster_address(&self, bound: SocketAddr) -> HostPort {
        let set = self.cluster_advertise.as_deref().and_then(|text| own_address(text).ok());
        let mut address = set.unwrap_or_else(|| HostPort { port: 0, ..self.cluster_bind_address() });
        if address.is_wildcard() {
            let own = super::listener::host_name();
            let told = || self.listeners_for_nodes().filter_map(|listener| listener.advertised(bound));
            let reachable = || told().find(|told| told.is_public() || !self.joins_other_hosts());
            let best = told().find(|told| told.is_public() && self.joins_host(&told.host)).or_else(reachable);
            address.host = best.or_else(|| told().next().filter(|_| !self.joins_host(&own))).map_or(own, |told| told.host);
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

/// Reads the same, or `:PORT` for all addresses.
fn own_address(text: &str) -> Result<HostPort, String> {
    if text.starts_with(':') { with_port(&format!("0.0.0.0{text}")) } else { with_port(text) }
}

/// The settings of a cluster that do not fit the others, each with the reason.
pub(super) fn contradictions(config: &Config) -> Vec<(&'static str, String)> {
    let mut found = Vec::from_iter(port_clash(config));
    for (key, value) in [("cluster.listen", &config.cluster_listen), ("cluster.advertise", &config.cluster_advertise)] {
        if value.is_some() && !config.is_clustered() {
            found.push((key, "is only used by a node of a cluster: add --join".into()));
        }
    }
    if config.is_clustered() && config.broker_heartbeat_interval_ms >= config.broker_session_timeout_ms {
        let reason = format!("must be shorter than broker.session.timeout.ms, which is {}", config.broker_session_timeout_ms);
        found.push(("broker.heartbeat.interval.ms", reason));
    }
    if config.min_insync_racks > 1 && !(config.is_clustered() && config.broker_rack.is_some()) {
        found.push(("min.insync.racks", "needs a cluster whose nodes have racks: add --join and broker.rack".into()));
    }
    found
}

/// A setting whose port another one has too, and the reason. The kernel would refuse it only after the cluster is founded.
fn port_clash(config: &Config) -> Option<(&'static str, String)> {
    let listeners = config.client_listeners().iter().map(|listener| (format!("listener {}", listener.name), listener.bind_address()));
    let mut taken: Vec<(String, HostPort)> = listeners.collect();
    let between_nodes = (config.is_clustered() && !taken.is_empty()).then(|| ("cluster.listen", config.cluster_bind_address()));
    let console = config.chosen_console_address().map(|address| ("console.listen", address));
    let http = config.http_address().map(|address| ("http.listen", address));
    for (key, address) in between_nodes.into_iter().chain([("admin.listen", config.admin_listen())]).chain(console).chain(http) {
        if let Some((name, other)) = taken.iter().find(|(_, other)| overlap(&address, other)) {
            let also = if key == "cluster.listen" { ", and name that port in cluster.join" } else { "" };
            return Some((key, format!("{address} is also the port of {name} ({other}): set {key}=HOST:PORT with a free port{also}")));
        }
        taken.push((key.to_owned(), address));
    }
    None
}

fn overlap(a: &HostPort, b: &HostPort) -> bool {
    let ip = |address: &HostPort| address.host.parse::<IpAddr>().ok();
    let is_v6 = |address: &HostPort| ip(address).is_some_and(|ip| ip.is_ipv6());
    let covers = |wide: &HostPort, other: &HostPort| {
        wide.is_wildcard() && (is_v6(wide) || !is_v6(other)) || wide.host == "localhost" && ip(other) == Some(Ipv4Addr::LOCALHOST.into())
    };
    a.port != 0 && a.port == b.port && (a.host.eq_ignore_ascii_case(&b.host) || covers(a, b) || covers(b, a))
}

pub(super) fn check_address(text: &str) -> Result<(), String> {
    own_address(text).map(drop)
}

pub(super) fn check_addresses(text: &str) -> Result<(), String> {
    text.split(',').try_for_each(|text| with_port(text.trim()).map(drop))
}

/// Checks `cluster.founding.id`. Kafka's tools make 22 characters, but its brokers take others too.
pub(super) fn check_id(text: &str) -> Result<(), String> {
    let is_valid = (1..=128).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic());
    if is_valid { Ok(()) } else { Err("It takes 1 to 128 ASCII characters without spaces".to_owned()) }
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

    #[test]
    fn nodes_on_other_hosts_get_an_address_that_they_can_reach() {
        for (listeners, advertised, between, binds, advertises) in [
            ("A://:1,B://:2", "A://localhost:1,B://inner:2", "B", "0.0.0.0", "inner"),
            ("A://:1,B://:2", "A://localhost:1,B://inner:2", "", "0.0.0.0", "inner"),
            ("A://:1,B://:2", "A://outer:1,B://inner:2", "b", "0.0.0.0", "inner"),
            ("A://:1,B://:2", "A://n1:1,B://inner:2", "B", "0.0.0.0", "n1"),
            ("A://localhost:1,B://10.0.0.1:2", "A://localhost:1,B://inner:2", "", "10.0.0.1", "10.0.0.1"),
            ("A://outer:1,B://n1:2", "A://outer:1,B://n1:2", "", "n1", "n1"),
            ("A://n1:1,B://inner:2", "A://n1:1,B://inner:2", "B", "n1", "n1"),
        ] {
            let pairs = format!(
                "listeners={listeners} advertised.listeners={advertised} inter.broker.listener.name={between} cluster.join=n1,n2 \
                 listener.security.protocol.map=A:PLAINTEXT,B:PLAINTEXT"
            );
            let config = Config::with(&pairs.split(' ').collect::<Vec<_>>()).expect("valid");
            let found = (config.cluster_bind_address().host, config.cluster_address(([0, 0, 0, 0], 7).into()).host);
            assert_eq!(found, (binds.into(), advertises.into()), "{pairs}");
        }
    }

    #[test]
    fn two_ports_of_one_node_cannot_be_the_same() {
        for (pairs, clashes) in [
            ("listeners=:9093 cluster.join=a", true),
            ("listeners=n1:5 cluster.listen=[::]:5 cluster.join=a", true),
            ("cluster.listen=:9644 cluster.join=a", true),
            ("listeners=localhost:9644", true),
            ("listeners=:9093", false),
            ("listeners=10.0.0.1:5 cluster.listen=10.0.0.2:5 cluster.join=a", false),
            ("listeners=0.0.0.0:5 admin.listen=[::1]:5", false),
        ] {
            let refusal = Config::with(&pairs.split(' ').collect::<Vec<_>>()).err();
            assert_eq!(refusal.map(|error| error.to_string().contains("is also the port of")), clashes.then_some(true), "{pairs}");
        }
    }
}
