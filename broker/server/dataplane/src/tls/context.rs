//! `TlsContext`: the key, certificates and authorities of one port. New connections use the newest ones that have passed the checks; open
//! connections are not touched.

use std::fmt;
use std::os::unix::fs::PermissionsExt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use coreline_auth::certificate::Certificate;
use coreline_auth::expiry::{Expiries, Expiry};
use coreline_auth::pem::Pem;
use coreline_auth::trust::{Trust, names_host};
use coreline_auth::{client_config, explain, provider};
use coreline_wire::ids::BrokerId;
use rustls::client::UnbufferedClientConnection;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, UnbufferedServerConnection};
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, ServerConfig};

use super::sources::{NodeRule, Passwords, Source, Sources};
use crate::sandbox;
use crate::time;

/// From this many days before its end a certificate is warned of when it is loaded.
const WARNED_DAYS: f64 = 14.0;
const MS_PER_DAY: f64 = 86_400_000.0;

/// See the module documentation.
pub struct TlsContext {
    name: String,
    sources: Sources,
    /// Locked only to clone or to replace the content.
    current: Mutex<Current>,
    /// Held during a reload, so that older files never replace newer ones.
    reloading: Mutex<()>,
}

/// A connection before its handshake, after which rustls hands out its keys.
pub enum Beginning {
    /// This end has dialled.
    Client(UnbufferedClientConnection),
    /// This end has accepted.
    Server(UnbufferedServerConnection),
}

#[derive(Clone)]
struct Current {
    loaded: Arc<Loaded>,
    /// Why the files as they are now are not in use.
    refusal: Option<String>,
}

struct Loaded {
    texts: Texts,
    chain: Vec<CertificateDer<'static>>,
    trust: Option<Trust>,
    authorities: Expiries,
    server: Arc<ServerConfig>,
    /// For the connections that a node makes.
    client: Option<Arc<ClientConfig>>,
}

#[derive(PartialEq)]
struct Texts {
    key: Pem,
    chain: Option<Pem>,
    truststore: Option<Pem>,
}

impl TlsContext {
    /// A certificate that has expired does not stop the start, because the other listeners may still be needed.
    pub(super) fn load(name: &str, sources: Sources) -> Result<Arc<TlsContext>, String> {
        let loaded =
            Texts::read(&sources).and_then(|texts| Loaded::new(&sources, texts)).map_err(|why| format!("listener {name}: {why}"))?;
        if let Source::File(path) = &sources.key
            && std::fs::metadata(path).is_ok_and(|file| file.permissions().mode() & 0o004 != 0)
        {
            tracing::warn!("every user of this host can read the private key in {path}: chmod o-r {path}");
        }
        loaded.log(name, "uses");
        let current = Mutex::new(Current { loaded: Arc::new(loaded), refusal: None });
        Ok(Arc::new(TlsContext { name: name.to_owned(), sources, current, reloading: Mutex::new(()) }))
    }

    /// For a tool that speaks to the nodes with the certificate of one of them.
    pub fn of_node(keystore: &str, truststore: &str, node: BrokerId) -> Result<Arc<TlsContext>, String> {
        TlsContext::load("CLUSTER", Sources::of_node(keystore, truststore, NodeRule::ById(node)))
    }

    /// The same in a cluster with `cluster.ssl.nodes`.
    pub fn of_named_node(keystore: &str, truststore: &str, nodes: &[String]) -> Result<Arc<TlsContext>, String> {
        TlsContext::load("CLUSTER", Sources::of_node(keystore, truststore, NodeRule::by_name(nodes)?))
    }

    /// Whether the handshake itself admits only nodes, by their host names. Their certificates then have no id.
    pub(crate) fn knows_nodes_by_name(&self) -> bool {
        matches!(self.sources.node, Some(NodeRule::ByName(_)))
    }

    /// The name of its listener.
    pub fn name(&self) -> &str {
        &self.name
    }

    fn current(&self) -> MutexGuard<'_, Current> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The beginning of a connection that was accepted.
    pub fn accepting(&self) -> Result<Beginning, rustls::Error> {
        let config = Arc::clone(&self.current().loaded.server);
        UnbufferedServerConnection::new(config).map(Beginning::Server)
    }

    /// The present settings, for a server that runs rustls by itself.
    pub fn server(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.current().loaded.server)
    }

    /// The present certificate, then those of its authorities.
    pub fn chain(&self) -> Vec<CertificateDer<'static>> {
        self.current().loaded.chain.clone()
    }

    /// The beginning of a connection to another node.
    pub fn dialling(&self) -> Result<Beginning, rustls::Error> {
        let config = self.current().loaded.client.clone().ok_or_else(|| rustls::Error::General("not the port between nodes".into()))?;
        UnbufferedClientConnection::new(config, any_host()).map(Beginning::Client)
    }

    /// The user that a client's verified certificate stands for; `None` if certificates do not say that on this listener.
    pub fn user(&self, certificate: &[u8]) -> Result<Option<String>, String> {
        let Some(rules) = &self.sources.rules else { return Ok(None) };
        let subject =
            Certificate::parse(certificate).and_then(|own| own.holder()).ok_or("the certificate's subject is empty or cannot be read")?;
        rules
            .apply(&subject)
            .map(Some)
            .ok_or_else(|| format!("ssl.principal.mapping.rules give no name for the certificate of {subject:?}"))
    }

    /// The first host name of the certificate, if it is not valid for `host`.
    pub fn name_instead_of(&self, host: &str) -> Option<String> {
        let loaded = Arc::clone(&self.current().loaded);
        let own = loaded.chain.first()?;
        names_host(own, &ServerName::try_from(host).ok()?).err()?;
        Certificate::parse(own)?.host_names().find(|name| !name.contains('*')).map(str::to_owned)
    }

    /// Whether clients that dial this host and check its name refuse the certificate.
    pub fn lacks_name(&self, host: &str) -> bool {
        let loaded = Arc::clone(&self.current().loaded);
        loaded.chain.first().zip(ServerName::try_from(host).ok()).is_some_and(|(own, host)| names_host(own, &host).is_err())
    }

    /// Whom it trusts at present, if it asks for certificates.
    pub(super) fn trust(&self) -> Option<Trust> {
        self.current().loaded.trust.clone()
    }

    /// The days that the certificate or an authority has left, and whether newer files were refused.
    pub(super) fn state(&self, now_ms: i64) -> (f64, bool) {
        let current = self.current().clone();
        let authority = current.loaded.ending_authority(now_ms);
        (authority.map_or(current.loaded.days_left(now_ms), |first| days_until(first.not_after, now_ms)), current.refusal.is_some())
    }

    /// The name of its listener, with that of an authority that has expired.
    pub(super) fn name_in_trouble(&self, now_ms: i64) -> String {
        let loaded = Arc::clone(&self.current().loaded);
        let expired = loaded.ending_authority(now_ms).filter(|first| days_until(first.not_after, now_ms) < 0.0);
        expired.map_or_else(|| self.name.clone(), |first| format!("{} (the authority {} in its truststore)", self.name, first.subject))
    }

    /// Takes over files that have changed and pass the checks. Each new reason not to is logged once. `check` gets the new
    /// truststore.
    pub(super) fn reload(&self, check: impl Fn(&Trust) -> Result<(), String>) -> Result<(), String> {
        let _alone = self.reloading.lock().unwrap_or_else(PoisonError::into_inner);
        let Current { loaded: old, refusal: logged } = self.current().clone();
        let fresh = Texts::read(&self.sources).and_then(|texts| {
            if texts == old.texts {
                // The store may have had the renewal of a certificate that has expired since it was chosen.
                let renewed = (old.days_left(time::now_ms()) < 0.0).then(|| Loaded::new(&self.sources, texts).ok()).flatten();
                return Ok(renewed.filter(|renewed| renewed.chain != old.chain).map_or_else(|| Arc::clone(&old), Arc::new));
            }
            let fresh = Loaded::new(&self.sources, texts)?;
            fresh.may_follow(&old, time::now_ms() / 1000)?;
            fresh.trust.iter().try_for_each(check)?;
            Ok(Arc::new(fresh))
        });
        let refusal =
            fresh.as_ref().err().map(|why| format!("listener {} keeps its old certificates: {}", self.name, sandbox::explain(why)));
        *self.current() = Current { loaded: Arc::clone(fresh.as_ref().unwrap_or(&old)), refusal: refusal.clone() };
        match (&fresh, &refusal) {
            (Ok(fresh), _) if !Arc::ptr_eq(fresh, &old) => fresh.log(&self.name, "now uses"),
            (_, Some(why)) if refusal != logged => tracing::error!("{why}"),
            _ => {}
        }
        refusal.map_or(Ok(()), Err)
    }
}

impl fmt::Debug for TlsContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TlsContext").field(&self.name).finish()
    }
}

impl Texts {
    fn read(sources: &Sources) -> Result<Texts, String> {
        let read = |source: &Option<Source>| source.as_ref().map(Source::read).transpose();
        let Passwords { keystore, key, truststore } = &sources.passwords;
        Ok(Texts {
            key: sources.key.read()?.with_passwords(keystore.as_deref(), key.as_deref()),
            chain: read(&sources.chain)?,
            truststore: read(&sources.truststore)?.map(|store| store.with_passwords(truststore.as_deref(), None)),
        })
    }
}

impl Loaded {
    fn new(sources: &Sources, texts: Texts) -> Result<Loaded, String> {
        let identity = texts.key.identity_at(texts.chain.as_ref().unwrap_or(&texts.key), time::now_ms() / 1000)?;
        let mut trust = texts.truststore.as_ref().map(Trust::new).transpose()?;
        let mut client = None;
        if let Some(trust) = &mut trust {
            // Nodes are known by their certificate, whatever address they have.
            (trust.is_required, trust.checks_host) = (sources.requires_certificate, false);
            if let Some(node) = &sources.node {
                match node {
                    // Their authority issues certificates for this one use.
                    NodeRule::ById(_) => trust.checks_key_usage = false,
                    NodeRule::ByName(hosts) => trust.only_nodes(hosts.clone()),
                }
                check_node(&identity.cert, trust, node).map_err(|why| format!("{}: {why}", texts.key.place()))?;
                let config = client.insert(client_config(trust.clone(), Some(Arc::clone(&identity)))?);
                Arc::make_mut(config).enable_secret_extraction = true;
            }
        }
        let provider = Arc::new(CryptoProvider { cipher_suites: sources.suites.clone(), ..provider() });
        let builder = ServerConfig::builder_with_provider(provider).with_protocol_versions(&sources.versions).map_err(|e| e.to_string())?;
        let builder = match trust.clone() {
            Some(trust) => builder.with_client_cert_verifier(Arc::new(trust)),
            None => builder.with_no_client_auth(),
        };
        let chain = identity.cert.clone();
        let mut server = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
        (server.ignore_client_order, server.enable_secret_extraction) = (true, true);
        // A resumed session would skip the check of a certificate whose authority was removed. Kafka's connections last long anyway.
        (server.session_storage, server.send_tls13_tickets) = (Arc::new(NoServerSessionStorage {}), 0);
        let authorities = trust.as_ref().map(|trust| Expiries::of(trust.certificates(), &chain)).unwrap_or_default();
        Ok(Loaded { texts, chain, trust, authorities, server: Arc::new(server), client })
    }

    fn certificates(&self) -> impl Iterator<Item = Certificate<'_>> {
        self.chain.iter().filter_map(|der| Certificate::parse(der))
    }

    /// Whether clients that accept the old certificates have a chance with these.
    fn may_follow(&self, old: &Loaded, now: i64) -> Result<(), String> {
        let Some(own) = self.certificates().next().filter(|_| self.chain != old.chain) else { return Ok(()) };
        let place = self.texts.key.place();
        let has_issuer = |loaded: &Loaded| loaded.certificates().any(|other| other.subject == own.issuer && other.issuer != other.subject);
        if now > own.not_after {
            Err(format!("the certificate in {place} has expired"))
        } else if now < own.not_before {
            Err(format!("the certificate in {place} is not valid yet"))
        } else if has_issuer(old) && !has_issuer(self) {
            Err(format!("{place} lacks the certificate of the intermediate authority"))
        } else {
            Ok(())
        }
    }

    /// Until the first end of a certificate in the chain.
    fn days_left(&self, now_ms: i64) -> f64 {
        days_until(self.certificates().map(|certificate| certificate.not_after).min().unwrap_or(0), now_ms)
    }

    /// The trusted certificate that ends before the chain, if any.
    fn ending_authority(&self, now_ms: i64) -> Option<&Expiry> {
        self.authorities.first(now_ms / 1000).filter(|first| days_until(first.not_after, now_ms) < self.days_left(now_ms))
    }

    fn log(&self, name: &str, uses: &str) {
        let subject = self.certificates().next().and_then(|own| own.subject_name()).unwrap_or_default();
        let what = format!("listener {name} {uses} the certificate of {subject} in {}", self.texts.key.place());
        match self.days_left(time::now_ms()) {
            days if days < 0.0 => tracing::error!("{what}, which has expired: clients refuse it"),
            days if days < WARNED_DAYS => tracing::warn!("{what}, which expires in {days} days"),
            days => tracing::info!("{what}, valid for {days:.0} days"),
        }
        let Some((first, store)) = self.ending_authority(time::now_ms()).zip(self.texts.truststore.as_ref()) else { return };
        let what = format!("listener {name} trusts the certificate of {} in {}", first.subject, store.place());
        match days_until(first.not_after, time::now_ms()) {
            days if days < 0.0 => tracing::error!("{what}, which has expired: clients that trust only this one refuse the broker"),
            days if days < WARNED_DAYS => tracing::warn!("{what}, which expires in {days} days"),
            days => tracing::info!("{what}, valid for {days:.0} days"),
        }
    }
}

/// Rounded down to hundredths. `end` is in seconds since 1970.
fn days_until(end: i64, now_ms: i64) -> f64 {
    ((end * 1000 - now_ms) as f64 / MS_PER_DAY * 100.0).floor() / 100.0
}

/// Checks a node's certificate as the other nodes will.
fn check_node(chain: &[CertificateDer<'_>], trust: &Trust, rule: &NodeRule) -> Result<(), String> {
    let (own, rest) = chain.split_first().ok_or("there is no certificate")?;
    if let NodeRule::ById(node) = rule
        && super::node_of(own) != Some(*node)
    {
        return Err(format!(
            "the certificate of node {node} must have CN=node-{node}, unless cluster.ssl.nodes lists the nodes' host names"
        ));
    }
    let now = UnixTime::now();
    let verified = trust.verify_client_cert(own, rest, now).and_then(|_| trust.verify_server_cert(own, rest, &any_host(), &[], now));
    verified.map(drop).map_err(|error| {
        let is_unknown = error == rustls::CertificateError::UnknownIssuer.into();
        let advice =
            if is_unknown { ": add the intermediate certificates to this file, or check cluster.ssl.truststore.location" } else { "" };
        explain(&error, "this node") + advice
    })
}

fn any_host() -> ServerName<'static> {
    std::net::Ipv4Addr::UNSPECIFIED.into()
}
