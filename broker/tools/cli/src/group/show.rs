//! `coreline group list`, `describe`, `lag` and `members`.

use coreline_reports::group::lag::{GroupDetail, LagRow, details};
use serde::Serialize;

use crate::client::Partition;
use crate::client::groups::{DescribedMember, Listed, Tasks};
use crate::client::partial::{LeftOut, Partial};
use crate::failure::Failure;
use crate::group::no_group;
use crate::out::{Row, harmless, list as numbers, or_dash};
use crate::outcome::left_out;
use crate::pattern::Pattern;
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
        cells![self.group, dash(&self.state), dash(&self.kind), dash(&self.protocol), self.coordinator]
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
    let Partial { found: mut listed, left_out: missing } = chosen(session, patterns)?;
    listed.retain(|g| states.is_none_or(|states| states.contains(&g.state.to_lowercase())));
    let row = |g: Listed| GroupRow { group: g.group, state: g.state, kind: g.kind, protocol: g.protocol, coordinator: g.coordinator };
    let rows: Vec<GroupRow> = listed.into_iter().map(row).collect();
    session.out.rows(&rows)?;
    left_out(&missing)
}

/// The groups that the patterns match; all groups without a pattern. An unknown name and a pattern without a match are errors.
fn chosen(session: &mut Session, patterns: &[Pattern]) -> Result<Partial<Listed>, Failure> {
    let mut all = session.cluster.reachable_groups()?;
    if let Some(pattern) = patterns.iter().find(|pattern| !all.found.iter().any(|g| pattern.fits(&g.group))) {
        // A node that is left out may have it.
        left_out(&all.left_out)?;
        let text = pattern.text();
        return Err(match pattern.is_open() {
            true => Failure::Failed(format!("no group matches '{text}'; list groups with `coreline group list`")),
            false => no_group(text),
        });
    }
    all.found.retain(|g| patterns.is_empty() || patterns.iter().any(|pattern| pattern.fits(&g.group)));
    all.left_out.retain(|_| patterns.is_empty() || patterns.iter().any(Pattern::is_open));
    Ok(all)
}

/// Names the nodes without whose groups or offsets the output is.
fn incomplete(mut nodes: Vec<LeftOut>, details: &[GroupDetail]) -> Result<(), Failure> {
    let leaders = details.iter().find(|detail| detail.unknown_lags() > 0).map_or(&[][..], |detail| &detail.left_out);
    let others = Vec::from_iter(leaders.iter().filter(|leader| nodes.iter().all(|known| known.node != leader.node)).cloned());
    nodes.extend(others);
    left_out(&nodes)
}

impl Row for LagRow {
    const HEAD: &'static [&'static str] = &["TOPIC", "PARTITION", "COMMITTED", "START", "END", "LAG", "CLIENT-ID", "HOST"];
    fn cells(&self) -> Vec<String> {
        cells![self.topic, self.partition, self.committed, self.start, self.end, self.lag, self.client_id, self.host]
    }
}

/// The total with what a reader must know about it.
fn total_in_words(detail: &GroupDetail) -> String {
    let mut text = match detail.unknown_lags() {
        0 => detail.total_lag.to_string(),
        unknown => format!("at least {}, not known in {}", detail.total_lag, count(unknown, "partition")),
    };
    let without_offset = detail.partitions.iter().filter(|row| row.has_no_offset_yet()).count();
    if without_offset > 0 {
        text += &format!(", no offset yet in {}", count(without_offset, "partition"));
    }
    text
}

/// Prints groups with their partitions.
pub(crate) fn describe(session: &mut Session, patterns: &[Pattern]) -> Result<(), Failure> {
    let groups = chosen(session, patterns)?;
    let details = details(&mut session.cluster, &groups.found)?;
    session.out.sections(&details, |out, detail| {
        let GroupDetail { group, state, kind, coordinator, .. } = detail;
        let assignor = if detail.assignor.is_empty() { String::new() } else { format!(", assignor {}", detail.assignor) };
        let (members, lag) = (count(detail.members, "member"), total_in_words(detail));
        out.line(&format!("group {group}: {state}, {kind}, {members}{assignor}, coordinator {coordinator}, total lag {lag}"))?;
        out.table(&detail.partitions)
    })?;
    incomplete(groups.left_out, &details)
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
        cells![self.group, self.state, self.members, self.total_lag, self.topic, self.partitions, self.lag]
    }
}

/// One row per group and topic.
pub(crate) fn summary(session: &mut Session, patterns: &[Pattern]) -> Result<(), Failure> {
    let groups = chosen(session, patterns)?;
    let details = details(&mut session.cluster, &groups.found)?;
    session.out.rows(&Vec::from_iter(details.iter().flat_map(summarize)))?;
    for detail in details.iter().filter(|detail| detail.unknown_lags() > 0) {
        let unknown = count(detail.unknown_lags(), "partition");
        note!(
            "group '{}' may be further behind: its lag is not known in {unknown}; see `coreline cluster health`",
            harmless(&detail.group)
        );
    }
    incomplete(groups.left_out, &details)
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
        cells![self.member, self.instance, self.client_id, self.host, short(&owned)]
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
        "streams" => session.out.rows(&rows.into_iter().map(ThreadRow).collect::<Vec<_>>()),
        _ => session.out.rows(&rows),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_listed_by_topic() {
        let p = |index| ("t".to_string(), index);
        assert_eq!((short(&[p(0), p(2), ("u".into(), 1)]), short(&[])), ("t:0,2 u:1".into(), "-".into()));
    }

    #[test]
    fn states_are_read_as_people_write_them() {
        assert_eq!(parse_states("Empty, preparing-rebalance").ok(), Some(vec!["empty".into(), "preparingrebalance".into()]));
        assert!(matches!(parse_states("idle"), Err(Failure::Usage(_))));
    }
}
