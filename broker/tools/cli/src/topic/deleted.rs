//! The deleted topics that are still kept: `coreline topic list --deleted`, `undelete`, and `delete --purge`.

use std::collections::{BTreeMap, BTreeSet};

use coreline_reports::moment::show_time;
use coreline_reports::topic::{find, kept, sizes, sizes_with_replicas};
use coreline_text::figures::{count, show_bytes};
use coreline_wire::message::deleted_topics::{KeptTopic, Request};
use coreline_wire::{ErrorCode, TopicId};
use serde::Serialize;

use crate::client::many::Results;
use crate::client::metadata::Topics;
use crate::client::{ClientError, Cluster};
use crate::config::rows::{self, Resource};
use crate::failure::Failure;
use crate::out::{Row, harmless, or_dash};
use crate::outcome::{AT_ONCE, Deletion, Outcome, each, in_steps, report};
use crate::pattern::Pattern;
use crate::range::reachable_bounds;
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
    let sizes = if topics.is_empty() { BTreeMap::new() } else { sizes_with_replicas(&mut session.cluster) };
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

/// Says what the deletion of the topic with this name would take, if there is one. `Err` is why it cannot be deleted.
fn announce_replacement(cluster: &mut Cluster, name: &str) -> Result<Option<Deletion>, String> {
    let Some(present) = find(cluster, name).ok().flatten() else { return Ok(None) };
    let settings = rows::describe(cluster, &Resource::Topic(name.to_owned()), None).unwrap_or_default();
    let setting = |name: &str| settings.iter().find(|row| row.name == name)?.value.as_deref();
    if setting("delete.protection.enable") == Some("true") {
        return Err(format!(
            "the present topic '{name}' is protected; first run `coreline topic alter {name} --unset delete.protection.enable`"
        ));
    }
    let led = Vec::from_iter(present.partitions.iter().filter(|one| one.leader >= 0).map(|one| (name.to_owned(), one.index)));
    let (bounds, _) = reachable_bounds(cluster, &led, false).unwrap_or_default();
    let records = bounds.values().map(|log| log.lag(None).unsigned_abs()).sum();
    let unknown_partitions = (present.partitions.len() - bounds.len()) as u64;
    let size = sizes(cluster, &led).ok().map(|all| format!(" ({})", show_bytes(all.values().sum()))).unwrap_or_default();
    let uncounted = if unknown_partitions > 0 {
        format!(", and the records of {unknown_partitions} partitions that do not answer")
    } else {
        String::new()
    };
    let kept_ms = setting("file.delete.delay.ms").and_then(|ms| ms.parse().ok());
    let way_back = match kept_ms {
        Some(0) => "It cannot be brought back".to_owned(),
        delay_ms => {
            let delay = delay_ms.map_or_else(|| "its file.delete.delay.ms".to_owned(), show_left);
            format!("It can be brought back under another name for {delay}, and is then purged")
        }
    };
    note!(
        "this deletes the present topic '{}' with up to {}{size}{uncounted}. {way_back}",
        harmless(name),
        count(records as usize, "record")
    );
    Ok(Some(Deletion { records, at_once: records, later: 0, unknown_partitions, topics: 1, kept_ms }))
}

/// Says how long these topics, which were just deleted, can be brought back. The deletion has succeeded whatever happens here.
pub(super) fn tell_way_back(session: &mut Session, ids: &[TopicId]) {
    if ids.is_empty() || session.stop.is_raised() {
        return;
    }
    let mut topics = session.cluster.briefly(kept).unwrap_or_default();
    let ids = BTreeSet::from_iter(ids);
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
    let mut back = Vec::new();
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
        let deletes = match args.replace.then(|| announce_replacement(&mut session.cluster, new_name)).transpose() {
            Ok(deletes) => deletes.flatten(),
            Err(why) => return Ok(Outcome { error: Some(ErrorCode::PolicyViolation.name()), ..failed(why) }),
        };
        match (is_preview, taken.contains(new_name)) {
            (true, is_taken) if args.replace && (is_taken || deletes.is_some()) => {
                return Ok(Outcome { deletes, ..Outcome::done(name, &format!("would be {status}, and the present topic deleted")) });
            }
            (true, true) => return Ok(is_taken()),
            (true, false) => return Ok(Outcome::done(name, &format!("would be {status}"))),
            (false, _) if !args.execute && deletes.is_some_and(|lost| lost.records > 0 || lost.unknown_partitions > 0) => {
                let why = "nothing was changed, because the present topic has records; add --execute to go on";
                return Ok(Outcome { deletes, ..failed(why.to_owned()) });
            }
            (false, _) => {}
        }
        match bring_back(&mut session.cluster, args, topic.id, new_name) {
            Ok(()) => {
                back.push(new_name.to_owned());
                Ok(Outcome { deletes, ..Outcome::done(name, &status) })
            }
            Err(ClientError::Kafka { code: ErrorCode::TopicAlreadyExists, .. }) => Ok(is_taken()),
            Err(ClientError::Kafka { code: code @ ErrorCode::GroupSubscribedToTopic, message, .. }) => {
                let why = format!("{}. Or use --as NAME; --ignore-consumers accepts the harm", message.unwrap_or_default());
                Ok(Outcome { error: Some(code.name()), ..failed(why) })
            }
            Err(error) => Err(error),
        }
    });
    for some in back.chunks(AT_ONCE).take_while(|_| !session.stop.is_raised()) {
        warn_of_racks(&mut session.cluster, some);
    }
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
    Ok(())
}

/// The brokers' `min.insync.racks` may have been raised while the topic was deleted.
fn warn_of_racks(cluster: &mut Cluster, names: &[String]) {
    let resources = Vec::from_iter(names.iter().cloned().map(Resource::Topic));
    let settings = rows::describe_each(cluster, &resources, Some(&["min.insync.racks".to_owned()]));
    let mins = names.iter().zip(settings).filter_map(|(name, rows)| Some((name.clone(), rows.ok()?.pop()?.value?.parse::<usize>().ok()?)));
    let (names, mins): (Vec<_>, Vec<_>) = mins.filter(|(_, min)| *min > 1).unzip();
    let topics = if names.is_empty() { Vec::new() } else { cluster.topics(&names, false).unwrap_or_default() };
    for (topic, min) in topics.iter().zip(mins).filter(|(topic, min)| topic.partitions.iter().any(|one| one.replicas.len() < *min)) {
        let name = harmless(&topic.name);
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

/// Removes the deleted topics of these names for good. A cluster that keeps none has done that already.
fn purge(cluster: &mut Cluster, named: &[&[TopicId]]) -> Results<()> {
    let purged =
        cluster.can_undelete().and_then(|keeps| keeps.then(|| cluster.deleted_topics(&Request::Purge(named.concat()))).transpose());
    match purged {
        // The refusal of one topic is that of the whole request.
        Err(error @ ClientError::Kafka { .. }) if named.len() > 1 && !error.is_retriable() => named
            .chunks(1)
            .flat_map(|one| if cluster.stop().is_raised() { vec![Err(ClientError::Interrupted)] } else { purge(cluster, one) })
            .collect(),
        purged => vec![purged.map(drop); named.len()],
    }
}

/// Purges the topic that was just deleted under each name, or without one all that were deleted under it before. Names without any are
/// left out of the result.
pub(super) fn purge_gone<'a>(
    cluster: &mut Cluster,
    gone: &BTreeMap<&'a str, Option<TopicId>>,
) -> BTreeMap<&'a str, Result<(), ClientError>> {
    let earlier = if gone.values().any(Option::is_none) { kept(cluster) } else { Ok(Vec::new()) };
    let (mut results, mut named) = (BTreeMap::new(), BTreeMap::new());
    for (name, id) in gone {
        match (id, &earlier) {
            (Some(id), _) => _ = named.insert(*name, vec![*id]),
            (None, Ok(all)) => {
                all.iter().filter(|topic| topic.name == *name).for_each(|topic| named.entry(*name).or_default().push(topic.id));
            }
            (None, Err(error)) => _ = results.insert(*name, Err(error.clone())),
        }
    }
    if !named.is_empty() {
        results.extend(named.keys().copied().zip(purge(cluster, &Vec::from_iter(named.values().map(Vec::as_slice)))));
    }
    results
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
    in_steps(session, "topic", &names, AT_ONCE, |session, names| {
        let purged = purge(&mut session.cluster, &Vec::from_iter(names.iter().map(|name| &by_name[name][..])));
        names.iter().zip(purged).map(|(name, purged)| purged.map(|()| Outcome::done(name, "purged"))).collect()
    })
}
