//! `coreline topic create`, `alter`, `delete`, `add-partitions` and `trim`; each prints one row per change.

use std::collections::BTreeMap;

use coreline_text::figures::count;
use coreline_wire::message::import::Control;
use coreline_wire::message::standby::is_undeleted;
use coreline_wire::{ErrorCode, TopicId};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{CreatePartitionsRequest, CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest};
use serde::Serialize;

use crate::client::many::Results;
use crate::client::metadata::{Topic, Topics};
use crate::client::offsets::by_topic;
use crate::client::{ClientError, Cluster, Partition, To, text, topic_name};
use crate::config::change::in_cluster;
use crate::config::rows::{self, Change, ConfigRow, Resource};
use crate::failure::Failure;
use crate::out::{Row, harmless};
use crate::outcome::{AT_ONCE, Outcome, further, in_steps, report};
use crate::pattern::Pattern;
use crate::range::{self, Point};
use crate::remote::Session;
use crate::topic::{AddArgs, AlterArgs, CreateArgs, DeleteArgs, TrimArgs, deleted};

/// The status of a topic that `--if-not-exists` leaves as it is.
const EXISTS: &str = "exists";

const PROTECTION: &str = "delete.protection.enable";

/// How many topics of this size one request makes. Kafka refuses a request for more than 10,000 partitions as a whole.
fn at_once(partitions: i32) -> usize {
    (5_000 / partitions.max(1).unsigned_abs() as usize).clamp(1, AT_ONCE)
}

/// Creates topics.
pub(crate) fn create(session: &mut Session, args: &CreateArgs, configs: &[(String, String)]) -> Result<(), Failure> {
    let timeout_ms = session.cluster.timeout_ms();
    let make = |version: i16, names: &[&str]| {
        let configs = configs.iter().map(|(k, v)| CreatableTopicConfig::default().with_name(text(k)).with_value(Some(text(v)))).collect();
        // Versions below 4 cannot request the defaults (KIP-464).
        let default = if version < 4 { 1 } else { -1 };
        let topic = CreatableTopic::default()
            .with_num_partitions(args.partitions.unwrap_or(default))
            .with_replication_factor(args.replicas.unwrap_or(default as i16))
            .with_configs(configs);
        let topics = names.iter().map(|name| topic.clone().with_name(topic_name(name))).collect();
        CreateTopicsRequest::default().with_topics(topics).with_timeout_ms(timeout_ms).with_validate_only(args.dry_run)
    };
    let outcome = |topic: &CreatableTopicResult| {
        let (name, message) = (topic.name.as_str(), topic.error_message.as_deref());
        Ok(match ErrorCode::from_code(topic.error_code) {
            ErrorCode::None => Outcome::done(name, if args.dry_run { "would be created" } else { "created" }),
            ErrorCode::TopicAlreadyExists if args.if_not_exists => Outcome::done(name, EXISTS),
            code if code.is_retriable() => return Err(ClientError::kafka(topic.error_code, message, format!("topic '{name}'"))),
            _ => Outcome::failed(name, topic.error_code, message),
        })
    };
    in_steps(session, "topic", &args.topics, at_once(args.partitions.unwrap_or(1)), |session, names| {
        let cluster = &mut session.cluster;
        let outcomes = cluster
            .ask_about(&To::Controller, names, make, |answer| answer.topics.iter().map(|t| (t.name.to_string(), outcome(t))).collect());
        let exists = |outcome: &Result<Outcome, _>| outcome.as_ref().is_ok_and(|outcome| outcome.status == EXISTS);
        let others = further(names, &outcomes, exists, |existing| differences_of_all(cluster, existing, args, configs));
        let with = |(outcome, other): (Result<Outcome, _>, Option<Vec<String>>)| match other.filter(|other| !other.is_empty()) {
            Some(other) => Ok(Outcome { status: format!("{EXISTS} with {}", other.join(", ")), ..outcome? }),
            None => outcome,
        };
        outcomes.into_iter().zip(others).map(with).collect()
    })
}

/// What topics have instead of what `topic create` asks for. What the user may not see is left out: the command has done its work.
fn differences_of_all(cluster: &mut Cluster, names: &[&str], args: &CreateArgs, configs: &[(String, String)]) -> Vec<Vec<String>> {
    let names = Vec::from_iter(names.iter().map(|name| (*name).to_owned()));
    let is_sized = args.partitions.is_some() || args.replicas.is_some();
    let metadata = is_sized.then(|| cluster.retry(|cluster| cluster.metadata(Topics::Named(&names))).ok()).flatten().unwrap_or_default();
    let resources = Vec::from_iter(names.iter().filter(|_| !configs.is_empty()).cloned().map(Resource::Topic));
    let mut settings = rows::describe_each(cluster, &resources, None).into_iter();
    let of = |name: &String| differences(metadata.topic(name), settings.next().and_then(Result::ok).unwrap_or_default(), args, configs);
    names.iter().map(of).collect()
}

fn differences(topic: Option<&Topic>, settings: Vec<ConfigRow>, args: &CreateArgs, configs: &[(String, String)]) -> Vec<String> {
    let mut found = Vec::new();
    if let Some(topic) = topic.filter(|topic| topic.error == ErrorCode::None) {
        // A partition that is being moved has more replicas for a while.
        let replicas = topic.partitions.iter().map(|partition| partition.replicas.len()).min().unwrap_or(0);
        for (asked, has, noun) in
            [(args.partitions, topic.partitions.len(), "partition"), (args.replicas.map(i32::from), replicas, "replica")]
        {
            found.extend(asked.filter(|asked| usize::try_from(*asked) != Ok(has)).map(|_| crate::topic::show::count(has, noun)));
        }
    }
    for row in settings {
        let (Some((_, asked)), Some(has)) = (configs.iter().find(|(key, _)| *key == row.name), &row.value) else { continue };
        let is_same = asked.replace(' ', "").eq_ignore_ascii_case(has) || asked.parse().is_ok_and(|number: f64| has.parse() == Ok(number));
        found.extend((!is_same).then(|| format!("{}={has}", row.name)));
    }
    found
}

/// Deletes topics. Matches of a pattern are only listed unless `--execute` is given.
pub(crate) fn delete(session: &mut Session, args: &DeleteArgs, patterns: &[Pattern]) -> Result<(), Failure> {
    if !args.dry_run && !patterns.iter().any(Pattern::is_open) {
        return delete_named(session, &args.topics, args.if_exists, args.purge);
    }
    let kept = if args.purge { coreline_reports::topic::kept(&mut session.cluster)? } else { Vec::new() };
    let (names, spared) = meant(session, patterns, args.if_exists, &Vec::from_iter(kept.iter().map(|topic| topic.name.as_str())))?;
    if !spared.is_empty() {
        note!(
            "skipped topics that belong to the cluster or its tools: {}; to delete one, give its full name",
            harmless(&spared.join(", "))
        );
    }
    if args.execute {
        return delete_named(session, &names, true, args.purge);
    }
    if let Err(refusal) = coreline_reports::standby::refuse(&mut session.cluster) {
        // A standby only deletes what was undeleted there.
        let closed = session.cluster.import_control(&Control::List).map(|closed| closed.topics).unwrap_or_default();
        let is_own = |name: &String| closed.iter().any(|topic| topic.name == *name && is_undeleted(&topic.state.note));
        if !names.iter().all(is_own) {
            return Err(refusal);
        }
    }
    let resources = Vec::from_iter(names.iter().cloned().map(Resource::Topic));
    let settings = rows::describe_each(&mut session.cluster, &resources, Some(&[PROTECTION.to_owned()]));
    let outcome = |(name, rows): (&String, Result<Vec<ConfigRow>, _>)| {
        if rows.is_ok_and(|rows| rows.iter().any(|row| row.name == PROTECTION && row.value.as_deref() == Some("true"))) {
            let why = format!("it is protected; first run `coreline topic alter {name} --unset {PROTECTION}`");
            return Outcome::failed(name, ErrorCode::TopicDeletionDisabled.code(), Some(&why));
        }
        Outcome::done(name, if args.purge { "would be purged" } else { "would be deleted" })
    };
    let outcomes = Vec::from_iter(names.iter().zip(settings).map(outcome));
    let reported = report(&mut session.out, "topic", &outcomes);
    let what = count(outcomes.iter().filter(|outcome| outcome.error.is_none()).count(), "topic");
    let how = if args.purge { " for good, so that nothing can be brought back" } else { "" };
    note!("nothing was deleted; add --execute to delete {what} with all records{how}");
    reported
}

/// The topics that the patterns match, and matching ones that are skipped. An unknown name and a pattern without a match are errors.
/// A plain name also means one of these deleted topics.
fn meant(session: &mut Session, patterns: &[Pattern], if_exists: bool, kept: &[&str]) -> Result<(Vec<String>, Vec<String>), Failure> {
    let all = session.cluster.metadata(Topics::All)?.topics;
    let spares = |p: &Pattern, t: &Topic| p.is_open() && (t.internal || !p.fits_own(&t.name));
    let (mut names, mut spared) = (Vec::new(), Vec::new());
    for topic in &all {
        let fitting: Vec<&Pattern> = patterns.iter().filter(|p| p.fits(&topic.name)).collect();
        match fitting.iter().all(|p| spares(p, topic)) {
            _ if fitting.is_empty() => {}
            true => spared.push(topic.name.clone()),
            false => names.push(topic.name.clone()),
        }
    }
    let unmatched = patterns.iter().filter(|p| !all.iter().any(|t| p.fits(&t.name)));
    let (deleted, unknown): (Vec<&Pattern>, Vec<_>) = unmatched.partition(|p| !p.is_open() && kept.contains(&p.text()));
    names.extend(deleted.iter().map(|p| p.text().to_owned()));
    match unknown.first() {
        Some(pattern) if !if_exists => Err(crate::topic::show::no_topic_fits(pattern)),
        _ => Ok((names, spared)),
    }
}

fn delete_named(session: &mut Session, names: &[String], if_exists: bool, purges: bool) -> Result<(), Failure> {
    let mut ids = Vec::new();
    let reported = in_steps(session, "topic", names, AT_ONCE, |session, names| {
        let answers = send_deletions(&mut session.cluster, names);
        // By name: the id of a topic that was deleted now, or none if there was no such topic.
        let gone = BTreeMap::from_iter(names.iter().zip(&answers).filter_map(|(name, answer)| {
            let topic = answer.as_ref().ok()?;
            match ErrorCode::from_code(topic.error_code) {
                ErrorCode::None => Some((*name, Some(TopicId(topic.topic_id.into_bytes())))),
                code => (code == ErrorCode::UnknownTopicOrPartition).then_some((*name, None)),
            }
        }));
        ids.extend(gone.values().flatten().filter(|_| !purges));
        let purged = if purges { deleted::purge_gone(&mut session.cluster, &gone) } else { BTreeMap::new() };
        let outcome = |(name, answer): (&&str, Result<DeletableTopicResult, _>)| match purged.get(name) {
            Some(result) => result.clone().map(|()| Outcome::done(name, "purged")),
            None => Ok(outcome_of_deletion(name, &answer?, if_exists)),
        };
        names.iter().zip(answers).map(outcome).collect()
    });
    deleted::tell_way_back(session, &ids);
    reported
}

fn send_deletions(cluster: &mut Cluster, names: &[&str]) -> Results<DeletableTopicResult> {
    let request = DeleteTopicsRequest::default().with_timeout_ms(cluster.timeout_ms());
    let make = |version: i16, names: &[&str]| {
        let names = names.iter().map(|name| topic_name(name));
        match version {
            6.. => request.clone().with_topics(names.map(|name| DeleteTopicState::default().with_name(Some(name))).collect()),
            _ => request.clone().with_topic_names(names.collect()),
        }
    };
    let result = |topic: DeletableTopicResult| {
        let (name, code) = (topic.name.as_ref().map(|name| name.to_string()).unwrap_or_default(), ErrorCode::from_code(topic.error_code));
        let may_pass = code.is_retriable() && code != ErrorCode::UnknownTopicOrPartition;
        let result = if may_pass { Err(ClientError::kafka(topic.error_code, None, format!("topic '{name}'"))) } else { Ok(topic) };
        (name, result)
    };
    cluster.ask_about(&To::Controller, names, make, |answer| answer.responses.into_iter().map(result).collect())
}

fn outcome_of_deletion(name: &str, answered: &DeletableTopicResult, if_exists: bool) -> Outcome {
    match ErrorCode::from_code(answered.error_code) {
        ErrorCode::None => Outcome::done(name, "deleted"),
        ErrorCode::UnknownTopicOrPartition if if_exists => Outcome::done(name, "does not exist"),
        ErrorCode::UnknownTopicOrPartition => Outcome {
            message: Some("it does not exist; list topics with `coreline topic list`, or add --if-exists".into()),
            ..Outcome::failed(name, answered.error_code, None)
        },
        // Like Kafka, the broker gives no reason for this one.
        ErrorCode::TopicDeletionDisabled if answered.error_message.as_deref().is_none_or(str::is_empty) => {
            Outcome::failed(name, answered.error_code, Some("the broker has delete.topic.enable=false"))
        }
        _ => Outcome::failed(name, answered.error_code, answered.error_message.as_deref()),
    }
}

/// Changes settings.
pub(crate) fn alter(session: &mut Session, args: &AlterArgs, changes: &[Change]) -> Result<(), Failure> {
    in_steps(session, "topic", &args.topics, AT_ONCE, |session, names| {
        let resources = Vec::from_iter(names.iter().map(|name| Resource::Topic((*name).to_owned())));
        in_cluster(&mut session.cluster, &resources, changes, args.consent)
    })
}

/// Adds partitions.
pub(crate) fn add_partitions(session: &mut Session, args: &AddArgs) -> Result<(), Failure> {
    let timeout_ms = session.cluster.timeout_ms();
    // Report a missing topic before changing any.
    let topics = session.cluster.topics(&args.topics, false)?;
    let present: BTreeMap<String, i32> = topics.into_iter().map(|t| (t.name, t.partitions.len() as i32)).collect();
    let count = |name: &str| args.to.unwrap_or(present.get(name).copied().unwrap_or(0).saturating_add(args.num.unwrap_or(0)));
    let make = |_, names: &[&str]| {
        let topic =
            |name: &&str| CreatePartitionsTopic::default().with_name(topic_name(name)).with_count(count(name)).with_assignments(None);
        CreatePartitionsRequest::default()
            .with_topics(names.iter().map(topic).collect())
            .with_timeout_ms(timeout_ms)
            .with_validate_only(args.dry_run)
    };
    let outcome = |result: &CreatePartitionsTopicResult| {
        let (name, verb) = (result.name.as_str(), if args.dry_run { "would have" } else { "has" });
        Ok(match ErrorCode::from_code(result.error_code) {
            ErrorCode::None => Outcome::done(name, &format!("{verb} {} partitions", count(name))),
            code if code.is_retriable() => return Err(ClientError::kafka(result.error_code, None, format!("topic '{name}'"))),
            _ => Outcome::failed(name, result.error_code, result.error_message.as_deref()),
        })
    };
    in_steps(session, "topic", &args.topics, at_once(args.to.or(args.num).unwrap_or(1)), |session, names| {
        let send = |names: &[&str]| {
            session
                .cluster
                .ask_about(&To::Controller, names, make, |answer| answer.results.iter().map(|r| (r.name.to_string(), outcome(r))).collect())
        };
        let changed = further(names, names, |name| present.get(*name) != Some(&count(name)), send);
        names.iter().zip(changed).map(|(name, outcome)| outcome.unwrap_or_else(|| Ok(Outcome::done(name, "unchanged")))).collect()
    })
}

#[derive(Serialize)]
struct TrimRow {
    topic: String,
    /// A file of these rows trims no later topic with the name.
    topic_id: String,
    partition: i32,
    /// First offset before the change.
    before: i64,
    /// First offset after the change.
    start: i64,
    end: i64,
    /// At most so many go.
    records: i64,
}

impl Row for TrimRow {
    const HEAD: &'static [&'static str] = &["TOPIC", "PARTITION", "BEFORE", "START", "END", "RECORDS"];
    fn cells(&self) -> Vec<String> {
        cells![self.topic, self.partition, self.before, self.start, self.end, self.records]
    }
}

/// Where the partitions of a topic are to begin.
pub(crate) enum Before {
    /// The same kind of position in all partitions, or in these.
    Point(Point, Option<Vec<i32>>),
    File(crate::offsets::file::Offsets),
}

/// The setting for which brokers refuse a trim; they do not name it. `None` also if the user may not see the settings.
fn obstacle(session: &mut Session, topic: &str) -> Option<Failure> {
    let settings = rows::describe(&mut session.cluster, &Resource::Topic(topic.to_owned()), None).ok()?;
    let value = |name: &str| settings.iter().find(|row| row.name == name).and_then(|row| row.value.as_deref()).unwrap_or_default();
    let (policy, how) = (value("cleanup.policy"), format!("`coreline topic alter {topic} --unset {PROTECTION}`"));
    let why = match () {
        () if value(PROTECTION) == "true" => format!("it is protected; first run {how}"),
        () if policy.contains("compact") && !policy.contains("delete") => {
            format!("its cleanup.policy is {policy}, and a trim needs delete")
        }
        () => return None,
    };
    Some(Failure::Failed(format!("cannot trim topic '{topic}': POLICY_VIOLATION: {why}")))
}

/// Deletes records before a position.
pub(crate) fn trim(session: &mut Session, args: &TrimArgs, before: Before) -> Result<(), Failure> {
    let topics = session.cluster.topics(std::slice::from_ref(&args.topic), false)?;
    let (point, only, mut targets) = match before {
        Before::Point(point, only) => (Some(point), only, BTreeMap::new()),
        Before::File(file) => {
            let offsets = file.checked(&mut session.cluster)?;
            (None, Some(offsets.keys().map(|(_, index)| *index).collect()), offsets)
        }
    };
    if let Some((other, _)) = targets.keys().find(|(topic, _)| *topic != args.topic) {
        return Err(Failure::Usage(format!("the file has offsets of another topic, '{other}'")));
    }
    let partitions = crate::choose_partitions(&topics, only.as_deref())?;
    let bounds = range::bounds(&mut session.cluster, &partitions, false)?;
    if let Some(point) = point {
        targets = range::resolve(&mut session.cluster, point, &bounds, false)?;
    }
    // Skip partitions that already begin at or after the position.
    targets.retain(|p, offset| bounds.get(p).is_none_or(|b| *offset > b.start));
    if let Some((p, offset)) = targets.iter().find(|(p, offset)| bounds.get(*p).is_some_and(|b| **offset > b.end)) {
        let end = bounds.get(p).map_or(0, |b| b.end);
        return Err(Failure::Failed(format!("partition {} ends at {end}, before {offset}; use an offset up to {end}, or `end`", p.1)));
    }
    let mut starts: BTreeMap<Partition, i64> = bounds.iter().map(|(p, b)| (p.clone(), b.start)).collect();
    if args.dry_run {
        obstacle(session, &args.topic).map_or(Ok(()), Err)?;
        starts.extend(targets);
    } else {
        let timeout_ms = session.cluster.timeout_ms();
        let trimmed = session.cluster.retry(|cluster| {
            let open: Vec<Partition> = targets.keys().cloned().collect();
            for (node, partitions) in cluster.by_leader(&open)? {
                let answer = cluster.call(&To::Node(node), |_| {
                    let topics = by_topic(
                        &partitions,
                        |p| DeleteRecordsPartition::default().with_partition_index(p.1).with_offset(targets[p]),
                        |name, all| DeleteRecordsTopic::default().with_name(topic_name(name)).with_partitions(all),
                    );
                    DeleteRecordsRequest::default().with_topics(topics).with_timeout_ms(timeout_ms)
                })?;
                for topic in answer.topics {
                    for p in topic.partitions {
                        let partition = (topic.name.to_string(), p.partition_index);
                        ClientError::check(p.error_code, None, || {
                            format!("cannot trim topic '{}' partition {}", partition.0, partition.1)
                        })?;
                        targets.remove(&partition);
                        starts.insert(partition, p.low_watermark);
                    }
                }
            }
            Ok(())
        });
        if matches!(trimmed, Err(ClientError::Kafka { code: ErrorCode::PolicyViolation, .. })) {
            obstacle(session, &args.topic).map_or(Ok(()), Err)?;
        }
        trimmed?;
    }
    let topic_id = topics.first().map(|topic| TopicId(topic.id.into_bytes()).to_string()).unwrap_or_default();
    let row = |(p, b): (&Partition, &range::Bounds)| {
        let start = starts.get(p).copied().unwrap_or(b.start);
        TrimRow {
            topic: p.0.clone(),
            topic_id: topic_id.clone(),
            partition: p.1,
            before: b.start,
            start,
            end: b.end,
            records: b.gaps.count_beside(b.start..start),
        }
    };
    let rows: Vec<TrimRow> = bounds.iter().map(row).collect();
    session.out.rows(&rows)?;
    let records = count(rows.iter().map(|row| row.records.max(0) as usize).sum(), "record");
    let partitions = count(rows.iter().filter(|row| row.records > 0).count(), "partition");
    note!("the trim {} up to {records} in {partitions}", if args.dry_run { "deletes" } else { "has deleted" });
    Ok(())
}
