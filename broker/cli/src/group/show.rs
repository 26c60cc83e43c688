//! `coreline group list`, `describe`, `lag` and `members`.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::reset::present;
use crate::client::groups::{Described, DescribedMember, Listed, Tasks};
use crate::client::share_groups::ShareProgress;
use crate::client::{Cluster, Partition};
use crate::failure::Failure;
use crate::group::no_group;
use crate::out::{Row, list as numbers, or_dash};
use crate::pattern::Pattern;
use crate::range::{Bounds, bounds};
use crate::remote::Session;
use crate::topic::show::count;

/// The states of a group.
const STATES: [&str; 9] =
    ["stable", "empty", "preparingrebalance", "completingrebalance", "assigning", "reconciling", "notready", "dead", "unknown"];

#[derive(Serialize)]
struct GroupRow {
    group: String,
    state: String,
    /// `classic`, `consumer`, `share` or `streams`.
    #[serde(rename = "type")]
    kind: String,
    protocol: String,
    coordinator: i32,
}

impl Row for GroupRow {
    const HEAD: &'static [&'static str] = &["GROUP", "STATE", "TYPE", "PROTOCOL", "COORDINATOR"];
    fn cells(&self) -> Vec<String> {
        let dash = |text: &String| or_dash(Some(text).filter(|t| !t.is_empty()));
        vec![self.group.clone(), dash(&self.state), dash(&self.kind), dash(&self.protocol), self.coordinator.to_string()]
    }
}

/// Parses a comma-separated list of states into their normal form: lower case, without `-`.
pub(crate) fn parse_states(text: &str) -> Result<Vec<String>, Failure> {
    let plain = |state: &str| state.trim().to_lowercase().replace(['-', '_'], "");
    let states: Vec<String> = text.split(',').map(plain).collect();
    match states.iter().all(|state| STATES.contains(&state.as_str())) {
        true => Ok(states),
        false => Err(Failure::Usage(format!("'{text}' is not a group state; valid states: {}", STATES.join(", ")))),
    }
}

/// Lists groups.
pub(crate) fn list(session: &mut Session, patterns: &[Pattern], states: Option<&[String]>) -> Result<(), Failure> {
    let mut listed = chosen(session, patterns)?;
    listed.retain(|g| states.is_none_or(|states| states.contains(&g.state.to_lowercase())));
    let row = |g: Listed| GroupRow { group: g.group, state: g.state, kind: g.kind, protocol: g.protocol, coordinator: g.coordinator };
    let rows: Vec<GroupRow> = listed.into_iter().map(row).collect();
    session.out.rows(&rows)?;
    session.out.flush()
}

/// The groups that the patterns match; all groups without a pattern. An unknown name and a pattern without a match are errors.
fn chosen(session: &mut Session, patterns: &[Pattern]) -> Result<Vec<Listed>, Failure> {
    let mut all = session.cluster.list_groups()?;
    match patterns.iter().find(|pattern| !all.iter().any(|g| pattern.fits(&g.group))) {
        None => {}
        Some(name) if !name.is_open() => return Err(no_group(name.text())),
        Some(pattern) => {
            let pattern = pattern.text();
            return Err(Failure::Failed(format!("no group matches '{pattern}'; list groups with `coreline group list`")));
        }
    }
    all.retain(|g| patterns.is_empty() || patterns.iter().any(|pattern| pattern.fits(&g.group)));
    Ok(all)
}

#[derive(Clone, Serialize)]
#[allow(missing_docs)]
pub struct LagRow {
    pub topic: String,
    pub partition: i32,
    /// Null if the group has committed no offset. For a share group its start offset.
    pub committed: Option<i64>,
    pub start: Option<i64>,
    pub end: Option<i64>,
    /// Records from the committed offset, or the first offset if there is none, to the end. For a share group the unfinished ones.
    pub lag: Option<i64>,
    pub member: Option<String>,
    pub client_id: Option<String>,
    pub host: Option<String>,
}

impl Row for LagRow {
    const HEAD: &'static [&'static str] = &["TOPIC", "PARTITION", "COMMITTED", "START", "END", "LAG", "CLIENT-ID", "HOST"];
    fn cells(&self) -> Vec<String> {
        vec![
            self.topic.clone(),
            self.partition.to_string(),
            or_dash(self.committed),
            or_dash(self.start),
            or_dash(self.end),
            or_dash(self.lag),
            or_dash(self.client_id.as_ref()),
            or_dash(self.host.as_ref()),
        ]
    }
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
    pub total_lag: i64,
    pub partitions: Vec<LagRow>,
}

/// Progress of groups in every partition with a committed offset or an assigned member. Requests cover all groups at once.
pub(crate) fn details(cluster: &mut Cluster, groups: &[Listed]) -> Result<Vec<GroupDetail>, Failure> {
    let surveyed = cluster.survey(groups)?;
    let mut all: BTreeSet<Partition> = BTreeSet::new();
    let mut shared = BTreeMap::new();
    for (described, committed) in &surveyed {
        if described.is_share() {
            let progress = cluster.known_share_offsets(&described.group)?;
            all.extend(progress.keys().cloned());
            shared.insert(described.group.clone(), progress);
        }
        all.extend(committed.keys().cloned());
        all.extend(described.members.iter().flat_map(|m| m.partitions.iter().cloned()));
    }
    let all: Vec<Partition> = all.into_iter().collect();
    let present = present(cluster, &all)?;
    let bounds = bounds(cluster, &present, false)?;
    let detail = |(described, committed): (Described, BTreeMap<Partition, _>)| {
        let committed = committed.into_iter().map(|(p, c): (_, crate::client::offsets::Committed)| (p, c.offset)).collect();
        let rows = match shared.get(&described.group) {
            Some(progress) => share_lag(&described, progress, &bounds),
            None => lag(&described, &committed, &bounds),
        };
        GroupDetail {
            group: described.group,
            state: described.state,
            kind: described.kind,
            assignor: described.assignor,
            coordinator: described.coordinator,
            members: described.members.len(),
            total_lag: rows.iter().filter_map(|r| r.lag).sum(),
            partitions: rows,
        }
    };
    Ok(surveyed.into_iter().map(detail).collect())
}

fn lag(described: &Described, committed: &BTreeMap<Partition, i64>, bounds: &BTreeMap<Partition, Bounds>) -> Vec<LagRow> {
    let mut owners: BTreeMap<&Partition, Option<&DescribedMember>> = committed.keys().map(|p| (p, None)).collect();
    owners.extend(described.members.iter().flat_map(|m| m.partitions.iter().map(move |p| (p, Some(m)))));
    let row = |(p, owner): (&Partition, Option<&DescribedMember>)| {
        let (committed, bounds) = (committed.get(p).copied(), bounds.get(p));
        LagRow {
            topic: p.0.clone(),
            partition: p.1,
            committed,
            start: bounds.map(|b| b.start),
            end: bounds.map(|b| b.end),
            lag: bounds.map(|b| (b.end - committed.unwrap_or(b.start).max(b.start)).max(0)),
            member: owner.map(|m| m.id.clone()),
            client_id: owner.map(|m| m.client_id.clone()),
            host: owner.map(|m| m.host.clone()),
        }
    };
    owners.into_iter().map(row).collect()
}

/// A share group finishes records out of order, so the broker counts its lag. A row names one of the members that read the partition.
fn share_lag(
    described: &Described,
    progress: &BTreeMap<Partition, Option<ShareProgress>>,
    bounds: &BTreeMap<Partition, Bounds>,
) -> Vec<LagRow> {
    let starts = progress.iter().map(|(p, at)| (p.clone(), at.map_or(0, |at| at.start_offset))).collect();
    let counted = |row: LagRow| {
        let at = progress.get(&(row.topic.clone(), row.partition)).copied().flatten();
        LagRow { committed: at.and(row.committed), lag: at.and_then(|at| at.lag.or(row.lag)), ..row }
    };
    lag(described, &starts, bounds).into_iter().map(counted).collect()
}

/// Prints groups with their partitions.
pub(crate) fn describe(session: &mut Session, patterns: &[Pattern]) -> Result<(), Failure> {
    let groups = chosen(session, patterns)?;
    let details = details(&mut session.cluster, &groups)?;
    if session.out.json {
        session.out.value(&details)?;
    } else {
        for (i, detail) in details.iter().enumerate() {
            if i > 0 {
                session.out.line("")?;
            }
            let assignor = if detail.assignor.is_empty() { String::new() } else { format!(", assignor {}", detail.assignor) };
            session.out.line(&format!(
                "group {}: {}, {}, {}{assignor}, coordinator {}, total lag {}",
                detail.group,
                detail.state,
                detail.kind,
                count(detail.members, "member"),
                detail.coordinator,
                detail.total_lag
            ))?;
            session.out.table(&detail.partitions)?;
        }
    }
    session.out.flush()
}

#[derive(Debug, PartialEq, Eq, Serialize)]
struct SummaryRow {
    group: String,
    state: String,
    members: usize,
    /// The lag over all topics.
    total_lag: i64,
    /// Null for a group without committed offsets and assigned partitions.
    topic: Option<String>,
    partitions: usize,
    /// The lag in this topic.
    lag: i64,
}

impl Row for SummaryRow {
    const HEAD: &'static [&'static str] = &["GROUP", "STATE", "MEMBERS", "TOTAL-LAG", "TOPIC", "PARTITIONS", "LAG"];
    fn cells(&self) -> Vec<String> {
        vec![
            self.group.clone(),
            self.state.clone(),
            self.members.to_string(),
            self.total_lag.to_string(),
            or_dash(self.topic.as_ref()),
            self.partitions.to_string(),
            self.lag.to_string(),
        ]
    }
}

/// One row per group and topic.
pub(crate) fn summary(session: &mut Session, patterns: &[Pattern]) -> Result<(), Failure> {
    let groups = chosen(session, patterns)?;
    let rows: Vec<SummaryRow> = details(&mut session.cluster, &groups)?.iter().flat_map(summarize).collect();
    session.out.rows(&rows)?;
    session.out.flush()
}

fn summarize(detail: &GroupDetail) -> Vec<SummaryRow> {
    let row = |topic: Option<&str>, partitions: &[LagRow]| SummaryRow {
        group: detail.group.clone(),
        state: detail.state.clone(),
        members: detail.members,
        total_lag: detail.total_lag,
        topic: topic.map(str::to_string),
        partitions: partitions.len(),
        lag: partitions.iter().filter_map(|r| r.lag).sum(),
    };
    if detail.partitions.is_empty() {
        return vec![row(None, &[])];
    }
    detail.partitions.chunk_by(|a, b| a.topic == b.topic).map(|run| row(Some(&run[0].topic), run)).collect()
}

#[derive(Serialize)]
struct MemberRow {
    member: String,
    instance: Option<String>,
    client_id: String,
    host: String,
    partitions: Vec<OwnedRow>,
    #[serde(flatten)]
    tasks: Option<Tasks>,
}

#[derive(Serialize)]
struct OwnedRow {
    topic: String,
    partition: i32,
}

impl Row for MemberRow {
    const HEAD: &'static [&'static str] = &["MEMBER", "INSTANCE", "CLIENT-ID", "HOST", "PARTITIONS"];
    fn cells(&self) -> Vec<String> {
        let owned: Vec<Partition> = self.partitions.iter().map(|o| (o.topic.clone(), o.partition)).collect();
        vec![self.member.clone(), or_dash(self.instance.as_ref()), self.client_id.clone(), self.host.clone(), short(&owned)]
    }
}

/// A member of a streams group.
#[derive(Serialize)]
struct ThreadRow(MemberRow);

impl Row for ThreadRow {
    const HEAD: &'static [&'static str] = &["MEMBER", "INSTANCE", "CLIENT-ID", "HOST", "PROCESS", "ACTIVE", "STANDBY"];
    fn cells(&self) -> Vec<String> {
        let Tasks { process, active, standby } = self.0.tasks.clone().unwrap_or_default();
        let tasks = [active, standby].map(|tasks| or_dash((!tasks.is_empty()).then(|| tasks.join(","))));
        self.0.cells().into_iter().take(4).chain([process]).chain(tasks).collect()
    }
}

/// `a:0,1 b:2`.
fn short(partitions: &[Partition]) -> String {
    let topics = partitions.chunk_by(|a, b| a.0 == b.0).map(|run| {
        let all: Vec<i32> = run.iter().map(|p| p.1).collect();
        format!("{}:{}", run[0].0, numbers(&all))
    });
    let all: Vec<String> = topics.collect();
    if all.is_empty() { "-".into() } else { all.join(" ") }
}

/// Prints the members of a group.
pub(crate) fn members(session: &mut Session, group: &str) -> Result<(), Failure> {
    let described = session.cluster.describe_group(group)?.ok_or_else(|| no_group(group))?;
    let row = |m: DescribedMember| MemberRow {
        member: m.id,
        instance: m.instance,
        client_id: m.client_id,
        host: m.host,
        tasks: m.tasks,
        partitions: m.partitions.into_iter().map(|(topic, partition)| OwnedRow { topic, partition }).collect(),
    };
    let rows: Vec<MemberRow> = described.members.into_iter().map(row).collect();
    match described.kind {
        "streams" => session.out.rows(&rows.into_iter().map(ThreadRow).collect::<Vec<_>>())?,
        _ => session.out.rows(&rows)?,
    }
    session.out.flush()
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
        let bounds = (0..3).map(|index| (p(index), Bounds { start: 5, end: 10 })).collect();
        let rows = lag(&described, &committed, &bounds);
        let shown: Vec<_> = rows.iter().map(|r| (r.committed, r.lag, r.client_id.as_deref())).collect();
        assert_eq!(shown, [(Some(7), Some(3), None), (None, Some(5), Some("c")), (Some(3), Some(5), None), (Some(5), None, None)]);
        assert_eq!((short(&[p(0), p(2), ("u".into(), 1)]), short(&[])), ("t:0,2 u:1".into(), "-".into()));
    }

    #[test]
    fn states_are_read_as_people_write_them() {
        assert_eq!(parse_states("Empty, preparing-rebalance").ok(), Some(vec!["empty".into(), "preparingrebalance".into()]));
        assert!(matches!(parse_states("idle"), Err(Failure::Usage(_))));
    }
}
