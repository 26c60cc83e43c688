//! `GroupDetail`: how far groups have read in each partition, and their lag.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::partitions::Partitions;
use crate::client::groups::{Described, DescribedMember, Listed};
use crate::client::partial::LeftOut;
use crate::client::share_groups::ShareStanding;
use crate::client::{Cluster, Partition};
use crate::failure::Failure;
use crate::range::{Bounds, reachable_bounds};

#[derive(Clone, Serialize)]
#[allow(missing_docs)]
pub struct LagRow {
    pub topic: String,
    pub partition: i32,
    /// Null if the group has committed no offset. For a share group its start offset.
    pub committed: Option<i64>,
    pub start: Option<i64>,
    pub end: Option<i64>,
    /// See [`crate::lag::lag`]. Null if it is not known.
    pub lag: Option<i64>,
    pub member: Option<String>,
    pub client_id: Option<String>,
    pub host: Option<String>,
}

#[derive(Serialize)]
#[allow(missing_docs)]
pub struct GroupDetail {
    pub group: String,
    pub state: String,
    #[serde(rename = "type")]
    pub kind: &'static str,
    pub assignor: String,
    pub coordinator: i32,
    pub members: usize,
    /// The sum of the lags that are known.
    pub total_lag: i64,
    pub partitions: Vec<LagRow>,
    /// The leaders that did not answer when this group and those with it were described.
    #[serde(skip)]
    pub left_out: Vec<LeftOut>,
}

impl GroupDetail {
    /// The number of partitions whose lag is not known, so that a sum is only a lower bound.
    pub fn unknown_lags(&self) -> usize {
        self.partitions.iter().filter(|row| row.lag.is_none()).count()
    }
}

impl LagRow {
    /// Whether the group is known to have no offset here, so that the lag is the whole log.
    pub fn has_no_offset_yet(&self) -> bool {
        self.committed.is_none() && self.lag.is_some()
    }
}

/// Progress of groups in every partition of their topics. Requests cover all groups at once.
pub fn details(cluster: &mut Cluster, groups: &[Listed]) -> Result<Vec<GroupDetail>, Failure> {
    let surveyed = survey(cluster, groups)?;
    let partitions = Partitions::of(cluster, surveyed.iter().flat_map(Surveyed::topics))?;
    let led = Vec::from_iter(partitions.all().filter(|partition| partitions.is_led(partition)));
    let (bounds, left_out) = reachable_bounds(cluster, &led, false)?;
    Ok(surveyed.into_iter().map(|group| GroupDetail { left_out: left_out.clone(), ..group.detail(&partitions, &bounds) }).collect())
}

/// Those of the groups, which are sorted, that have an offset or a member in a topic. No request asks this.
pub fn readers(cluster: &mut Cluster, groups: &[Listed], topic: &String) -> Result<Vec<Listed>, Failure> {
    /// Groups whose offsets are in memory at once.
    const GROUPS_AT_ONCE: usize = 500;
    let mut readers = Vec::new();
    for some in groups.chunks(GROUPS_AT_ONCE) {
        for group in survey(cluster, some)?.iter().filter(|group| group.topics().contains(topic)) {
            readers.extend(some.binary_search_by(|listed| listed.group.cmp(&group.described.group)).map(|at| some[at].clone()));
        }
    }
    Ok(readers)
}

fn survey(cluster: &mut Cluster, groups: &[Listed]) -> Result<Vec<Surveyed>, Failure> {
    const SHARE_GROUPS_AT_ONCE: usize = 200;
    let mut surveyed = Vec::new();
    let all = cluster.survey(groups)?;
    let sharing = Vec::from_iter(all.iter().filter(|(described, _)| described.is_share()).map(|(described, _)| described.group.as_str()));
    let mut standings = Vec::from_iter(sharing.chunks(SHARE_GROUPS_AT_ONCE).flat_map(|some| cluster.share_standings(some))).into_iter();
    for (described, committed) in all {
        let shared = described.is_share().then(|| standings.next()).flatten().transpose()?.unwrap_or_default();
        let offsets = committed.into_iter().map(|(partition, committed)| (partition, committed.offset)).collect();
        surveyed.push(Surveyed { described, offsets, shared });
    }
    Ok(surveyed)
}

/// What its coordinator says about a group.
struct Surveyed {
    described: Described,
    offsets: BTreeMap<Partition, i64>,
    /// Only of a share group.
    shared: BTreeMap<Partition, ShareStanding>,
}

impl Surveyed {
    fn topics(&self) -> BTreeSet<&String> {
        let assigned = self.described.members.iter().flat_map(|member| &member.partitions);
        self.offsets.keys().chain(self.shared.keys()).chain(assigned).map(|(topic, _)| topic).collect()
    }

    fn detail(self, partitions: &Partitions, bounds: &BTreeMap<Partition, Bounds>) -> GroupDetail {
        let others = self.topics().into_iter().flat_map(|topic| partitions.of_topic(topic)).chain(self.shared.keys().cloned());
        let mut rows = rows(&self.described, &self.offsets, others, bounds);
        for row in rows.iter_mut().filter(|_| !self.shared.is_empty()) {
            match self.shared.get(&(row.topic.clone(), row.partition)) {
                Some(ShareStanding::Started(at)) => {
                    row.committed = Some(at.start_offset);
                    // A share group finishes records out of order, so the broker counts, if its release can.
                    row.lag = at.lag.or_else(|| Some(bounds.get(&(row.topic.clone(), row.partition))?.lag(row.committed)));
                }
                Some(ShareStanding::Unavailable) => row.lag = None,
                Some(ShareStanding::NotStarted) | None => {}
            }
        }
        GroupDetail {
            group: self.described.group,
            state: self.described.state,
            kind: self.described.kind,
            assignor: self.described.assignor,
            coordinator: self.described.coordinator,
            members: self.described.members.len(),
            total_lag: rows.iter().filter_map(|row| row.lag).sum(),
            partitions: rows,
            left_out: Vec::new(),
        }
    }
}

/// A row for each partition with an offset or a member, and for the `others`. It names one of the members that read the partition.
fn rows(
    described: &Described,
    committed: &BTreeMap<Partition, i64>,
    others: impl IntoIterator<Item = Partition>,
    bounds: &BTreeMap<Partition, Bounds>,
) -> Vec<LagRow> {
    let mut owners: BTreeMap<Partition, Option<&DescribedMember>> = committed.keys().cloned().chain(others).map(|p| (p, None)).collect();
    owners.extend(described.members.iter().flat_map(|m| m.partitions.iter().map(move |p| (p.clone(), Some(m)))));
    let row = |(p, owner): (Partition, Option<&DescribedMember>)| {
        let committed = committed.get(&p).copied();
        let bounds = bounds.get(&p);
        LagRow {
            topic: p.0,
            partition: p.1,
            committed,
            start: bounds.map(|b| b.start),
            end: bounds.map(|b| b.end),
            lag: bounds.map(|b| b.lag(committed)),
            member: owner.map(|m| m.id.clone()),
            client_id: owner.map(|m| m.client_id.clone()),
            host: owner.map(|m| m.host.clone()),
        }
    };
    owners.into_iter().map(row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_counts_from_where_the_group_would_go_on() {
        let p = |index| ("t".to_string(), index);
        let member = DescribedMember {
            id: "m".into(),
            instance: None,
            client_id: "c".into(),
            host: "/h".into(),
            partitions: vec![p(1)],
            tasks: None,
        };
        let described = Described {
            group: "g".into(),
            state: "Stable".into(),
            kind: "classic",
            assignor: "range".into(),
            coordinator: 1,
            members: vec![member],
        };
        let committed = BTreeMap::from([(p(0), 7), (p(2), 3), (p(3), 5)]);
        let bounds = [0, 1, 2, 4].into_iter().map(|index| (p(index), Bounds { start: 5, end: 10, ..Bounds::default() })).collect();
        let rows = rows(&described, &committed, [p(4)], &bounds);
        let shown: Vec<_> = rows.iter().map(|r| (r.committed, r.lag, r.client_id.as_deref())).collect();
        assert_eq!(
            shown,
            [(Some(7), Some(3), None), (None, Some(5), Some("c")), (Some(3), Some(5), None), (Some(5), None, None), (None, Some(5), None)]
        );
    }
}
