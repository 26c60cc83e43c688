//! Which ports are open to whoever reaches them: warnings for those that start, refusals for those that do not. Pure.
//!
//! `insecure.listeners` names the ports that are open on purpose. A single broker with only plaintext listeners always starts.

use super::authorization::Mode;
use super::key::{Key, Kind, Spec};
use super::listener::Protocol;
use super::{Config, Listener};

/// The name of the admin listener in `insecure.listeners`.
const ADMIN: &str = "ADMIN";
/// The name of the port between nodes there.
const CLUSTER: &str = "CLUSTER";
const CLIENT_AUTH: &str = "ssl.client.auth";
/// Kafka's setting for security between brokers.
pub(super) const INTER_BROKER_PROTOCOL: &str = "security.inter.broker.protocol";
/// What to do about an open port between nodes.
pub(super) const PROTECT_NODES: &str = "set cluster.ssl.keystore.location, cluster.ssl.truststore.location and cluster.ssl.nodes (the host names in the nodes' \
     certificates), or add CLUSTER to insecure.listeners";

/// DescribeConfigs lists the open ports of a broker under this name, for `coreline cluster health`. It cannot be set.
pub(super) static OPEN_KEY: Key = Key {
    name: "open.listeners",
    kind: Kind::List,
    optional: true,
    doc: "Listeners that other hosts can use without authentication and that `insecure.listeners` does not name.",
    spec: Spec::unset(),
};

/// A port that other hosts can use without authentication, and that `insecure.listeners` does not name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenPort {
    /// Its name for `insecure.listeners`.
    pub name: String,
    /// What that means and what to do.
    pub warning: String,
}

impl Config {
    /// Whether every client of the listener has to prove who it is.
    pub(crate) fn authenticates(&self, listener: &Listener) -> bool {
        listener.protocol.is_sasl() || (listener.protocol.is_tls() && self.of_listener(&listener.name).ssl_client_auth == "required")
    }

    /// Whether some listener [`Config::authenticates`].
    pub(crate) fn has_authenticating_listener(&self) -> bool {
        self.client_listeners().iter().any(|listener| self.authenticates(listener))
    }

    /// The listeners on which a client can prove who it is, whether it must or not.
    pub(crate) fn listeners_with_logins(&self) -> impl Iterator<Item = &Listener> {
        let asks = |listener: &Listener| listener.protocol.is_tls() && self.of_listener(&listener.name).ssl_client_auth != "none";
        self.client_listeners().iter().filter(move |listener| listener.protocol.is_sasl() || asks(listener))
    }

    /// Whether there is such a listener.
    pub fn has_logins(&self) -> bool {
        self.listeners_with_logins().next().is_some()
    }

    /// Whether `insecure.listeners` has this name.
    pub fn may_be_insecure(&self, name: &str) -> bool {
        self.insecure_listeners.iter().flatten().any(|named| named.eq_ignore_ascii_case(name))
    }

    /// Whether other hosts can use the admin listener without authentication, and `insecure.listeners` does not allow that.
    pub fn is_admin_open(&self) -> bool {
        let is_protected = self.admin_ssl_keystore_location.is_some() || self.admin_token_file.is_some();
        self.admin_listen().is_public() && !is_protected && !self.may_be_insecure(ADMIN)
    }

    /// The ports to warn of.
    pub fn open_ports(&self) -> Vec<OpenPort> {
        let port = |name: &str, what: String| OpenPort {
            name: name.to_owned(),
            warning: format!("{what}; protect it (docs/operate/security.md), or add {name} to insecure.listeners if that is intended"),
        };
        let listener = |listener: &Listener| {
            let (name, address) = (&listener.name, listener.bind_address());
            port(name, format!("listener {name} ({address}) has no authentication: whoever reaches it is served as User:ANONYMOUS"))
        };
        let mut ports: Vec<_> = self.open_listeners().map(listener).collect();
        let admin = self.admin_listen();
        if self.is_admin_open() {
            let what = if self.has_logins() { "/metrics, so that names no topics or groups" } else { "/metrics" };
            ports.push(port(ADMIN, format!("admin.listen {admin} has no authentication: whoever reaches it can read {what}")));
        }
        if self.is_open_between_nodes() && self.cluster_bind_address().is_public() {
            let address = self.cluster_bind_address();
            ports.push(port(CLUSTER, format!("cluster.listen {address} has no TLS: whoever reaches it can read and change all data")));
        }
        ports
    }

    fn open_listeners(&self) -> impl Iterator<Item = &Listener> {
        let is_open = |listener: &&Listener| listener.is_public() && !self.authenticates(listener) && !self.may_be_insecure(&listener.name);
        self.client_listeners().iter().filter(is_open)
    }

    /// The names in `listener.security.protocol.map` with their protocols.
    pub(super) fn mapped_listeners(&self) -> impl Iterator<Item = (&str, &str)> {
        self.listener_security_protocol_map.split(',').filter_map(|pair| pair.split_once(':')).map(|(name, to)| (name.trim(), to.trim()))
    }

    /// Whether this is the name of a listener of Kafka's controllers.
    pub(super) fn is_controller_listener(&self, name: &str) -> bool {
        let is_among = |names: &Vec<String>| names.iter().any(|known| known.eq_ignore_ascii_case(name));
        self.controller_listener_names.as_ref().map_or(name.eq_ignore_ascii_case("CONTROLLER"), is_among)
    }

    pub(super) fn is_open_between_nodes(&self) -> bool {
        self.is_clustered() && self.cluster_ssl_keystore_location.is_none() && !self.may_be_insecure(CLUSTER)
    }
}

/// The reasons not to start: the setting, and what is wrong.
pub(super) fn check(config: &Config) -> Vec<(&'static str, String)> {
    let mut refusals = super::sasl::check(config);
    refusals.extend(super::kerberos::check(config));
    refusals.extend(super::console::check(config));
    refusals.extend(super::console::check_http(config));
    let listeners = config.client_listeners();
    let unheeded = idle_client_auth(config).filter(|(is_required, _)| *is_required);
    refusals.extend(unheeded.map(|(_, why)| (CLIENT_AUTH, why)));
    // Beside a secured listener, a name such as EXTERNAL hides that a listener is open; PLAINTEXT says so.
    if listeners.len() > 1 && listeners.iter().any(|listener| listener.protocol != Protocol::Plaintext) {
        for Listener { name, .. } in config.open_listeners().filter(|listener| Protocol::find(&listener.name).is_none()) {
            let how = "give it SASL_SSL, or SSL with ssl.client.auth=required";
            let why =
                format!("listener {name} would be open to other hosts without authentication: {how}, or add {name} to insecure.listeners");
            refusals.push(("listeners", why));
        }
    }
    refusals
}

/// Where `ssl.client.auth` makes no client show a certificate, each with whether that leaves a `required` wholly without effect.
fn idle_client_auth(config: &Config) -> impl Iterator<Item = (bool, String)> {
    let of = |listener: &Listener| config.of_listener(&listener.name).ssl_client_auth.as_str();
    let (general, listeners) = (config.ssl_client_auth.as_str(), config.client_listeners());
    let has_own =
        |listener: &Listener| config.listener_entries.iter().any(|own| own.listener == listener.name && own.key().name == CLIENT_AUTH);
    let is_heeded =
        listeners.iter().any(|listener| listener.protocol.is_tls() && (!listener.protocol.is_sasl() || of(listener) == general));
    listeners.iter().filter_map(move |listener| {
        let (name, is_tls) = (&listener.name, listener.protocol.is_tls());
        let own_key = format!("listener.name.{}.{CLIENT_AUTH}", name.to_lowercase());
        let (value, is_lost) = if has_own(listener) { (of(listener), true) } else { (general, !is_heeded) };
        let why = match () {
            () if !is_tls && is_lost => format!("listener {name} has no TLS: give it SSL or SASL_SSL, or remove the line"),
            () if is_tls && of(listener) != value => format!("listener {name} has SASL and follows only {own_key}: set that instead"),
            () => return None,
        };
        (value != "none").then(|| (value == "required" && is_lost, format!("no client has to show a certificate, because {why}")))
    })
}

/// The refusal of a port between nodes that would undo what the settings ask for: whoever reaches it can read and change everything.
pub(super) fn check_between_nodes(config: &Config, secures_brokers: bool) -> Option<(&'static str, String)> {
    let listeners = config.client_listeners();
    if listeners.is_empty() || !config.is_open_between_nodes() {
        return None;
    }
    let is_for_nodes = |name: &str| {
        config.is_controller_listener(name) || config.inter_broker_listener_name.as_ref().is_some_and(|own| own.eq_ignore_ascii_case(name))
    };
    let mut protocols = config.mapped_listeners().chain(listeners.iter().map(|listener| (&*listener.name, listener.protocol.name())));
    let asked = if let Some((name, _)) = protocols.find(|(name, protocol)| is_for_nodes(name) && is_secured(protocol)) {
        format!("listener {name} is secured for the traffic between Kafka's nodes, and its settings do not apply between these")
    } else if config.has_authenticating_listener() {
        "clients must authenticate".to_owned()
    } else if Mode::given(config) == Some(Mode::On) {
        "authorization is on".to_owned()
    } else if secures_brokers {
        format!("{INTER_BROKER_PROTOCOL} asks for security between brokers")
    } else if config.has_logins() {
        "clients are known by their certificates".to_owned()
    } else if listeners.iter().all(|listener| listener.protocol.is_tls()) {
        "all listeners have TLS".to_owned()
    } else {
        return None;
    };
    Some(("cluster.join", format!("{asked}; the port between nodes would let anybody in: {PROTECT_NODES}")))
}

/// The warning for a cluster with TLS beside a plaintext listener.
pub(super) fn note(config: &Config) -> Option<String> {
    let encrypted = config.client_listeners().iter().find(|listener| listener.protocol.is_tls() && config.is_open_between_nodes())?;
    Some(format!("listener {} has TLS, but its records go to other nodes unencrypted: {PROTECT_NODES}", encrypted.name))
}

/// The warnings for listeners that do not follow `ssl.client.auth`.
pub(super) fn client_auth_notes(config: &Config) -> Vec<String> {
    idle_client_auth(config).map(|(_, why)| format!("{CLIENT_AUTH}: {why}")).collect()
}

/// Whether the name of a protocol asks for more than plaintext. A misspelled one does.
pub(super) fn is_secured(protocol: &str) -> bool {
    !protocol.is_empty() && !protocol.eq_ignore_ascii_case(Protocol::Plaintext.name())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The names of the open ports, or the refusal.
    fn open(pairs: &[&str]) -> Result<String, String> {
        let map = ["listener.security.protocol.map=A:PLAINTEXT,B:PLAINTEXT,T:SSL,S:SASL_SSL"];
        let config = Config::with(&[&map[..], pairs].concat()).map_err(|error| error.to_string())?;
        Ok(config.open_ports().into_iter().map(|port| port.name).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn open_ports_are_named_until_the_operator_names_them() {
        for (pairs, expected) in [
            (&[][..], ""),
            (&["listeners=A://[::1]:1,B://localhost:2,T://127.0.0.2:3"], ""),
            (&["listeners=0.0.0.0:9092", "admin.listen=10.0.0.1:1"], "PLAINTEXT ADMIN"),
            (&["listeners=0.0.0.0:9092", "admin.listen=10.0.0.1:1", "insecure.listeners=plaintext,ADMIN"], ""),
            (&["listeners=A://:1,B://b:2", "cluster.join=b"], "A B CLUSTER"),
            (&["listeners=PLAINTEXT://:1,S://:2"], "PLAINTEXT"),
            (&["listeners=T://:1", "ssl.client.auth=requested"], "T"),
            (&["listeners=T://:1,S://:2", "listener.name.t.ssl.client.auth=required"], ""),
            (&["listeners=A://:1,S://:2", "insecure.listeners=A"], ""),
        ] {
            assert_eq!(open(pairs).as_deref(), Ok(expected), "{pairs:?}");
        }
    }

    #[test]
    fn a_cluster_that_authenticates_clients_protects_its_own_port_or_says_so() {
        let with = |more| open(&["listeners=S://:1", "cluster.join=a", more]);
        assert!(with("shards=1").is_err_and(|why| why.ends_with("add CLUSTER to insecure.listeners")));
        assert_eq!((with("insecure.listeners=CLUSTER"), with("cluster.ssl.keystore.location=a")), (Ok(String::new()), Ok(String::new())));
    }

    #[test]
    fn whatever_an_open_port_between_nodes_would_undo_stops_the_start() {
        let both = ["listeners=A://localhost:1,T://localhost:2", "cluster.join=a"];
        for (asks, part) in [
            ("authorization.mode=on", "authorization is on"),
            ("authorizer.class.name=kafka.security.authorizer.AclAuthorizer", "authorization is on"),
            ("listener.name.t.ssl.client.auth=requested", "known by their certificates"),
            ("security.inter.broker.protocol=sasl_plaintext", INTER_BROKER_PROTOCOL),
            ("inter.broker.listener.name=T", "listener T is secured"),
            ("controller.listener.names=S", "listener S is secured"),
            ("listeners=T://localhost:2", "all listeners have TLS"),
        ] {
            let with = |more| open(&[both[0], both[1], asks, more]);
            assert!(with("shards=1").is_err_and(|why| why.contains(part) && why.ends_with(PROTECT_NODES)), "{asks}");
            assert!(with("insecure.listeners=CLUSTER").is_ok() && open(&[both[0], asks]).is_ok(), "{asks}");
        }
        let mixed = ["listeners=PLAINTEXT://localhost:1,SSL://localhost:2", both[1], "security.inter.broker.protocol=PLAINTEXT"];
        assert!(Config::with(&mixed).expect("starts").notes().iter().any(|note| note.ends_with(PROTECT_NODES)));
    }

    #[test]
    fn required_certificates_apply_to_some_listener_or_stop_the_start() {
        let (all, of_sasl) = ("ssl.client.auth=required", "listener.name.sasl_ssl.ssl.client.auth=required");
        let (sasl, both) = ("listeners=SASL_SSL://localhost:1", "listeners=SASL_SSL://localhost:1,SSL://localhost:2");
        for (pairs, expected) in [
            (&[sasl, all][..], Err("follows only listener.name.sasl_ssl.ssl.client.auth")),
            (&[all], Err("PLAINTEXT has no TLS")),
            (&["listeners=PLAINTEXT://localhost:1,SSL://localhost:2", "listener.name.plaintext.ssl.client.auth=required"], Err("no TLS")),
            (&[both, all], Ok(1)),
            (&[sasl, "ssl.client.auth=requested"], Ok(1)),
            (&[sasl, all, of_sasl], Ok(0)),
            (&["listeners=PLAINTEXT://localhost:1,SSL://localhost:2", all], Ok(0)),
            (&[sasl], Ok(0)),
        ] {
            match (Config::with(pairs), expected) {
                (Ok(config), Ok(notes)) => assert_eq!(client_auth_notes(&config).len(), notes, "{pairs:?}"),
                (outcome, _) => assert!(outcome.is_err_and(|why| expected.is_err_and(|part| why.to_string().contains(part))), "{pairs:?}"),
            }
        }
    }

    #[test]
    fn an_open_listener_does_not_hide_beside_a_secured_one() {
        for (listeners, name) in [("listeners=A://:1,S://:2", "A"), ("listeners=T://:1,S://:2", "T")] {
            assert!(open(&[listeners]).is_err_and(|why| why.ends_with(&format!("add {name} to insecure.listeners"))), "{listeners}");
        }
    }
}
