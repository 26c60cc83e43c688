//! Starts the web console: binds its port, and gives it the way to this node's listener, the certificates and the audit log.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::sync::Arc;

use coreline_auth::pem::Pem;
use coreline_auth::trust::Trust;
use coreline_auth::{client_config, system_trust};
use coreline_cli::embed::{OwnNode, Route};
use coreline_console::{Options, Process, Work};
use rustls::ServerConfig;
use rustls::pki_types::ServerName;

use super::addresses::resolve;
use crate::config::{Config, HostPort, Source};
use crate::error::Fatal;
use crate::metadata::Endpoint;
use crate::net::accept::BoundListener;
use crate::security::audit;
use crate::sys;
use crate::tls::{Certificates, TlsContext};

/// This broker as the console sees it.
struct Broker {
    config: Arc<Config>,
    certificates: Arc<Certificates>,
    /// The console's listener as it is advertised.
    endpoint: Endpoint,
    /// Where that listener is reached from this host.
    address: SocketAddr,
}

/// Called by the main thread, which is not pinned, after all other ports are bound.
pub(super) fn start(
    config: &Arc<Config>,
    certificates: &Arc<Certificates>,
    bound: &[BoundListener],
    endpoints: &[Endpoint],
) -> Result<(), Fatal> {
    let Some(wanted) = config.console_address() else { return Ok(()) };
    let Ok(listener) = config.listener_of_console().inspect_err(|why| tracing::info!("no console: {why}")) else { return Ok(()) };
    let own = bound.iter().find(|own| *own.entrance.name == *listener.name).and_then(|own| own.socket.local_addr().ok()?.as_socket());
    let (mut address, endpoint) = own
        .zip(endpoints.iter().find(|endpoint| endpoint.name == listener.name))
        .ok_or_else(|| Fatal::new(format!("console.listener: listener {} has no address", listener.name)))?;
    if address.ip().is_unspecified() {
        address.set_ip(if address.is_ipv4() || listener.has_no_host() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() });
    }
    let advertised = endpoints.iter().map(|endpoint| &endpoint.host);
    let options = Options {
        mechanisms: listener.protocol.is_sasl().then(|| config.of_listener(&listener.name).sasl_enabled_mechanisms.clone()),
        is_read_only: config.console_read_only,
        host_names: config.console_host_names.iter().flatten().chain(advertised).chain([&wanted.host]).cloned().collect(),
    };
    let broker = Broker { config: Arc::clone(config), certificates: Arc::clone(certificates), endpoint: endpoint.clone(), address };
    let started =
        bind(config, resolve(&wanted, "console.listen")?).and_then(|port| coreline_console::start(port, options, Box::new(broker)));
    match started {
        Ok(at) => tracing::info!("console on {}://{at}", if certificates.admin.is_some() { "https" } else { "http" }),
        Err(error) if config.chosen_console_address().is_none() => tracing::warn!("no console: {wanted}: {error}"),
        Err(error) => {
            return Err(Fatal::new(format!("console.listen: cannot listen on {wanted}: {error}; choose another address, or off")));
        }
    }
    Ok(())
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
        audit::login_failed(user, browser, "CONSOLE", if user.is_some() { "password" } else { "OAUTHBEARER" }, reason);
    }

    fn give_back_memory(&self) {
        sys::give_back_memory();
    }

    fn lower_thread(&self, work: Work) {
        sys::lower_this_thread();
        sys::give_way(work == Work::Search);
    }
}
