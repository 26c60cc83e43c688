//! Describes streams groups (KIP-1071): their members with tasks, and the partitions that those read.

use std::collections::BTreeSet;

use coreline_wire::message::streams_group_describe::{DescribedStreamsGroup, DescribedStreamsMember, StreamsGroupDescribeRequest};
use coreline_wire::message::streams_group_heartbeat::TaskIds;

use super::flexible::Own;
use super::groups::{Described, DescribedMember, Tasks, is_found};
use super::metadata::{Metadata, Topics};
use super::{ClientError, Cluster, To};

impl Cluster {
    /// Those groups of one coordinator that are streams groups.
    pub(super) fn describe_streams_groups(&mut self, node: i32, groups: &[&str]) -> Result<Vec<Described>, ClientError> {
        let (to, mut all) = (To::Node(node), Vec::new());
        if !self.supports::<Own<StreamsGroupDescribeRequest>>(&to)? {
            return Ok(all);
        }
        let request = StreamsGroupDescribeRequest { group_ids: groups.iter().map(ToString::to_string).collect(), ..Default::default() };
        let found = self.call(&to, |_| Own(request))?.0.groups;
        let sources: BTreeSet<String> =
            found.iter().flat_map(|group| group.subtopologies()).flat_map(|part| part.sources()).cloned().collect();
        let metadata = if sources.is_empty() { Metadata::default() } else { self.metadata(Topics::Named(&Vec::from_iter(sources)))? };
        for group in found {
            if is_found(&group.group_id, group.error.code(), group.message.as_deref())? {
                let members = group.members.iter().map(|one| member(&group, one, &metadata)).collect();
                let assignor = group.assignor.unwrap_or_default();
                all.push(Described { group: group.group_id, state: group.state, kind: "streams", assignor, coordinator: node, members });
            }
        }
        Ok(all)
    }
}

fn member(group: &DescribedStreamsGroup, member: &DescribedStreamsMember, metadata: &Metadata) -> DescribedMember {
    let mut partitions = BTreeSet::new();
    for tasks in &member.assignment.active {
        let sources = group.subtopologies().filter(|part| part.id == tasks.subtopology).flat_map(|part| part.sources());
        // A source may have fewer partitions than its subtopology has tasks.
        for topic in sources.filter_map(|name| metadata.topic(name)) {
            partitions
                .extend(tasks.partitions.iter().filter(|p| (**p as usize) < topic.partitions.len()).map(|p| (topic.name.clone(), *p)));
        }
    }
    let names = |all: &[TaskIds]| all.iter().flat_map(|ids| ids.partitions.iter().map(|p| format!("{}_{p}", ids.subtopology))).collect();
    DescribedMember {
        id: member.member_id.clone(),
        instance: member.instance_id.clone(),
        client_id: member.client_id.clone(),
        host: member.client_host.clone(),
        partitions: Vec::from_iter(partitions),
        tasks: Some(Tasks {
            process: member.process_id.clone(),
            active: names(&member.assignment.active),
            standby: names(&member.assignment.standby),
        }),
    }
}
