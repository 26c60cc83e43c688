//! What the list of records says about a search: which records it doubts, and how much an empty result proves.

use maud::{Markup, html};

use crate::params::{Params, link};
use crate::parts::{count, empty, notice, sentence};
use crate::records::tally::{Claim, Tally};

/// Near misses matter only while nothing matches.
pub(super) fn doubts(topic: &str, tally: &Tally, has_rows: bool) -> Markup {
    html! {
        @for (doubt, doubted) in tally.doubts.iter().filter(|(doubt, _)| !(has_rows && doubt.is_near_miss())) {
            @let place = [("topic", topic), ("partition", &doubted.partition.to_string()), ("offset", &doubted.offset.to_string())];
            p.notice.warn {
                (count(doubted.records, "record")) " " (sentence(doubt.explanation())) " "
                a href=(link("/record", &place)) { @if doubted.records == 1 { "Open it" } @else { "Open one" } }
            }
        }
    }
}

/// Whether all earlier steps of this search have read everything and found nothing.
pub(super) fn is_clear_so_far(params: &Params) -> bool {
    !params.has("cursor") || params.has("clear")
}

/// Stands in place of the rows of a search that has reached its end.
pub(super) fn nothing_found(params: &Params, claim: &Claim, is_whole_topic: bool) -> Markup {
    let scope = scope(params);
    match claim {
        _ if !is_clear_so_far(params) => {
            empty("No further match", "The search has reached the end. Its earlier pages have their own matches and warnings.")
        }
        Claim::Refused(why) => notice("bad", why),
        Claim::NearMisses => empty("No exact match, but some records come close", "The notes above say how they differ."),
        Claim::CannotTell => {
            empty("Cannot tell whether a record matches", "Nothing was found, but not everything could be searched. See above.")
        }
        Claim::NoField(field) => empty(
            "A field was not found",
            &format!("None of the records that were read has `{field}`. Open a record to check its name and its place.{scope}"),
        ),
        Claim::NoMatch if !is_whole_topic => {
            empty("No match in this part of the topic", &format!("To search all of it, start at Newest and leave Partitions empty.{scope}"))
        }
        Claim::NoMatch => empty("No record matches", &format!("The search has reached the end.{scope}")),
    }
}

/// The sentences about what the form has excluded.
fn scope(params: &Params) -> String {
    let place = match params.get("in") {
        "key" => " It looked only in keys.",
        "value" => " It looked only in values.",
        "headers" => " It looked only in headers.",
        _ => "",
    };
    let aborted = if params.get("isolation") == "all" { "" } else { " To search aborted records too, choose All under Transactions." };
    format!("{place}{aborted}")
}
