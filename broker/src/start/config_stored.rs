//! `coreline config ... --data-dir DIR`: reads and changes the settings stored in the metadata log of a stopped broker.
//!
//! This repairs a stored setting that prevents clients from connecting. It fails while a broker uses the directory.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use coreline_cli::StoredSettings;
use coreline_cli::config_command::Kind;
use coreline_cli::config_rows::{self, Change, ConfigRow, Effect, Loss, Resource};
use coreline_cli::failure::Failure;
use coreline_dataplane::error::{Fatal, judge_storage};
use coreline_metadata::config::shortening::{Shortening, is_protected};
use coreline_metadata::config::{Config, agreement, keeping, registry};
use coreline_metadata::{ConfigResource, ConfigResourceKind, MetadataImage, TopicImage};
use coreline_offline::check_owner;
use coreline_storage::StorageError;
use coreline_storage::data_dir::{DataDir, DataDirLock};
use coreline_storage::io::OfflineDisk;
use coreline_storage::verify::Severity;
use futures_lite::future::block_on;

use crate::cluster::node_file::NodeFile;
use crate::controller::api::ConfigAlteration;
use crate::controller::config::{alter_configs, image_after};
use crate::handler::config_losses::{refusal_of, shortened};
use crate::handler::incremental_alter_configs::plan;
use crate::quorum::offline;
use crate::start::stopped_node::metadata::{self, Found};

/// Access to the metadata logs of stopped brokers.
pub struct MetadataLogs;

impl StoredSettings for MetadataLogs {
    fn all(&self, path: &Path, kind: Option<Kind>) -> Result<Vec<(Resource, Vec<ConfigRow>)>, Failure> {
        let image = read(path)?;
        let mut found = Vec::new();
        for (of, _) in image.configs().filter(|(of, _)| !of.is_note()) {
            let name = of.name.to_string();
            let (its_kind, resource) = match of.kind {
                ConfigResourceKind::Topic => (Kind::Topic, Resource::Topic(name)),
                ConfigResourceKind::Group => (Kind::Group, Resource::Group(name)),
                ConfigResourceKind::ClientMetrics => (Kind::ClientMetrics, Resource::ClientMetrics(name)),
                ConfigResourceKind::Broker => (Kind::Broker, name.parse().map_or(Resource::Brokers, Resource::Broker)),
            };
            if kind.is_none_or(|kind| kind == its_kind) {
                let rows = stored(&image, &resource)?;
                found.push((resource, rows));
            }
        }
        Ok(found)
    }

    fn describe(&self, path: &Path, resource: &Resource) -> Result<Vec<ConfigRow>, Failure> {
        let image = read(path)?;
        let mut rows = stored(&image, resource)?;
        if matches!(resource, Resource::Broker(_)) {
            rows.extend(stored(&image, &Resource::Brokers)?);
        }
        rows.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(rows)
    }

    fn alter(&self, path: &Path, resource: &Resource, changes: &[Change], dry_run: bool) -> Result<Effect, Failure> {
        let dir = DataDir::new(path);
        drop(dir.lock_existing().map_err(|error| refuse(path, &error))?);
        let node_id = node_of(&dir)?;
        if !matches!(block_on(NodeFile::read(&OfflineDisk, &dir)), Ok(None)) {
            let path = path.display();
            return Err(Failure::Usage(format!("{path} belongs to a cluster: change settings through a running node, without --data-dir")));
        }
        check_owner(path)?;
        let _lock: DataDirLock = dir.lock().map_err(|error| refuse(path, &error))?;
        let config = Config::with(&[&format!("node.id={node_id}")]).map_err(|error| Failure::Failed(error.to_string()))?;
        let mut effect = Effect::default();
        let changed = offline::change(&dir, config.broker_id(), |image| {
            let planned = block_on(plan(&config, image, &[config_rows::changes(resource, changes)]));
            let alterations = planned
                .into_iter()
                .collect::<Result<Vec<_>, _>>()
                .map_err(|error| Fatal::new(if error.message.is_empty() { format!("{resource} does not exist") } else { error.message }))?;
            let alterations: Vec<_> = alterations.into_iter().flatten().collect();
            if let Some(alteration) = alterations.first() {
                effect = Effect::new(possible_losses(&config, image, alteration)?, Vec::new());
            }
            Ok(alter_configs(image, &config, &alterations, dry_run).records)
        });
        changed.map(|()| effect).map_err(|fatal| Failure::Failed(format!("cannot change settings of {resource}: {}", fatal.sentence)))
    }
}

/// The topics that would keep less. Their logs are not read, and the node's file is not known: it may keep more than the defaults do.
fn possible_losses(config: &Config, image: &MetadataImage, alteration: &ConfigAlteration) -> Result<Vec<Loss>, Fatal> {
    let own = format!("node.id={}", config.node_id);
    let keeps_all = Config::with(&[&own, "log.retention.ms=-1"]).map_err(|error| Fatal::new(error.to_string()))?;
    let compacts = Config::with(&[&own, "log.cleanup.policy=compact"]).map_err(|error| Fatal::new(error.to_string()))?;
    let after = image_after(image, alteration);
    let mut topics = BTreeMap::new();
    for file in [&compacts, &keeps_all, config] {
        let mut found = block_on(shortened(file, (image, &after), &alteration.resource));
        found.retain(|(id, shortening)| shortening.tightens_limits() || !topics.contains_key(id));
        topics.extend(found);
    }
    let of_topic = |(topic, shortening): (&Arc<TopicImage>, Shortening)| {
        let unknown_partitions = topic.partitions.len() as u32;
        let (name, is_only_sooner) = (Some(coreline_metadata::deleted::former_name(&topic.name).to_owned()), !shortening.tightens_limits());
        let loss = Loss { topic: name, unknown_partitions, cause: shortening.cause(), is_only_sooner, ..Loss::default() };
        if is_protected(image, &topic.name) { Err(Fatal::new(refusal_of(&loss, &alteration.resource).message)) } else { Ok(loss) }
    };
    topics.into_iter().filter_map(|(id, shortening)| Some((image.topic(id)?, shortening))).map(of_topic).collect()
}

fn read(path: &Path) -> Result<MetadataImage, Failure> {
    let dir = DataDir::new(path);
    let _lock = dir.lock_existing().map_err(|error| refuse(path, &error))?;
    node_of(&dir)?;
    let mut found = Found::default();
    block_on(metadata::read(&dir, &mut found));
    if let Some(damage) = found.findings.iter().find(|finding| finding.severity == Severity::Damage) {
        let (file, dir) = (damage.path.display(), path.display());
        return Err(Failure::Failed(format!("cannot read the metadata log: {file}: {}; run `coreline log verify {dir}`", damage.why)));
    }
    Ok(found.image)
}

fn stored(image: &MetadataImage, resource: &Resource) -> Result<Vec<ConfigRow>, Failure> {
    let kind =
        ConfigResourceKind::from_code(resource.kind()).ok_or_else(|| Failure::Usage(format!("settings of {resource} are not stored")))?;
    let name = resource.name();
    if kind == ConfigResourceKind::Topic && image.topic_id(&name).is_none() {
        return Err(Failure::Failed(format!("topic '{name}' does not exist")));
    }
    let source = match resource {
        Resource::Brokers => "brokers",
        Resource::Broker(_) => "broker",
        Resource::Topic(_) => "topic",
        Resource::ClientMetrics(_) => "client-metrics",
        _ => "group",
    };
    let row = |name: &str, value: &str| {
        let key = match kind {
            ConfigResourceKind::Topic => registry::topic_key(name),
            ConfigResourceKind::Broker => registry::altered_broker_key(name),
            ConfigResourceKind::ClientMetrics => registry::client_metrics_key(name),
            ConfigResourceKind::Group => registry::group_key(name),
        };
        ConfigRow {
            name: name.to_owned(),
            value: Some(value.to_owned()),
            source,
            kind: key.map_or("unknown", |key| config_rows::kind(key.kind.code())),
            read_only: false,
            sensitive: false,
        }
    };
    let set = image.config(&ConfigResource { kind, name: name.as_str().into() });
    // What the files said is not a stored setting.
    let is_setting = |name: &str| ![keeping::REPORT_KEY, agreement::AGREED_KEY].contains(&name);
    Ok(set.into_iter().flat_map(|set| set.iter()).filter(|(name, _)| is_setting(name)).map(|(name, value)| row(name, value)).collect())
}

/// The same as [`owner_of`] for a directory that must have the metadata log.
pub(super) fn node_of(dir: &DataDir) -> Result<i32, Failure> {
    let Some(first) = super::data_dirs::metadata_elsewhere(dir.root()) else { return owner_of(dir) };
    Err(Failure::Usage(format!("the metadata of this node are not in {}: pass its data directory {first}", dir.root().display())))
}

/// The id of the node that a directory belongs to.
pub(super) fn owner_of(dir: &DataDir) -> Result<i32, Failure> {
    let path = dir.root().display();
    match block_on(dir.read_meta(&OfflineDisk)) {
        Ok(Some(meta)) => Ok(meta.node_id),
        Ok(None) => Err(Failure::Usage(format!("{path} is not a Coreline data directory"))),
        Err(StorageError::Io(error)) if error.source.kind() == std::io::ErrorKind::PermissionDenied => {
            Err(Failure::Usage(format!("{path}: permission denied; run this command as the broker's user")))
        }
        Err(error) => Err(Failure::Failed(judge_storage(&error).sentence)),
    }
}

fn refuse(path: &Path, error: &StorageError) -> Failure {
    match error {
        StorageError::InUse { .. } => Failure::Usage(format!("{error}: omit --data-dir to reach a running broker")),
        StorageError::Io(io) if io.is_not_found() => Failure::Usage(format!("{} is not a Coreline data directory", path.display())),
        error => Failure::Usage(judge_storage(error).sentence),
    }
}
