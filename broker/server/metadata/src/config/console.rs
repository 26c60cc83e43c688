//! Where the web console and the HTTP API listen, through which listener they reach the nodes, and when they would be too open. Pure.

use super::{Config, HostPort, Listener, Source};

/// The name of the console in `insecure.listeners`.
const CONSOLE: &str = "CONSOLE";
/// The name of `http.listen` there.
const HTTP: &str = "HTTP";

impl Config {
    /// The address of the console; `None` if it is off.
    pub fn console_address(&self) -> Option<HostPort> {
        self.console_listen.parse().ok()
    }

    /// The same unless it is the default, which gives way to other ports and never stops a start.
    pub fn chosen_console_address(&self) -> Option<HostPort> {
        self.console_address().filter(|_| self.entry("console.listen").is_some_and(|(_, entry)| entry.source != Source::Default))
    }

    /// The listener that the console is a client of, or why there is none.
    pub fn listener_of_console(&self) -> Result<&Listener, String> {
        self.listener_behind("the console", self.console_listener.as_deref())
    }

    /// The address of the schema registry and of records over HTTP; `None` if it is off.
    pub fn http_address(&self) -> Option<HostPort> {
        self.http_listen.parse().ok()
    }

    /// The listener that the HTTP API is a client of, or why there is none.
    pub fn listener_of_http(&self) -> Result<&Listener, String> {
        self.listener_behind("the HTTP API", self.http_listener.as_deref())
    }

    fn listener_behind(&self, server: &str, chosen: Option<&str>) -> Result<&Listener, String> {
        let all = self.client_listeners();
        let is_wanted = |listener: &&Listener| match chosen {
            Some(name) => listener.name.eq_ignore_ascii_case(name),
            None => listener.protocol.is_sasl() || !all.iter().any(|other| other.protocol.is_sasl()),
        };
        let names: Vec<&str> = all.iter().map(|listener| listener.name.as_str()).collect();
        let mut why = format!("there is no such listener, only {}", names.join(", "));
        for listener in all.iter().filter(is_wanted) {
            let name = &listener.name;
            why = if listener.protocol.is_tls() && self.of_listener(name).ssl_client_auth == "required" {
                format!("listener {name} requires client certificates, and {server} has none for its users; add a listener with SASL")
            } else if listener.protocol.is_sasl() && self.of_listener(name).sasl_enabled_mechanisms == ["GSSAPI"] {
                format!("listener {name} offers only GSSAPI, and {server} takes no tickets; add SCRAM-SHA-512 to sasl.enabled.mechanisms")
            } else if listener.advertised(([0; 4], 0).into()).is_none() {
                format!("listener {name} is not in advertised.listeners")
            } else {
                return Ok(listener);
            };
        }
        Err(why)
    }
}

pub(super) fn check_listen(text: &str) -> Result<(), String> {
    if text.eq_ignore_ascii_case("off") { Ok(()) } else { text.parse::<HostPort>().map(drop).map_err(|why| format!("{why}, or off")) }
}

/// The reason not to start: the setting, and what is wrong.
pub(super) fn check(config: &Config) -> Option<(&'static str, String)> {
    let address = config.console_address().filter(|_| !config.client_listeners().is_empty())?;
    let listener = match config.listener_of_console() {
        Ok(listener) => listener,
        Err(why) if config.console_listener.is_some() => return Some(("console.listener", why)),
        Err(why) => return config.chosen_console_address().map(|_| ("console.listen", why)),
    };
    too_open(config, &address, listener, CONSOLE).map(|why| ("console.listen", why))
}

/// The same for the HTTP API.
pub(super) fn check_http(config: &Config) -> Option<(&'static str, String)> {
    let address = config.http_address()?;
    if config.client_listeners().is_empty() {
        return Some(("http.listen", "this node has no listener for clients; set it on the nodes that have one".to_owned()));
    }
    match config.listener_of_http() {
        Ok(listener) => too_open(config, &address, listener, HTTP).map(|why| ("http.listen", why)),
        Err(why) if config.http_listener.is_some() => Some(("http.listener", why)),
        Err(why) => Some(("http.listen", why)),
    }
}

/// `name` stands for the port in `insecure.listeners`.
fn too_open(config: &Config, address: &HostPort, listener: &Listener, name: &str) -> Option<String> {
    let lacks = match (config.admin_ssl_keystore_location.is_some(), listener.protocol.is_sasl()) {
        _ if !address.is_public() || config.may_be_insecure(name) => return None,
        (true, true) => return None,
        (true, false) => "a login (a listener with SASL)",
        (false, true) => "TLS (admin.ssl.keystore.location)",
        (false, false) => "TLS (admin.ssl.keystore.location) and a login (a listener with SASL)",
    };
    Some(format!("other hosts can reach {address}, so it needs {lacks}; or add {name} to insecure.listeners"))
}
