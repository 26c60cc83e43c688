//! Starts the web console and the HTTP API: binds their ports, and gives them a listener, certificates, commands and the audit log.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::sync::{Arc, OnceLock};

use coreline_auth::pem::Pem;
use coreline_auth::trust::Trust;
use coreline_auth::{client_config, system_trust};
use coreline_cli::hosted;
use coreline_console::{Options, Process, Schemas, Work, api};
use coreline_dataplane::error::Fatal;
use coreline_dataplane::metrics::registry::{HTTP_CONNECTIONS, HTTP_REQUEST_TIME, HTTP_REQUESTS, HTTP_WAITING_READS};
use coreline_dataplane::net::accept::BoundListener;
use coreline_dataplane::security::audit;
use coreline_dataplane::shard::schema_view;
use coreline_dataplane::sys;
use coreline_dataplane::tls::{Certificates, TlsContext};
use coreline_metadata::Endpoint;
use coreline_metadata::access::{Principal, Who};
use coreline_metadata::config::{Config, HostPort, Listener, Source};
use coreline_registry::{Query, SubjectVersion};
use coreline_reports::embed::{Command, OwnNode, Ran, Route};
use rustls::ServerConfig;
use rustls::pki_types::ServerName;

use super::addresses::resolve;

/// This broker as the console or the HTTP API sees it.
struct Broker {
    config: Arc<Config>,
    certificates: Arc<Certificates>,
    /// Their listener as it is advertised.
    endpoint: Endpoint,
    /// Where that listener is reached from this host.
    address: SocketAddr,
    /// What the audit log calls the port.
    port_name: &'static str,
}

/// What both ports need of the starting node.
pub(super) struct Node<'a> {
    pub(super) config: &'a Arc<Config>,
    pub(super) certificates: &'a Arc<Certificates>,
    pub(super) bound: &'a [BoundListener],
    pub(super) endpoints: &'a [Endpoint],
}

/// Set once the HTTP API has started.
static HTTP_COUNTS: OnceLock<Arc<api::Counts>> = OnceLock::new();

/// Called by the main thread, which is not pinned, after all other ports are bound.
pub(super) fn start(node: &Node<'_>) -> Result<(), Fatal> {
    // First, because the console's default port gives way.
    start_http(node)?;
    start_console(node)
}

fn start_http(node: &Node<'_>) -> Result<(), Fatal> {
    let config = node.config;
    let Some(wanted) = config.http_address() else { return Ok(()) };
    let listener = config.listener_of_http().map_err(|why| Fatal::new(format!("http.listen: {why}")))?;
    let broker =
        node.through(listener, "HTTP").ok_or_else(|| Fatal::new(format!("http.listener: listener {} has no address", listener.name)))?;
    let advertised = node.endpoints.iter().map(|endpoint| &endpoint.host);
    let options = api::Options {
        mechanisms: mechanisms(config, listener),
        host_names: config.http_host_names.iter().flatten().chain(advertised).chain([&wanted.host]).cloned().collect(),
    };
    let started = TcpListener::bind(resolve(&wanted, "http.listen")?).and_then(|port| {
        // The default backlog of 128 would make a crowd of clients wait a second for their connections.
        socket2::SockRef::from(&port).listen(api::BACKLOG)?;
        api::start(port, options, Box::new(broker))
    });
    let (at, counts) =
        started.map_err(|error| Fatal::new(format!("http.listen: cannot listen on {wanted}: {error}; choose another address, or off")))?;
    HTTP_COUNTS.get_or_init(|| counts);
    tracing::info!("schemas and records on {}://{at}", node.scheme());
    Ok(())
}

/// Appends the metrics of `http.listen`, if that port is open.
pub(super) fn append_http_metrics(text: &mut String) {
    let Some(counts) = HTTP_COUNTS.get().map(|counts| counts.read()) else { return };
    HTTP_REQUESTS.append_head(text);
    for ((api, status), requests) in &counts.requests {
        *text += &format!("{}{{api=\"{api}\",status=\"{status}\"}} {requests}\n", HTTP_REQUESTS.name);
    }
    HTTP_REQUEST_TIME.append_head(text);
    for (api, time) in &counts.times {
        *text += &format!("{}{{api=\"{api}\"}} {}\n", HTTP_REQUEST_TIME.name, time.as_secs_f64());
    }
    for (spec, value) in [(HTTP_CONNECTIONS, counts.connections), (HTTP_WAITING_READS, counts.waiting_reads)] {
        spec.append_head(text);
        *text += &format!("{} {value}\n", spec.name);
    }
}

fn start_console(node: &Node<'_>) -> Result<(), Fatal> {
    let config = node.config;
    let Some(wanted) = config.console_address() else { return Ok(()) };
    let Ok(listener) = config.listener_of_console().inspect_err(|why| tracing::info!("no console: {why}")) else { return Ok(()) };
    let broker = node
        .through(listener, "CONSOLE")
        .ok_or_else(|| Fatal::new(format!("console.listener: listener {} has no address", listener.name)))?;
    let advertised = node.endpoints.iter().map(|endpoint| &endpoint.host);
    let options = Options {
        schemas: schemas(config).map_err(Fatal::new)?,
        has_http: config.http_address().is_some(),
        mechanisms: mechanisms(config, listener),
        is_read_only: config.console_read_only,
        host_names: config.console_host_names.iter().flatten().chain(advertised).chain([&wanted.host]).cloned().collect(),
    };
    let started =
        bind(config, resolve(&wanted, "console.listen")?).and_then(|port| coreline_console::start(port, options, Box::new(broker)));
    match started {
        Ok(at) => tracing::info!("console on {}://{at}", node.scheme()),
        Err(error) if config.chosen_console_address().is_none() => tracing::warn!("no console: {wanted}: {error}"),
        Err(error) => {
            return Err(Fatal::new(format!("console.listen: cannot listen on {wanted}: {error}; choose another address, or off")));
        }
    }
    Ok(())
}

/// Where the console finds schemas, or why the settings for that stop a start.
pub(super) fn schemas(config: &Config) -> Result<Schemas, String> {
    let (url, settings) = (config.console_schema_registry_url.as_deref(), config.console_schema_registry_config.as_deref());
    Schemas::new(url, settings, config.console_schema_dir.as_deref())
}

fn mechanisms(config: &Config, listener: &Listener) -> Option<Vec<String>> {
    listener.protocol.is_sasl().then(|| config.of_listener(&listener.name).sasl_enabled_mechanisms.clone())
}

/// The default port gives way to a free one.
fn bind(config: &Config, address: SocketAddr) -> std::io::Result<TcpListener> {
    if config.chosen_console_address().is_some() {
        return TcpListener::bind(address);
    }
    let of_clients: Vec<u16> = config.client_listeners().iter().map(|listener| listener.bind_address().port).collect();
    // The broker's own ports do not listen yet, so the kernel would not report them as taken.
    let is_own = of_clients.contains(&address.port())
        || config.admin_listen().port == address.port()
        || config.is_clustered() && config.cluster_bind_address().port == address.port();
    // Whoever numbers the admin ports of nodes on one host gives this port to the second node.
    let is_admin_chosen = config.entry("admin.listen").is_some_and(|(_, entry)| entry.source != Source::Default);
    let shares_host = of_clients.contains(&0) || is_admin_chosen && config.is_clustered() && !config.joins_other_hosts();
    let free = SocketAddr::new(address.ip(), 0);
    if is_own || shares_host { TcpListener::bind(free) } else { TcpListener::bind(&[address, free][..]) }
}

impl Node<'_> {
    fn scheme(&self) -> &'static str {
        if self.certificates.admin.is_some() { "https" } else { "http" }
    }

    /// `None` if the listener has no address.
    fn through(&self, listener: &Listener, port_name: &'static str) -> Option<Broker> {
        let own = self.bound.iter().find(|own| *own.entrance.name == *listener.name)?;
        let mut address = own.socket.local_addr().ok()?.as_socket()?;
        let endpoint = self.endpoints.iter().find(|endpoint| endpoint.name == listener.name)?.clone();
        if address.ip().is_unspecified() {
            let is_v4 = address.is_ipv4() || listener.has_no_host();
            address.set_ip(if is_v4 { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() });
        }
        Some(Broker { config: Arc::clone(self.config), certificates: Arc::clone(self.certificates), endpoint, address, port_name })
    }
}

impl Broker {
    /// Who may vouch for the listeners of other nodes: the authorities of this one and of the truststores, else those of the system.
    fn trust_in_others(&self, own: &TlsContext) -> Result<Trust, String> {
        let (settings, mut trusted) = (self.config.of_listener(own.name()), own.chain());
        let inline = settings.ssl_truststore_certificates.as_deref().map(|text| Pem::inline("ssl.truststore.certificates", text));
        if inline.is_none() && settings.ssl_truststore_location.is_none() {
            trusted.extend(system_trust().iter().flat_map(Trust::certificates).cloned());
        }
        // A truststore that the listener does not need may be unreadable; the handshake then says what is missing.
        let files = [&settings.ssl_truststore_location, &self.config.cluster_ssl_truststore_location];
        for store in files.into_iter().flatten().filter_map(|path| Pem::read(path).ok()).chain(inline) {
            trusted.extend(store.with_passwords(settings.ssl_truststore_password.as_deref(), None).trusted().unwrap_or_default());
        }
        Trust::of(trusted, own.name())
    }
}

impl Process for Broker {
    fn now_ms(&self) -> i64 {
        coreline_dataplane::time::now_ms()
    }

    fn route(&self) -> Result<Route, String> {
        let advertised = HostPort { host: self.endpoint.host.clone(), port: self.endpoint.port }.to_string();
        let mut route = Route { node: OwnNode { advertised, address: self.address.to_string(), tls: None }, tls: None };
        if let Some(context) = self.certificates.of_listener(&self.endpoint.name) {
            let mut own = Trust::of(context.chain().into_iter().take(1).collect(), context.name())?;
            own.checks_host = false;
            let others = if self.config.is_clustered() { self.trust_in_others(&context)? } else { own.clone() };
            (route.node.tls, route.tls) = (Some(client_config(own, None)?), Some(client_config(others, None)?));
        }
        Ok(route)
    }

    fn tls(&self) -> Option<Arc<ServerConfig>> {
        self.certificates.admin.as_ref().map(|context| context.server())
    }

    fn has_certificate_for(&self, host: &str) -> bool {
        ServerName::try_from(host).is_ok() && self.certificates.admin.as_ref().is_some_and(|context| !context.lacks_name(host))
    }

    fn login_failed(&self, user: Option<&str>, browser: IpAddr, reason: &str) {
        audit::login_failed(user, browser, self.port_name, if user.is_some() { "password" } else { "OAUTHBEARER" }, reason);
    }

    fn run(&self, command: Command<'_>) -> Ran {
        hosted::run(command)
    }

    fn changes(&self) -> u64 {
        schema_view::changes()
    }

    fn known_schema(&self, user: &str, query: Query) -> Option<SubjectVersion> {
        // Rules name users, also the anonymous one, and a user with a rule for single hosts cannot use the port.
        let who = Who { principal: &Principal::user(user), address: self.address.ip(), listener: &self.endpoint.name };
        schema_view::look_up(who, query)
    }

    fn give_back_memory(&self) {
        sys::give_back_memory();
    }

    fn lower_thread(&self, work: Work) {
        // At idle priority a search starves on a busy host, so tests turn that off. Only a debug build reads the variable.
        if cfg!(debug_assertions) && work == Work::Search && std::env::var_os("CORELINE_SEARCH_NOT_IDLE").is_some() {
            return;
        }
        sys::lower_this_thread();
        sys::give_way(work == Work::Search);
    }
}
