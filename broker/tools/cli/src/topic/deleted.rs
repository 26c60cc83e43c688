//! The deleted topics that are still kept: `coreline topic list --deleted`, `undelete`, and `delete --purge`.

use std::collections::{BTreeMap, BTreeSet};

use coreline_reports::cluster::state;
use coreline_reports::moment::show_time;
use coreline_reports::topic::kept;
use coreline_text::figures::{count, show_bytes};
use coreline_wire::message::deleted_topics::{KeptTopic, Request};
use coreline_wire::{ErrorCode, TopicId};
use serde::Serialize;

use crate::client::metadata::Topics;
use crate::client::{ClientError, Cluster};
use crate::failure::Failure;
use crate::out::{Row, harmless, or_dash};
use crate::outcome::{Outcome, each, report};
use crate::pattern::Pattern;
use crate::remote::Session;
use crate::topic::{DeleteArgs, UndeleteArgs};

/// Most ids that a message offers.
const CHOICES_MAX: usize = 4;

#[derive(Serialize)]
struct DeletedRow {
    name: String,
    id: String,
    partitions: i32,
    /// Of all replicas on live nodes; null without the right to describe the cluster.
    bytes: Option<i64>,
    deleted_at_ms: i64,
    /// How long it can still be brought back.
    left_ms: i64,
}

impl Row for DeletedRow {
    const HEAD: &'static [&'static str] = &["NAME", "ID", "PARTITIONS", "SIZE", "DELETED", "LEFT"];
    fn cells(&self) -> Vec<String> {
        let (size, deleted) = (or_dash(self.bytes.map(show_bytes)), show_time(self.deleted_at_ms));
        cells![self.name, self.id, self.partitions, size, deleted, show_left(self.left_ms)]
    }
}

/// A time in the largest unit of which it has at least two.
fn show_left(ms: i64) -> String {
    let seconds = ms.saturating_add(500) / 1_000;
    let units = [(86_400, "days"), (3_600, "h"), (60, "min")];
    let (length, unit) = units.into_iter().find(|(length, _)| seconds >= 2 * length).unwrap_or((1, "s"));
    format!("{} {unit}", (seconds + length / 2) / length)
}

fn check_support(cluster: &mut Cluster) -> Result<(), Failure> {
    let why = "this cluster keeps no deleted topics: that needs Coreline with the feature deletion.version";
    if cluster.can_undelete()? { Ok(()) } else { Err(Failure::Failed(why.into())) }
}

/// Lists those whose names match.
pub(super) fn list(session: &mut Session, patterns: &[Pattern]) -> Result<(), Failure> {
    check_support(&mut session.cluster)?;
    let mut topics = kept(&mut session.cluster)?;
    topics.retain(|topic| patterns.is_empty() || patterns.iter().any(|pattern| pattern.fits(&topic.name)));
    let sizes = if topics.is_empty() { BTreeMap::new() } else { sizes(&mut session.cluster) };
    let row = |topic: KeptTopic| DeletedRow {
        id: topic.id.to_string(),
        partitions: topic.partitions,
        bytes: sizes.get(&topic.hidden_name).copied(),
        deleted_at_ms: topic.deleted_at_ms,
        left_ms: topic.left_ms,
        name: topic.name,
    };
    session.out.rows(&Vec::from_iter(topics.into_iter().map(row)))
}

/// The bytes of each topic, on the nodes that tell them.
fn sizes(cluster: &mut Cluster) -> BTreeMap<String, i64> {
    let disks = state::read(cluster).map(|state| state::disks(&state, cluster)).unwrap_or_default();
    let mut sizes = BTreeMap::new();
    for ((topic, _), bytes) in disks.into_values().flatten().flat_map(|disk| disk.bytes) {
        *sizes.entry(topic).or_default() += bytes;
    }
    sizes
}

/// Says how long these topics, which were just deleted, can be brought back. The deletion has succeeded whatever happens here.
pub(super) fn tell_way_back(session: &mut Session, ids: &[TopicId]) {
    if ids.is_empty() || session.stop.is_raised() {
        return;
    }
    let mut topics = session.cluster.briefly(kept).unwrap_or_default();
    topics.retain(|topic| ids.contains(&topic.id));
    let Some(left) = topics.iter().map(|topic| topic.left_ms).min().map(show_left) else { return };
    match &topics[..] {
        [only] => note!("`coreline topic undelete {}` brings it back within {left}, unless a disk needs the space", harmless(&only.name)),
        _ => note!("`coreline topic undelete NAME...` brings them back within {left}, unless a disk needs the space"),
    }
}

/// Brings topics back. Matches of a pattern are only listed unless `--execute` is given.
pub(super) fn undelete(session: &mut Session, args: &UndeleteArgs, patterns: &[Pattern]) -> Result<(), Failure> {
    check_support(&mut session.cluster)?;
    let mut by_name: BTreeMap<String, Vec<KeptTopic>> = BTreeMap::new();
    kept(&mut session.cluster)?.into_iter().for_each(|topic| by_name.entry(topic.name.clone()).or_default().push(topic));
    let mut names = Vec::new();
    for pattern in patterns {
        let known = names.len();
        match pattern.is_open() {
            true => names.extend(by_name.keys().map(String::as_str).filter(|name| pattern.fits_own(name))),
            false => names.push(pattern.text()),
        }
        if names.len() == known {
            return Err(Failure::Failed(format!("no deleted topic matches '{}'; see `coreline topic list --deleted`", pattern.text())));
        }
    }
    let mut seen = BTreeSet::new();
    names.retain(|name| seen.insert(*name));
    let is_preview = args.dry_run || !args.execute && patterns.iter().any(Pattern::is_open);
    let taken = if is_preview { session.cluster.metadata(Topics::All)?.topics } else { Vec::new() };
    let taken = BTreeSet::from_iter(taken.iter().map(|topic| topic.name.as_str()));
    let reported = each(session, "topic", &names, |session, name| {
        let failed = |message: String| Outcome { message: Some(message), ..Outcome::done(name, "failed") };
        let topic = match choose(by_name.get(name).map_or(&[], Vec::as_slice), args.id.as_deref()) {
            Ok(topic) => topic,
            Err(why) => return Ok(failed(why)),
        };
        let new_name = args.new_name.as_deref().unwrap_or(name);
        let status = if new_name == name { "undeleted".to_owned() } else { format!("undeleted as {new_name}") };
        let is_taken = || {
            let why = format!(
                "a topic named '{new_name}' exists, perhaps because a client has created it; add --as NAME to use another name, or \
                 --replace to delete that topic in the same step"
            );
            Outcome { error: Some(ErrorCode::TopicAlreadyExists.name()), ..failed(why) }
        };
        match (is_preview, taken.contains(new_name)) {
            (true, true) if args.replace => return Ok(Outcome::done(name, &format!("would be {status}, and the present topic deleted"))),
            (true, true) => return Ok(is_taken()),
            (true, false) => return Ok(Outcome::done(name, &format!("would be {status}"))),
            (false, _) => {}
        }
        match bring_back(&mut session.cluster, args, topic.id, new_name) {
            Ok(()) => Ok(Outcome::done(name, &status)),
            Err(ClientError::Kafka { code: ErrorCode::TopicAlreadyExists, .. }) => Ok(is_taken()),
            Err(ClientError::Kafka { code: code @ ErrorCode::GroupSubscribedToTopic, message, .. }) => {
                let why = format!("{}. Or use --as NAME; --ignore-consumers accepts the harm", message.unwrap_or_default());
                Ok(Outcome { error: Some(code.name()), ..failed(why) })
            }
            Err(error) => Err(error),
        }
    });
    if is_preview {
        note!("nothing was brought back; add --execute");
    }
    reported
}

fn bring_back(cluster: &mut Cluster, args: &UndeleteArgs, id: TopicId, name: &str) -> Result<(), ClientError> {
    // The other requests follow only their errors, because an earlier release does not know them.
    let answer = match cluster.deleted_topics(&Request::Undelete { id, name: name.to_owned(), replaces: args.replace }) {
        Err(ClientError::Kafka { code: ErrorCode::PolicyViolation, .. }) if args.no_acls => {
            cluster.deleted_topics(&Request::UndeleteDespiteAcls { id, name: name.to_owned(), replaces: args.replace })
        }
        answer => answer,
    };
    match answer {
        Err(ClientError::Kafka { code: ErrorCode::GroupSubscribedToTopic, .. }) if args.ignore_consumers => {
            cluster.deleted_topics(&Request::UndeleteBesideConsumers(id, name.to_owned(), args.replace))?;
        }
        answer => drop(answer?),
    }
    warn_of_racks(cluster, name);
    Ok(())
}

/// The brokers' `min.insync.racks` may have been raised while the topic was deleted.
fn warn_of_racks(cluster: &mut Cluster, name: &str) {
    let names = [name.to_owned()];
    let settings = coreline_transfer::settings::read(cluster, &names).unwrap_or_default();
    let min = settings.get(name).and_then(|settings| settings.get("min.insync.racks")?.parse::<usize>().ok());
    let Some(min) = min.filter(|min| *min > 1) else { return };
    let topics = cluster.topics(&names, false).unwrap_or_default();
    if topics.iter().flat_map(|topic| &topic.partitions).any(|partition| partition.replicas.len() < min) {
        let name = harmless(name);
        note!("warning: topic '{name}' takes no records, because min.insync.racks is {min}; run `coreline topic replicas {name} {min}`");
    }
}

/// The one of the topics that were deleted under a name that perhaps an id means, or why there is none.
fn choose<'a>(named: &'a [KeptTopic], id: Option<&str>) -> Result<&'a KeptTopic, String> {
    let choices = || {
        let one = |topic: &KeptTopic| format!("--id {} (deleted at {})", topic.id, show_time(topic.deleted_at_ms));
        match named.len() {
            ..=CHOICES_MAX => Vec::from_iter(named.iter().map(one)).join(" or "),
            _ => format!("--id with one of those that `coreline topic list --deleted {}` shows", named[0].name),
        }
    };
    match (named, id) {
        ([], _) => Err("no deleted topic with this name is kept, or you may not describe it; see `coreline topic list --deleted`. \
                        After file.delete.delay.ms, a purge, a shortage of space or memory, or beyond cluster.max.partitions, only \
                        `coreline backup restore` brings a topic back"
            .to_owned()),
        ([only], None) => Ok(only),
        // The newest one is often an empty topic that a client has made anew, so nothing is guessed.
        (_, None) => Err(format!("{} were deleted under this name; add {}", count(named.len(), "topic"), choices())),
        (_, Some(id)) => {
            let found = named.iter().find(|topic| topic.id.to_string() == id);
            found.ok_or_else(|| format!("no deleted topic with this name has the id {id}; use {}", choices()))
        }
    }
}

/// Removes deleted topics for good. A cluster that keeps none has done that already.
pub(super) fn purge(cluster: &mut Cluster, ids: Vec<TopicId>) -> Result<(), ClientError> {
    if cluster.can_undelete()? { cluster.deleted_topics(&Request::Purge(ids)).map(drop) } else { Ok(()) }
}

/// Purges the topics that were deleted under this name. False if there is none.
pub(super) fn purge_named(cluster: &mut Cluster, name: &str) -> Result<bool, ClientError> {
    let ids = Vec::from_iter(kept(cluster)?.into_iter().filter(|topic| topic.name == name).map(|topic| topic.id));
    if ids.is_empty() { Ok(false) } else { purge(cluster, ids).map(|()| true) }
}

/// Purges only deleted topics. Matches of a pattern are only listed unless `--execute` is given.
pub(super) fn purge_matching(session: &mut Session, args: &DeleteArgs, patterns: &[Pattern]) -> Result<(), Failure> {
    let all = kept(&mut session.cluster)?;
    if let Some(pattern) = patterns.iter().find(|pattern| !args.if_exists && !all.iter().any(|topic| pattern.fits(&topic.name))) {
        return Err(Failure::Failed(format!("no deleted topic matches '{}'; see `coreline topic list --deleted`", pattern.text())));
    }
    let mut by_name: BTreeMap<&str, Vec<TopicId>> = BTreeMap::new();
    for topic in all.iter().filter(|topic| patterns.iter().any(|pattern| pattern.fits(&topic.name))) {
        by_name.entry(&topic.name).or_default().push(topic.id);
    }
    let names = Vec::from_iter(by_name.keys().copied());
    if args.dry_run || !args.execute && patterns.iter().any(Pattern::is_open) {
        report(&mut session.out, "topic", &Vec::from_iter(names.iter().map(|name| Outcome::done(name, "would be purged"))))?;
        note!("nothing was purged; add --execute");
        return Ok(());
    }
    each(session, "topic", &names, |session, name| {
        purge(&mut session.cluster, by_name.get(name).cloned().unwrap_or_default())?;
        Ok(Outcome::done(name, "purged"))
    })
}
