//! State, members and committed offsets of many groups, with few requests to each coordinator.

use std::collections::BTreeMap;

use coreline_wire::ErrorCode;

use super::groups::{DESCRIBERS, Described, Listed, ids};
use super::offsets::{Committed, read_committed};
use super::{ClientError, Cluster, Partition, To};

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
        let mut described: BTreeMap<String, Described> = BTreeMap::new();
        for (kinds, describe) in DESCRIBERS {
            let asked = groups.iter().filter(|g| kinds.contains(&g.kind.as_str()) && !described.contains_key(&g.group));
            let asked = Vec::from_iter(asked.map(|g| g.group.as_str()));
            if !asked.is_empty() {
                described.extend(describe(self, node, &asked)?.into_iter().map(|found| (found.group.clone(), found)));
            }
        }
        // For other types, only the information from the list is available.
        for group in groups.iter().filter(|g| !["", "consumer", "classic"].contains(&g.kind.as_str())) {
            described.entry(group.group.clone()).or_insert_with(|| of_list(group));
        }
        let mut committed = BTreeMap::new();
        for group in self.fetch_offsets(&To::Node(node), &ids(&Vec::from_iter(described.keys().map(String::as_str))))? {
            let name = group.group_id.to_string();
            // Deleted meanwhile, or of a type without offset commits.
            if ErrorCode::from_code(group.error_code) != ErrorCode::GroupIdNotFound {
                committed.insert(name.clone(), read_committed(group, &name)?);
            }
        }
        Ok(described.into_iter().map(|(group, described)| (described, committed.remove(&group).unwrap_or_default())).collect())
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
