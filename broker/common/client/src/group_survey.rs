//! State, members and committed offsets of many groups, with few requests to each coordinator.

use std::collections::{BTreeMap, BTreeSet};

use coreline_wire::ErrorCode;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::{
    ApiKey, ConsumerGroupDescribeRequest, DescribeGroupsRequest, GroupId, OffsetFetchRequest, OffsetFetchResponse,
};

use super::groups::{Described, Listed, of_classic, of_consumer};
use super::offsets::{Committed, read_committed};
use super::{ClientError, Cluster, Partition, To, text};

/// Groups in one request.
const AT_ONCE: usize = 200;

/// A group and its committed offsets. A share group has none: see `Cluster::share_offsets`.
pub type Surveyed = (Described, BTreeMap<Partition, Committed>);

impl Cluster {
    /// Groups with members and committed offsets, sorted by name. Groups deleted meanwhile are left out.
    pub fn survey(&mut self, groups: &[Listed]) -> Result<Vec<Surveyed>, ClientError> {
        let mut by_node: BTreeMap<i32, Vec<&Listed>> = BTreeMap::new();
        for group in groups {
            by_node.entry(group.coordinator).or_default().push(group);
        }
        let mut found = Vec::with_capacity(groups.len());
        for (node, groups) in by_node {
            for some in groups.chunks(AT_ONCE) {
                match self.survey_node(node, some) {
                    Ok(all) => found.extend(all),
                    // Some groups moved to another coordinator or are still loading: request each one separately, with retries.
                    Err(error) if error.is_retriable() => {
                        for group in some {
                            if let Some(described) = self.describe_group(&group.group)? {
                                found.push((described, self.committed(&group.group)?));
                            }
                        }
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        found.sort_by(|a, b| a.0.group.cmp(&b.0.group));
        Ok(found)
    }

    fn survey_node(&mut self, node: i32, groups: &[&Listed]) -> Result<Vec<Surveyed>, ClientError> {
        let to = To::Node(node);
        let mut described: BTreeMap<String, Described> = BTreeMap::new();
        let ids = |kinds: [&str; 2], known: &BTreeMap<String, Described>| -> Vec<GroupId> {
            let asked = groups.iter().filter(|g| kinds.contains(&g.kind.as_str()) && !known.contains_key(&g.group));
            asked.map(|g| GroupId(text(&g.group))).collect()
        };
        // Brokers too old to report the type of a group are asked for both types.
        let newer = ids(["", "consumer"], &described);
        if !newer.is_empty() && self.supports::<ConsumerGroupDescribeRequest>(&to)? {
            for found in self.call(&to, |_| ConsumerGroupDescribeRequest::default().with_group_ids(newer))?.groups {
                let group = found.group_id.to_string();
                match ErrorCode::from_code(found.error_code) {
                    ErrorCode::None => _ = described.insert(group.clone(), of_consumer(&group, node, found)),
                    ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion => {}
                    code => return Err(ClientError::kafka(code.code(), None, format!("group '{group}'"))),
                }
            }
        }
        let older = ids(["", "classic"], &described);
        if !older.is_empty() {
            for found in self.call(&to, |_| DescribeGroupsRequest::default().with_groups(older))?.groups {
                let group = found.group_id.to_string();
                match ErrorCode::from_code(found.error_code) {
                    ErrorCode::None if *found.group_state == *"Dead" => {}
                    ErrorCode::None => _ = described.insert(group.clone(), of_classic(&group, node, found)),
                    ErrorCode::GroupIdNotFound => {}
                    code => return Err(ClientError::kafka(code.code(), found.error_message.as_deref(), format!("group '{group}'"))),
                }
            }
        }
        let named = |kind: &str| groups.iter().filter(|g| g.kind == kind).map(|g| g.group.as_str()).collect::<Vec<_>>();
        let others =
            self.describe_share_groups(node, &named("share"))?.into_iter().chain(self.describe_streams_groups(node, &named("streams"))?);
        described.extend(others.map(|found| (found.group.clone(), found)));
        // For other types, only the information from the list is available.
        for group in groups.iter().filter(|g| !["", "consumer", "classic"].contains(&g.kind.as_str())) {
            described.entry(group.group.clone()).or_insert_with(|| of_list(group));
        }
        let mut committed = self.committed_of(&to, described.keys().map(String::as_str).collect())?;
        Ok(described.into_iter().map(|(group, described)| (described, committed.remove(&group).unwrap_or_default())).collect())
    }

    /// Committed offsets of the groups of one coordinator.
    fn committed_of(&mut self, to: &To, groups: BTreeSet<&str>) -> Result<BTreeMap<String, BTreeMap<Partition, Committed>>, ClientError> {
        let about = self.about(to)?;
        let many = about.api_keys.iter().any(|api| api.api_key == ApiKey::OffsetFetch as i16 && api.max_version >= 8);
        let mut found = BTreeMap::new();
        if !many {
            for group in groups {
                found.insert(group.to_string(), self.committed(group)?);
            }
            return Ok(found);
        }
        let answer = self.call(to, |version| {
            let ask = |group: &&str| {
                let group = OffsetFetchRequestGroup::default().with_group_id(GroupId(text(group))).with_topics(None);
                if version >= 9 { group.with_member_epoch(-1) } else { group }
            };
            OffsetFetchRequest::default().with_groups(groups.iter().map(ask).collect())
        })?;
        for group in answer.groups {
            let name = group.group_id.to_string();
            // Deleted meanwhile, or of a type without offset commits.
            if ErrorCode::from_code(group.error_code) != ErrorCode::GroupIdNotFound {
                let committed = read_committed(OffsetFetchResponse::default().with_groups(vec![group]), &name)?;
                found.insert(name, committed);
            }
        }
        Ok(found)
    }
}

fn of_list(listed: &Listed) -> Described {
    let kind = match listed.kind.as_str() {
        "share" => "share",
        "streams" => "streams",
        _ => "unknown",
    };
    Described {
        group: listed.group.clone(),
        state: listed.state.clone(),
        kind,
        assignor: String::new(),
        coordinator: listed.coordinator,
        members: Vec::new(),
    }
}
