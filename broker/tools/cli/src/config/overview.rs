//! `coreline config list` without a name: the settings of all resources of one kind, or of the whole cluster.

use kafka_protocol::messages::ListConfigResourcesRequest;
use serde::Serialize;

use super::command::{Kind, is_set};
use super::rows::{self, ConfigRow, Resource};
use crate::client::To;
use crate::client::metadata::Topics;
use crate::client::partial::LeftOut;
use crate::failure::Failure;
use crate::out::{Out, Row};
use crate::remote::Session;

#[derive(Serialize)]
struct OwnedRow {
    /// `topic`, `broker`, `group`, `client-metrics` or `broker-logger`.
    kind: &'static str,
    of: String,
    #[serde(flatten)]
    config: ConfigRow,
}

impl Row for OwnedRow {
    const HEAD: &'static [&'static str] = &["KIND", "NAME", "CONFIG", "VALUE", "SOURCE"];
    fn cells(&self) -> Vec<String> {
        [cells![self.kind, self.of], self.config.cells()].concat()
    }
}

/// Lists settings that differ from the defaults; with `all`, all of them.
pub(crate) fn list(session: &mut Session, kind: Option<Kind>, all: bool) -> Result<(), Failure> {
    // Every logger has a level, so loggers are listed only on request.
    let kinds = kind.map_or(vec![Kind::Broker, Kind::ClientMetrics, Kind::Group, Kind::Topic], |kind| vec![kind]);
    let mut found = Vec::new();
    let mut missing = Vec::new();
    for kind in kinds {
        for (resource, mut configs) in of_kind(session, kind, &mut missing)? {
            // A value for all brokers is listed once, under the name by which it is set.
            let is_repeated = |config: &ConfigRow| config.source == "brokers" && resource != Resource::Brokers;
            configs.retain(|config| all || is_set(config, &resource) && !is_repeated(config));
            found.push((resource, configs));
        }
    }
    print(&mut session.out, found)?;
    crate::outcome::left_out(&missing)
}

/// Prints the settings of several resources as one table.
pub(crate) fn print(out: &mut Out, found: Vec<(Resource, Vec<ConfigRow>)>) -> Result<(), Failure> {
    let mut rows = Vec::new();
    for (resource, configs) in found {
        let (kind, of) = resource.kind_and_name();
        rows.extend(configs.into_iter().map(|config| OwnedRow { kind, of: of.clone(), config }));
    }
    out.rows(&rows)
}

fn of_kind(session: &mut Session, kind: Kind, missing: &mut Vec<LeftOut>) -> Result<Vec<(Resource, Vec<ConfigRow>)>, Failure> {
    let cluster = &mut session.cluster;
    let resources: Vec<Resource> = match kind {
        Kind::Topic => {
            let names: Vec<String> = cluster.metadata(Topics::All)?.topics.into_iter().map(|t| t.name).collect();
            let found = rows::of_topics(cluster, &names)?;
            return Ok(found.into_iter().map(|(name, configs)| (Resource::Topic(name), configs)).collect());
        }
        Kind::Broker => cluster.metadata(Topics::None)?.brokers.iter().map(|b| Resource::Broker(b.id)).chain([Resource::Brokers]).collect(),
        Kind::BrokerLogger => cluster.metadata(Topics::None)?.brokers.iter().map(|b| Resource::BrokerLogger(b.id)).collect(),
        Kind::Group | Kind::ClientMetrics => {
            // Older clusters support neither.
            if !cluster.supports::<ListConfigResourcesRequest>(&To::Any)? {
                return Ok(Vec::new());
            }
            let make = if kind == Kind::Group { Resource::Group } else { Resource::ClientMetrics };
            let names = rows::names(cluster, make(String::new()).kind())?;
            return Ok(rows::of_all(cluster, make, &names)?.into_iter().map(|(name, configs)| (make(name), configs)).collect());
        }
    };
    let mut found = Vec::with_capacity(resources.len());
    for resource in resources {
        let (Resource::Broker(node) | Resource::BrokerLogger(node)) = resource else {
            let configs = rows::describe(cluster, &resource, None)?;
            found.push((resource, configs));
            continue;
        };
        match cluster.impatiently(|cluster| rows::describe(cluster, &resource, None)) {
            Ok(configs) => found.push((resource, configs)),
            Err(error) => missing.push(LeftOut::of(node, error)?),
        }
    }
    Ok(found)
}
