//! `Progress`: what a search carries from step to step in its address; and the search for one key, which reads few partitions.

use std::collections::BTreeSet;

use coreline_reports::embed::{KeyHome, Partition, Topic, key_home};
use coreline_reports::partition_list;
use coreline_text::figures::list;
use maud::{Markup, html};

use super::records::{places, show_places};
use crate::limits::ROWS;
use crate::params::Params;
use crate::parts::notice;
use crate::records::scan::Ranges;
use crate::records::tally::Tally;
use crate::reply::Trouble;
use crate::site::Visit;

/// The fields that a step adds to the address of the next, with nothing in them.
pub(super) const NO_PROGRESS: [(&str, &str); 3] = [("sofar", ""), ("tally", ""), ("listed", "")];

/// The steps of a search until it has filled a page.
#[derive(Default)]
pub(super) struct Progress {
    /// The offsets that it had to read at its start.
    pub(super) offsets: u64,
    pub(super) bytes: u64,
    /// Records that it should have read were left out.
    pub(super) has_gaps: bool,
    /// No earlier page of this search has had matches or doubts of its own.
    pub(super) is_first_page: bool,
    /// The partitions and offsets of its matches.
    pub(super) listed: Vec<(i32, i64)>,
}

impl Progress {
    /// That of the earlier steps, with their tally. `ranges` are what is left to read.
    pub(super) fn of(params: &Params, ranges: &Ranges) -> Result<(Progress, Tally), Trouble> {
        if !params.has("sofar") {
            return Ok((
                Progress { offsets: offsets_in(ranges), is_first_page: !params.has("cursor"), ..Progress::default() },
                Tally::default(),
            ));
        }
        let damaged = || Trouble::input("The position in this address is damaged. Search again.");
        let numbers: Option<Vec<u64>> = params.get("sofar").split('.').map(|number| number.parse().ok()).collect();
        let Some(&[offsets, bytes, has_gaps, is_first_page]) = numbers.as_deref() else { return Err(damaged()) };
        let listed = Some(places(params.get("listed"))?).filter(|listed| listed.len() < ROWS).ok_or_else(damaged)?;
        let progress = Progress { offsets, bytes, has_gaps: has_gaps > 0, is_first_page: is_first_page > 0, listed };
        Ok((progress, Tally::load(params.get("tally")).ok_or_else(damaged)?))
    }

    /// The values of [`NO_PROGRESS`] for the next step.
    pub(super) fn save(&self, tally: &Tally, rest: &Ranges) -> [String; 3] {
        let sofar = format!("{}.{}.{}.{}", self.offsets, self.bytes, u8::from(self.has_gaps), u8::from(self.is_first_page));
        [sofar, tally.save(rest), show_places(&mut self.listed.iter().copied())]
    }

    /// The share of the offsets that is read, in percent. A topic may grow meanwhile.
    pub(super) fn percent(&self, rest: &Ranges) -> u64 {
        (u128::from(self.offsets.saturating_sub(offsets_in(rest))) * 100 / u128::from(self.offsets.max(1))) as u64
    }
}

fn offsets_in(ranges: &Ranges) -> u64 {
    ranges.iter().map(|(_, offsets)| offsets.end.abs_diff(offsets.start)).fold(0, u64::saturating_add)
}

/// For a search for one key: drops the partitions in which it is unlikely to be, and returns what was decided. Later steps and pages have
/// the decision in the field `home`, which the user can set to `all`.
pub(super) fn narrow(visit: &mut Visit<'_>, topic: &Topic, partitions: &mut Vec<Partition>) -> Result<Option<KeyHome>, Trouble> {
    let params = visit.params;
    let is_for_key = params.get("match") == "key" && params.has("q") && params.get("from") != "live";
    if !is_for_key || params.has("partitions") || params.get("home") == "all" || topic.partitions.len() < 2 {
        return Ok(None);
    }
    let home = match params.get("home") {
        "" if params.has("cursor") => return Ok(None),
        "" => {
            let count = topic.partitions.len() as u32;
            key_home::decide(params.get("q"), count, &visit.kafka()?.sample_keys(&topic.name, count))
        }
        known => {
            let indexes = known.split(',').map(|index| partition_list(index).ok()?.first().copied()).collect::<Option<BTreeSet<i32>>>();
            KeyHome::Likely(indexes.ok_or_else(|| Trouble::input("The partitions in this address are damaged. Search again."))?)
        }
    };
    match &home {
        KeyHome::Likely(indexes) if indexes.len() == topic.partitions.len() => return Ok(None),
        KeyHome::Likely(indexes) => partitions.retain(|partition| indexes.contains(&partition.1)),
        KeyHome::Anywhere(_) => {}
    }
    Ok(Some(home))
}

/// The value of the field `home` for the next step or page.
pub(super) fn home_field(home: Option<&KeyHome>) -> String {
    match home {
        Some(KeyHome::Likely(indexes)) => indexes.iter().map(i32::to_string).collect::<Vec<_>>().join(","),
        _ => String::new(),
    }
}

pub(super) fn home_notice(params: &Params, home: &KeyHome) -> Markup {
    match home {
        KeyHome::Anywhere(why) => notice("info", &format!("All partitions are read, because {why}.")),
        KeyHome::Likely(indexes) => html! {
            p.notice.info {
                @if indexes.len() == 1 { "Only partition " } @else { "Only partitions " } (list(&Vec::from_iter(indexes.iter().copied())))
                @if indexes.len() == 1 { " is" } @else { " are" }
                " read: the hash of this key leads there, and a sample of the topic's keys follows the hash. A record is missed if its "
                "producer chose another partition, or wrote before partitions were added. "
                a href=(params.link("/records", &[&NO_PROGRESS[..], &[("cursor", ""), ("home", "all")]].concat())) { "Search all partitions" }
            }
        },
    }
}
