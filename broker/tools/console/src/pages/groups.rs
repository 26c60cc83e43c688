//! Groups: the list, and one group with its partitions and members. Lag is shown in records and as the age of the next record.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use coreline_health::activity::Subject;
use coreline_reports::cluster::allowed::Allowed;
use coreline_reports::embed::{DescribedMember, GroupDetail, LagRow, Listed, Partial, Peek, activity};
use coreline_reports::group::lag;
use coreline_reports::now_ms;
use maud::{Markup, html};

use super::trends;
use crate::layout::{Page, Section};
use crate::limits::{REMEMBERED_MAX, ROWS};
use crate::params::link;
use crate::parts::{
    NONE, action, at_least, badge, card, count, duration, empty, figures, filter, known, left_out, name, notice, number, paged,
    passes_filter, table, topic_link,
};
use crate::reply::Trouble;
use crate::site::Visit;
use crate::sorting::{self, Column, Rank, Sorting};
use crate::{locked, outage};

/// The age of lag takes a fetch for each group, which is too much for all of them.
const COLUMNS: &[Column] = &[
    ("name", "Group"),
    ("state", "State"),
    ("lag", "#Lag"),
    ("", "#Behind by"),
    ("members", "#Members"),
    ("", "Topics"),
    ("type", "Type"),
];
/// Groups whose partitions are in memory at once while a list is sorted.
const GROUPS_AT_ONCE: usize = 100;
/// Sorting that takes longer is given up.
const SORTED_WITHIN: Duration = Duration::from_secs(20);
/// What one page may spend on reading the timestamps of records. The next refresh goes on from there.
const AGES_MAX: (Duration, usize) = (Duration::from_millis(300), 4 << 20);
/// The age of a group's lag is that of so many partitions with the most lag.
const PARTITIONS_AGED: usize = REMEMBERED_MAX / ROWS - 1;
/// Tasks that are named for each member of a streams group.
const TASKS_SHOWN: usize = 12;

pub(super) fn list(visit: &mut Visit<'_>) -> Result<Page, Trouble> {
    let Partial { found: mut all, left_out: missing } = visit.kafka()?.reachable_groups()?;
    let (total, [stable, idle]) = (all.len(), ["Stable", "Empty"].map(|state| all.iter().filter(|group| group.state == state).count()));
    let totals = [("Groups", total), ("Stable", stable), ("Rebalancing", total - stable - idle), ("Empty", idle)];
    all.retain(|group| passes_filter(visit, &group.group));
    let lost = lost(visit)?;
    let body = html! {
        (figures(&totals.map(|(what, n)| (what, number(n as i64)))))
        div { (left_out(&missing, "groups")) (lost) }
        .card {
            (filter(visit, "Filter groups", sorting::kept(visit)))
            @if all.is_empty() && !(missing.is_empty() && lost.0.is_empty()) {
                (empty("No group is known", "The nodes that are left out may have some. See the Overview."))
            } @else if total == 0 {
                (empty("No groups yet", "A group appears when a consumer joins it: `coreline consume TOPIC --group NAME`."))
            } @else if all.is_empty() {
                (empty("No group has that in its name", "Try fewer letters. Groups that you may not describe are not listed."))
            } @else { (listing(visit, all, None)?) }
        }
    };
    // Such an order takes the offsets of all groups.
    let items = if matches!(visit.params.get("sort"), "lag" | "members") { 4 * total } else { total };
    Ok(Page::new(Section::Groups, "Groups", body).live(items))
}

/// A notice if no node coordinates some groups, which are then in no list.
pub(super) fn lost(visit: &mut Visit<'_>) -> Result<Markup, Trouble> {
    outage::leaderless(visit, "Groups may be missing, because `__consumer_offsets` has gaps", |topic| topic == "__consumer_offsets")
}

/// Notices on the nodes because of which lags of these groups are not known.
fn gaps(visit: &mut Visit<'_>, details: &[GroupDetail]) -> Result<Markup, Trouble> {
    let unknown = details.iter().flat_map(|detail| &detail.partitions).filter(|row| row.lag.is_none());
    let topics = BTreeSet::from_iter(unknown.map(|row| row.topic.as_str()));
    Ok(html! {
        @if !topics.is_empty() {
            (left_out(&details[0].left_out, "offsets"))
            (outage::leaderless(visit, "The lag is not known", |topic| topics.contains(topic))?)
        }
    })
}

/// A page of groups with their lag, in all topics or in one.
pub(super) fn listing(visit: &mut Visit<'_>, all: Vec<Listed>, topic: Option<&str>) -> Result<Markup, Trouble> {
    let sorting = Sorting::of(visit, COLUMNS)?;
    let all = sorted(visit, &sorting, all, topic)?;
    let (shown, pager) = paged(visit, "page", &all)?;
    // The list is worth showing without them.
    let (details, failure) = match details(visit, shown, topic) {
        Err(trouble) if trouble.status == 502 => (Vec::new(), Some(outage::explained(visit, trouble))),
        details => (details?, None),
    };
    let mut ages = Ages::new();
    let rows = html! {
        @for group in shown { tr {
            td.name { a href=(link("/group", &[("group", &group.group)])) { (name(&group.group)) } }
            td { (state(&group.state)) }
            @if let Some(detail) = details.iter().find(|detail| detail.group == group.group) {
                td.n { (total_lag(detail)) }
                td.n { (ages.of_group(visit, &detail.partitions)) }
                td.n { (detail.members) }
                @let topics = detail.partitions.chunk_by(|a, b| a.topic == b.topic).count();
                td.name {
                    @if let Some(first) = detail.partitions.first() { (topic_link(&first.topic)) }
                    @if topics > 1 { " and " (count(topics - 1, "other")) }
                }
            } @else if failure.is_some() { td.muted colspan="4" { "Not known" }
            } @else { td.muted colspan="4" { "You may not describe it, or it is gone." } }
            td { (group.kind) @if !["", "consumer", &group.kind].contains(&group.protocol.as_str()) { ", " (name(&group.protocol)) } }
        } }
    };
    Ok(html! {
        div {
            @if let Some(trouble) = &failure { (notice("warn", &format!("Lags and members are not known: {}", trouble.why))) }
            (gaps(visit, &details)?)
        }
        (sorting.table(visit, rows)) (pager)
    })
}

/// Without the groups that are gone or may not be described, and with the partitions of all topics or of one.
fn details(visit: &mut Visit<'_>, groups: &[Listed], topic: Option<&str>) -> Result<Vec<GroupDetail>, Trouble> {
    let client = visit.kafka()?;
    let mut details = match lag::details(client, groups).map_err(Trouble::from) {
        // Describe on the cluster lists all groups, also those that the user may not describe.
        Err(Trouble { status: 403, .. }) => groups.chunks(1).filter_map(|one| lag::details(client, one).ok()?.pop()).collect(),
        details => details?,
    };
    details.iter_mut().for_each(|group| group.partitions.retain(|row| topic.is_none_or(|topic| row.topic == topic)));
    Ok(details)
}

/// Over all groups, not only those of the page.
fn sorted(visit: &mut Visit<'_>, sorting: &Sorting, groups: Vec<Listed>, topic: Option<&str>) -> Result<Vec<Listed>, Trouble> {
    let began = Instant::now();
    let mut numbers = Vec::with_capacity(groups.len());
    for some in groups.chunks(GROUPS_AT_ONCE).filter(|_| matches!(sorting.by, "lag" | "members")) {
        if began.elapsed() > SORTED_WITHIN || visit.outlet.has_left() {
            return Err(Trouble::new(503, "Sorting so many groups takes too long. Filter them first, or use `coreline group lag`."));
        }
        let details = details(visit, some, topic)?;
        let number = |detail: &GroupDetail| match sorting.by {
            // It may be the largest.
            "lag" if detail.unknown_lags() > 0 => f64::INFINITY,
            "lag" => detail.partitions.iter().filter_map(|row| row.lag).sum::<i64>() as f64,
            _ => detail.members as f64,
        };
        numbers.extend(some.iter().map(|group| details.iter().find(|detail| detail.group == group.group).map(number)));
    }
    numbers.resize(groups.len(), None);
    let mut ranked: Vec<_> = groups.into_iter().zip(numbers).collect();
    sorting.apply(&mut ranked, |(group, number)| match sorting.by {
        "name" => Rank::Text(&group.group),
        "state" => Rank::Text(&group.state),
        "type" => Rank::Text(&group.kind),
        _ => Rank::of(*number),
    });
    Ok(ranked.into_iter().map(|(group, _)| group).collect())
}

/// The sum over the partitions that are shown. It is a lower bound if the lag of one is not known.
fn total_lag(detail: &GroupDetail) -> String {
    at_least(detail.partitions.iter().filter_map(|row| row.lag).sum(), detail.unknown_lags() == 0, number)
}

fn state(state: &str) -> Markup {
    let tone = match state {
        "Stable" => "good",
        "Empty" | "Dead" => "plain",
        _ => "warn",
    };
    badge(tone, state)
}

pub(super) fn one(visit: &mut Visit<'_>) -> Result<Page, Trouble> {
    let id = visit.params.need("group")?;
    let missing = || Trouble::new(404, format!("Group '{id}' does not exist."));
    let group = visit.kafka()?.describe_group(id)?.ok_or_else(missing)?;
    visit.offers.group = Allowed::on_group(visit.kafka()?, &group);
    let offset = if group.is_share() { "#Start offset" } else { "#Committed" };
    let listed =
        Listed { group: id.into(), state: group.state, kind: group.kind.into(), protocol: String::new(), coordinator: group.coordinator };
    let (detail, mut ages) = (lag::details(visit.kafka()?, &[listed])?.pop().ok_or_else(missing)?, Ages::new());
    let (lag, gaps) = (total_lag(&detail), gaps(visit, std::slice::from_ref(&detail))?);
    let history = activity::fetch(visit.kafka()?, &Subject::Group(id.to_owned())).unwrap_or_default();
    let body = html! {
        (figures(&[
            ("State", detail.state),
            ("Lag", lag),
            ("Behind by", ages.of_group(visit, &detail.partitions)),
            ("Type", detail.kind.into()),
            ("Assignor", known(Some(detail.assignor).filter(|name| !name.is_empty()))),
            ("Coordinator", format!("node {}", detail.coordinator)),
        ]))
        div { (gaps) }
        div { (trends::lag(&history, &detail.partitions)) }
        (card("Partitions", partitions(visit, &detail.partitions, offset, &mut ages)?))
        (card("Members", members(visit, &group.members)?))
    };
    let own = [("group", id)];
    let actions =
        html! { (action(visit, "", "Reset offsets", "reset-group", &own)) (action(visit, "danger", "Delete", "delete-group", &own)) };
    Ok(Page { actions, ..Page::new(Section::Groups, id, body).live(detail.partitions.len()) })
}

fn partitions(visit: &mut Visit<'_>, all: &[LagRow], offset: &str, ages: &mut Ages) -> Result<Markup, Trouble> {
    if all.is_empty() {
        return Ok(empty("No offsets yet", "They appear when a member commits, or when you reset the offsets for a topic."));
    }
    let ((shown, pager), most) = (paged(visit, "page", all)?, all.iter().filter_map(|row| row.lag).fold(1, i64::max));
    let rows = html! {
        @for row in shown { tr {
            td.name { (topic_link(&row.topic)) }
            td.n { (row.partition) }
            td.n {
                @if let Some(offset) = row.committed {
                    @let (partition, at) = (row.partition.to_string(), offset.to_string());
                    a href=(link("/records", &[("topic", &row.topic), ("partitions", &partition), ("from", "offset"), ("at", &at)])) {
                        (at)
                    }
                } @else if row.has_no_offset_yet() { span.muted { "no offset yet" } } @else { (NONE) }
            }
            td.n { (known(row.end)) }
            td.n { (known(row.lag.map(number))) }
            td { @if let Some(lag) = row.lag { progress value=(lag) max=(most) aria-label="Lag beside the largest" {} } }
            td.n { (known(ages.of(visit, row).map(duration))) }
            td.name { (name(row.client_id.as_deref().unwrap_or(NONE))) }
        } }
    };
    Ok(html! { (table(&["Topic", "#Partition", offset, "#End", "#Lag", "", "#Behind by", "Client"], rows)) (pager) })
}

fn members(visit: &Visit<'_>, all: &[DescribedMember]) -> Result<Markup, Trouble> {
    if all.is_empty() {
        return Ok(empty("No members", "Nobody reads for this group now, so its offsets can be reset."));
    }
    let (shown, pager) = paged(visit, "members", all)?;
    let rows = html! {
        @for member in shown { tr {
            td.name { (name(&member.client_id)) }
            td { (name(member.host.trim_start_matches('/'))) }
            td.name.mono { (name(&member.id)) }
            td.name { (name(member.instance.as_deref().unwrap_or(NONE))) }
            td.n { (member.partitions.len()) }
            @if let Some(tasks) = &member.tasks {
                td.name.mono { (name(&tasks.process)) }
                @for tasks in [&tasks.active, &tasks.standby] {
                    td.name { (name(&known(tasks.chunks(TASKS_SHOWN).next().map(|first| first.join(" "))))) @if tasks.len() > TASKS_SHOWN { " …" } }
                }
            }
        } }
    };
    let head = ["Client", "Host", "Member", "Instance", "#Partitions", "Process", "Active tasks", "Standby tasks"];
    Ok(html! { (table(if all[0].tasks.is_some() { &head } else { &head[..5] }, rows)) (pager) })
}

/// Reads how old the next record of a group is. That needs Read on the topic.
struct Ages {
    began: Instant,
    bytes: usize,
}

impl Ages {
    fn new() -> Ages {
        Ages { began: Instant::now(), bytes: 0 }
    }

    fn of_group(&mut self, visit: &mut Visit<'_>, rows: &[LagRow]) -> String {
        let mut behind: Vec<&LagRow> = rows.iter().filter(|row| row.lag.is_some_and(|lag| lag > 0)).collect();
        behind.sort_by_key(|row| Reverse(row.lag));
        let ages: Vec<i64> = behind.iter().take(PARTITIONS_AGED).filter_map(|row| self.of(visit, row)).collect();
        let are_lags_known = rows.iter().all(|row| row.lag.is_some());
        match ages.iter().max() {
            None if are_lags_known && !behind.is_empty() => NONE.to_owned(),
            age => at_least(age.copied().unwrap_or(0), are_lags_known && ages.len() == behind.len(), duration),
        }
    }

    fn of(&mut self, visit: &mut Visit<'_>, row: &LagRow) -> Option<i64> {
        let (end, lag, seen) = (row.end?, row.lag?, &visit.session.seen);
        let key = (row.topic.clone(), row.partition, row.committed.max(row.start)?);
        // Not for long, because the topic may be created anew.
        let remembered = locked(seen).times.get(&key).filter(|(at, _)| at.elapsed().as_secs() < 60).map(|(_, time)| *time);
        let time = match remembered {
            _ if lag == 0 => return Some(0),
            Some(time) => time,
            None if self.began.elapsed() > AGES_MAX.0 || self.bytes > AGES_MAX.1 => None,
            None => {
                let time = self.read(visit, row, Peek { offsets: key.2..end, bytes: 1 << 10, committed: false });
                let times = &mut locked(seen).times;
                if times.len() >= REMEMBERED_MAX {
                    times.clear();
                }
                // "Only markers are left" holds until the next record comes.
                times.extend((time != Some(i64::MAX)).then_some((key, (Instant::now(), time))));
                time
            }
        };
        time.filter(|time| *time >= 0).map(|time| now_ms().saturating_sub(time).max(0))
    }

    /// The timestamp of the first record; the end of time if the offsets hold only markers.
    fn read(&mut self, visit: &mut Visit<'_>, row: &LagRow, mut peek: Peek) -> Option<i64> {
        let (client, mut time) = (visit.kafka().ok()?, None);
        for _ in 0..3 {
            let mut first = |record: &coreline_reports::embed::Fetched<'_>| {
                time = Some(record.timestamp);
                false
            };
            let peeked =
                client.peek(&(row.topic.clone(), row.partition), &peek, &mut first).ok().filter(|peeked| peeked.skipped.is_none())?;
            self.bytes += peeked.bytes;
            peek.offsets.start = peeked.next;
            if time.is_some() || peek.offsets.is_empty() {
                return time.or(Some(i64::MAX));
            }
        }
        None
    }
}
