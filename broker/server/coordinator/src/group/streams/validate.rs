//! The checks of a StreamsGroupHeartbeat that need only the request: its fields, its size and the shape of its topology.

use std::collections::BTreeSet;

use coreline_metadata::image::is_internal_topic;
use coreline_metadata::topic_name;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::message::flexible::Flexible;
use coreline_wire::message::streams_group_heartbeat::{StreamsGroupHeartbeatRequest, Subtopology, Topology};

use super::AWAY_EPOCH;
use crate::config::GroupConfig;
use crate::group::roster::{Refusal, check_names, refuse};

/// Longest id of a subtopology in bytes; each member's records repeat it. Kafka Streams uses small numbers.
const ID_BYTES_MAX: usize = 255;

pub(in crate::group) fn validate(request: &StreamsGroupHeartbeatRequest, config: &GroupConfig) -> Result<(), Refusal> {
    check_names(&[
        ("member id", Some(&request.member_id)),
        ("group id", Some(&request.group_id)),
        ("instance id", request.instance_id.as_ref()),
        ("rack", request.rack_id.as_ref()),
    ])?;
    let tasks = [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks];
    let mut parts = request.topology.iter().flat_map(|topology| &topology.subtopologies);
    let has_pattern = parts.any(|part| !part.source_topic_regex.is_empty());
    let reason = match request.member_epoch {
        ..AWAY_EPOCH => "the member epoch is not valid",
        AWAY_EPOCH if request.instance_id.is_none() => "only a static member leaves for a while",
        0 if request.rebalance_timeout_ms < 0 => "a member that joins tells its rebalance timeout",
        0 if tasks.iter().any(|tasks| tasks.as_ref().is_none_or(|tasks| !tasks.is_empty())) => {
            "a member that joins has empty lists of tasks"
        }
        epoch if (epoch == 0) != request.topology.is_some() => "a member sends its topology when it joins, and only then",
        _ if tasks.iter().any(|other| other.is_some() != tasks[0].is_some()) => "active, standby and warm-up tasks are reported together",
        _ if has_pattern => "streams groups cannot subscribe by pattern; use group.protocol=classic",
        _ if request.encoded(0).len() > config.member_metadata_max_bytes => "the heartbeat is too large",
        _ => return request.topology.iter().try_for_each(check_topology).or_else(|why| refuse(ErrorCode::StreamsInvalidTopology, why)),
    };
    refuse(ErrorCode::InvalidRequest, reason)
}

fn check_topology(topology: &Topology) -> Result<(), String> {
    if topology.epoch < 0 {
        return Err("the topology epoch is negative".into());
    }
    for name in topology.topics() {
        topic_name::validate(name)?;
        if is_internal_topic(name) {
            return Err(format!("topic {name} belongs to the broker"));
        }
    }
    let mut ids = BTreeSet::new();
    for part in &topology.subtopologies {
        let flaw = if ids.insert(&part.id) { flaw(part) } else { Some("its id is used twice") };
        flaw.map_or(Ok(()), |flaw| Err(format!("subtopology {}: {flaw}", part.id)))?;
    }
    Ok(())
}

fn flaw(part: &Subtopology) -> Option<&'static str> {
    let within = |indexes: &[i16], len: usize| indexes.iter().all(|index| usize::try_from(*index).is_ok_and(|index| index < len));
    let names_its_topics = part.copartition_groups.iter().all(|group| {
        within(&group.source_topics, part.source_topics.len())
            && within(&group.repartition_source_topics, part.repartition_source_topics.len())
            && group.source_topic_regex.is_empty()
    });
    let flaws = [
        (part.id.len() > ID_BYTES_MAX, "its id is too long"),
        (part.sources().next().is_none(), "it reads no topic"),
        (part.changelog_topics.iter().any(|topic| topic.partitions != 0), "a changelog topic has a partition count of its own"),
        (part.repartition_source_topics.iter().any(|topic| topic.partitions < 0), "a partition count is negative"),
        (!names_its_topics, "a copartition group names a topic that it does not read"),
    ];
    flaws.into_iter().find_map(|(applies, flaw)| applies.then_some(flaw))
}
