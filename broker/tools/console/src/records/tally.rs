//! `Tally`: what a search has read and what it doubts, and the `Claim` that it may make if nothing matched. Pure.

use std::collections::BTreeMap;
use std::ops::Range;

use super::filter::{Doubt, Filter, Judged, MatchResult};
use super::scan::Ranges;

/// Ranges that one step passes on to the next. The records of further ones count twice.
const OVERLAPS_MAX: usize = 100;

#[derive(Default)]
pub(crate) struct Tally {
    /// Each counts once, also if reading backwards fetches it several times.
    pub(crate) records: usize,
    pub(crate) doubts: BTreeMap<Doubt, Doubted>,
    fields_seen: u64,
    /// The offsets that are counted, by partition. Ranges that touch are joined, so there are few.
    counted: BTreeMap<i32, Vec<Range<i64>>>,
}

/// The records with one doubt, and the first of them.
pub(crate) struct Doubted {
    pub(crate) records: usize,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
}

/// What a search without a match has shown.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Claim {
    /// The search is not valid, for this reason.
    Refused(String),
    /// Records match another reading of the search.
    NearMisses,
    /// Some records could not be searched.
    CannotTell,
    /// No record has this field.
    NoField(String),
    NoMatch,
}

impl Tally {
    pub(crate) fn add(&mut self, partition: i32, offset: i64, judged: &Judged) {
        if self.counted.get(&partition).is_some_and(|ranges| ranges.iter().any(|range| range.contains(&offset))) {
            return;
        }
        self.records = self.records.saturating_add(1);
        self.fields_seen |= judged.fields_seen;
        if let MatchResult::Doubt(doubt) = judged.verdict {
            self.doubts.entry(doubt).or_insert(Doubted { records: 0, partition, offset }).records += 1;
        }
    }

    /// Call after all records at these offsets were added.
    pub(crate) fn cover(&mut self, partition: i32, mut offsets: Range<i64>) {
        let ranges = self.counted.entry(partition).or_default();
        ranges.retain(|known| {
            let is_apart = known.end < offsets.start || offsets.end < known.start;
            if !is_apart {
                offsets = known.start.min(offsets.start)..known.end.max(offsets.end);
            }
            is_apart
        });
        ranges.push(offsets);
    }

    /// As text for the address of the next step, which reads `rest`: `RECORDS.FIELDS-DOUBTS-COUNTED`, the last two as lists.
    pub(crate) fn save(&self, rest: &Ranges) -> String {
        let doubts = self.doubts.iter().map(|(doubt, one)| format!("{}.{}.{}.{}", *doubt as u8, one.records, one.partition, one.offset));
        let overlaps = rest.iter().flat_map(|(partition, rest)| {
            let counted =
                self.counted.get(partition).into_iter().flatten().filter(|known| known.start < rest.end && rest.start < known.end);
            counted.map(move |known| format!("{partition}.{}.{}", known.start, known.end))
        });
        let (doubts, overlaps): (Vec<_>, Vec<_>) = (doubts.collect(), overlaps.take(OVERLAPS_MAX).collect());
        format!("{}.{}-{}-{}", self.records, self.fields_seen, doubts.join("_"), overlaps.join("_"))
    }

    /// The reverse of [`Tally::save`]; `None` if the text is damaged.
    pub(crate) fn load(text: &str) -> Option<Tally> {
        let numbers = |part: &str| part.split('.').map(|number| number.parse().ok()).collect::<Option<Vec<u64>>>();
        let [head, doubts, overlaps] = text.split('-').collect::<Vec<_>>()[..] else { return None };
        let [records, fields_seen] = numbers(head)?[..] else { return None };
        let mut tally = Tally { records: records as usize, fields_seen, ..Tally::default() };
        for one in doubts.split_terminator('_') {
            let [doubt, records, partition, offset] = numbers(one)?[..] else { return None };
            let records = u32::try_from(records).unwrap_or(u32::MAX) as usize;
            let doubted = Doubted { records, partition: partition.try_into().ok()?, offset: offset.try_into().ok()? };
            tally.doubts.insert(*Doubt::ALL.get(doubt as usize)?, doubted);
        }
        for one in overlaps.split_terminator('_').take(OVERLAPS_MAX) {
            let [partition, start, end] = numbers(one)?[..] else { return None };
            tally.cover(partition.try_into().ok()?, start.try_into().ok()?..end.try_into().ok()?);
        }
        Some(tally)
    }

    /// `has_gaps` says that records which the search should have read were not read.
    pub(crate) fn claim(&self, filter: &Filter, has_gaps: bool) -> Claim {
        let mut fields = filter.fields().into_iter().enumerate();
        if let Some(why) = &filter.refusal {
            Claim::Refused(why.clone())
        } else if self.doubts.keys().any(|doubt| doubt.is_near_miss()) {
            Claim::NearMisses
        } else if has_gaps || !self.doubts.is_empty() {
            Claim::CannotTell
        } else if let Some((_, field)) = fields.find(|(index, _)| self.records > 0 && self.fields_seen & (1 << index) == 0) {
            Claim::NoField(field.to_owned())
        } else {
            Claim::NoMatch
        }
    }
}

impl Doubt {
    /// The record was searched, and another reading of the search finds it.
    pub(crate) fn is_near_miss(self) -> bool {
        use Doubt::{AsFields, AsLooseFields, AsLooseRegex, AsRegex, AsText, AsWords};
        matches!(self, AsFields | AsRegex | AsText | AsWords | AsLooseRegex | AsLooseFields)
    }

    /// What follows "3 records" in a sentence.
    pub(crate) fn explanation(self) -> &'static str {
        match self {
            Doubt::AsFields => "would match with JSON field under Match.",
            Doubt::AsRegex => "would match with Regex under Match.",
            Doubt::AsText => "would match with Contains under Match.",
            Doubt::AsWords => "would match if the order of the words, spaces, quotes, wildcards and accents did not count.",
            Doubt::AsLooseRegex => "would match without enclosing slashes, or with `(?ims)`, which ignores case and reads across lines.",
            Doubt::AsLooseFields => {
                "would match if case, accents and the depth of the field did not count, a date stood for its whole day, \
                 or a missing field were null. \
                 Write `..name` for a field at any depth."
            }
            Doubt::OtherType => "could not be compared, because the field has another type than the value, such as a number and text.",
            Doubt::BeyondAscii => "could not be judged, because `\\b` and very large expressions know only the letters of ASCII.",
            Doubt::NotJson => "could not be searched for fields, because the content is not valid JSON. Try Contains.",
            Doubt::Binary => "could be searched only in part, because a key, value or header is binary and names no schema.",
            Doubt::Undecoded => "could not be searched except as bytes, because a key or value did not decode.",
            Doubt::TooDeep => "could be searched only in part, because the JSON has too many levels.",
            Doubt::TooLarge => "could be searched only as stored, because the console has too little memory to decode that much.",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_counts_once_however_often_it_is_fetched() {
        let mut tally = Tally::default();
        for (partition, offsets) in [(0, 0..5), (0, 20..31), (1, 0..2), (0, 3..9), (0, 15..25), (0, 0..31)] {
            for offset in offsets.clone() {
                let verdict = if offset % 10 == 3 { MatchResult::Doubt(Doubt::Binary) } else { MatchResult::Miss };
                tally.add(partition, offset, &Judged { verdict, fields_seen: 0 });
            }
            tally.cover(partition, offsets);
        }
        assert_eq!(tally.records, 33);
        assert_eq!(tally.doubts[&Doubt::Binary].records, 3);
        assert_eq!(tally.counted[&0].len(), 1);

        let mut next = Tally::load(&tally.save(&vec![(0, 25..40)])).unwrap();
        (25..40).for_each(|offset| next.add(0, offset, &Judged { verdict: MatchResult::Miss, fields_seen: 0 }));
        assert_eq!((next.records, next.doubts[&Doubt::Binary].records, next.doubts[&Doubt::Binary].offset), (42, 3, 3));
        assert!(Doubt::ALL.iter().enumerate().all(|(number, doubt)| *doubt as usize == number));
        assert!(["", "1.0--x", "1.0-99.1.0.0-", "1--"].iter().all(|text| Tally::load(text).is_none()));
    }
}
