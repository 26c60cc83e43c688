//! Decides which groups of a backup can get their offsets in a cluster, before the copy and again after it, and sets those.

use std::collections::BTreeMap;

use coreline_client::groups::Listed;
use coreline_client::metadata::Topics;
use coreline_client::{ClientError, Cluster};
use coreline_reports::failure::Failure;
use coreline_text::visible::quoted;
use coreline_wire::ErrorCode;

use crate::groups::{self, Group, Groups, METADATA_LIMIT, queues};

const HAS_MEMBERS: &str = "it is a share group with members";

/// Why each group gets no offsets.
pub(super) type LeftOut = BTreeMap<String, String>;

/// What a cluster's coordinators would refuse.
struct Facts {
    present: BTreeMap<String, Listed>,
    has_share_groups: bool,
    /// The longest metadata that every broker takes, in UTF-16 units.
    metadata_max: usize,
}

#[derive(Debug, PartialEq, Eq)]
enum GroupAction {
    Write,
    LeaveOut(String),
    Refuse(String),
}

/// Changes nothing. `is_renamed` says that the groups have never read the topic under the name that it gets.
pub(super) fn check(cluster: &mut Cluster, groups: &Groups, is_renamed: bool) -> Result<Result<LeftOut, String>, ClientError> {
    let mut left_out = LeftOut::new();
    if groups.is_empty() {
        return Ok(Ok(left_out));
    }
    let facts = Facts::read(cluster, groups)?;
    for (name, group) in groups {
        match facts.judge(name, group, is_renamed) {
            GroupAction::Write => {}
            GroupAction::LeaveOut(why) => _ = left_out.insert(name.clone(), why),
            GroupAction::Refuse(why) => return Ok(Err(format!("group '{name}' {why}, or add --exclude-group {}", quoted(name)))),
        }
    }
    Ok(Ok(left_out))
}

/// Sets the offsets. The groups' offsets in other topics stay.
pub(super) fn write(cluster: &mut Cluster, groups: &Groups, is_renamed: bool) -> Result<LeftOut, Failure> {
    let mut left_out = check(cluster, groups, is_renamed)?.map_err(Failure::Failed)?;
    for (name, group) in groups {
        if left_out.contains_key(name) {
            continue;
        }
        match groups::write_one(cluster, name, group) {
            // A member has joined since the check.
            Err(ClientError::Kafka { code: ErrorCode::NonEmptyGroup, .. }) if is_renamed => {
                left_out.insert(name.clone(), HAS_MEMBERS.into());
            }
            written => written?,
        }
    }
    Ok(left_out)
}

impl Facts {
    fn read(cluster: &mut Cluster, groups: &Groups) -> Result<Facts, ClientError> {
        let metadata = cluster.retry(|cluster| cluster.metadata(Topics::Named(&["__consumer_offsets".to_owned()])))?;
        // Nobody lists the groups of such a partition, or takes their offsets.
        if metadata.topics.iter().flat_map(|topic| &topic.partitions).any(|partition| partition.leader < 0) {
            cluster.retry(|cluster| groups.keys().try_for_each(|name| cluster.coordinator(name).map(drop)))?;
        }
        Ok(Facts {
            present: cluster.list_groups()?.into_iter().map(|listed| (listed.group.clone(), listed)).collect(),
            has_share_groups: queues::are_offered(cluster)?,
            metadata_max: groups::metadata_limit(cluster)?.0,
        })
    }

    fn judge(&self, name: &str, group: &Group, is_renamed: bool) -> GroupAction {
        let longest = groups::longest_metadata(group.offsets());
        match self.present.get(name) {
            Some(now) if (now.kind == "share") != group.is_share => GroupAction::LeaveOut(format!("it is a {} group by now", now.kind)),
            Some(now) if group.is_share && now.state != "Empty" && is_renamed => GroupAction::LeaveOut(HAS_MEMBERS.into()),
            // Without its offsets the group would begin where share.auto.offset.reset says.
            Some(now) if group.is_share && now.state != "Empty" => {
                GroupAction::Refuse("is a share group with members, which would skip or repeat the restored jobs; stop them".into())
            }
            _ if group.is_share && !self.has_share_groups => {
                GroupAction::Refuse("is a share group, and this cluster has none; turn on the feature share.version".into())
            }
            _ if longest > self.metadata_max => {
                GroupAction::Refuse(format!("has an offset with {longest} characters of metadata; raise {METADATA_LIMIT} to that"))
            }
            _ => GroupAction::Write,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(is_share: bool, metadata: &str) -> Group {
        let offset = serde_json::json!({"offset": 3, "leader_epoch": -1, "metadata": metadata});
        serde_json::from_value(serde_json::json!({"is_share": is_share, "topics": {"t": {"0": offset}}})).unwrap()
    }

    fn facts(present: Option<(&str, &str)>) -> Facts {
        let listed = |(kind, state): (&str, &str)| Listed {
            group: "g".into(),
            state: state.into(),
            kind: kind.into(),
            protocol: String::new(),
            coordinator: 1,
        };
        Facts { present: present.map(|it| ("g".to_owned(), listed(it))).into_iter().collect(), has_share_groups: true, metadata_max: 4 }
    }

    #[test]
    fn whatever_a_coordinator_would_refuse_is_known_before_the_copy() {
        for (was_share, present, is_renamed, expected) in [
            (true, None, false, "Write"),
            (true, Some(("share", "Empty")), false, "Write"),
            (true, Some(("share", "Stable")), false, "Refuse"),
            (true, Some(("share", "Stable")), true, "LeaveOut"),
            (true, Some(("classic", "Empty")), false, "LeaveOut"),
            (false, Some(("share", "Empty")), false, "LeaveOut"),
            (false, Some(("consumer", "Stable")), false, "Write"),
            (false, Some(("streams", "Stable")), true, "Write"),
        ] {
            let verdict = facts(present).judge("g", &group(was_share, ""), is_renamed);
            assert!(format!("{verdict:?}").starts_with(expected), "{was_share} {present:?} {is_renamed}: {verdict:?}");
        }
        assert_eq!(facts(None).judge("g", &group(false, "üüüü"), false), GroupAction::Write);
        assert!(matches!(facts(None).judge("g", &group(false, "fives"), false), GroupAction::Refuse(_)));
        let without = Facts { has_share_groups: false, ..facts(None) };
        assert!(matches!(without.judge("g", &group(true, ""), false), GroupAction::Refuse(_)));
    }
}
