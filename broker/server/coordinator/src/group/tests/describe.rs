//! Responses and records of the group machine as lines of a transcript.

use coreline_wire::error_code::ErrorCode;

use crate::group::record::Record;
use crate::messages::{DescribedMember, GroupResponse, LeavingMember};

fn blob(bytes: &[u8]) -> String {
    if bytes.first() == Some(&0) {
        return "(topics)".to_owned();
    }

    String::from_utf8_lossy(bytes).into_owned()
}

/// Describes a response in one line.
pub(super) fn describe_response(response: &GroupResponse) -> String {
    match response {
        GroupResponse::ShareAdmin(_) | GroupResponse::StreamsHeartbeat(_) | GroupResponse::StreamsDescribe(_) => format!("{response:?}"),
        GroupResponse::Located(error) => format!("located {}", error.name()),
        GroupResponse::Join(answer) if !answer.error.is_ok() => {
            format!("join {} {:?}", answer.error.name(), answer.member_id).replace(" \"\"", "").replace('"', "")
        }
        GroupResponse::Join(answer) => {
            let members: Vec<String> =
                answer.members.iter().map(|member| format!("{}={}", member.member_id, blob(&member.metadata))).collect();
            let skip = if answer.skip_assignment { " skip the assignment" } else { "" };
            let protocol = answer.protocol_name.as_deref().unwrap_or("-");
            format!(
                "joined as {} generation {} protocol {protocol} leader {} members [{}]{skip}",
                answer.member_id,
                answer.generation_id,
                answer.leader,
                members.join(", ")
            )
        }
        GroupResponse::Sync(answer) if !answer.error.is_ok() => format!("sync {}", answer.error.name()),
        GroupResponse::Sync(answer) => format!("assigned [{}]", blob(&answer.assignment)),
        GroupResponse::Heartbeat(error) => format!("heartbeat {}", error.name()),
        GroupResponse::Leave(answer) => {
            let name = |member: &LeavingMember| member.instance_id.as_ref().map_or(member.member_id.clone(), |name| format!("@{name}"));
            let members: Vec<String> = answer.members.iter().map(|(member, error)| format!("{} {}", name(member), error.name())).collect();
            format!("leave {} [{}]", answer.error.name(), members.join(", "))
        }
        GroupResponse::Commit(answer) => {
            let topics = answer.topics.iter().flat_map(|(topic, partitions)| partitions.iter().map(move |p| (topic, p)));
            let outcomes: Vec<String> = topics.map(|(topic, (partition, error))| format!("{topic}/{partition} {}", error.name())).collect();
            format!("committed [{}]", outcomes.join(", "))
        }
        GroupResponse::ConsumerHeartbeat(_) | GroupResponse::ConsumerDescribe(_) => format!("{response:?}"),
        GroupResponse::Fetch(answer) => {
            let topics = answer.topics.iter().flat_map(|(topic, partitions)| partitions.iter().map(move |p| (topic, p)));
            let offsets = topics.map(|(topic, p)| match p.error {
                ErrorCode::None => format!("{topic}/{} offset {} epoch {} {:?}", p.partition, p.offset, p.leader_epoch, p.metadata),
                error => format!("{topic}/{} {}", p.partition, error.name()),
            });
            format!("fetched {} [{}]", answer.error.name(), offsets.collect::<Vec<String>>().join(", "))
        }
        GroupResponse::Listed(answer) => {
            let groups = answer.groups.iter().map(|g| format!("{} {:?} {} {}", g.group_id, g.protocol_type, g.state, g.kind));
            format!("listed {} [{}]", answer.error.name(), groups.collect::<Vec<String>>().join(", "))
        }
        GroupResponse::Described(answer) => {
            let member = |m: &DescribedMember| {
                let name = m.instance_id.as_ref().map_or(String::new(), |name| format!("@{name}"));
                format!("{}{name} of {} {} {}={}", m.member_id, m.client_id, m.client_host, blob(&m.metadata), blob(&m.assignment))
            };
            let members: Vec<String> = answer.members.iter().map(member).collect();
            let error = if answer.error.is_ok() { "" } else { answer.error.name() };
            let text = format!("{error} {} {:?} {:?} [{}]", answer.state, answer.protocol_type, answer.protocol, members.join(", "));
            format!("described {}", text.trim_start())
        }
        GroupResponse::Deleted(error) => format!("deleted {}", error.name()),
        GroupResponse::TransactionEnded(error) => format!("ended {}", error.name()),
        GroupResponse::DeletedOffsets(answer) => {
            let topics = answer.topics.iter().flat_map(|(topic, partitions)| partitions.iter().map(move |p| (topic, p)));
            let outcomes: Vec<String> = topics.map(|(topic, (partition, error))| format!("{topic}/{partition} {}", error.name())).collect();
            format!("forgotten {} [{}]", answer.error.name(), outcomes.join(", "))
        }
    }
}

pub(super) fn describe_record(record: &Record) -> String {
    match record {
        Record::Offset { group, topic, partition, value: Some(value) } => {
            format!(
                "offset of {group} {topic}/{partition} = {} epoch {} at {} {:?}",
                value.offset, value.leader_epoch, value.commit_timestamp_ms, value.metadata
            )
        }
        Record::Offset { group, topic, partition, value: None } => format!("no offset of {group} {topic}/{partition}"),
        Record::Group { group, value: Some(value) } => {
            let members: Vec<String> =
                value.members.iter().map(|member| format!("{}={}", member.member_id, blob(&member.assignment))).collect();
            let leader = value.leader.as_deref().unwrap_or("-");
            format!(
                "group {group} generation {} leader {leader} at {} members [{}]",
                value.generation,
                value.state_timestamp_ms,
                members.join(", ")
            )
        }
        Record::Group { group, value: None } => format!("no group {group}"),
        Record::Consumer(record) => format!("{record:?}"),
        Record::Share(_) | Record::Streams(_) => format!("{record:?}"),
    }
}
