//! The records of a topic: newest, from an offset or a time, live, and searched. The address holds the whole state of a search.

use std::collections::BTreeMap;
use std::time::Instant;

use coreline_cli::coding::hex;
use coreline_cli::embed::{Partition, Point, Topic, parse_point, show_bytes};
use coreline_cli::{now_ms, partition_list};
use maud::{Markup, html};

use super::{record, topics, verdict};
use crate::Work;
use crate::layout::Page;
use crate::limits::{BROWSE_MAX, PARTITIONS_READ_MAX, ROWS, SEARCH_MAX};
use crate::params::{Params, link};
use crate::parts::{count, empty, notice, select, table, time};
use crate::records::bytes;
use crate::records::filter::{Filter, KINDS, PLACES};
use crate::records::reader::{Effort, PREVIEW_BYTES, Reader, Row};
use crate::records::scan::{Log, Ranges, scan};
use crate::records::tally::Claim;
use crate::reply::Trouble;
use crate::site::Visit;

const STARTS: &[(&str, &str)] =
    &[("newest", "Newest"), ("oldest", "Oldest"), ("offset", "Offset"), ("time", "Time"), ("live", "Live tail")];
const VIEWS: &[(&str, &str)] = &[("text", "Text"), ("hex", "Hex")];
const ISOLATIONS: &[(&str, &str)] = &[("committed", "Committed"), ("all", "All")];
const EXPORT_HINT: &str = "The records of all pages, partition by partition";

struct Found {
    rows: Vec<Row>,
    /// What is left to read.
    rest: Ranges,
    is_backward: bool,
    /// The end of each partition.
    ends: BTreeMap<i32, i64>,
    effort: Effort,
    warnings: Vec<String>,
    /// What a search has shown, should it have no rows.
    claim: Option<Claim>,
    /// The form excludes no partition and no offset.
    is_whole_topic: bool,
}

pub(super) fn page(visit: &mut Visit<'_>) -> Result<Page, Trouble> {
    let topic = topics::named(visit)?;
    let (status, results) = match find(visit, &topic) {
        Ok(found) => (200, results(visit, &found)),
        Err(trouble) if trouble.status < 500 => (trouble.status, notice("bad", &trouble.why)),
        Err(trouble) => return Err(trouble),
    };
    let (is_live, body) =
        (status == 200 && visit.params.get("from") == "live", html! { .card.records { (toolbar(visit.params)) (results) } });
    let page = topics::frame(visit, &topic, is_live, body)?;
    Ok(Page { status, refresh_ms: page.refresh_ms.map(|ms| ms / 2), ..page })
}

/// Reads `PARTITION.OFFSET_PARTITION.OFFSET`.
pub(super) fn places(text: &str) -> Result<Vec<(i32, i64)>, Trouble> {
    let place = |part: &str| part.split_once('.').and_then(|(partition, offset)| partition.parse().ok().zip(offset.parse().ok()));
    let all = text.split_terminator('_').map(place).collect::<Option<_>>();
    all.ok_or_else(|| Trouble::input("The position in this address is damaged. Search again."))
}

fn show_places(all: &mut dyn Iterator<Item = (i32, i64)>) -> String {
    all.map(|(partition, offset)| format!("{partition}.{offset}")).collect::<Vec<_>>().join("_")
}

/// Where to read forwards from; `None` is backwards from the end.
pub(super) fn start(params: &Params) -> Result<Option<Point>, Trouble> {
    let at = params.get("at").trim();
    let text = match params.choice("from", STARTS)? {
        from @ ("offset" | "time") if at.is_empty() => return Err(Trouble::input(format!("Give the {from} to start at."))),
        "offset" => at.to_owned(),
        "time" => format!("@{}", at.trim_start_matches('@')),
        "oldest" => return Ok(Some(Point::Earliest)),
        _ => return Ok(None),
    };
    match parse_point(&text, now_ms()).map_err(Trouble::input)? {
        // Negative times have other meanings in ListOffsets.
        Point::Time(..0) => Ok(Some(Point::Earliest)),
        point => Ok(Some(point)),
    }
}

pub(super) fn is_committed(params: &Params) -> Result<bool, Trouble> {
    Ok(params.choice("isolation", ISOLATIONS)? == "committed")
}

/// Each warning names partitions that are left out.
pub(super) fn chosen(params: &Params, topic: &Topic, warnings: &mut Vec<String>) -> Result<Vec<Partition>, Trouble> {
    let (list, mut wanted) = (params.get("partitions").replace(' ', ""), topic.partitions.clone());
    if !list.is_empty() {
        let mut is_wanted = vec![false; wanted.len()];
        // Part by part, because each may stand for a million numbers.
        for part in list.split(',') {
            for index in partition_list(part).map_err(Trouble::input)? {
                is_wanted[record::partition(topic, index.into())?.1 as usize] = true;
            }
        }
        wanted.retain(|p| is_wanted.get(p.index as usize) == Some(&true));
    }
    if wanted.len() > PARTITIONS_READ_MAX {
        wanted.truncate(PARTITIONS_READ_MAX);
        warnings.push(format!("Only the first {PARTITIONS_READ_MAX} partitions are read. Name others in the field Partitions."));
    }
    let led = topics::led(&topic.name, &wanted);
    warnings.extend(
        (led.len() < wanted.len()).then(|| format!("Left out: {} without a leader.", count(wanted.len() - led.len(), "partition"))),
    );
    Ok(led)
}

fn find(visit: &mut Visit<'_>, topic: &Topic) -> Result<Found, Trouble> {
    let params = visit.params;
    let outlet = visit.outlet;
    let memory = &visit.site.memory;
    let mut warnings = Vec::new();
    let (filter, start, partitions) = (Filter::of(params)?, start(params)?, chosen(params, topic, &mut warnings)?);
    let (cursor, after) = (BTreeMap::from_iter(places(params.get("cursor"))?), BTreeMap::from_iter(places(params.get("after"))?));
    let committed = is_committed(params)?;
    let is_live = params.get("from") == "live";
    let is_backward = start.is_none();
    params.choice("view", VIEWS)?;
    let to_lower = (visit.request.work() == Work::Search).then_some(&*visit.site.process);
    let client = visit.kafka()?;
    // First, so that new records cannot pass for an open transaction.
    let written = if is_live { BTreeMap::new() } else { client.ends(&partitions)? };
    let bounds = client.bounds(&partitions, committed)?;
    if bounds.iter().any(|(partition, bounds)| written.get(partition).is_some_and(|end| *end > bounds.end)) {
        warnings.push("An open transaction holds back newer records. Choose All under Transactions to see them.".into());
    }
    let starts = client.resolve(start.unwrap_or(Point::Earliest), &bounds)?;
    let ranges = bounds.iter().zip(starts.values()).filter_map(|(((_, index), bounds), first)| {
        let offsets = match cursor.get(index) {
            None if !cursor.is_empty() => return None,
            None => bounds.start.max(*after.get(index).unwrap_or(first))..bounds.end,
            Some(at) if is_backward => bounds.start..bounds.end.min(*at),
            Some(at) => bounds.start.max(*at)..bounds.end,
        };
        (!offsets.is_empty()).then_some((*index, offsets))
    });
    let bound = if filter.is_some() && !is_live { SEARCH_MAX } else { BROWSE_MAX };
    let mut reader = Reader {
        client,
        topic: &topic.name,
        is_paced: filter.is_some() || is_live,
        filter,
        memory,
        committed,
        has_left: &|| outlet.has_left(),
        to_lower,
        began: Instant::now(),
        bound,
        effort: Effort::default(),
    };
    let (rows, rest) = scan(&mut reader, ranges.collect(), is_backward)?;
    if reader.is_spent() && rows.len() == ROWS && rest.len() > 1 {
        warnings
            .push("Not all partitions were read far enough to sort them. The next page has the rest; or choose fewer partitions.".into());
    }
    if let Some((partition, offsets)) = &reader.effort.skipped {
        let command = format!("coreline consume {} -p {partition} -o {}:{}", topic.name, offsets.start, offsets.end);
        warnings.push(format!("Records that take more than 16 MiB to unpack are left out. Read the first with `{command}`."));
    }
    if let Some(partition) = reader.effort.short {
        warnings.push(format!("The leader of partition {partition} has fewer records than a moment ago. Load the page again."));
    }
    // Without rows, every warning is about records that were not read.
    let claim = reader.filter.as_ref().map(|filter| reader.effort.tally.claim(filter, !warnings.is_empty()));
    let is_over = rows.is_empty() && rest.is_empty() && !params.has("cursor") && !is_live;
    match &claim {
        Some(Claim::Refused(why)) if is_over => return Err(Trouble::input(why)),
        Some(Claim::Refused(why)) if rows.is_empty() => warnings.push(why.clone()),
        _ => {}
    }
    let begins_at_start = bounds.values().zip(starts.values()).all(|(bounds, first)| *first <= bounds.start);
    let is_whole_topic = begins_at_start && after.is_empty() && partitions.len() == topic.partitions.len();
    // A partition that has no leader for a moment keeps its place in a live tail.
    let ends = after.into_iter().chain(bounds.iter().map(|(partition, bounds)| (partition.1, bounds.end))).collect();
    Ok(Found { rows, rest, is_backward, ends, effort: reader.effort, warnings, claim, is_whole_topic })
}

fn toolbar(params: &Params) -> Markup {
    let menu = |field, label, menu| html! { label { (label) (select(field, label, menu, params.get(field))) } };
    html! {
        form.toolbar #search action="/records" role="search" {
            input type="hidden" name="topic" value=(params.get("topic"));
            (menu("from", "Start", STARTS))
            label.at { "At" input name="at" value=(params.get("at")); }
            label.short {
                "Partitions" input name="partitions" value=(params.get("partitions")) placeholder="all" title="Such as 0,2 or 0-3";
            }
            (menu("isolation", "Transactions", ISOLATIONS))
            (menu("view", "Show as", VIEWS))
            (menu("in", "Look in", PLACES))
            (menu("match", "Match", KINDS))
            label.wide { "Search for" input type="search" name="q" value=(params.get("q")); }
            button.primary { "Search" }
        }
    }
}

fn results(visit: &Visit<'_>, found: &Found) -> Markup {
    let params = visit.params;
    let (topic, is_live, is_cut_short) =
        (params.get("topic"), params.get("from") == "live", found.rows.len() < ROWS && !found.rest.is_empty());
    let rows = html! {
        @for one in &found.rows { (row(params, one)) }
        @if params.has("after") && !found.rest.is_empty() {
            tr.gap { td colspan="6" { "More has arrived than a live tail reads. Records may be left out here." } }
        }
    };
    let tail = is_live.then(|| visit.here(&[("cursor", ""), ("after", &show_places(&mut found.ends.clone().into_iter()))]));
    let cursor = show_places(&mut found.rest.iter().map(|(index, rest)| (*index, if found.is_backward { rest.end } else { rest.start })));
    let listed = show_places(&mut found.rows.iter().map(|row| (row.partition, row.offset)));
    let is_clear = verdict::is_clear_so_far(params) && found.rows.is_empty() && found.claim == Some(Claim::NoMatch);
    let next = visit.here(&[("cursor", &cursor), ("clear", if is_clear { "1" } else { "" })]);
    let has_more = !cursor.is_empty() || params.has("cursor");
    html! {
        div {
            @for warning in &found.warnings { (notice("warn", warning)) }
            (verdict::doubts(topic, &found.effort.tally, !found.rows.is_empty()))
        }
        div data-tail=[tail] {
            @if is_live || !found.rows.is_empty() {
                (table(&["Time (UTC)", "#Partition", "#Offset", "Key", "Value", "#Size"], rows))
            } @else if is_cut_short {
                (empty("Nothing so far", "One step reads for 10 s or 256 MiB at most. Continue, or start at a time near the record."))
            } @else if let Some(claim) = &found.claim {
                (verdict::nothing_found(params, claim, found.is_whole_topic))
            } @else {
                (empty("No records here", &format!("Choose another start, or send one: `coreline produce {topic} -v hello`.")))
            }
        }
        .pager {
            @if is_live { span { "Waiting for new records. They appear at the top." } } @else {
                span {
                    (count(found.rows.len(), "record"))
                    @if params.has("q") { " found after reading " (count(found.effort.tally.records, "record")) }
                    @if is_cut_short { ", stopped after " (show_bytes(found.effort.bytes as i64)) }
                }
                @if !listed.is_empty() {
                    a.button.small href=(link("/records/download", &[("topic", topic), ("list", &listed)])) { "Download" }
                    a.button.small href=(link("/records/export", &[("topic", topic), ("list", &listed), ("format", "csv")])) { "CSV" }
                }
                @if has_more && !listed.is_empty() {
                    a.button.small href=(export(params, "jsonl")) title=(EXPORT_HINT) { "Download all" }
                    a.button.small href=(export(params, "csv")) title=(EXPORT_HINT) { "All as CSV" }
                }
                @if !cursor.is_empty() {
                    a.button.small.primary[is_cut_short] rel="next" href=(next) {
                        @if is_cut_short { "Continue" } @else if found.is_backward { "Older" } @else { "Newer" }
                    }
                }
            }
        }
    }
}

/// The address of a download of everything that the form selects, on all its pages.
fn export(params: &Params, format: &str) -> String {
    params.link("/records/export", &[("format", format), ("cursor", ""), ("clear", ""), ("list", "")])
}

fn row(params: &Params, row: &Row) -> Markup {
    let preview = |bytes: &Option<Vec<u8>>| match bytes.as_deref() {
        None => html! { em { "null" } },
        Some([]) => html! { em { "empty" } },
        Some(bytes) if params.get("view") == "hex" => bytes::line(hex(bytes).as_bytes(), PREVIEW_BYTES),
        Some(bytes) => bytes::line(bytes, PREVIEW_BYTES),
    };
    let (partition, offset) = (row.partition.to_string(), row.offset.to_string());
    let address = link("/record", &[("topic", params.get("topic")), ("partition", &partition), ("offset", &offset)]);
    html! {
        tr.record {
            td.tight { a.open href=(address) aria-expanded="false" { (time(row.timestamp)) } }
            td.n { (partition) }
            td.n { (offset) }
            td.mono.key { (preview(&row.key)) }
            td.mono.value { (preview(&row.value)) }
            td.n.muted { (show_bytes(row.bytes as i64)) }
        }
    }
}
