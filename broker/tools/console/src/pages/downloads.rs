//! Downloads of many records, as JSON lines or CSV: the rows that a page has listed, or all records that its form selects.

use std::collections::BTreeMap;
use std::io::Write;
use std::ops::Range;
use std::time::{Duration, Instant};

use coreline_reports::decode::{Reading, Readings};
use coreline_reports::embed::{Fetched, Partition, Peek, Peeked, Topic};
use coreline_reports::range;

use super::{record, records, topics};
use crate::Work;
use crate::limits::{FETCH_BYTES, ROWS};
use crate::outlet::Download;
use crate::records::filter::{Doubt, Filter, MatchResult};
use crate::records::sieve::{self, Sieve};
use crate::records::{csv, reader};
use crate::reply::{Reply, Trouble};
use crate::site::Visit;

const FORMATS: &[(&str, &str)] = &[("jsonl", "JSON lines"), ("csv", "CSV")];
/// A search that finds little still sends what it has after this time, so that the browser shows the download.
const SILENCE_MAX: Duration = Duration::from_secs(2);

pub(super) fn download(visit: &mut Visit<'_>) -> Result<Reply, Trouble> {
    let topic = topics::named(visit)?;
    let format = visit.params.choice("format", FORMATS)?;
    let download = Download::new(visit.outlet, &format!("{}.{format}", topic.name));
    let mut file = File { download, is_csv: format == "csv" };
    if file.is_csv {
        file.download.write_all(csv::TITLES.as_bytes())?;
    }
    let written = if visit.request.is_export() { selected(visit, &topic, &mut file) } else { listed(visit, &topic, &mut file) };
    if let Err(trouble) = &written {
        tracing::info!(topic = topic.name, why = trouble.why, "a download from the console has failed");
    }
    file.download.finish(written)
}

struct File<'a> {
    download: Download<'a>,
    is_csv: bool,
}

impl File<'_> {
    fn add(&mut self, record: &Fetched<'_>, readings: &Readings) -> Result<(), Trouble> {
        match self.is_csv {
            true => Ok(csv::write(record, readings, &mut self.download)?),
            false => record::write_line(record, &mut self.download),
        }
    }
}

fn listed(visit: &mut Visit<'_>, topic: &Topic, file: &mut File<'_>) -> Result<(), Trouble> {
    let mut decoder = sieve::decoder(visit, &topic.name, file.is_csv)?;
    for (partition, offset) in records::places(visit.params.need("list")?)?.into_iter().take(ROWS) {
        let place = (record::partition(topic, partition.into())?, offset);
        reader::one(visit.kafka()?, &place, &mut |record| file.add(record, &decoder.one(record)))?;
    }
    Ok(())
}

/// Partition by partition, up to the ends that they had when the list was made. It fails rather than leave out a record.
fn selected(visit: &mut Visit<'_>, topic: &Topic, file: &mut File<'_>) -> Result<(), Trouble> {
    let params = visit.params;
    let filter = Filter::of(params)?;
    let committed = records::is_committed(params)?;
    let mut left_out = Vec::new();
    let partitions = records::chosen(params, topic, &mut left_out)?;
    if let Some(why) = left_out.first() {
        return Err(Trouble::new(409, format!("The download would be incomplete. {why}")));
    }
    let bounds = range::bounds(visit.kafka()?, &partitions, committed)?;
    let start = records::start(params)?;
    let starts = records::starts(visit.kafka()?, params, start, &bounds)?;
    let decoder = sieve::decoder(visit, &topic.name, filter.is_some() || file.is_csv)?;
    let mut sieve = Sieve { filter, since_ms: records::since_ms(start), decoder, memory: &visit.site.memory };
    let mut export = Export { committed, file, records: 0, flushed: Instant::now(), is_lowered: false };
    let ends = BTreeMap::from_iter(records::places(params.get("ends"))?);
    for ((partition, bounds), first) in bounds.iter().zip(starts.values()) {
        let end = ends.get(&partition.1).map_or(bounds.end, |end| bounds.end.min(*end));
        export.partition(visit, &mut sieve, partition, bounds.start.max(*first)..end)?;
    }
    match sieve.filter.and_then(|filter| filter.refusal) {
        Some(why) if export.records == 0 => Err(Trouble::input(why)),
        _ => Ok(()),
    }
}

struct Export<'a, 'b> {
    committed: bool,
    file: &'a mut File<'b>,
    /// Those that are written.
    records: usize,
    flushed: Instant,
    is_lowered: bool,
}

impl Export<'_, '_> {
    fn partition(
        &mut self,
        visit: &mut Visit<'_>,
        sieve: &mut Sieve<'_>,
        partition: &Partition,
        mut offsets: Range<i64>,
    ) -> Result<(), Trouble> {
        while !offsets.is_empty() {
            let peek = Peek { offsets: offsets.clone(), bytes: FETCH_BYTES, committed: self.committed };
            let mut added = Ok(());
            let peeked = sieve.peek(visit.kafka()?, partition, &peek, &mut |record, readings, judged| {
                added = self.add(record, readings, judged.verdict);
                added.is_ok()
            })?;
            added?;
            if peeked.skipped.is_some() || peeked.is_short {
                let why = if peeked.is_short { "its leader has fewer records than before" } else { "a batch is too large for the console" };
                let place = format!("Partition {} cannot be read from offset {}", partition.1, offsets.start);
                return Err(Trouble::new(409, format!("{place}: {why}. Use `coreline consume`.")));
            }
            assert!(peeked.next > offsets.start, "a read of {offsets:?} ended at {}", peeked.next);
            offsets.start = peeked.next;
            self.pause(visit, &peeked)?;
        }
        Ok(())
    }

    /// The search sees the decoded record, and JSON lines get the stored one.
    fn add(&mut self, record: &Fetched<'_>, readings: &Readings, verdict: MatchResult) -> Result<(), Trouble> {
        let passing = readings.iter().find(|reading| matches!(reading, Reading::Failed { is_passing: true, .. })).and_then(Reading::doubt);
        if let Some(why) = passing.filter(|_| verdict == MatchResult::Doubt(Doubt::Undecoded)) {
            let place = format!("Offset {} of partition {}", record.offset, record.partition);
            return Err(Trouble::new(409, format!("{place} cannot be searched now, so the download would be incomplete: {why}")));
        }
        if verdict != MatchResult::Match {
            return Ok(());
        }
        self.records += 1;
        self.file.add(record, readings)
    }

    /// Gives way to producers as a search does.
    fn pause(&mut self, visit: &Visit<'_>, peeked: &Peeked) -> Result<(), Trouble> {
        if self.flushed.elapsed() > SILENCE_MAX || visit.outlet.has_left() {
            self.file.download.flush()?;
            self.flushed = Instant::now();
            if !std::mem::replace(&mut self.is_lowered, true) {
                visit.site.process.lower_thread(Work::Search);
            }
        }
        crate::pace::rest_after(peeked);
        Ok(())
    }
}
