//! Why a record was late, in its view: the sentences of `coreline explain`.

use coreline_reports::embed::Partition;
use coreline_reports::explain::{self, Hints};
use maud::{Markup, html};

use crate::changes::line::Line;
use crate::parts::{command, or_notice};
use crate::records::bytes;
use crate::reply::Trouble;
use crate::site::Visit;

/// It comes only on request, because it asks every node, and one that hangs must not hold up the view of a record.
pub(super) fn part(visit: &mut Visit<'_>, at: &(Partition, i64)) -> Markup {
    if visit.params.has("explain") {
        or_notice(explained(visit, at))
    } else {
        html! {}
    }
}

fn explained(visit: &mut Visit<'_>, (partition, offset): &(Partition, i64)) -> Result<Markup, Trouble> {
    let explanation = explain::record(visit.kafka()?, partition, *offset, Hints::default())?;
    let line = Line::new("explain").name(&format!("{}:{}@{offset}", partition.0, partition.1));
    Ok(html! {
        section.verdict.info aria-label="Where its time went" {
            // They have client ids, whose backticks must not make something look like a command.
            @for (place, sentence) in explanation.sentences.iter().map(|sentence| bytes::line(sentence.as_bytes(), 2_000)).enumerate() {
                @if place == 0 { h2 { (sentence) } } @else { p { (sentence) } }
            }
        }
        (command(&line.shown()))
    })
}
