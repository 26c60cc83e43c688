//! The keys and certificates of all ports with TLS, and their exchange while the broker runs. `net/` speaks TLS with them.
//!
//! `context` has those of one port, `sources` finds them in the settings, `principal` makes a user's name of a certificate.

pub mod context;
mod java_pattern;
mod principal;
pub(crate) mod rule_pattern;
mod sources;

use std::fmt::Write;
use std::io;
use std::sync::Arc;

use coreline_auth::certificate::Certificate;
use coreline_auth::trust::Trust;
use coreline_wire::ids::BrokerId;

pub use context::{Beginning, TlsContext};

use crate::config::{Config, Listener};
use crate::limits::CERTIFICATES_CHECKED_EVERY;
use crate::metrics::registry::{CERTIFICATE_LEFT, CERTIFICATE_REFUSED};
use crate::time;
use sources::Sources;

/// The ports with TLS. Shared by all threads.
#[derive(Debug, Default)]
pub struct Certificates {
    listeners: Vec<Arc<TlsContext>>,
    /// Of the port between nodes.
    pub cluster: Option<Arc<TlsContext>>,
    /// Of the admin listener.
    pub admin: Option<Arc<TlsContext>>,
    /// The operator accepts that a client may pass for a node.
    may_share_authority: bool,
}

impl Certificates {
    /// Reads and checks everything that the settings name.
    pub fn load(config: &Config) -> Result<Certificates, String> {
        let listeners = config.client_listeners().iter().filter(|listener| listener.protocol.is_tls()).map(|listener| {
            let sources = Sources::of_listener(listener, config.of_listener(&listener.name));
            TlsContext::load(&listener.name, sources.map_err(|why| format!("listener {}: {why}", listener.name))?)
        });
        let (cluster, admin) = (Sources::of_cluster(config)?, Sources::of_admin(config));
        let all = Certificates {
            listeners: listeners.collect::<Result<_, _>>()?,
            cluster: cluster.map(|sources| TlsContext::load("CLUSTER", sources)).transpose()?,
            admin: admin.map(|sources| TlsContext::load("ADMIN", sources)).transpose()?,
            may_share_authority: config.may_be_insecure("CLUSTER"),
        };
        if let Some(nodes) = &all.cluster {
            nodes.trust().iter().try_for_each(|trust| all.check_apart(nodes, trust))?;
        }
        all.missing_names(config).iter().for_each(|note| tracing::warn!("{note}"));
        Ok(all)
    }

    /// Refuses a truststore for a port with which the authority of clients could issue the certificate of a node.
    fn check_apart(&self, port: &TlsContext, trust: &Trust) -> Result<(), String> {
        let Some(nodes) = self.cluster.as_ref().filter(|nodes| !nodes.knows_nodes_by_name() && !self.may_share_authority) else {
            return Ok(());
        };
        let of = |context: &TlsContext| if std::ptr::eq(context, port) { Some(trust.clone()) } else { context.trust() };
        let shares = |listener: &&Arc<TlsContext>| of(nodes).zip(of(listener)).is_some_and(|(nodes, clients)| nodes.overlaps(&clients));
        self.listeners.iter().find(shares).map_or(Ok(()), |listener| {
            Err(format!(
                "listener {} and the port between nodes trust the same authority, so a client with a certificate for CN=node-1 would be a \
                 node: set cluster.ssl.nodes, give the nodes an authority of their own, or add CLUSTER to insecure.listeners",
                listener.name()
            ))
        })
    }

    /// A warning for each listener whose certificate clients would refuse for its name.
    pub fn missing_names(&self, config: &Config) -> Vec<String> {
        config.client_listeners().iter().filter_map(|listener| self.missing_name(listener)).collect()
    }

    /// The warning for a listener whose certificate is not for the host that clients are told.
    fn missing_name(&self, listener: &Listener) -> Option<String> {
        let (context, host) = (self.of_listener(&listener.name)?, listener.advertised(([0; 4], 0).into())?.host);
        let is_replaced = listener.advertises_host_name() && context.name_instead_of(&host).is_some();
        let how = "clients that check host names refuse it; add the name to its subjectAltName, or change advertised.listeners";
        (context.lacks_name(&host) && !is_replaced)
            .then(|| format!("the certificate of listener {} is not for {host}: {how}", listener.name))
    }

    /// Of the listener for clients with this name, if it has TLS.
    pub fn of_listener(&self, name: &str) -> Option<Arc<TlsContext>> {
        self.listeners.iter().find(|context| context.name() == name).cloned()
    }

    fn all(&self) -> impl Iterator<Item = &Arc<TlsContext>> {
        self.listeners.iter().chain(&self.cluster).chain(&self.admin)
    }

    /// Reads the files again, and blocks for that. Returns why those of a port cannot be used; that port keeps its old ones.
    pub fn reload(&self) -> Result<(), String> {
        self.all().map(|context| context.reload(|trust| self.check_apart(context, trust))).fold(Ok(()), Result::and)
    }

    /// Starts a thread that reloads regularly, if any port has TLS. A mount that hangs then holds up nothing else.
    pub fn watch(self: &Arc<Self>) -> io::Result<()> {
        if self.all().next().is_none() {
            return Ok(());
        }
        let all = Arc::clone(self);
        let watch = move || {
            loop {
                #[allow(clippy::disallowed_methods, reason = "a thread of its own")]
                std::thread::sleep(CERTIFICATES_CHECKED_EVERY);
                // Each port logs its own failure.
                let _ = all.reload();
            }
        };
        std::thread::Builder::new().name("certificates".into()).spawn(watch).map(drop)
    }

    /// The ports whose certificate or authority has expired, or whose new files were refused.
    pub(crate) fn in_trouble(&self) -> Vec<String> {
        let is_bad = |(days, refused): (f64, bool)| days < 0.0 || refused;
        self.all().filter(|context| is_bad(context.state(time::now_ms()))).map(|context| context.name_in_trouble(time::now_ms())).collect()
    }

    /// Appends the metrics of each port.
    pub fn append_metrics(&self, text: &mut String) {
        let states: Vec<_> = self.all().map(|context| (context.name(), context.state(time::now_ms()))).collect();
        for (spec, is_time) in [(CERTIFICATE_LEFT, true), (CERTIFICATE_REFUSED, false)].into_iter().filter(|_| !states.is_empty()) {
            spec.append_head(text);
            for (name, (days, refused)) in &states {
                let value = if is_time { days * 86_400.0 } else { f64::from(*refused) };
                let _ = writeln!(text, "{}{{listener=\"{}\"}} {value}", spec.name, coreline_text::visible::label(name));
            }
        }
    }
}

/// The node that a certificate is for: its CN is `node-` and the id.
pub fn node_of(certificate: &[u8]) -> Option<BrokerId> {
    let name = Certificate::parse(certificate)?.common_name()?;
    name.strip_prefix("node-")?.parse().ok().filter(|id| *id >= 0 && name == format!("node-{id}")).map(BrokerId::new)
}
