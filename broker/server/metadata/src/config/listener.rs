//! The listeners of a broker in Kafka's form, `NAME://HOST:PORT,...`: names, protocols, and the addresses that clients are told.
//!
//! Pure, but for the host's name. With several listeners Kafka's rules hold. A single one may have any name in `advertised.listeners` and
//! `inter.broker.listener.name`: nobody has to choose.

use std::fmt;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::str::FromStr;

/// A host name or address and a port. IPv6 addresses are written in brackets.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct HostPort {
    /// Host name or address, without brackets.
    pub host: String,
    /// Port; 0 asks the system for a free one.
    pub port: u16,
}

impl HostPort {
    /// True for an address that means "all interfaces", which no client can connect to.
    pub fn is_wildcard(&self) -> bool {
        self.host.is_empty() || self.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
    }

    /// False for an address that only this host can reach. Names are not looked up: all but `localhost` count as public.
    pub fn is_public(&self) -> bool {
        !(self.host.eq_ignore_ascii_case("localhost") || self.host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback()))
    }

    /// Looks the host up and takes its first address. Blocks on the resolver for host names: call it at start only.
    pub fn resolve(&self) -> std::io::Result<SocketAddr> {
        (self.host.as_str(), self.port)
            .to_socket_addrs()?
            .next()
            .ok_or_else(|| std::io::Error::new(std::io::ErrorKind::NotFound, format!("{} has no address", self.host)))
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') { write!(f, "[{}]:{}", self.host, self.port) } else { write!(f, "{}:{}", self.host, self.port) }
    }
}

impl FromStr for HostPort {
    type Err = String;

    fn from_str(text: &str) -> Result<HostPort, String> {
        let (host, port) = text.rsplit_once(':').ok_or("expected HOST:PORT")?;
        let host = match host.strip_prefix('[') {
            Some(rest) => {
                let inner = rest.strip_suffix(']').ok_or("expected HOST:PORT, with an IPv6 address in brackets")?;
                inner.parse::<std::net::Ipv6Addr>().map_err(|_| "the text in brackets is not an IPv6 address")?;
                inner
            }
            None if host.contains(':') => return Err("expected HOST:PORT, with an IPv6 address in brackets".into()),
            None => host,
        };
        let fine = |c: char| c.is_ascii_alphanumeric() || "-._:%".contains(c);
        if host.is_empty() || host.len() > 255 || !host.chars().all(fine) {
            return Err("expected HOST:PORT with a host name or address".into());
        }
        let port = port.parse::<u16>().map_err(|_| "the port must be a number from 0 to 65535")?;
        Ok(HostPort { host: host.to_string(), port })
    }
}

/// A security protocol of Kafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::EnumString, strum::IntoStaticStr)]
#[strum(serialize_all = "SCREAMING_SNAKE_CASE", ascii_case_insensitive)]
pub enum Protocol {
    /// Neither encrypted nor authenticated.
    Plaintext,
    /// TLS.
    Ssl,
    /// SASL without TLS.
    SaslPlaintext,
    /// SASL over TLS.
    SaslSsl,
}

impl Protocol {
    /// Its name in settings.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Whether connections are encrypted.
    pub fn is_tls(self) -> bool {
        matches!(self, Protocol::Ssl | Protocol::SaslSsl)
    }

    /// Whether clients log in with SASL.
    pub fn is_sasl(self) -> bool {
        matches!(self, Protocol::SaslPlaintext | Protocol::SaslSsl)
    }

    pub(super) fn find(name: &str) -> Option<Protocol> {
        name.parse().ok()
    }
}

/// A listener for clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// Its name, in capital letters as Kafka has it.
    pub name: String,
    /// What is spoken below the Kafka protocol.
    pub protocol: Protocol,
    /// Without a host it is all addresses.
    address: HostPort,
    /// What clients are told; `None` when `advertised.listeners` leaves this listener out.
    advertised: Option<HostPort>,
}

impl Listener {
    /// Where it listens.
    pub fn bind_address(&self) -> HostPort {
        let host = if self.address.host.is_empty() { ALL_ADDRESSES } else { &self.address.host };
        HostPort { host: host.to_owned(), port: self.address.port }
    }

    /// True if it is written without a host, which means all addresses of IPv4 and IPv6.
    pub fn has_no_host(&self) -> bool {
        self.address.host.is_empty()
    }

    /// Whether other hosts may be able to reach it.
    pub fn is_public(&self) -> bool {
        self.address.is_public()
    }

    /// What clients are told to connect to, once the listener is bound. A port of 0 is the bound port, no host the name of this one.
    pub fn advertised(&self, bound: SocketAddr) -> Option<HostPort> {
        let mut address = self.advertised.clone()?;
        if address.host.is_empty() {
            address.host = host_name();
        }
        if address.port == 0 {
            address.port = bound.port();
        }
        Some(address)
    }

    /// Whether clients get the name of this host, because the listener has no other one.
    pub fn advertises_host_name(&self) -> bool {
        self.advertised.as_ref().is_some_and(|address| address.host.is_empty())
    }
}

/// Where a listener without a host listens.
const ALL_ADDRESSES: &str = "0.0.0.0";

/// The settings that make up the listeners, as they are written.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ListenerSettings<'a> {
    /// `listeners`.
    pub(super) listeners: &'a str,
    /// `advertised.listeners`.
    pub(super) advertised: Option<&'a str>,
    /// `listener.security.protocol.map`.
    pub(super) protocols: &'a str,
    /// `controller.listener.names`: no client uses them, and they are left out.
    pub(super) controllers: Option<&'a [String]>,
    /// `inter.broker.listener.name`.
    pub(super) inter_broker: Option<&'a str>,
}

/// The setting that is wrong, and why.
type Refusal = (&'static str, String);

impl ListenerSettings<'_> {
    /// The listeners for clients, in the order of the setting.
    pub(super) fn resolve(&self) -> Result<Vec<Listener>, Refusal> {
        let of_listeners = |reason| ("listeners", reason);
        let mut listeners = Vec::new();
        for (name, address) in self.for_clients(self.listeners).map_err(of_listeners)? {
            let protocol = self.protocol(&name).map_err(of_listeners)?;
            listeners.push(Listener { name, protocol, address, advertised: None });
        }
        check_unique(&listeners).map_err(of_listeners)?;
        self.advertise(&mut listeners)?;
        if let Some(name) = self.inter_broker.map(str::to_ascii_uppercase)
            && listeners.len() > 1
            && !listeners.iter().any(|listener| listener.name == name && listener.advertised.is_some())
        {
            return Err(("inter.broker.listener.name", format!("{name} is not advertised; choose one of {}", names(&listeners))));
        }
        Ok(listeners)
    }

    /// Names and addresses from a list, without those of controllers.
    fn for_clients(&self, text: &str) -> Result<Vec<(String, HostPort)>, String> {
        let found: Vec<_> = items(text).filter(|(name, _)| !self.is_controller(name)).collect();
        if found.is_empty() {
            return Err("names no listener for clients; expected PLAINTEXT://HOST:PORT".into());
        }
        found.into_iter().map(|(name, address)| Ok((name.to_ascii_uppercase(), parse_address(address)?))).collect()
    }

    /// The address of the first controller's listener in a list.
    pub(super) fn of_controller(&self, text: &str) -> Option<HostPort> {
        let (_, address) = items(text).find(|(name, _)| self.is_controller(name))?;
        parse_address(address).ok()
    }

    pub(super) fn is_controller(&self, name: &str) -> bool {
        match self.controllers.unwrap_or_default() {
            [] => name.eq_ignore_ascii_case("CONTROLLER"),
            names => names.iter().any(|controller| controller.eq_ignore_ascii_case(name)),
        }
    }

    /// The protocol of a listener. One that the map leaves out and that has the name of a protocol has that protocol.
    fn protocol(&self, listener: &str) -> Result<Protocol, String> {
        let mut pairs = self.protocols.split(',').filter_map(|pair| pair.split_once(':'));
        let mapped = pairs.find(|(name, _)| name.trim().eq_ignore_ascii_case(listener)).map(|(_, protocol)| protocol.trim());
        Protocol::find(mapped.unwrap_or(listener)).ok_or_else(|| match mapped {
            Some(other) => format!("listener {listener} has the unknown protocol {other} in listener.security.protocol.map; use PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL"),
            None => format!("listener {listener} has no protocol; add {listener}:PLAINTEXT to listener.security.protocol.map"),
        })
    }

    /// Finds out what clients are told of each listener.
    fn advertise(&self, listeners: &mut [Listener]) -> Result<(), Refusal> {
        let Some(text) = self.advertised else {
            for listener in &mut *listeners {
                // No client can connect to "all addresses": they are told the name of this host.
                let host = if listener.address.is_wildcard() { String::new() } else { listener.address.host.clone() };
                listener.advertised = Some(HostPort { host, port: listener.address.port });
            }
            return Ok(());
        };
        let refuse = |reason| ("advertised.listeners", reason);
        let mut advertised = self.for_clients(text).map_err(refuse)?;
        if let [only] = &listeners[..] {
            // Whatever a single address is called, it is that of the only listener.
            if advertised.len() > 1 {
                advertised.retain(|(name, _)| *name == only.name);
            } else if advertised[0].0 != only.name {
                let (name, protocol) = (&advertised[0].0, self.protocol(&advertised[0].0).map_err(refuse)?);
                if protocol != Protocol::Plaintext && protocol != only.protocol {
                    let (theirs, ours) = (protocol.name(), only.protocol.name());
                    return Err(refuse(format!("{name} has the protocol {theirs}, but listener {} has {ours}", only.name)));
                }
                advertised[0].0.clone_from(&only.name);
            }
            if advertised.is_empty() {
                return Err(refuse(format!("has no address for listener {}", only.name)));
            }
        }
        for (name, address) in advertised {
            if address.is_wildcard() && !address.host.is_empty() {
                return Err(refuse(format!("clients cannot connect to {}; give a name or an address of this host", address.host)));
            }
            let all = names(listeners);
            match listeners.iter_mut().find(|listener| listener.name == name) {
                Some(Listener { advertised: Some(_), .. }) => return Err(refuse(format!("names {name} twice"))),
                Some(listener) => listener.advertised = Some(address),
                None => return Err(refuse(format!("names {name}, which is not in listeners; choose from {all}"))),
            }
        }
        Ok(())
    }
}

/// Each name once, and each port, but for an address of IPv4 and one of IPv6 (KIP-797).
fn check_unique(listeners: &[Listener]) -> Result<(), String> {
    for (i, listener) in listeners.iter().enumerate() {
        for other in &listeners[..i] {
            if other.name == listener.name {
                return Err(format!("names {} twice", listener.name));
            }
            let is_v6 = |listener: &Listener| listener.address.host.parse::<IpAddr>().ok().map(|address| address.is_ipv6());
            let both_families = is_v6(other).zip(is_v6(listener)).is_some_and(|(one, other)| one != other);
            if listener.address.port != 0 && other.address.port == listener.address.port && !both_families {
                return Err(format!("{} and {} have the same port {}", other.name, listener.name, listener.address.port));
            }
        }
    }
    Ok(())
}

fn names(listeners: &[Listener]) -> String {
    listeners.iter().map(|listener| listener.name.as_str()).collect::<Vec<_>>().join(", ")
}

/// Names and addresses of a list as they are written. An address without a name is that of PLAINTEXT.
pub(super) fn items(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
    items.map(|item| item.split_once("://").unwrap_or(("PLAINTEXT", item)))
}

/// `HOST:PORT` or `:PORT`.
pub(super) fn parse_address(text: &str) -> Result<HostPort, String> {
    match text.strip_prefix(':') {
        Some(port) => format!("{ALL_ADDRESSES}:{port}").parse().map(|address: HostPort| HostPort { host: String::new(), ..address }),
        None => text.parse(),
    }
}

/// The name of this host, as the kernel has it.
pub(super) fn host_name() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    Some(name.trim()).filter(|name| !name.is_empty() && *name != "(none)").unwrap_or("localhost").to_owned()
}

pub(super) fn check_host_port(text: &str) -> Result<(), String> {
    parse_address(text).map(|_| ())
}

/// Checks the form of a list of listeners. Whether names, protocols and addresses fit together, `ListenerSettings::resolve` says.
pub(super) fn check_listeners(text: &str) -> Result<(), String> {
    if items(text).next().is_none() {
        return Err("expected PLAINTEXT://HOST:PORT".into());
    }
    items(text).try_for_each(|(_, address)| parse_address(address).map(|_| ()))
}

/// Limits of single addresses, `ADDRESS:COUNT,...`; an address of version 6 may have brackets.
pub fn parse_overrides(text: &str) -> Result<Vec<(IpAddr, usize)>, String> {
    let entries = text.split(',').map(str::trim).filter(|entry| !entry.is_empty());
    let parse = |entry: &str| {
        let (address, count) = entry.rsplit_once(':')?;
        let address = address.trim().trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>().ok()?;
        let count = usize::try_from(count.trim().parse::<i32>().ok()?).ok()?;
        Some((address.to_canonical(), count))
    };
    entries.map(|entry| parse(entry).ok_or_else(|| format!("{entry:?} is not ADDRESS:COUNT"))).collect()
}

/// See [`parse_overrides`].
pub(super) fn check_overrides(text: &str) -> Result<(), String> {
    parse_overrides(text).map(|_| ())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_names_and_addresses() {
        assert_eq!("broker-1.local:9092".parse::<HostPort>().map(|a| a.to_string()).as_deref(), Ok("broker-1.local:9092"));
        assert_eq!("[::1]:0".parse::<HostPort>().map(|a| (a.to_string(), a.host)), Ok(("[::1]:0".into(), "::1".into())));
        for good in ["PLAINTEXT://a:1", "a:1", ":1", "PLAINTEXT://:9092,CONTROLLER://:9093", "A://[::1]:1, B://b:2"] {
            assert_eq!(check_listeners(good), Ok(()), "{good:?}");
        }
        for bad in ["", ",", "host", "host:", "host:70000", ":", "PLAINTEXT://", "::1:9092", "[x]:1", "a b:1", "A://a:1,B://b"] {
            assert!(check_listeners(bad).is_err(), "{bad:?} must be refused");
        }
        assert!(!host_name().is_empty());
    }

    /// `NAME BOUND TOLD` of each listener, or the setting and the reason.
    fn resolve(settings: ListenerSettings<'_>) -> Result<Vec<String>, String> {
        let bound = SocketAddr::from(([127, 0, 0, 1], 4321));
        let text = |listener: &Listener| {
            let advertised = listener.advertised(bound).map_or("-".to_owned(), |address| address.to_string());
            format!("{} {} {advertised}", listener.name, listener.bind_address())
        };
        settings.resolve().map(|all| all.iter().map(text).collect()).map_err(|(key, reason)| format!("{key}: {reason}"))
    }

    const MAP: &str = "C:PLAINTEXT, internal:PLAINTEXT,EXTERNAL:PLAINTEXT,SAFE:SASL_SSL,ODD:NONE";

    fn two(advertised: Option<&'static str>) -> ListenerSettings<'static> {
        ListenerSettings { listeners: "internal://a:1, EXTERNAL://b:0", advertised, protocols: MAP, ..Default::default() }
    }

    #[test]
    fn one_listener_needs_no_names_that_fit() {
        let one = |listeners, advertised| resolve(ListenerSettings { listeners, advertised, protocols: MAP, ..Default::default() });
        assert_eq!(one("a:1", None), Ok(vec!["PLAINTEXT a:1 a:1".into()]));
        assert_eq!(one("PLAINTEXT://:9092,CONTROLLER://:9093", Some("b:0")), Ok(vec!["PLAINTEXT 0.0.0.0:9092 b:4321".into()]));
        assert_eq!(one("INTERNAL://a:1", Some("EXTERNAL://b:2")), Ok(vec!["INTERNAL a:1 b:2".into()]));
        assert_eq!(one("INTERNAL://a:1", Some("EXTERNAL://b:2,INTERNAL://c:3")), Ok(vec!["INTERNAL a:1 c:3".into()]));
        assert_eq!(one("SAFE://0.0.0.0:1", Some("b:2")), Ok(vec!["SAFE 0.0.0.0:1 b:2".into()]));
        assert_eq!(one("[::]:1", None), Ok(vec![format!("PLAINTEXT [::]:1 {}:1", host_name())]));
        let controllers = ["C".to_owned()];
        let named = ListenerSettings {
            listeners: "INTERNAL://a:1,C://a:2",
            protocols: MAP,
            controllers: Some(&controllers),
            inter_broker: Some("X"),
            ..Default::default()
        };
        assert_eq!(resolve(named), Ok(vec!["INTERNAL a:1 a:1".into()]));
    }

    #[test]
    fn several_listeners_have_an_address_each() {
        assert_eq!(resolve(two(None)), Ok(vec!["INTERNAL a:1 a:1".into(), "EXTERNAL b:0 b:4321".into()]));
        assert_eq!(
            resolve(two(Some("EXTERNAL://x:7,Internal://y:7"))),
            Ok(vec!["INTERNAL a:1 y:7".into(), "EXTERNAL b:0 x:7".into()]),
            "advertised ports may be the same"
        );
        assert_eq!(resolve(two(Some("INTERNAL://y:7"))), Ok(vec!["INTERNAL a:1 y:7".into(), "EXTERNAL b:0 -".into()]));
        let same_port = ListenerSettings { listeners: "PLAINTEXT://127.0.0.1:1,EXTERNAL://[::1]:1", protocols: MAP, ..Default::default() };
        assert!(resolve(same_port).is_ok(), "one of each family");
    }

    #[test]
    fn what_does_not_fit_is_refused_by_name() {
        let of = |listeners| ListenerSettings { listeners, protocols: MAP, ..Default::default() };
        for (settings, setting, part) in [
            (of("CONTROLLER://:9093"), "listeners", "no listener for clients"),
            (of("ODD://a:1"), "listeners", "listener ODD has the unknown protocol NONE"),
            (of("NEW://a:1"), "listeners", "add NEW:PLAINTEXT to listener.security.protocol.map"),
            (of("INTERNAL://a:1,internal://a:2"), "listeners", "names INTERNAL twice"),
            (of("INTERNAL://a:1,EXTERNAL://b:1"), "listeners", "INTERNAL and EXTERNAL have the same port 1"),
            (
                two(Some("PLAINTEXT://a:1")),
                "advertised.listeners",
                "names PLAINTEXT, which is not in listeners; choose from INTERNAL, EXTERNAL",
            ),
            (two(Some("INTERNAL://a:1,INTERNAL://b:1")), "advertised.listeners", "names INTERNAL twice"),
            (two(Some("INTERNAL://[::]:1")), "advertised.listeners", "clients cannot connect to ::"),
            (ListenerSettings { advertised: Some("SSL://b:1"), ..of("a:1") }, "advertised.listeners", "the protocol SSL"),
            (
                ListenerSettings { inter_broker: Some("PLAINTEXT"), ..two(None) },
                "inter.broker.listener.name",
                "choose one of INTERNAL, EXTERNAL",
            ),
            (
                ListenerSettings { inter_broker: Some("EXTERNAL"), ..two(Some("INTERNAL://a:1")) },
                "inter.broker.listener.name",
                "not advertised",
            ),
        ] {
            let refused = resolve(settings).expect_err(part);
            assert!(refused.starts_with(&format!("{setting}: ")) && refused.contains(part), "{refused}");
        }
    }
}
