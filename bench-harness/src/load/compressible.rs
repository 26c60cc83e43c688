//! Fits the content of a stream's values, so that its batches compress to `producers.compressed_share`.
//!
//! The share depends on the codec, the keys and the size of a batch, so whole batches are tried. The content goes from zeros over text to
//! random bytes. Text comes before random bytes, because a broker needs about as long to unpack it as real records.

use std::sync::Arc;

use coreline_wire::record::batch::HEADER_BYTES;

use super::keys::Keys;
use super::payload::STAMP_BYTES;
use super::template::{Extent, Fill, Intended, Template};
use crate::number::number;
use crate::result::validity::NOTE_ON_LOAD;
use crate::scenario::value_pool::{FillerBytes, GOLDEN, ValuePool};
use crate::scenario::{Filler, Producers, Stream};

/// Most halvings of the range of contents.
const STEPS: usize = 10;
/// A share within this part of the wanted one ends the search, and one beyond the second gets a note.
const GOOD: f64 = 0.01;
const TOLERATED: f64 = 0.1;
/// Batches of each size are tried until they have so many bytes or are so many.
const SAMPLE_BYTES: usize = 64 << 10;
const SAMPLE_BATCHES: usize = 64;

pub(super) struct Fitted {
    pub(super) pool: Arc<ValuePool>,
    /// Set if no content reaches the share.
    pub(super) note: Option<String>,
}

/// `None` if the stream names no share.
pub(super) fn fit(stream: &Stream, keys: &Keys) -> Option<Fitted> {
    let (wanted, sizes) = stream.producers.compressed_share.zip(stream.producers.pool.as_ref())?;
    let (mut low, mut high) = (0.0, 2.0);
    let mut best: Option<(f64, Arc<ValuePool>)> = None;
    for _ in 0..STEPS {
        let middle = f64::midpoint(low, high);
        let pool = Arc::new(content(sizes, middle));
        let share = share_of(stream, &Producers { pool: Some(Arc::clone(&pool)), ..stream.producers.clone() }, keys);
        *(if share < wanted { &mut low } else { &mut high }) = middle;
        if best.as_ref().is_none_or(|(nearest, _)| (share - wanted).abs() < (nearest - wanted).abs()) {
            best = Some((share, pool));
        }
        if (share / wanted - 1.0).abs() < GOOD {
            break;
        }
    }
    let (share, pool) = best?;
    let [reached, asked] = [share, wanted].map(number);
    let note =
        format!("{NOTE_ON_LOAD}batches compress to {reached} of their bytes instead of {asked}: no content of the values comes nearer");
    Some(Fitted { pool, note: ((share / wanted - 1.0).abs() > TOLERATED).then_some(note) })
}

/// Values of zeros at `level` 0, of text at 1, and of random bytes at 2.
fn content(sizes: &ValuePool, level: f64) -> ValuePool {
    let (front, back, share) = if level < 1.0 { (Filler::Text, Filler::Zeros, level) } else { (Filler::Random, Filler::Text, level - 1.0) };
    let (mut front, mut back) = (FillerBytes::new(front), FillerBytes::new(back));
    // The fraction of a byte goes to the next value, so that short values have fine steps too.
    let mut owed = 0.0;
    sizes.refilled(|out, bytes| {
        owed += share * (bytes - STAMP_BYTES) as f64;
        let first = (owed as usize).min(bytes - STAMP_BYTES);
        owed -= first as f64;
        out.resize(out.len() + STAMP_BYTES, 0);
        front.append(out, first);
        back.append(out, bytes - STAMP_BYTES - first);
    })
}

/// The records of a batch, each number with its share of the batches.
fn batch_sizes(stream: &Stream) -> Vec<(u32, f64)> {
    let p = &stream.producers;
    let lingering = stream.load.mean_rate().map_or(u32::MAX, |rate| (1.0 + rate / f64::from(p.count.max(1)) * p.linger_ms / 1e3) as u32);
    p.batches.as_ref().map_or_else(|| vec![(lingering, 1.0)], |batches| batches.sizes.clone())
}

fn share_of(stream: &Stream, producers: &Producers, keys: &Keys) -> f64 {
    let mut template = Template::new(producers);
    let (mut before, mut after, mut sequence) = (0.0, 0.0, 1 << 12);
    for (records, weight) in batch_sizes(stream) {
        let (mut plain, mut packed, mut tried) = (0, 0, 0);
        while plain < SAMPLE_BYTES && tried < SAMPLE_BATCHES {
            let mut extent = Extent::default();
            template.grow(&mut extent, 1, sequence, records.into());
            let partition = tried as u32 % stream.topic.partitions;
            let key = |turn: u64| keys.draw_for(partition, producers.key_distribution, turn, turn.wrapping_mul(turn).wrapping_mul(GOLDEN));
            let chosen_keys: Vec<u32> = (sequence..sequence + extent.records).filter(|_| !keys.bytes.is_empty()).map(key).collect();
            // Times of a host that has been up for some hours.
            let due_ns = sequence.wrapping_mul(GOLDEN) >> 19;
            template.fill(&Fill {
                records: extent.records as usize,
                run: GOLDEN as u32,
                strand: 1,
                first_sequence: sequence,
                intended: &Intended { same: due_ns, each: Vec::new() },
                sent_ns: due_ns + 54_321,
                timestamp_ms: 0,
                producer: (-1, -1, -1),
                keys: &keys.bytes,
                chosen_keys: &chosen_keys,
            });
            plain += extent.bytes - HEADER_BYTES;
            packed += template.batch(extent.records as usize).len() - HEADER_BYTES;
            sequence += extent.records;
            tried += 1;
        }
        before += weight * plain as f64 / tried as f64;
        after += weight * packed as f64 / tried as f64;
    }
    after / before
}

#[cfg(test)]
mod tests {
    use crate::load::shared::Plan;
    use crate::scenario::of_text;

    #[test]
    fn a_share_that_no_content_reaches_gets_a_note() {
        let note = |records: u32| {
            let keys = format!("compression = 'lz4'\ncompressed_share = 0.4\nvalue_bytes = 100\nbatch_records = {records}");
            Plan::new(&of_text("t", &format!("load.rate = 1\n[producers]\n{keys}"), Vec::new()).unwrap(), 0, 1, None, 1).note
        };
        assert_eq!(note(50), None);
        assert!(note(1).is_some_and(|note| note.contains("instead of 0.4")));
    }
}
