//! `coreline topic create`, `alter`, `delete`, `add-partitions` and `trim`; each prints one row per change.

use std::collections::BTreeMap;

use coreline_wire::{ErrorCode, TopicId};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::{CreatePartitionsRequest, CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest};
use serde::Serialize;

use crate::client::metadata::{Topic, Topics};
use crate::client::offsets::by_topic;
use crate::client::{ClientError, Cluster, Partition, To, text, topic_name};
use crate::config::change::in_cluster;
use crate::config::rows::{self, Change, Resource};
use crate::failure::Failure;
use crate::out::{Row, harmless};
use crate::outcome::{Outcome, each, report};
use crate::pattern::Pattern;
use crate::range::{self, Point};
use crate::remote::Session;
use crate::topic::{AddArgs, AlterArgs, CreateArgs, DeleteArgs, TrimArgs, deleted};

/// The status of a topic that `--if-not-exists` leaves as it is.
const EXISTS: &str = "exists";

/// Creates topics.
pub(crate) fn create(session: &mut Session, args: &CreateArgs, configs: &[(String, String)]) -> Result<(), Failure> {
    let timeout_ms = session.cluster.timeout_ms();
    each(session, "topic", &args.topics, |session, name| {
        let make = |version: i16| {
            let configs =
                configs.iter().map(|(k, v)| CreatableTopicConfig::default().with_name(text(k)).with_value(Some(text(v)))).collect();
            // Versions below 4 cannot request the defaults (KIP-464).
            let default = if version < 4 { 1 } else { -1 };
            let topic = CreatableTopic::default()
                .with_name(topic_name(name))
                .with_num_partitions(args.partitions.unwrap_or(default))
                .with_replication_factor(args.replicas.unwrap_or(default as i16))
                .with_configs(configs);
            CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(timeout_ms).with_validate_only(args.dry_run)
        };
        let outcome = session.cluster.ask(&To::Controller, make, |answer| {
            let Some(topic) = answer.topics.into_iter().next() else { return Ok(Outcome::done(name, "created")) };
            let code = ErrorCode::from_code(topic.error_code);
            Ok(match code {
                ErrorCode::None => Outcome::done(name, if args.dry_run { "would be created" } else { "created" }),
                ErrorCode::TopicAlreadyExists if args.if_not_exists => Outcome::done(name, EXISTS),
                code if code.is_retriable() => {
                    return Err(ClientError::kafka(topic.error_code, topic.error_message.as_deref(), format!("topic '{name}'")));
                }
                _ => Outcome::failed(name, topic.error_code, topic.error_message.as_deref()),
            })
        })?;
        let other = if outcome.status == EXISTS { differences(&mut session.cluster, name, args, configs) } else { Vec::new() };
        Ok(if other.is_empty() { outcome } else { Outcome::done(name, &format!("{EXISTS} with {}", other.join(", "))) })
    })
}

/// What a topic has instead of what `topic create` asks for. What the user may not see is left out: the command has done its work.
fn differences(cluster: &mut Cluster, name: &str, args: &CreateArgs, configs: &[(String, String)]) -> Vec<String> {
    let mut found = Vec::new();
    let is_sized = args.partitions.is_some() || args.replicas.is_some();
    if let Some(topic) = is_sized.then(|| cluster.topics(&[name.to_owned()], false).ok()?.pop()).flatten() {
        // A partition that is being moved has more replicas for a while.
        let replicas = topic.partitions.iter().map(|partition| partition.replicas.len()).min().unwrap_or(0);
        for (asked, has, noun) in
            [(args.partitions, topic.partitions.len(), "partition"), (args.replicas.map(i32::from), replicas, "replica")]
        {
            found.extend(asked.filter(|asked| usize::try_from(*asked) != Ok(has)).map(|_| crate::topic::show::count(has, noun)));
        }
    }
    let described = (!configs.is_empty()).then(|| rows::describe(cluster, &Resource::Topic(name.to_owned()), None).ok());
    for row in described.flatten().unwrap_or_default() {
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
    let (names, spared) = meant(session, patterns, args.if_exists)?;
    if !spared.is_empty() {
        note!(
            "skipped topics that belong to the cluster or its tools: {}; to delete one, give its full name",
            harmless(&spared.join(", "))
        );
    }
    if args.execute {
        return delete_named(session, &names, true, args.purge);
    }
    let outcomes: Vec<Outcome> = names.iter().map(|name| Outcome::done(name, "would be deleted")).collect();
    report(&mut session.out, "topic", &outcomes)?;
    let what = crate::topic::show::count(names.len(), "topic");
    note!("nothing was deleted; add --execute to delete {what} with all records");
    Ok(())
}

/// The topics that the patterns match, and matching ones that are skipped. An unknown name and a pattern without a match are errors.
fn meant(session: &mut Session, patterns: &[Pattern], if_exists: bool) -> Result<(Vec<String>, Vec<String>), Failure> {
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
    match patterns.iter().find(|p| !all.iter().any(|t| p.fits(&t.name))) {
        Some(pattern) if !if_exists => Err(crate::topic::show::no_topic_fits(pattern)),
        _ => Ok((names, spared)),
    }
}

fn delete_named(session: &mut Session, names: &[String], if_exists: bool, purges: bool) -> Result<(), Failure> {
    let timeout_ms = session.cluster.timeout_ms();
    let mut ids = Vec::new();
    let reported = each(session, "topic", names, |session, name| {
        let make = |version: i16| {
            let request = DeleteTopicsRequest::default().with_timeout_ms(timeout_ms);
            if version >= 6 {
                request.with_topics(vec![DeleteTopicState::default().with_name(Some(topic_name(name)))])
            } else {
                request.with_topic_names(vec![topic_name(name)])
            }
        };
        let answered = session.cluster.ask(&To::Controller, make, |answer| {
            let topic = answer.responses.into_iter().next().unwrap_or_default();
            match ErrorCode::from_code(topic.error_code) {
                code if code.is_retriable() && code != ErrorCode::UnknownTopicOrPartition => {
                    Err(ClientError::kafka(topic.error_code, None, format!("topic '{name}'")))
                }
                _ => Ok(topic),
            }
        })?;
        let id = TopicId(answered.topic_id.into_bytes());
        Ok(match ErrorCode::from_code(answered.error_code) {
            ErrorCode::None if purges => {
                deleted::purge(&mut session.cluster, vec![id])?;
                Outcome::done(name, "purged")
            }
            ErrorCode::None => {
                ids.push(id);
                Outcome::done(name, "deleted")
            }
            ErrorCode::UnknownTopicOrPartition if purges && deleted::purge_named(&mut session.cluster, name)? => {
                Outcome::done(name, "purged")
            }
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
        })
    });
    deleted::tell_way_back(session, &ids);
    reported
}

/// Changes settings.
pub(crate) fn alter(session: &mut Session, args: &AlterArgs, changes: &[Change]) -> Result<(), Failure> {
    each(session, "topic", &args.topics, |session, name| {
        in_cluster(&mut session.cluster, &Resource::Topic(name.to_string()), changes, args.consent)
    })
}

/// Adds partitions.
pub(crate) fn add_partitions(session: &mut Session, args: &AddArgs) -> Result<(), Failure> {
    let timeout_ms = session.cluster.timeout_ms();
    // Report a missing topic before changing any.
    let topics = session.cluster.topics(&args.topics, false)?;
    let present: BTreeMap<String, i32> = topics.into_iter().map(|t| (t.name, t.partitions.len() as i32)).collect();
    each(session, "topic", &args.topics, |session, name| {
        let count = args.to.unwrap_or(present.get(name).copied().unwrap_or(0).saturating_add(args.num.unwrap_or(0)));
        if present.get(name) == Some(&count) {
            return Ok(Outcome::done(name, "unchanged"));
        }
        let make = |_| {
            let topic = CreatePartitionsTopic::default().with_name(topic_name(name)).with_count(count).with_assignments(None);
            CreatePartitionsRequest::default().with_topics(vec![topic]).with_timeout_ms(timeout_ms).with_validate_only(args.dry_run)
        };
        session.cluster.ask(&To::Controller, make, |answer| {
            let Some(result) = answer.results.into_iter().next() else { return Ok(Outcome::done(name, "changed")) };
            let code = ErrorCode::from_code(result.error_code);
            let verb = if args.dry_run { "would have" } else { "has" };
            Ok(match code {
                ErrorCode::None => Outcome::done(name, &format!("{verb} {count} partitions")),
                code if code.is_retriable() => return Err(ClientError::kafka(result.error_code, None, format!("topic '{name}'"))),
                _ => Outcome::failed(name, result.error_code, result.error_message.as_deref()),
            })
        })
    })
}

#[derive(Serialize)]
struct TrimRow {
    topic: String,
    partition: i32,
    /// First offset before the change.
    before: i64,
    /// First offset after the change.
    start: i64,
    end: i64,
}

impl Row for TrimRow {
    const HEAD: &'static [&'static str] = &["TOPIC", "PARTITION", "BEFORE", "START", "END"];
    fn cells(&self) -> Vec<String> {
        cells![self.topic, self.partition, self.before, self.start, self.end]
    }
}

/// Where the partitions of a topic are to begin.
pub(crate) enum Before {
    /// The same kind of position in all partitions, or in these.
    Point(Point, Option<Vec<i32>>),
    Offsets(BTreeMap<Partition, i64>),
}

/// The setting for which brokers refuse a trim; they do not name it. `None` also if the user may not see the settings.
fn obstacle(session: &mut Session, topic: &str) -> Option<Failure> {
    const PROTECTION: &str = "delete.protection.enable";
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
    let only = match &before {
        Before::Point(_, only) => only.clone(),
        Before::Offsets(offsets) => match offsets.keys().find(|(topic, _)| *topic != args.topic) {
            Some((other, _)) => return Err(Failure::Usage(format!("the file has offsets of another topic, '{other}'"))),
            None => Some(offsets.keys().map(|(_, index)| *index).collect()),
        },
    };
    let partitions = crate::choose_partitions(&topics, only.as_deref())?;
    let bounds = range::bounds(&mut session.cluster, &partitions, false)?;
    let mut targets = match before {
        Before::Point(point, _) => range::resolve(&mut session.cluster, point, &bounds, false)?,
        Before::Offsets(offsets) => offsets,
    };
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
    let row = |(p, b): (&Partition, &range::Bounds)| TrimRow {
        topic: p.0.clone(),
        partition: p.1,
        before: b.start,
        start: starts.get(p).copied().unwrap_or(b.start),
        end: b.end,
    };
    let rows: Vec<TrimRow> = bounds.iter().map(row).collect();
    session.out.rows(&rows)
}
