//! `Sources`: what the settings say about the TLS of one port, checked without reading a file. Pure.

use coreline_auth::pem::Pem;
use coreline_auth::provider;
use coreline_wire::ids::BrokerId;
use rustls::pki_types::ServerName;
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

use super::principal::MappingRules;
use crate::config::{Config, Listener, Settings};

/// Where keys or certificates are.
#[derive(Clone)]
pub(super) enum Source {
    File(String),
    Inline(Pem),
}

impl Source {
    /// Blocks for a file.
    pub(super) fn read(&self) -> Result<Pem, String> {
        match self {
            Source::File(path) => Pem::read(path),
            Source::Inline(pem) => Ok(pem.clone()),
        }
    }
}

/// See the module documentation.
pub(super) struct Sources {
    pub(super) key: Source,
    /// `None` if the certificates are with the key.
    pub(super) chain: Option<Source>,
    /// Set if the other end is asked for a certificate.
    pub(super) truststore: Option<Source>,
    pub(super) passwords: Passwords,
    pub(super) requires_certificate: bool,
    pub(super) versions: Vec<&'static SupportedProtocolVersion>,
    /// The preferred one first.
    pub(super) suites: Vec<SupportedCipherSuite>,
    /// `None` if certificates do not say who a client is.
    pub(super) rules: Option<MappingRules>,
    /// On the port between nodes: which certificates are those of nodes.
    pub(super) node: Option<NodeRule>,
}

/// Which certificates of the trusted authorities are those of nodes.
pub(super) enum NodeRule {
    /// Those with `CN=node-ID`. This node has this id.
    ById(BrokerId),
    /// Server certificates for one of these hosts.
    ByName(Vec<ServerName<'static>>),
}

impl NodeRule {
    pub(super) fn by_name(names: &[String]) -> Result<NodeRule, String> {
        let wanted = "cluster.ssl.nodes takes the host names or IP addresses of all nodes, without ports or wildcards";
        let parse = |name: &String| ServerName::try_from(name.clone()).map_err(|_| format!("{wanted}; found {name:?}"));
        if names.is_empty() {
            return Err(format!("{wanted}; it is empty"));
        }
        names.iter().map(parse).collect::<Result<_, _>>().map(NodeRule::ByName)
    }
}

/// The passwords of the files.
#[derive(Default)]
pub(super) struct Passwords {
    pub(super) keystore: Option<String>,
    pub(super) key: Option<String>,
    pub(super) truststore: Option<String>,
}

impl Sources {
    fn with_passwords(self, settings: &Settings) -> Sources {
        let (keystore, key) = (settings.ssl_keystore_password.clone(), settings.ssl_key_password.clone());
        Sources { passwords: Passwords { keystore, key, truststore: settings.ssl_truststore_password.clone() }, ..self }
    }

    fn of_keystore(key: Source) -> Sources {
        let mut suites = provider().cipher_suites;
        // The fastest on processors with AES instructions.
        suites.sort_by_key(|suite| !java_name(suite).contains("AES_128"));
        let versions = vec![&TLS13, &TLS12];
        Sources {
            key,
            chain: None,
            truststore: None,
            passwords: Passwords::default(),
            requires_certificate: true,
            versions,
            suites,
            rules: None,
            node: None,
        }
    }

    pub(super) fn of_listener(listener: &Listener, settings: &Settings) -> Result<Sources, String> {
        let inline = |name: &str, text: &str| Source::Inline(Pem::inline(name, text));
        let mut sources = match (&settings.ssl_keystore_location, &settings.ssl_keystore_key, &settings.ssl_keystore_certificate_chain) {
            (Some(path), None, None) => Sources::of_keystore(Source::File(path.clone())),
            (None, Some(key), Some(chain)) => Sources {
                chain: Some(inline("ssl.keystore.certificate.chain", chain)),
                ..Sources::of_keystore(inline("ssl.keystore.key", key))
            },
            (None, None, None) => return Err("TLS needs ssl.keystore.location, a file with the key and the certificates".into()),
            _ => return Err("set either ssl.keystore.location, or ssl.keystore.key and ssl.keystore.certificate.chain".into()),
        };
        if settings.ssl_client_auth != "none" {
            sources.requires_certificate = settings.ssl_client_auth == "required";
            sources.truststore = Some(match (&settings.ssl_truststore_location, &settings.ssl_truststore_certificates) {
                (Some(path), None) => Source::File(path.clone()),
                (None, Some(text)) => inline("ssl.truststore.certificates", text),
                _ => return Err("ssl.client.auth needs either ssl.truststore.location or ssl.truststore.certificates".into()),
            });
            let rules = (!listener.protocol.is_sasl()).then(|| MappingRules::parse(&settings.ssl_principal_mapping_rules));
            sources.rules = rules.transpose().map_err(|why| format!("ssl.principal.mapping.rules: {why}"))?;
        }
        let is_enabled =
            |version| settings.ssl_enabled_protocols.iter().any(|name| name == if version == &TLS13 { "TLSv1.3" } else { "TLSv1.2" });
        sources.versions.retain(|version| is_enabled(*version));
        if sources.versions.is_empty() {
            return Err("ssl.enabled.protocols has neither TLSv1.2 nor TLSv1.3".into());
        }
        let known: Vec<_> = sources.suites.iter().filter(|suite| is_enabled(suite.version())).copied().collect();
        if !settings.ssl_cipher_suites.is_empty() {
            let find = |name: &String| known.iter().find(|suite| java_name(suite) == *name).copied();
            sources.suites = settings.ssl_cipher_suites.iter().filter_map(find).collect();
            if sources.suites.is_empty() {
                return Err(format!("ssl.cipher.suites has none of {}", known.iter().map(java_name).collect::<Vec<_>>().join(", ")));
            }
            // A client that prefers a version without a suite would fail.
            sources.versions.retain(|version| sources.suites.iter().any(|suite| suite.version() == *version));
        }
        Ok(sources.with_passwords(settings))
    }

    pub(super) fn of_cluster(config: &Config) -> Result<Option<Sources>, String> {
        let (keystore, truststore) = match (&config.cluster_ssl_keystore_location, &config.cluster_ssl_truststore_location) {
            (None, None) if config.cluster_ssl_nodes.is_none() => return Ok(None),
            (Some(keystore), Some(truststore)) => (keystore, truststore),
            _ => {
                let names =
                    if config.cluster_ssl_nodes.is_none() { ", and cluster.ssl.nodes unless certificates have CN=node-ID" } else { "" };
                return Err(format!(
                    "TLS between nodes needs both cluster.ssl.keystore.location and cluster.ssl.truststore.location{names}"
                ));
            }
        };
        let rule = match &config.cluster_ssl_nodes {
            Some(_) if !config.is_clustered() => {
                return Err("cluster.ssl.nodes is set, but without cluster.join this node would run alone".into());
            }
            Some(names) => NodeRule::by_name(names)?,
            None => NodeRule::ById(config.chosen_node_id().ok_or(
                "TLS between nodes needs cluster.ssl.nodes, the host names in the nodes' certificates; with certificates for CN=node-ID \
                 a node needs --node-id instead",
            )?),
        };
        Ok(Some(Sources::of_node(keystore, truststore, rule).with_passwords(config)))
    }

    pub(super) fn of_node(keystore: &str, truststore: &str, node: NodeRule) -> Sources {
        let (truststore, node) = (Some(Source::File(truststore.to_owned())), Some(node));
        Sources { truststore, node, versions: vec![&TLS13], ..Sources::of_keystore(Source::File(keystore.to_owned())) }
    }

    pub(super) fn of_admin(config: &Config) -> Option<Sources> {
        config.admin_ssl_keystore_location.clone().map(|path| Sources::of_keystore(Source::File(path)).with_passwords(config))
    }
}

fn java_name(suite: &SupportedCipherSuite) -> String {
    format!("{:?}", suite.suite()).replace("TLS13_", "TLS_")
}
