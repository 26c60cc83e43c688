//! Which ports are open to whoever reaches them: warnings for those that start, refusals for those that do not. Pure.
//!
//! `insecure.listeners` names the ports that are open on purpose. A broker with only plaintext listeners always starts.

use super::key::{Key, Kind, Spec};
use super::listener::Protocol;
use super::{Config, Listener};

/// The name of the admin listener in `insecure.listeners`.
const ADMIN: &str = "ADMIN";
/// The name of the port between nodes there.
const CLUSTER: &str = "CLUSTER";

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
    pub fn authenticates(&self, listener: &Listener) -> bool {
        listener.protocol.is_sasl() || (listener.protocol.is_tls() && self.of_listener(&listener.name).ssl_client_auth == "required")
    }

    /// Whether some listener [`Config::authenticates`].
    pub fn has_authenticating_listener(&self) -> bool {
        self.client_listeners().iter().any(|listener| self.authenticates(listener))
    }

    /// Whether `insecure.listeners` has this name.
    pub fn may_be_insecure(&self, name: &str) -> bool {
        self.insecure_listeners.iter().flatten().any(|named| named.eq_ignore_ascii_case(name))
    }

    /// The ports to warn of.
    pub fn open_ports(&self) -> Vec<OpenPort> {
        let port = |name: &str, what: String| OpenPort {
            name: name.to_owned(),
            warning: format!("{what}; protect it (SECURITY.md), or add {name} to insecure.listeners if that is intended"),
        };
        let listener = |listener: &Listener| {
            let (name, address) = (&listener.name, listener.bind_address());
            port(name, format!("listener {name} ({address}) has no authentication: whoever reaches it is served as User:ANONYMOUS"))
        };
        let mut ports: Vec<_> = self.open_listeners().map(listener).collect();
        let admin = self.admin_listen();
        if admin.is_public()
            && self.admin_ssl_keystore_location.is_none()
            && self.admin_token_file.is_none()
            && !self.may_be_insecure(ADMIN)
        {
            ports.push(port(ADMIN, format!("admin.listen {admin} has no authentication: whoever reaches it can read /metrics")));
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

    fn is_open_between_nodes(&self) -> bool {
        self.is_clustered() && self.cluster_ssl_keystore_location.is_none() && !self.may_be_insecure(CLUSTER)
    }
}

/// The reasons not to start: the setting, and what is wrong.
pub(super) fn check(config: &Config) -> Vec<(&'static str, String)> {
    let mut refusals = super::sasl::check(config);
    let listeners = config.client_listeners();
    // Beside a secured listener, a name such as EXTERNAL hides that a listener is open; PLAINTEXT says so.
    if listeners.len() > 1 && listeners.iter().any(|listener| listener.protocol != Protocol::Plaintext) {
        for Listener { name, .. } in config.open_listeners().filter(|listener| Protocol::find(&listener.name).is_none()) {
            let how = "give it SASL_SSL, or SSL with ssl.client.auth=required";
            let why =
                format!("listener {name} would be open to other hosts without authentication: {how}, or add {name} to insecure.listeners");
            refusals.push(("listeners", why));
        }
    }
    if config.has_authenticating_listener() && config.is_open_between_nodes() {
        let how = "set cluster.ssl.keystore.location and cluster.ssl.truststore.location, or add CLUSTER to insecure.listeners";
        refusals.push(("cluster.join", format!("clients must authenticate, but the port between nodes would let anybody in: {how}")));
    }
    refusals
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
    fn an_open_listener_does_not_hide_beside_a_secured_one() {
        for (listeners, name) in [("listeners=A://:1,S://:2", "A"), ("listeners=T://:1,S://:2", "T")] {
            assert!(open(&[listeners]).is_err_and(|why| why.ends_with(&format!("add {name} to insecure.listeners"))), "{listeners}");
        }
    }
}
