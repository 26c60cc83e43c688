//! `Catalog`: looks up schemas with all their references, in this cluster's registry or in another one. Blocks.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use coreline_auth::secret::Secret;
use coreline_http::{Registry, RegistrySettings};
use coreline_registry::{Code, Deleted, Guid, TextFormat, Version};
use coreline_schema::frame::SchemaId;
use coreline_schema::{Format, Reference, Schema};
use serde_json::Value;

use super::Part;
use super::cache::{Cache, Outcome};
use crate::client::Cluster;
use crate::client::schemas::SchemaError;
use crate::client_config::{ClientConfig, Key};

/// Of one schema, with those of its references.
const REFERENCES_MAX: usize = 1_000;
const TEXT_BYTES_MAX: usize = 4 << 20;
/// Bytes that are no record may name a new id each time. After so many unknown ids within [`PAUSE`], no further one is asked for.
const MISSES_MAX: usize = 20;
/// A registry that has not answered is also left alone for this long.
const PAUSE: Duration = Duration::from_secs(5);

/// Why there is no schema, or no text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Unresolved {
    pub(super) why: String,
    /// Another try may succeed.
    pub(super) is_passing: bool,
}

impl Unresolved {
    pub(super) fn lasting(why: impl Into<String>) -> Unresolved {
        Unresolved { why: why.into(), is_passing: false }
    }
}

/// See the head of the file.
#[derive(Debug)]
pub struct Catalog {
    place: SchemaSource,
    cache: Arc<Mutex<Cache>>,
    user: String,
    /// For keys and for values: when the first of the recent misses was, and their number.
    misses: [Option<(Instant, usize)>; 2],
    outage: Option<(Instant, Unresolved)>,
}

#[derive(Debug)]
enum SchemaSource {
    Own(Box<Cluster>),
    Other(Arc<Registry>),
}

enum Wanted<'a> {
    Named(SchemaId),
    Version(&'a str, Version, Deleted),
}

/// A schema as a registry has it.
struct Entry {
    id: i32,
    format: Format,
    text: String,
    references: Vec<coreline_registry::Reference>,
}

impl Catalog {
    /// Asks `other` if there is one, and only that: two registries give one id different meanings. Otherwise it opens its own connection
    /// to the cluster when it needs one, because the caller's is busy with a fetch.
    pub fn new(cluster: &Cluster, other: Option<Arc<Registry>>) -> Catalog {
        let place = other.map_or_else(|| SchemaSource::Own(Box::new(cluster.sibling())), SchemaSource::Other);
        Catalog { place, cache: Arc::default(), user: String::new(), misses: [None; 2], outage: None }
    }

    /// The same with a cache that outlives it, in which this user has entries of their own.
    pub fn sharing(self, cache: &Arc<Mutex<Cache>>, user: &str) -> Catalog {
        Catalog { cache: Arc::clone(cache), user: user.to_owned(), ..self }
    }

    pub(super) fn by_id(&mut self, id: SchemaId, part: Part) -> Outcome {
        let now = Instant::now();
        if let Some(outcome) = self.cache.lock().unwrap_or_else(PoisonError::into_inner).get(&self.user, id, now) {
            return outcome;
        }
        let (since, misses) = self.misses[part as usize].filter(|(since, _)| now - *since < PAUSE).unwrap_or((now, 0));
        let outcome = match self.outage.clone().filter(|(since, _)| now - *since < PAUSE) {
            Some((_, outage)) => Err(outage),
            None if misses >= MISSES_MAX => Err(Unresolved {
                why: format!("it was not looked up, because {MISSES_MAX} other ids were unknown just before"),
                is_passing: true,
            }),
            None => {
                let outcome = self.resolved(&Wanted::Named(id)).map(|(_, schema)| Arc::new(schema));
                match &outcome {
                    Ok(_) => {}
                    Err(outage @ Unresolved { is_passing: true, .. }) => self.outage = Some((Instant::now(), outage.clone())),
                    Err(_) => self.misses[part as usize] = Some((since, misses + 1)),
                }
                outcome
            }
        };
        self.cache.lock().unwrap_or_else(PoisonError::into_inner).put(&self.user, id, outcome, Instant::now())
    }

    /// The id and the schema of a version.
    pub(super) fn by_subject(&mut self, subject: &str, version: Version) -> Result<(i32, Schema), String> {
        self.resolved(&Wanted::Version(subject, version, Deleted::Hidden)).map_err(|unresolved| unresolved.why)
    }

    fn resolved(&mut self, wanted: &Wanted<'_>) -> Result<(i32, Schema), Unresolved> {
        let Entry { id, format, text, references: mut needed } = self.place.get(wanted)?;
        let mut bytes = text.len();
        let mut schema = Schema::new(format, text);
        let mut seen = BTreeSet::new();
        // Level by level, because of two references with one name the first counts.
        while !needed.is_empty() {
            for reference in std::mem::take(&mut needed).into_iter().filter(|reference| seen.insert(reference.clone())) {
                let version = if reference.version > 0 { Version::Number(reference.version) } else { Version::Latest };
                let entry =
                    self.place.get(&Wanted::Version(&reference.subject, version, Deleted::Included)).map_err(|error| Unresolved {
                        why: format!("its reference to version {version} of subject '{}': {}", reference.subject, error.why),
                        ..error
                    })?;
                bytes += entry.text.len();
                if bytes > TEXT_BYTES_MAX || schema.references.len() >= REFERENCES_MAX {
                    return Err(Unresolved::lasting(format!("it has more than {REFERENCES_MAX} references, or more than 4 MiB with them")));
                }
                schema.references.push(Reference { name: reference.name, text: entry.text });
                needed.extend(entry.references);
            }
        }
        Ok((id, schema))
    }
}

impl SchemaSource {
    fn get(&mut self, wanted: &Wanted<'_>) -> Result<Entry, Unresolved> {
        match self {
            SchemaSource::Own(cluster) => of_cluster(cluster, wanted),
            SchemaSource::Other(registry) => of_other(registry, wanted),
        }
    }
}

fn of_cluster(cluster: &mut Cluster, wanted: &Wanted<'_>) -> Result<Entry, Unresolved> {
    if !cluster.has_schemas().map_err(|error| Unresolved { why: error.to_string(), is_passing: true })? {
        return Err(Unresolved::lasting("this cluster has no schema registry, and no address of another one is set"));
    }
    let found = match *wanted {
        Wanted::Named(SchemaId::Id(id)) => cluster.schemas().by_id(id, None, TextFormat::Stored),
        Wanted::Named(SchemaId::Guid(guid)) => cluster.schemas().by_guid(Guid(guid), TextFormat::Stored),
        Wanted::Version(subject, version, deleted) => cluster.schemas().version(subject, version, deleted, TextFormat::Stored),
    };
    let found = found.map_err(|error: SchemaError| match error.code() {
        Some(Code::SchemaNotFound) => Unresolved::lasting("this cluster's registry does not have it"),
        code => Unresolved { why: error.to_string(), is_passing: matches!(code, None | Some(Code::Unavailable | Code::Internal)) },
    })?;
    let coreline_registry::Schema { schema_type, text, references, .. } = found.schema;
    Ok(Entry { id: found.id, format: Format::from_name(schema_type.name()).unwrap_or(Format::Avro), text, references })
}

fn of_other(registry: &Registry, wanted: &Wanted<'_>) -> Result<Entry, Unresolved> {
    let path = match *wanted {
        Wanted::Named(SchemaId::Id(id)) => format!("/schemas/ids/{id}"),
        Wanted::Named(SchemaId::Guid(guid)) => format!("/schemas/guids/{}", Guid(guid)),
        Wanted::Version(subject, version, deleted) => {
            let query = if deleted == Deleted::Included { "?deleted=true" } else { "" };
            format!("/subjects/{}/versions/{version}{query}", Registry::escape(subject))
        }
    };
    let answer = registry.get(&path).map_err(|error| Unresolved { is_passing: error.is_passing(), why: error.message })?;
    let is_whole = |entry: &Entry| entry.id >= 0 || matches!(wanted, Wanted::Named(_));
    entry(&answer)
        .filter(is_whole)
        .ok_or_else(|| Unresolved::lasting(format!("the registry at {registry} answers {path} with no schema of a known type")))
}

fn entry(answer: &Value) -> Option<Entry> {
    let number = |value: &Value| value.as_i64().and_then(|number| i32::try_from(number).ok());
    let reference = |one: &Value| {
        let (name, subject) = (one["name"].as_str()?.to_owned(), one["subject"].as_str()?.to_owned());
        Some(coreline_registry::Reference { name, subject, version: number(&one["version"])? })
    };
    Some(Entry {
        id: number(&answer["id"]).unwrap_or(-1),
        format: Format::from_name(answer["schemaType"].as_str().unwrap_or("AVRO"))?,
        text: answer["schema"].as_str()?.to_owned(),
        references: answer["references"].as_array().into_iter().flatten().map(reference).collect::<Option<_>>()?,
    })
}

/// The registry at `url`, or else at `schema.registry.url` of the settings, with the login and the certificates of those.
pub fn registry_of(url: Option<&str>, config: &ClientConfig, timeout: Duration) -> Result<Option<Arc<Registry>>, String> {
    let Some(url) = url.or(config.text(Key::RegistryUrl)) else { return Ok(None) };
    let settings = RegistrySettings {
        user_info: config.text(Key::RegistryLogin).map(Secret::new),
        token: config.text(Key::RegistryToken).map(Secret::new),
        truststore: config.text(Key::RegistryTruststore).map(str::to_owned),
        keystore: config.text(Key::RegistryKeystore).map(str::to_owned),
        timeout,
        answer_bytes_max: TEXT_BYTES_MAX as u64,
        ..RegistrySettings::new(url)
    };
    Ok(Some(Arc::new(Registry::new(&settings)?)))
}

/// The same with the settings in a file, for the console.
pub fn other_registry(url: Option<&str>, file: Option<&Path>) -> Result<Option<Arc<Registry>>, String> {
    /// A page waits for it.
    const TIMEOUT: Duration = Duration::from_secs(3);
    let (config, _) = ClientConfig::read(file, &[]).map_err(|bad| bad.0)?;
    match (registry_of(url, &config, TIMEOUT)?, file) {
        (None, Some(file)) => Err(format!("{} has no schema.registry.url", file.display())),
        (registry, _) => Ok(registry),
    }
}
