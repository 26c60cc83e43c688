//! Views of a streams group: its description for administrators, and the endpoints for interactive queries.

use std::collections::BTreeMap;

use coreline_wire::message::streams_group_describe::{
    DescribedStreamsGroup, DescribedStreamsMember, DescribedSubtopology, DescribedTasks, DescribedTopology,
};
use coreline_wire::message::streams_group_heartbeat::{
    Endpoint, EndpointPartitions, InternalTopic, KeyValue, NamedPartitions, Subtopology,
};

use super::record::{Streams, Target, Tasks, each, insert, to_wire, with_epochs};
use super::{StreamsGroup, assignor};
use crate::cluster::Cluster;
use crate::group::roster::Roster;

pub(in crate::group) fn describe(group: &mut StreamsGroup, roster: &Roster<Streams>, cluster: &Cluster) -> DescribedStreamsGroup {
    let layout = group.layout(roster, cluster).unwrap_or_default();
    let sized = |topic: &InternalTopic| InternalTopic {
        partitions: *layout.partitions.get(&topic.name).unwrap_or(&topic.partitions),
        ..topic.clone()
    };
    let part = |part: &Subtopology| DescribedSubtopology {
        id: part.id.clone(),
        source_topics: part.source_topics.clone(),
        repartition_sink_topics: part.repartition_sink_topics.clone(),
        changelog_topics: part.changelog_topics.iter().map(sized).collect(),
        repartition_source_topics: part.repartition_source_topics.iter().map(sized).collect(),
    };
    let tasks = |tasks: &Target| DescribedTasks { active: to_wire(&tasks.active), standby: to_wire(&tasks.standby), warmup: Vec::new() };
    let members = roster.members.iter().map(|(id, member)| {
        let (current, report) = (roster.current_of(id), group.reports.get(id).cloned().unwrap_or_default());
        DescribedStreamsMember {
            member_id: id.clone(),
            epoch: current.epoch,
            instance_id: member.instance_id.clone(),
            rack_id: member.rack_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            topology_epoch: member.topology_epoch,
            process_id: member.process_id.clone(),
            user_endpoint: member.endpoint.clone(),
            client_tags: member.tags.iter().map(|(key, value)| KeyValue { key: key.clone(), value: value.clone() }).collect(),
            task_offsets: report.offsets,
            task_end_offsets: report.end_offsets,
            assignment: tasks(&current.assigned()),
            target: tasks(&roster.target_of(id)),
            is_classic: false,
        }
    });
    let topology = roster.topics.as_ref();
    DescribedStreamsGroup {
        state: roster.state().to_owned(),
        epoch: roster.group_epoch(),
        assignment_epoch: roster.assignment_epoch(),
        topology: topology
            .map(|all| DescribedTopology { epoch: all.epoch, subtopologies: Some(all.subtopologies.iter().map(part).collect()) }),
        members: members.collect(),
        assignor: Some(assignor::NAME.to_owned()),
        ..DescribedStreamsGroup::default()
    }
}

/// The source partitions behind each endpoint. The threads of a process have one entry together.
pub(super) fn endpoints(roster: &Roster<Streams>, cluster: &Cluster) -> Vec<EndpointPartitions> {
    let mut by_endpoint: BTreeMap<(&String, u16), Target> = BTreeMap::new();
    for (id, endpoint) in roster.members.iter().filter_map(|(id, member)| Some((id, member.endpoint.as_ref()?))) {
        let (all, current) = (by_endpoint.entry((&endpoint.host, endpoint.port)).or_default(), roster.current_of(id));
        with_epochs(&current.active).for_each(|(task, _)| insert(&mut all.active, task));
        each(&current.standby).for_each(|task| insert(&mut all.standby, task));
    }
    let parts: BTreeMap<_, _> = roster.topics.iter().flat_map(|topology| &topology.subtopologies).map(|part| (&part.id, part)).collect();
    let partitions = |tasks: &Tasks| {
        let sources = tasks.iter().filter_map(|(id, tasks)| Some(parts.get(id)?.sources().map(move |topic| (topic, tasks)))).flatten();
        let existing = sources.filter_map(|(topic, tasks)| {
            Some(NamedPartitions { topic: topic.clone(), partitions: tasks.range(..cluster.topic(topic)?.1).copied().collect() })
        });
        existing.filter(|topic| !topic.partitions.is_empty()).collect()
    };
    let entries = by_endpoint.into_iter().map(|((host, port), tasks)| EndpointPartitions {
        endpoint: Endpoint { host: host.clone(), port },
        active: partitions(&tasks.active),
        standby: partitions(&tasks.standby),
    });
    entries.collect()
}
