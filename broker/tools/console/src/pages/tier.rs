//! What `coreline tier status` shows of one topic: its bytes and offsets in the store and on the leaders' disks, and their troubles.

use coreline_reports::embed::{TierPartition, TierStatus, TierTopic, show_bytes};
use coreline_reports::tier::reports::Reports;
use maud::{Markup, html};

use super::topics;
use crate::layout::Page;
use crate::parts::{badge, command, empty, figures, known, notice, paged, sentence, table};
use crate::reply::Trouble;
use crate::site::Visit;

pub(super) fn page(visit: &mut Visit<'_>) -> Result<Page, Trouble> {
    let topic = topics::named(visit)?;
    let status = TierStatus::of(&Reports::gather(visit.kafka()?)?);
    let body = match status.topics.iter().find(|tiered| tiered.name == topic.name) {
        Some(tiered) => tier(visit, &status, tiered)?,
        None => {
            html! { .card { (empty("This topic is not tiered", "With remote storage, `remote.storage.enable=true` uploads its records.")) } }
        }
    };
    topics::frame(visit, &topic, false, body)
}

fn tier(visit: &Visit<'_>, status: &TierStatus, topic: &TierTopic) -> Result<Markup, Trouble> {
    let (shown, pager) = paged(visit, "page", &topic.partitions)?;
    let totals = [
        ("Remote storage", known(status.store.as_ref())),
        ("In the tier", size(topic.tier_bytes)),
        ("Not uploaded", known(topic.pending_bytes.map(size))),
    ];
    let titles =
        ["Partition", "#First offset", "#Local start", "#Tier end", "#End offset", "#In the tier", "#Local", "#Not uploaded", "State"];
    Ok(html! {
        div { @for warning in status.warnings() { (notice("warn", &warning)) } }
        (figures(&totals))
        .card { (table(&titles, html! { @for partition in shown { (row(partition)) } })) (pager) }
        (command(&format!("coreline tier status {} --partitions", topic.name)))
    })
}

fn row(partition: &TierPartition) -> Markup {
    html! { tr {
        td { (partition.partition) }
        td.n { (partition.log_start) }
        td.n { (known(partition.local_start)) }
        td.n { (partition.tier_end) }
        td.n { (known(partition.end)) }
        td.n { (size(partition.tier_bytes)) }
        td.n { (known(partition.local_bytes.map(size))) }
        td.n { (known(partition.pending_bytes.map(size))) }
        td.name { @if let Some(trouble) = &partition.trouble { (sentence(trouble)) } @else { (badge("good", "in order")) } }
    } }
}

fn size(bytes: u64) -> String {
    show_bytes(i64::try_from(bytes).unwrap_or(i64::MAX))
}
