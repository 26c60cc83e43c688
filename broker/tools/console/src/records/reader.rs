//! `Reader`: fetches records for a page in small steps with pauses, so that producers do not wait behind it.

use std::ops::Range;
use std::time::{Duration, Instant};

use coreline_reports::decode::{Part, Reading, SchemaId};
use coreline_reports::embed::{Cluster, Fetched, Partition, Peek};

use super::fate::Fate;
use super::filter::{Doubt, MatchResult};
use super::scan::{Log, Seen};
use super::sieve::Sieve;
use super::tally::Tally;
use crate::limits::{FETCH_BYTES, SEARCH_MAX};
use crate::pace::{self, FETCH_COST_BYTES};
use crate::reply::Trouble;
use crate::{Process, Work};

/// What a row shows of a key or a value.
pub(crate) const PREVIEW_BYTES: usize = 200;
/// Read without pauses for a page that somebody has just clicked on.
const BURST_BYTES: usize = 16 << 20;
/// Read whatever the time and the load, so that every page makes progress and small topics are searched at once.
const FREE_BYTES: usize = 1 << 20;

/// A record in a list.
pub(crate) struct Row {
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) timestamp: i64,
    /// `None` is null.
    pub(crate) key: Option<Preview>,
    pub(crate) value: Option<Preview>,
    pub(crate) bytes: usize,
    /// Set later, if the record is not committed.
    pub(crate) fate: Option<Fate>,
}

/// The beginning of a key or a value: decoded, or else as it is stored.
pub(crate) struct Preview {
    pub(crate) bytes: Vec<u8>,
    /// The reason why it could not be decoded, and the schema that it names.
    pub(crate) failure: Option<(String, Option<SchemaId>)>,
}

/// How much was read.
#[derive(Default)]
pub(crate) struct Effort {
    pub(crate) tally: Tally,
    pub(crate) bytes: usize,
    /// The first batch that was too large to decompress.
    pub(crate) skipped: Option<(i32, Range<i64>)>,
    /// The first partition whose leader had fewer records than when the page began.
    pub(crate) short: Option<i32>,
    /// Why the first record that a search could not decode was not decoded.
    pub(crate) undecoded: Option<String>,
}

pub(crate) struct Reader<'a> {
    pub(crate) client: &'a mut Cluster,
    pub(crate) topic: &'a str,
    pub(crate) sieve: Sieve<'a>,
    /// Rows have the stored bytes, also of what is decoded.
    pub(crate) shows_stored: bool,
    pub(crate) rows_max: usize,
    pub(crate) committed: bool,
    /// Pauses from the first fetch on: a search or a live tail.
    pub(crate) is_paced: bool,
    pub(crate) has_left: &'a dyn Fn() -> bool,
    /// Set on the thread of a search, which becomes idle when the search turns out to be long.
    pub(crate) to_lower: Option<&'a dyn Process>,
    pub(crate) began: Instant,
    /// Most time and bytes.
    pub(crate) bound: (Duration, usize),
    pub(crate) effort: Effort,
}

impl Log<Row> for Reader<'_> {
    fn read(&mut self, partition: i32, offsets: Range<i64>, each: &mut dyn FnMut(Seen<Row>) -> bool) -> Result<i64, Trouble> {
        // A scan stops between windows, and one window takes long only with a very slow expression or disk.
        if self.is_spent() && self.began.elapsed() > 3 * self.bound.0.max(if self.is_search() { SEARCH_MAX.0 } else { Duration::ZERO }) {
            return Err(Trouble::new(503, "Reading takes too long. Try a simpler search, or `coreline consume`."));
        }
        let peek = Peek { offsets, bytes: if self.is_search() { FETCH_BYTES } else { FETCH_BYTES / 2 }, committed: self.committed };
        let mut unpacked = 0;
        let peeked = self.sieve.peek(self.client, &(self.topic.to_owned(), partition), &peek, &mut |record, readings, judged| {
            let (&Fetched { offset, timestamp, .. }, bytes) = (record, record.size_bytes());
            let preview = |part: Part| Some(Preview::of(part.of(record)?, &readings[part as usize], self.shows_stored));
            let is_wanted = judged.verdict == MatchResult::Match;
            let row = is_wanted.then(|| Row {
                partition,
                offset,
                timestamp,
                key: preview(Part::Key),
                value: preview(Part::Value),
                bytes,
                fate: None,
            });
            if judged.verdict == MatchResult::Doubt(Doubt::Undecoded) && self.effort.undecoded.is_none() {
                self.effort.undecoded = readings.iter().rev().find_map(Reading::doubt).map(str::to_owned);
            }
            self.effort.tally.add(partition, offset, judged);
            unpacked += bytes;
            // A fetch of well compressed batches may hold gigabytes. Empty records take time too.
            each(Seen { offset, timestamp, bytes: bytes + 16, row }) && unpacked < 4 * FREE_BYTES
        })?;
        self.effort.tally.cover(partition, peek.offsets.start..peeked.next);
        self.effort.short = self.effort.short.or(peeked.is_short.then_some(partition));
        self.effort.bytes += peeked.bytes.max(FETCH_COST_BYTES).max(unpacked);
        self.effort.skipped = self.effort.skipped.take().or(peeked.skipped.clone().map(|offsets| (partition, offsets)));
        if let Some(process) = self.to_lower.take_if(|_| self.effort.bytes > FREE_BYTES) {
            process.lower_thread(Work::Search);
        }
        if self.is_paced || self.effort.bytes > BURST_BYTES {
            pace::rest_after(&peeked);
        }
        Ok(peeked.next)
    }

    fn is_search(&self) -> bool {
        self.sieve.filter.is_some()
    }

    fn rows_max(&self) -> usize {
        self.rows_max
    }

    fn is_spent(&self) -> bool {
        (self.has_left)() || self.effort.bytes >= self.bound.1 || self.effort.bytes > FREE_BYTES && self.began.elapsed() >= self.bound.0
    }
}

impl Preview {
    fn of(stored: &[u8], reading: &Reading, shows_stored: bool) -> Preview {
        /// A reason may quote a schema or a record.
        const REASON_BYTES: usize = 400;
        let shown = reading.text().filter(|_| !shows_stored).map_or(stored, str::as_bytes);
        let failure = match reading {
            Reading::Failed { why, schema, .. } => Some((why[..why.floor_char_boundary(REASON_BYTES)].to_owned(), *schema)),
            _ => None,
        };
        Preview { bytes: shown[..shown.len().min(PREVIEW_BYTES + 1)].to_vec(), failure }
    }
}

/// Passes the record at an offset to `take`.
pub(crate) fn one(
    client: &mut Cluster,
    at: &(Partition, i64),
    take: &mut dyn FnMut(&Fetched<'_>) -> Result<(), Trouble>,
) -> Result<(), Trouble> {
    let ((partition, offset), mut taken) = (at, None);
    let peeked =
        client.peek(partition, &Peek { offsets: *offset..offset.saturating_add(1), bytes: 1, committed: false }, &mut |record| {
            taken = Some(take(record));
            false
        })?;
    let why = "it is not written yet, was deleted or compacted away, or is the marker of a transaction";
    taken.unwrap_or_else(|| match peeked.skipped {
        Some(_) => Err(Trouble::new(503, "The batch of this record is too large for the console. Read it with `coreline consume`.")),
        None => Err(Trouble::new(404, format!("Partition {} has no record at offset {offset}: {why}.", partition.1))),
    })
}
