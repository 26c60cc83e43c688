//! The list of topics, and of one topic its head, partitions, traffic, readers and settings.

use std::collections::BTreeMap;
use std::time::Instant;

use coreline_client::configs::{self, ConfigRow, Resource};
use coreline_client::metadata::Topics;
use coreline_health::activity::{Activity, Rates, Subject};
use coreline_reports::cluster::allowed::Allowed;
use coreline_reports::embed::{Partition, Topic, TopicPartition, activity, show_bytes};
use coreline_reports::group::lag;
use coreline_reports::{range, topic};
use coreline_wire::acl::Operation;
use maud::{Markup, html};

use super::trends::{self, bytes_rate, records_rate};
use crate::layout::{Page, Section};
use crate::limits::REMEMBERED_MAX;
use crate::locked;
use crate::params::link;
use crate::parts::{
    NONE, action, badge, duration, empty, figures, filter, known, left_out, name, number, paged, passes_filter, rate, table, tabs,
    topic_link,
};
use crate::reply::Trouble;
use crate::site::Visit;
use crate::sorting::{self, Column, Rank, Sorting};

/// The field of links and forms that mean one topic, and no later one with its name.
pub(crate) const ID_FIELD: &str = "topic-id";
const TABS: &[(&str, &str)] = &[
    ("/records", "Records"),
    ("/topic/partitions", "Partitions"),
    ("/topic/traffic", "Traffic"),
    ("/topic/readers", "Readers"),
    ("/topic/schemas", "Schemas"),
    ("/topic/settings", "Settings"),
];
/// The further tab of a tiered topic.
const TIER_TAB: (&str, &str) = ("/topic/tier", "Tier");
const COLUMNS: &[Column] = &[
    ("name", "Topic"),
    ("state", "State"),
    ("partitions", "#Partitions"),
    ("replicas", "#Replicas"),
    ("records", "#Records/s"),
    ("written", "#Written"),
    ("read", "#Read"),
    ("size", "#Size"),
];
/// Partitions whose sizes are in memory at once.
const SIZES_AT_ONCE: usize = 2_000;
/// Stands for a rate until the second look; the script takes that look soon.
const MEASURING: &str = "…";

pub(super) fn list(visit: &mut Visit<'_>) -> Result<Page, Trouble> {
    let mut all = visit.kafka()?.metadata(Topics::All)?.topics;
    all.retain(|topic| !topic.internal || visit.params.has("internal"));
    let every = || all.iter().flat_map(|topic| &topic.partitions);
    let partitions = every().count();
    let leaderless = every().filter(|p| p.leader < 0).count();
    let short = every().filter(|p| is_short(p)).count() - leaderless;
    let totals = [("Topics", all.len()), ("Partitions", partitions), ("Without a leader", leaderless), ("Under-replicated", short)];
    let totals = figures(&totals.map(|(what, n)| (what, number(n as i64))));
    all.retain(|topic| passes_filter(visit, &topic.name));
    let sorting = Sorting::of(visit, COLUMNS)?;
    let activity = activity(visit, &Subject::Topics)?;
    sort(visit, &sorting, &activity, &mut all)?;
    let (shown, pager) = paged(visit, "page", &all)?;
    let rates: Vec<Rates> = shown.iter().map(|topic| activity.rate_of(&topic.name)).collect();
    let records = records_rates(visit, shown, &rates, &activity)?;
    let rows = html! {
        @for (((topic, size), rates), records) in shown.iter().zip(topic_sizes(visit, shown)?).zip(rates).zip(records) { tr {
            td.name { (topic_link(&topic.name)) @if topic.internal { " " (badge("plain", "internal")) } }
            td { (state(&topic.partitions)) }
            td.n { (number(topic.partitions.len() as i64)) }
            td.n { (replicas(topic)) }
            td.n { (records) }
            @for bytes in bytes_rates(topic, rates, &activity) { td.n { (bytes) } }
            td.n { (known(size.map(show_bytes))) }
        } }
    };
    let internal = html! {
        (sorting::kept(visit))
        label.check { input type="checkbox" name="internal" checked[visit.params.has("internal")]; "Internal topics" }
    };
    let body = html! {
        (totals)
        div { (trends::left_out(&activity)) }
        .card {
            (filter(visit, "Filter topics", internal))
            @if !shown.is_empty() {
                (sorting.table(visit, rows)) (pager)
            } @else if visit.params.has("q") {
                (empty("No topic has that in its name", "Try fewer letters. Topics that you may not describe are not listed."))
            } @else {
                (empty("No topics yet", "Create one with `coreline topic create NAME`. Topics that you may not describe are not listed."))
            }
        }
    };
    let actions =
        html! { a.button href="/topics/deleted" { "Deleted topics" } (action(visit, "primary", "Create topic", "create-topic", &[])) };
    Ok(Page { actions, ..Page::new(Section::Topics, "Topics", body).live(partitions) })
}

/// The topics that can still be brought back, the newest first.
pub(super) fn deleted(visit: &mut Visit<'_>) -> Result<Page, Trouble> {
    let mut all = topic::kept(visit.kafka()?)?;
    all.retain(|topic| passes_filter(visit, &topic.name));
    all.reverse();
    let (shown, pager) = paged(visit, "page", &all)?;
    let may_ask = !shown.is_empty() && Allowed::on_cluster(visit.kafka()?).has(Operation::Describe);
    let sizes = if may_ask { topic::sizes_with_replicas(visit.kafka()?) } else { BTreeMap::new() };
    let rows = html! {
        @for topic in shown { tr {
            td.name { (name(&topic.name)) }
            td { (topic.id.to_string()) }
            td.n data-title="Partitions" { (number(topic.partitions.into())) }
            td.n data-title="Size" { (known(sizes.get(&topic.hidden_name).copied().map(show_bytes))) }
            td data-title="Deleted" { (crate::parts::time(topic.deleted_at_ms)) }
            td.n data-title="Time left" { (duration(topic.left_ms)) }
            td.buttons { (action(visit, "small", "Undelete", "undelete-topic", &[("topic", &topic.name), ("id", &topic.id.to_string())])) }
        } }
    };
    let body = html! {
        .card {
            (filter(visit, "Filter deleted topics", html! {}))
            @if shown.is_empty() {
                (empty("No deleted topic is kept", "A deleted topic stays for `file.delete.delay.ms`, unless space or memory is short."))
            } @else {
                (table(&["Topic", "Id", "#Partitions", "#Size", "Deleted", "#Time left", ""], rows)) (pager)
            }
        }
    };
    Ok(Page::new(Section::Topics, "Deleted topics", body).live(all.len()))
}

/// Over all topics, not only those of the page.
fn sort(visit: &mut Visit<'_>, sorting: &Sorting, activity: &Activity, topics: &mut Vec<Topic>) -> Result<(), Trouble> {
    let sizes = if sorting.by == "size" { topic_sizes(visit, topics)? } else { vec![None; topics.len()] };
    let number = |topic: &Topic, size: Option<i64>| match sorting.by {
        // The worst first.
        "state" => {
            Some(-f64::from(u8::from(topic.partitions.iter().any(is_short)) + u8::from(topic.partitions.iter().any(|p| p.leader < 0))))
        }
        "partitions" => Some(topic.partitions.len() as f64),
        "replicas" => Some(replicas(topic) as f64),
        "records" => Some(activity.rate_of(&topic.name).records_in.into()),
        "written" => Some(activity.rate_of(&topic.name).bytes_in.into()),
        "read" => Some(activity.rate_of(&topic.name).bytes_out.into()),
        _ => size.map(|size| size as f64),
    };
    let mut ranked: Vec<_> = topics.drain(..).zip(sizes).map(|(topic, size)| (number(&topic, size), topic)).collect();
    sorting.apply(&mut ranked, |(number, topic)| if sorting.by == "name" { Rank::Text(&topic.name) } else { Rank::of(*number) });
    topics.extend(ranked.into_iter().map(|(_, topic)| topic));
    Ok(())
}

/// A page does without rates if no node gives them.
fn activity(visit: &mut Visit<'_>, subject: &Subject) -> Result<Activity, Trouble> {
    Ok(activity::fetch(visit.kafka()?, subject).unwrap_or_default())
}

fn is_short(partition: &TopicPartition) -> bool {
    partition.leader < 0 || partition.in_sync.len() < partition.replicas.len()
}

fn state(partitions: &[TopicPartition]) -> Markup {
    match () {
        () if partitions.iter().any(|p| p.leader < 0) => badge("bad", "no leader"),
        () if partitions.iter().any(is_short) => badge("warn", "under-replicated"),
        () => badge("good", "in sync"),
    }
}

fn replicas(topic: &Topic) -> usize {
    topic.partitions.iter().map(|p| p.replicas.len()).max().unwrap_or(0)
}

/// Those that have a leader to ask.
pub(super) fn led(topic: &str, partitions: &[TopicPartition]) -> Vec<Partition> {
    partitions.iter().filter(|p| p.leader >= 0).map(|p| (topic.to_owned(), p.index)).collect()
}

/// Sizes need Describe on the cluster. After a refusal, a live page does not fill the audit log with more.
fn sizes(visit: &mut Visit<'_>, partitions: &[Partition]) -> Result<BTreeMap<Partition, i64>, Trouble> {
    if visit.request.is_refresh && locked(&visit.session.seen).are_sizes_refused {
        return Ok(BTreeMap::new());
    }
    let sizes = topic::sizes(visit.kafka()?, partitions).map_err(Trouble::from);
    locked(&visit.session.seen).are_sizes_refused = matches!(sizes, Err(Trouble { status: 403, .. }));
    Ok(sizes.unwrap_or_default())
}

/// `None` if that of a partition is not known.
fn topic_sizes(visit: &mut Visit<'_>, topics: &[Topic]) -> Result<Vec<Option<i64>>, Trouble> {
    let mut all = Vec::with_capacity(topics.len());
    while all.len() < topics.len() {
        let mut count = 0;
        let fits = |topic: &&Topic| {
            count += topic.partitions.len();
            count - topic.partitions.len() < SIZES_AT_ONCE
        };
        let some: Vec<&Topic> = topics[all.len()..].iter().take_while(fits).collect();
        let sizes = sizes(visit, &sorted_partitions(some.iter().copied()))?;
        all.extend(some.iter().map(|topic| sum(topic, &sizes)));
        if locked(&visit.session.seen).are_sizes_refused {
            all.resize(topics.len(), None);
        }
    }
    Ok(all)
}

fn sorted_partitions<'a>(topics: impl Iterator<Item = &'a Topic>) -> Vec<Partition> {
    let mut partitions: Vec<Partition> = topics.flat_map(|topic| led(&topic.name, &topic.partitions)).collect();
    partitions.sort_unstable();
    partitions
}

fn sum(topic: &Topic, all: &BTreeMap<Partition, i64>) -> Option<i64> {
    topic.partitions.iter().try_fold(0i64, |sum, p| sum.checked_add(*all.get(&(topic.name.clone(), p.index))?))
}

/// Bytes written and read. Nodes do not count what their coordinators write.
fn bytes_rates(topic: &Topic, rates: Rates, activity: &Activity) -> [String; 2] {
    let is_known = !activity.nodes.is_empty();
    [known((is_known && !topic.internal).then(|| bytes_rate(rates.bytes_in))), known(is_known.then(|| bytes_rate(rates.bytes_out)))]
}

/// Where the nodes' counts are incomplete, a rate is the growth of the end offsets since the session's last look.
fn records_rates(visit: &mut Visit<'_>, topics: &[Topic], counted: &[Rates], activity: &Activity) -> Result<Vec<String>, Trouble> {
    let is_counted = |topic: &Topic| !topic.internal && !activity.nodes.is_empty() && activity.missing.is_empty();
    let partitions = sorted_partitions(topics.iter().filter(|topic| !is_counted(topic)));
    let ends = if partitions.is_empty() { BTreeMap::new() } else { topic::ends(visit.kafka()?, &partitions).unwrap_or_default() };
    let (now, mut seen) = (Instant::now(), locked(&visit.session.seen));
    let is_full = seen.ends.len() + topics.len() > REMEMBERED_MAX;
    seen.ends.retain(|_, (at, ..)| !is_full && now.duration_since(*at).as_secs() < 300);
    let of_topic = |(topic, counted): (&Topic, &Rates)| {
        if is_counted(topic) {
            return records_rate(counted.records_in);
        }
        let shown = sum(topic, &ends).map(|end| {
            let last = seen.ends.entry(topic.name.clone()).or_insert((now, end, None));
            let seconds = now.duration_since(last.0).as_secs_f64();
            if seconds >= 1.0 {
                *last = (now, end, (end >= last.1).then(|| (end - last.1) as f64 / seconds));
            }
            last.2.map_or_else(|| MEASURING.to_owned(), rate)
        });
        known(shown)
    };
    Ok(topics.iter().zip(counted).map(of_topic).collect())
}

/// The topic that the request names. It must have the id in [`ID_FIELD`], if that is given.
pub(crate) fn named(visit: &mut Visit<'_>) -> Result<Topic, Trouble> {
    let params = visit.params;
    let name = params.need("topic")?;
    let topic = topic::find(visit.kafka()?, name)?.ok_or_else(|| Trouble::new(404, format!("Topic '{name}' does not exist.")))?;
    if params.has(ID_FIELD) && params.get(ID_FIELD) != topic.id.to_string() {
        let why = format!("Topic '{name}' was deleted and created anew since that page was loaded. Open it again from the list of topics.");
        return Err(Trouble::new(409, why));
    }
    Ok(topic)
}

fn learn_offers(visit: &mut Visit<'_>, topic: &Topic) -> Result<(), Trouble> {
    visit.offers.topic = Allowed::on_topic(visit.kafka()?, &topic.name);
    visit.offers.cluster = Allowed::on_cluster(visit.kafka()?);
    Ok(())
}

/// A page of one topic. Only a live one can show a rate.
pub(super) fn frame(visit: &mut Visit<'_>, topic: &Topic, is_live: bool, body: Markup) -> Result<Page, Trouble> {
    let activity = is_live.then(|| activity(visit, &Subject::Topic(topic.name.clone()))).transpose()?;
    frame_with(visit, topic, activity.as_ref(), body)
}

fn frame_with(visit: &mut Visit<'_>, topic: &Topic, activity: Option<&Activity>, body: Markup) -> Result<Page, Trouble> {
    let own = [("topic", topic.name.as_str())];
    learn_offers(visit, topic)?;
    let size = known(topic_sizes(visit, std::slice::from_ref(topic))?[0].map(show_bytes));
    let settings = configs::describe(visit.kafka()?, &Resource::Topic(topic.name.clone()), None).unwrap_or_default();
    let setting = |name: &str| settings.iter().find(|row| row.name == name);
    let kept = match setting("cleanup.policy").and_then(|row| row.value.as_deref()) {
        Some("compact") => "compacted".to_owned(),
        _ => known(setting("retention.ms").and_then(readable)),
    };
    let is_tiered = setting("remote.storage.enable").is_some_and(|row| row.value.as_deref() == Some("true"));
    let shown_tabs = Vec::from_iter(TABS.iter().copied().chain(is_tiered.then_some(TIER_TAB)));
    let mut all = vec![
        (if is_tiered { "Local size" } else { "Size" }, size),
        ("Partitions", number(topic.partitions.len() as i64)),
        ("Replicas", replicas(topic).to_string()),
        ("Retention", kept),
    ];
    if let Some(activity) = activity {
        let records = records_rates(visit, std::slice::from_ref(topic), &[activity.rate()], activity)?.concat();
        let [written, read] = bytes_rates(topic, activity.rate(), activity);
        all.extend([("Records/s", records), ("Written", written), ("Read", read)]);
    }
    let actions = html! {
        (action(visit, "primary", "Produce", "produce", &own))
        (action(visit, "", "Add partitions", "add-partitions", &own))
        (action(visit, "", "Trim", "trim-topic", &own))
        (action(visit, "danger", "Delete", "delete-topic", &own))
    };
    let body = html! { (figures(&all)) (tabs(visit, &shown_tabs, &own)) (body) };
    let page = Page { actions, ..Page::new(Section::Topics, &topic.name, body) };
    Ok(if activity.is_some() { page.live(topic.partitions.len()) } else { page })
}

pub(super) fn partitions(visit: &mut Visit<'_>) -> Result<Page, Trouble> {
    let topic = named(visit)?;
    let (shown, pager) = paged(visit, "page", &topic.partitions)?;
    let asked = led(&topic.name, shown);
    let (bounds, missing) = range::reachable_bounds(visit.kafka()?, &asked, false).unwrap_or_default();
    let sizes = sizes(visit, &asked)?;
    let rows = html! {
        @for p in shown { tr {
            @let key = (topic.name.clone(), p.index);
            td { a href=(link("/records", &[("topic", &topic.name), ("partitions", &p.index.to_string())])) { (p.index) } }
            td { (state(std::slice::from_ref(p))) }
            td { @if p.leader < 0 { (NONE) } @else { "node " (p.leader) } }
            td {
                @for id in &p.replicas {
                    @if p.in_sync.contains(id) { (badge("plain", &id.to_string())) } @else { (badge("warn", &format!("{id} behind"))) }
                }
            }
            td.n { (known(bounds.get(&key).map(|bounds| bounds.start))) }
            td.n { (known(bounds.get(&key).map(|bounds| bounds.end))) }
            td.n { (known(sizes.get(&key).copied().map(show_bytes))) }
        } }
    };
    let titles = ["Partition", "State", "Leader", "Replicas", "#First offset", "#End offset", "#Size"];
    frame(visit, &topic, true, html! { div { (left_out(&missing, "offsets")) } .card { (table(&titles, rows)) (pager) } })
}

pub(super) fn traffic(visit: &mut Visit<'_>) -> Result<Page, Trouble> {
    let topic = named(visit)?;
    let activity = activity::fetch(visit.kafka()?, &Subject::Topic(topic.name.clone()))?;
    let body = html! {
        @if topic.internal { (crate::parts::notice("info", "What coordinators write to an internal topic is not counted here.")) }
        (trends::traffic(&activity))
        p { a.button href=(link("/latency", &[("topic", &topic.name)])) { "Latency of this topic" } }
    };
    frame_with(visit, &topic, Some(&activity), body)
}

pub(super) fn readers(visit: &mut Visit<'_>) -> Result<Page, Trouble> {
    let topic = named(visit)?;
    let all = visit.kafka()?.reachable_groups()?;
    let groups = lag::readers(visit.kafka()?, &all.found, &topic.name)?;
    let lost = super::groups::lost(visit)?;
    let body = match groups.is_empty() {
        true if !all.left_out.is_empty() || !lost.0.is_empty() => empty("No reader is known", "The nodes that are left out may have some."),
        true => empty("No group reads this topic", &format!("Start one with `coreline consume {} --group NAME`.", topic.name)),
        false => super::groups::listing(visit, groups, Some(&topic.name))?,
    };
    frame(visit, &topic, false, html! { div { (left_out(&all.left_out, "groups")) (lost) } .card { (body) } })
}

pub(super) fn settings(visit: &mut Visit<'_>) -> Result<Page, Trouble> {
    let topic = named(visit)?;
    let mut all = configs::describe(visit.kafka()?, &Resource::Topic(topic.name.clone()), None)?;
    learn_offers(visit, &topic)?;
    all.sort_by_key(|row| (row.source != "topic", row.source == "default"));
    let rows = html! {
        @for row in &all { tr {
            @let value = row.value.as_deref().unwrap_or_default();
            @let fields = [("topic", topic.name.as_str()), ("setting", &row.name), ("value", value)];
            td.mono { (row.name) }
            td.name { span.mono { (name(value)) } @if let Some(words) = readable(row) { span.muted { " · " (words) } } }
            td { @if row.source == "default" { span.muted { "default" } } @else { (badge("info", row.source)) } }
            td.n.buttons {
                @if row.source == "topic" { (action(visit, "small", "Use default", "unset-setting", &fields[..2])) }
                @if !row.read_only { (action(visit, "small", "Edit", "set-setting", &fields)) }
            }
        } }
    };
    let add = action(visit, "", "Add setting", "add-setting", &[("topic", &topic.name)]);
    frame(visit, &topic, false, html! { p { (add) } .card { (table(&["Setting", "Value", "Set by", ""], rows)) } })
}

/// A time or a size in words.
pub(super) fn readable(row: &ConfigRow) -> Option<String> {
    match (row.name.rsplit('.').next()?, row.value.as_ref()?.parse().ok()?) {
        ("ms" | "bytes", -1 | i64::MAX) => Some("no limit".to_owned()),
        ("ms", ms @ 0..1_000) => Some(format!("{ms} ms")),
        ("ms", ms @ 1_000..) => Some(duration(ms)),
        ("bytes", bytes @ 1_024..) => Some(show_bytes(bytes)),
        _ => None,
    }
}
