//! A second listener with TLS and SCRAM on a server that this program starts, for the storm of logins of `neighbours`.

use super::cluster::NODES;
use super::recipe::{ServerHome, free_ports};
use super::{Spec, tls};
use crate::client::stream::{CIPHERS, Tls};
use crate::error::BenchError;

/// Among the settings of Coreline, this is the value of its flag, which would override `listeners`.
pub(super) const LISTEN: &str = "--listen";

/// The listener, and the settings that open it.
pub(super) struct LoginListener {
    pub(super) address: String,
    pub(super) tls: Tls,
    pub(super) settings: Vec<(String, String)>,
}

/// `None` unless the server is a single node of Coreline or Kafka without the option `tls`.
pub(super) fn prepare(spec: &Spec, home: &ServerHome) -> Result<Option<LoginListener>, BenchError> {
    let is_cluster = spec.settings().iter().any(|(key, count)| key == NODES && count != "1");
    if is_cluster || tls::cipher(spec.settings()).is_some() {
        return Ok(None);
    }
    let ports = free_ports(1, &[home.port, home.second_port])?;
    let address = format!("127.0.0.1:{}", ports[0]);
    let listeners = format!("PLAINTEXT://127.0.0.1:{},SASL_SSL://{address}", home.port);
    let mut settings = match spec {
        // A listener with logins would turn ACLs on, which neither server has without it. Only a super user can then create users.
        Spec::Coreline { .. } => vec![(LISTEN, listeners), ("authorization.mode", "off".into()), ("super.users", "User:ANONYMOUS".into())],
        Spec::Kafka { .. } => vec![
            ("listeners", format!("{listeners},CONTROLLER://127.0.0.1:{}", home.second_port)),
            ("advertised.listeners", listeners),
            ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,CONTROLLER:PLAINTEXT".into()),
            ("sasl.enabled.mechanisms", "SCRAM-SHA-256".into()),
            (
                "listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config",
                "org.apache.kafka.common.security.scram.ScramLoginModule required;".into(),
            ),
        ],
        _ => return Ok(None),
    };
    settings.extend(tls::key_store(home));
    let settings = settings.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
    Ok(Some(LoginListener { address, tls: tls::prepare(home, CIPHERS[0])?, settings }))
}
