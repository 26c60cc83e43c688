//! What the web console needs beside the reports: a connection as one of its users, and the [`Command`]s that change something.

pub mod activity;
mod command;
pub mod key_home;

use std::sync::Arc;
use std::time::Duration;

use coreline_auth::scram::Hash;

pub use self::command::{Command, Ran};
pub use self::key_home::KeyHome;
pub use crate::client::groups::{DescribedMember, Listed};
pub use crate::client::host::{OwnNode, Room};
pub use crate::client::metadata::{Topic, TopicPartition};
pub use crate::client::partial::{LeftOut, Partial};
pub use crate::client::peek::{Peek, Peeked};
pub use crate::client::records::Fetched;
pub use crate::client::schemas::SchemaError;
pub use crate::client::{Cluster, Partition};
pub use crate::cluster::nodes::NodeRow;
pub use crate::group::lag::{GroupDetail, LagRow};
pub use crate::moment::{show_bytes, show_time};
pub use crate::range::{Bounds, Point, parse_point};
pub use crate::record_json::{write as write_json, write_headers};
pub use crate::tier::status::{TierPartition, TierStatus, TierTopic};

use crate::client::host::Host;
use crate::client::produce::NewRecord;
use crate::client::sasl::Sasl;
use crate::client::{ClientError, Security, Settings, Stop};

/// Longest time for reading something; a page does without what takes longer.
const READ_WITHIN: Duration = Duration::from_secs(4);

/// The way to the nodes.
#[derive(Clone, Debug)]
pub struct Route {
    /// The node that is asked first.
    pub node: OwnNode,
    /// For the other nodes, if the listener has TLS.
    pub tls: Option<Arc<rustls::ClientConfig>>,
}

/// Who a client is; the default is nobody. `Debug` shows no secret.
#[derive(Clone, Debug, Default)]
pub struct Login(Option<Sasl>);

impl Login {
    /// The logins to try with a password, as a user may have it for one mechanism only. PLAIN is used only where there is no SCRAM.
    pub fn by_password(user: &str, password: &str, offers: &dyn Fn(&str) -> bool) -> Vec<Login> {
        let hashes = [Hash::Sha256, Hash::Sha512].into_iter().filter(|hash| offers(hash.mechanism()));
        let mut all: Vec<Sasl> =
            hashes.map(|hash| Sasl::Scram { hash, user: user.into(), password: password.into(), by_token: false }).collect();
        if all.is_empty() && offers("PLAIN") {
            all.push(Sasl::Plain { user: user.into(), password: password.into() });
        }
        all.into_iter().map(Some).map(Login).collect()
    }

    /// The login with an OAuth token.
    pub fn by_token(token: &str) -> Login {
        Login(Some(Sasl::Bearer { token: token.into() }))
    }
}

/// Why there is no client.
#[derive(Debug)]
pub enum NoClient {
    /// The broker refuses the login.
    Refused,
    /// The broker does not answer, for this reason.
    Unreachable(String),
}

/// Connects and logs in.
pub fn connect(client_id: &str, route: Route, login: &Login, room: Arc<dyn Room>) -> Result<Cluster, NoClient> {
    let settings = Settings {
        brokers: vec![route.node.advertised.clone()],
        client_id: client_id.into(),
        timeout: READ_WITHIN,
        answer: READ_WITHIN,
        stop: Stop::default(),
        security: Security { tls: route.tls, sasl: login.0.clone(), local: None },
        host: Some(Host { node: route.node, room }),
        notify: crate::notes::notify,
    };
    Cluster::connect(settings).map_err(|error| match error {
        ClientError::Login { .. } => NoClient::Refused,
        error => NoClient::Unreachable(error.to_string()),
    })
}

/// The key, value, headers and timestamp of a fetched record, to outlive their fetch.
pub fn copied(record: &Fetched<'_>) -> NewRecord {
    NewRecord {
        key: record.key.map(<[u8]>::to_vec),
        value: record.value.map(<[u8]>::to_vec),
        headers: record.headers.iter().map(|(name, value)| (name.to_string(), value.map(<[u8]>::to_vec))).collect(),
        timestamp: record.timestamp,
    }
}
