//! The records of a topic: newest, from an offset or a time, live, and searched. The address holds the whole state of a search.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use coreline_reports::coding::hex;
use coreline_reports::decode::{SchemaId, show_schema};
use coreline_reports::embed::{Bounds, Cluster, KeyHome, Partition, Point, Topic, parse_point, show_bytes};
use coreline_reports::{now_ms, partition_list, range};
use maud::{Markup, html};

use super::search::{self, NO_PROGRESS, Progress};
use super::topics::ID_FIELD;
use super::verdict::{self, Reach};
use super::{record, topics};
use crate::layout::Page;
use crate::limits::{BROWSE_MAX, PARTITIONS_READ_MAX, ROWS, SEARCH_MAX, SEARCH_STEP_MAX};
use crate::params::{Params, link};
use crate::parts::{count, empty, notice, select, table, time};
use crate::records::filter::{Filter, KINDS, PLACES};
use crate::records::reader::{Effort, PREVIEW_BYTES, Preview, Reader, Row};
use crate::records::scan::{Log, Ranges, scan};
use crate::records::sieve::{self, FORM_FIELDS, FORMS, Sieve};
use crate::records::tally::Claim;
use crate::records::{bytes, fate};
use crate::reply::Trouble;
use crate::site::Visit;
use crate::{Work, outage, times};

const STARTS: &[(&str, &str)] =
    &[("newest", "Newest"), ("oldest", "Oldest"), ("offset", "Offset"), ("time", "Time"), ("live", "Live tail")];
const VIEWS: &[(&str, &str)] = &[("text", "Text"), ("hex", "Hex")];
const ISOLATIONS: &[(&str, &str)] = &[("committed", "Committed"), ("all", "All")];
const EXPORT_HINT: &str = "The records of all pages, partition by partition";
/// Different reasons that a list gives for its records that are not decoded.
const REASONS_SHOWN: usize = 3;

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
    reach: Reach,
    /// With this step.
    progress: Progress,
    home: Option<KeyHome>,
    since_ms: Option<i64>,
    /// The field `starts`.
    starts: String,
}

pub(super) fn page(visit: &mut Visit<'_>) -> Result<Page, Trouble> {
    let topic = topics::named(visit)?;
    let (status, results) = match find(visit, &topic) {
        Ok(found) => (200, results(&visit.params.with(ID_FIELD, topic.id.to_string()), &found)),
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

pub(super) fn show_places(all: &mut dyn Iterator<Item = (i32, i64)>) -> String {
    all.map(|(partition, offset)| format!("{partition}.{offset}")).collect::<Vec<_>>().join("_")
}

/// Where to read forwards from; `None` is backwards from the end. The links of a list have the field `since`, so that `-20s` stays the
/// time that it was for the first page.
pub(super) fn start(params: &Params) -> Result<Option<Point>, Trouble> {
    let at = params.get("at").trim();
    let point = match params.choice("from", STARTS)? {
        from @ ("offset" | "time") if at.is_empty() => return Err(Trouble::input(format!("Give the {from} to start at."))),
        "offset" if !at.starts_with('@') => parse_point(at, now_ms()).map_err(Trouble::input)?,
        "offset" | "time" if params.has("since") => Point::Time(params.number("since")?),
        "offset" | "time" => Point::Time(times::read(at)?),
        "oldest" => Point::Earliest,
        _ => return Ok(None),
    };
    // Negative times have other meanings in ListOffsets.
    Ok(Some(if matches!(point, Point::Time(..0)) { Point::Earliest } else { point }))
}

/// The time before which no record is wanted. Timestamps may be out of order, so such records can follow the start.
pub(super) fn since_ms(start: Option<Point>) -> Option<i64> {
    if let Some(Point::Time(ms)) = start { Some(ms) } else { None }
}

/// Whether the start moves with the ends of the log. The links of a list then have its offsets in the field `starts`.
fn is_relative(start: Option<Point>) -> bool {
    matches!(start, Some(Point::Latest | Point::FromEnd(_) | Point::FromStart(_)))
}

/// The first offset of each partition.
pub(super) fn starts(
    client: &mut Cluster,
    params: &Params,
    start: Option<Point>,
    bounds: &BTreeMap<Partition, Bounds>,
) -> Result<BTreeMap<Partition, i64>, Trouble> {
    let mut starts = range::resolve(client, start.unwrap_or(Point::Earliest), bounds, false)?;
    if is_relative(start) {
        let earlier = places(params.get("starts"))?.into_iter().collect::<BTreeMap<_, _>>();
        starts.iter_mut().for_each(|((_, index), first)| *first = earlier.get(index).copied().unwrap_or(*first));
    }
    Ok(starts)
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
    warnings.extend(outage::without_leader(wanted.iter()).map(|lost| format!("Left out: {lost}")));
    Ok(topics::led(&topic.name, &wanted))
}

/// The bounds of the partitions whose leaders answer.
fn bounds(
    client: &mut Cluster,
    partitions: &[Partition],
    committed: bool,
    is_live: bool,
    warnings: &mut Vec<String>,
) -> Result<BTreeMap<Partition, Bounds>, Trouble> {
    // All that is written comes first, so that new records cannot pass for an open transaction.
    let (written, silent) = range::reachable_bounds(client, partitions, committed && is_live)?;
    warnings.extend(silent.iter().map(|one| outage::silent("records", one)));
    if is_live || !committed {
        return Ok(written);
    }
    let bounds = range::bounds(client, &Vec::from_iter(written.keys().cloned()), true)?;
    if bounds.values().zip(written.values()).any(|(readable, written)| written.end > readable.end) {
        warnings.push("An open transaction holds back newer records. Choose All under Transactions to see them.".into());
    }
    Ok(bounds)
}

fn mark_uncommitted(client: &mut Cluster, topic: &str, rows: &mut [Row]) -> Result<(), Trouble> {
    for partition in BTreeSet::from_iter(rows.iter().map(|row| row.partition)) {
        let offsets = rows.iter().filter(|row| row.partition == partition).map(|row| row.offset).collect();
        let fates = fate::uncommitted(client, &(topic.to_owned(), partition), offsets)?;
        rows.iter_mut().filter(|row| row.partition == partition).for_each(|row| row.fate = fates.get(&row.offset).copied());
    }
    Ok(())
}

fn find(visit: &mut Visit<'_>, topic: &Topic) -> Result<Found, Trouble> {
    let params = visit.params;
    let outlet = visit.outlet;
    let memory = &visit.site.memory;
    let mut warnings = Vec::new();
    let (filter, start, mut partitions) = (Filter::of(params)?, start(params)?, chosen(params, topic, &mut warnings)?);
    let is_every_partition = partitions.len() == topic.partitions.len();
    let home = search::narrow(visit, topic, &mut partitions)?;
    let (cursor, after) = (
        places(params.get("cursor"))?.into_iter().collect::<BTreeMap<_, _>>(),
        places(params.get("after"))?.into_iter().collect::<BTreeMap<_, _>>(),
    );
    let committed = is_committed(params)?;
    let is_live = params.get("from") == "live";
    let is_backward = start.is_none();
    let shows_stored = params.choice("view", VIEWS)? == "hex";
    let decoder = sieve::decoder(visit, &topic.name, filter.is_some() || !shows_stored)?;
    let to_lower = (visit.request.work() == Work::Search).then_some(&*visit.site.process);
    let client = visit.kafka()?;
    let bounds = bounds(client, &partitions, committed, is_live, &mut warnings)?;
    let (starts, since_ms) = (starts(client, params, start, &bounds)?, since_ms(start));
    let ranges = bounds.iter().zip(starts.values()).filter_map(|(((_, index), bounds), first)| {
        let offsets = match cursor.get(index) {
            None if !cursor.is_empty() => return None,
            None => bounds.start.max(*after.get(index).unwrap_or(first))..bounds.end,
            Some(at) if is_backward => bounds.start..bounds.end.min(*at),
            Some(at) => bounds.start.max(*at)..bounds.end,
        };
        (!offsets.is_empty()).then_some((*index, offsets))
    });
    let ranges: Ranges = ranges.collect();
    let (mut progress, tally) = Progress::of(params, &ranges)?;
    let bound = match filter.is_some() && !is_live {
        true if params.has("quick") => SEARCH_STEP_MAX,
        true => SEARCH_MAX,
        false => BROWSE_MAX,
    };
    let mut reader = Reader {
        client,
        topic: &topic.name,
        is_paced: filter.is_some() || is_live,
        sieve: Sieve { filter, since_ms, decoder, memory },
        shows_stored,
        rows_max: ROWS - progress.listed.len(),
        committed,
        has_left: &|| outlet.has_left(),
        to_lower,
        began: Instant::now(),
        bound,
        effort: Effort { tally, ..Effort::default() },
    };
    let (mut rows, rest) = scan(&mut reader, ranges, is_backward)?;
    if !committed {
        mark_uncommitted(reader.client, &topic.name, &mut rows)?;
    }
    if reader.is_spent() && rows.len() == reader.rows_max && rest.len() > 1 {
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
    if progress.has_gaps && warnings.is_empty() {
        warnings.push("An earlier step of this search has left out records.".into());
    }
    // Without rows, every warning is about records that were not read.
    progress.has_gaps = !warnings.is_empty();
    progress.bytes = progress.bytes.saturating_add(reader.effort.bytes as u64);
    progress.listed.extend(rows.iter().map(|row| (row.partition, row.offset)));
    let claim = reader.sieve.filter.as_ref().map(|filter| reader.effort.tally.claim(filter, progress.has_gaps));
    let is_over = rows.is_empty() && rest.is_empty() && !params.has("cursor") && !is_live;
    let begins_at_start = bounds.values().zip(starts.values()).all(|(bounds, first)| *first <= bounds.start);
    let reach = match &home {
        _ if !progress.is_first_page || !progress.listed.is_empty() => Reach::Rest,
        Some(KeyHome::Likely(_)) => Reach::KeyHome,
        _ if begins_at_start && after.is_empty() && is_every_partition => Reach::WholeTopic,
        _ => Reach::Part,
    };
    match &claim {
        Some(Claim::Refused(why)) if is_over => return Err(Trouble::input(why)),
        Some(Claim::Refused(why)) if progress.listed.is_empty() => warnings.push(why.clone()),
        _ => {}
    }
    // A partition that has no leader for a moment keeps its place in a live tail.
    let ends = after.into_iter().chain(bounds.iter().map(|(partition, bounds)| (partition.1, bounds.end))).collect();
    let starts = show_places(&mut starts.iter().filter(|_| is_relative(start)).map(|((_, index), first)| (*index, *first)));
    Ok(Found { rows, rest, is_backward, ends, effort: reader.effort, warnings, claim, reach, progress, home, since_ms, starts })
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
            (menu(FORM_FIELDS[0], "Keys", FORMS))
            (menu(FORM_FIELDS[1], "Values", FORMS))
            (menu("in", "Look in", PLACES))
            (menu("match", "Match", KINDS))
            label.wide { "Search for" input type="search" name="q" value=(params.get("q")); }
            button.primary { "Search" }
        }
    }
}

fn results(params: &Params, found: &Found) -> Markup {
    let topic = params.get("topic");
    let is_live = params.get("from") == "live";
    let rows = html! {
        @for one in &found.rows { (row(params, one)) }
        @if params.has("after") && !found.rest.is_empty() {
            tr.gap { td colspan="6" { "More has arrived than a live tail reads. Records may be left out here." } }
        }
    };
    let tail = is_live.then(|| params.link("/records", &[("cursor", ""), ("after", &show_places(&mut found.ends.clone().into_iter()))]));
    html! {
        .results {
            // The script keeps these from step to step, and replaces the doubts.
            .notes {
                @if let Some(ms) = found.since_ms { (notice("info", &times::understood(ms))) }
                @if let Some(home) = &found.home { (search::home_notice(params, home)) }
                @for warning in &found.warnings { (notice("warn", warning)) }
                @if found.progress.listed.is_empty() && verdict::compares_a_time(params.get("q")) {
                    (notice("info", "This searches the contents of records. For the time at which they were written, choose Time under Start."))
                }
                (undecoded(&found.rows))
            }
            .doubts { (verdict::doubts(params, &found.effort.tally, found.effort.undecoded.as_deref(), !found.progress.listed.is_empty())) }
            .found data-tail=[tail] {
                @if is_live || !found.rows.is_empty() {
                    (table(&["Time (UTC)", "#Partition", "#Offset", "Key", "Value", "#Size"], rows))
                } @else if found.is_cut_short() {
                    (empty("Nothing so far", "If you know when the record was written, a start near that time finds it sooner."))
                } @else if let Some(claim) = &found.claim {
                    (verdict::nothing_found(params, claim, found.reach))
                } @else if found.progress.has_gaps {
                    (empty("No record could be read", "There may be some in what is left out. See above."))
                } @else {
                    (empty("No records here", &format!("Choose another start, or send one: `coreline produce {topic} -v hello`.")))
                }
            }
            .pager { @if is_live { span { "Waiting for new records. They appear at the top." } } @else { (pager(params, found)) } }
        }
    }
}

impl Found {
    /// Whether the step has ended by its time or its bytes, before the page was full.
    fn is_cut_short(&self) -> bool {
        self.progress.listed.len() < ROWS && !self.rest.is_empty()
    }
}

/// Why records of the list are shown as bytes.
fn undecoded(rows: &[Row]) -> Markup {
    let mut reasons: Vec<(&str, &str)> = Vec::new();
    for (part, preview) in rows.iter().flat_map(|row| [("Values", &row.value), ("Keys", &row.key)]) {
        let reason = preview.as_ref().and_then(|preview| preview.failure.as_ref()).map(|(why, _)| (part, why.as_str()));
        reasons.extend(reason.filter(|reason| reasons.len() < REASONS_SHOWN && !reasons.contains(reason)));
    }
    html! { @for (part, why) in reasons { p.notice.warn { (part) " shown as bytes: " (bytes::line(why.as_bytes(), why.len())) } } }
}

fn pager(params: &Params, found: &Found) -> Markup {
    let Found { progress, rest, effort, .. } = found;
    let [topic, id] = ["topic", ID_FIELD].map(|field| (field, params.get(field)));
    let is_cut_short = found.is_cut_short();
    let runs_on = is_cut_short && params.has("q");
    let cursor = show_places(&mut rest.iter().map(|(index, rest)| (*index, if found.is_backward { rest.end } else { rest.start })));
    let listed = show_places(&mut progress.listed.iter().copied());
    let saved = if runs_on { progress.save(&effort.tally, rest) } else { Default::default() };
    let home = search::home_field(found.home.as_ref());
    let carried = NO_PROGRESS.iter().zip(&saved).map(|((field, _), value)| (*field, value.as_str()));
    let since = found.since_ms.map(|ms| ms.to_string()).unwrap_or_default();
    // Going backwards, no page lists what has come since the first one.
    let ends = match found.is_backward && params.has("ends") {
        true => params.get("ends").to_owned(),
        false => show_places(&mut found.ends.clone().into_iter()),
    };
    let start = [("since", since.as_str()), ("starts", found.starts.as_str()), ("ends", ends.as_str())];
    let next: Vec<(&str, &str)> = carried.chain([("cursor", cursor.as_str()), ("home", home.as_str())]).chain(start).collect();
    let has_more = !cursor.is_empty() || !progress.is_first_page;
    let forms = FORM_FIELDS.map(|field| (field, params.get(field)));
    let csv = link("/records/export", &[topic, ("list", &listed), ("format", "csv"), forms[0], forms[1], id]);
    html! {
        span role=[runs_on.then_some("status")] {
            (count(progress.listed.len(), "record"))
            @if has_more && !is_cut_short { " on this page" @if params.has("q") { "," } }
            @if params.has("q") { " found after reading " (count(effort.tally.records, "record")) }
            @if params.has("q") && !cursor.is_empty() && !is_cut_short { ". More may match." }
            @if is_cut_short {
                @let bytes = show_bytes(i64::try_from(progress.bytes).unwrap_or(i64::MAX));
                b.when-stopped { ", stopped after " (bytes) }
                b.when-running { ", " (bytes) " so far" }
                @if runs_on { " (" (progress.percent(rest)) " %)" }
            }
        }
        // One place for all links, so that Stop stays the same element while they appear.
        .actions {
            @if has_more && !listed.is_empty() {
                a.button.small href=(export(params, &start, "jsonl")) title=(EXPORT_HINT) { "Download all" }
                a.button.small href=(export(params, &start, "csv")) title=(EXPORT_HINT) { "All as CSV" }
            }
            @if !listed.is_empty() {
                a.button.small href=(link("/records/download", &[topic, ("list", &listed), id])) {
                    @if has_more { "Download page" } @else { "Download" }
                }
                a.button.small href=(csv) { @if has_more { "Page as CSV" } @else { "CSV" } }
            }
        }
        @if runs_on {
            progress value=(progress.percent(rest)) max="100" aria-label="Share of the offsets that is searched" {}
            button.small.stop.when-running type="button" { "Stop" }
        }
        @if !cursor.is_empty() {
            a.button.small.primary[is_cut_short].resume[runs_on].when-stopped[runs_on] rel="next" href=(params.link("/records", &next)) {
                @if is_cut_short { "Continue" } @else if found.is_backward { "Older" } @else { "Newer" }
            }
        }
    }
}

/// The address of a download of everything that the form selects, on all its pages and in all its partitions.
fn export(params: &Params, start: &[(&str, &str)], format: &str) -> String {
    params.link("/records/export", &[&NO_PROGRESS[..], start, &[("format", format), ("cursor", ""), ("home", ""), ("list", "")]].concat())
}

fn row(params: &Params, row: &Row) -> Markup {
    let preview = |preview: &Option<Preview>| match preview {
        None => html! { em { "null" } },
        Some(Preview { bytes, failure: None }) if bytes.is_empty() => html! { em { "empty" } },
        Some(Preview { bytes, .. }) if params.get("view") == "hex" => bytes::line(hex(bytes).as_bytes(), PREVIEW_BYTES),
        Some(Preview { bytes, failure }) => html! {
            @if let Some((_, schema)) = failure {
                span.badge.warn { @if let Some(id @ SchemaId::Id(_)) = schema { (show_schema(*id)) "?" } @else { "not decoded" } } " "
            }
            (bytes::line(bytes, PREVIEW_BYTES))
        },
    };
    html! {
        tr.record {
            td.tight { a.open href=(record::address(params, row.partition, row.offset)) aria-expanded="false" { (time(row.timestamp)) } }
            td.n { (row.partition) }
            td.n { (row.offset) }
            td.mono.key { (preview(&row.key)) }
            td.mono.value {
                @if let Some(fate) = row.fate { span.badge.warn title=(fate.explanation()) { (fate.label()) } " " }
                (preview(&row.value))
            }
            td.n.muted { (show_bytes(row.bytes as i64)) }
        }
    }
}
