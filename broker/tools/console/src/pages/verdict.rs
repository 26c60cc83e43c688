//! What the list of records says about a search: which records it doubts, and how much an empty result proves.

use maud::{Markup, html};

use super::record;
use crate::params::Params;
use crate::parts::{count, empty, notice, sentence};
use crate::records::bytes;
use crate::records::filter::Doubt;
use crate::records::tally::{Claim, Tally};

/// Near misses matter only while nothing matches. `undecoded` is the reason of one record with that doubt.
pub(super) fn doubts(params: &Params, tally: &Tally, undecoded: Option<&str>, has_rows: bool) -> Markup {
    html! {
        @for (doubt, doubted) in tally.doubts.iter().filter(|(doubt, _)| !(has_rows && doubt.is_near_miss())) {
            p.notice.warn {
                (count(doubted.records, "record")) " " (sentence(doubt.explanation())) " "
                @if let Some(why) = undecoded.filter(|_| *doubt == Doubt::Undecoded) { "(" (bytes::line(why.as_bytes(), 400)) ") " }
                a href=(record::address(params, doubted.partition, doubted.offset)) {
                    @if doubted.records == 1 { "Open it" } @else { "Open one" }
                }
            }
        }
    }
}

/// What a search has covered when it ends.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Reach {
    WholeTopic,
    /// The form excludes partitions or offsets.
    Part,
    /// The partitions that the hash of a key leads to.
    KeyHome,
    /// What was left after pages with their own matches.
    Rest,
}

/// Stands in place of the rows of a search that has reached its end.
pub(super) fn nothing_found(params: &Params, claim: &Claim, reach: Reach) -> Markup {
    let scope = scope(params);
    match claim {
        _ if reach == Reach::Rest => {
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
        Claim::NoMatch if reach == Reach::KeyHome => {
            empty("No match in the key's partition", &format!("The other partitions were not read. See above.{scope}"))
        }
        Claim::NoMatch if reach == Reach::Part => {
            empty("No match in this part of the topic", &format!("To search all of it, start at Newest and leave Partitions empty.{scope}"))
        }
        Claim::NoMatch => empty("No record matches", &format!("The search has reached the end.{scope}")),
    }
}

/// The sentences about what the form has excluded.
fn scope(params: &Params) -> String {
    let place = match params.get("in") {
        _ if params.get("match") == "key" => "",
        "key" => " It looked only in keys.",
        "value" => " It looked only in values.",
        "headers" => " It looked only in headers.",
        _ => "",
    };
    let aborted = if params.get("isolation") == "all" { "" } else { " To search aborted records too, choose All under Transactions." };
    format!("{place}{aborted}")
}

/// Whether a search such as `timestamp>-30m` may mean the time of the records themselves.
pub(super) fn compares_a_time(query: &str) -> bool {
    let field = |before: &str| before.trim_end().rsplit(|c: char| !c.is_alphanumeric()).next().map(str::to_lowercase);
    query
        .match_indices(['<', '>'])
        .filter_map(|(at, _)| field(&query[..at]))
        .any(|name| ["timestamp", "time", "ts", "date"].contains(&&*name))
}
