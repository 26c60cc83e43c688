//! A quick pass over uncompressed records that only says whether all of them are in order. Nearly all batches are.
//!
//! It accepts nothing that `scan.rs` refuses. What it does not accept goes there, and gets its verdict and the name of its fault.

use super::batch::BatchHeader;
use super::validate::{RecordRules, RecordSummary};
use crate::varint;

/// The summary of a payload whose records keep all rules. `None` is no verdict.
pub(super) fn glance(header: &BatchHeader, rules: &RecordRules, payload: &[u8]) -> Option<RecordSummary> {
    let (mut rest, mut index) = (Rest(payload), 0);
    let (mut earliest, mut latest, mut has_all_keys) = (i64::MAX, i64::MIN, true);
    let mut note = |record: Record| {
        let timestamp = header.base_timestamp.wrapping_add(varint::zigzag_i64(record.zigzag_time));
        earliest = earliest.min(timestamp);
        latest = latest.max(timestamp);
        has_all_keys &= record.has_key;
    };
    // The records of a batch are alike, so after the first other one none is tried as a usual one.
    while index < header.record_count
        && let Some(record) = rest.usual_record(index as usize)
    {
        note(record);
        index += 1;
    }
    for index in index..header.record_count {
        note(rest.any_record(index as usize)?);
    }
    let is_timely = rules.timestamps.map(|bounds| bounds.range()).is_none_or(|(first, last)| first <= earliest && latest <= last);
    let is_sound = rest.0.is_empty() && is_timely && (has_all_keys || !rules.keys_required);
    is_sound.then_some(RecordSummary { max_timestamp: latest })
}

/// What the rules ask of a record that is well formed.
struct Record {
    zigzag_time: u64,
    has_key: bool,
}

/// -1 in zig-zag form.
const NULL: u32 = 1;

/// The bytes that are not read yet.
struct Rest<'a>(&'a [u8]);

impl<'a> Rest<'a> {
    /// Takes a record with a value, without headers, and with integers of up to two bytes. One check of the bounds covers its head.
    #[inline(always)]
    fn usual_record(&mut self, index: usize) -> Option<Record> {
        let head = self.0.first_chunk::<11>()?;
        let (length, start) = short_at(head, 0)?;
        let (time, at) = short_at(head, start + 1)?;
        let (offset, at) = short_at(head, at)?;
        let (key, at) = short_at(head, at)?;
        let (value, at) = match key {
            NULL => short_at(head, at)?,
            _ => short_at(self.0, at + not_negative(key)?)?,
        };
        let header_count_at = at + (value as usize >> 1);
        let is_whole = (length | value) & 1 == 0 && header_count_at + 1 == start + (length as usize >> 1);
        let [0, after @ ..] = self.0.get(header_count_at..).filter(|_| is_whole && offset as usize == 2 * index)? else { return None };
        self.0 = after;
        Some(Record { zigzag_time: time.into(), has_key: key != NULL })
    }

    #[inline(always)]
    fn any_record(&mut self, index: usize) -> Option<Record> {
        let mut record = self.record()?;
        let _attributes = record.take(1)?;
        let zigzag_time = record.long()?;
        if record.length()? != index {
            return None;
        }
        let has_key = record.nullable()?;
        record.nullable()?;
        for _ in 0..record.length()? {
            let name_bytes = record.length()?;
            record.take(name_bytes)?;
            record.nullable()?;
        }
        record.0.is_empty().then_some(Record { zigzag_time, has_key })
    }

    #[inline(always)]
    fn record(&mut self) -> Option<Rest<'a>> {
        let bytes = self.length()?;
        self.take(bytes).map(Rest)
    }

    #[inline(always)]
    fn take(&mut self, bytes: usize) -> Option<&'a [u8]> {
        self.0.split_off(..bytes)
    }

    /// Passes over bytes with their length in front; false for null.
    #[inline(always)]
    fn nullable(&mut self) -> Option<bool> {
        match self.unsigned()? {
            NULL => Some(false),
            zigzag => self.take(not_negative(zigzag)?).map(|_| true),
        }
    }

    /// A 32-bit integer that must not be negative.
    #[inline(always)]
    fn length(&mut self) -> Option<usize> {
        not_negative(self.unsigned()?)
    }

    #[inline(always)]
    fn unsigned(&mut self) -> Option<u32> {
        self.short().or_else(|| self.longer(varint::read_u32))
    }

    #[inline(always)]
    fn long(&mut self) -> Option<u64> {
        self.short().map(u64::from).or_else(|| self.longer(varint::read_u64))
    }

    /// An integer of one or two bytes.
    #[inline(always)]
    fn short(&mut self) -> Option<u32> {
        let (value, bytes) = short_at(self.0, 0)?;
        self.take(bytes).map(|_| value)
    }

    #[inline(always)]
    fn longer<T>(&mut self, read: fn(&[u8]) -> Result<(T, usize), varint::VarintError>) -> Option<T> {
        std::hint::cold_path();
        let (value, bytes) = read(self.0).ok()?;
        self.take(bytes).map(|_| value)
    }
}

/// The integer of one or two bytes at a position, and the position after it.
#[inline(always)]
fn short_at(bytes: &[u8], at: usize) -> Option<(u32, usize)> {
    let low = u32::from(*bytes.get(at)?);
    if low < 0x80 {
        return Some((low, at + 1));
    }
    let high = u32::from(*bytes.get(at + 1)?);
    (high < 0x80).then_some((low - 0x80 + (high << 7), at + 2))
}

/// In zig-zag form the lowest bit is the sign.
#[inline(always)]
fn not_negative(zigzag: u32) -> Option<usize> {
    (zigzag & 1 == 0).then_some(zigzag as usize >> 1)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::option::of;
    use proptest::prelude::*;

    use super::*;
    use crate::record::BatchBuilder;
    use crate::record::batch::HEADER_BYTES;
    use crate::record::validate::{TimestampBounds, look};

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(3_000))]

        #[test]
        fn it_accepts_sound_records_and_nothing_that_the_full_pass_refuses(
            records in vec((0..40_000_i64, of(0..3_usize), of(prop_oneof![0..80_usize, 8_190..8_195_usize]), vec(of(0..3_usize), 0..3)), 1..4),
            damage in vec((0..40_usize, prop_oneof![0..6_u8, 127..131_u8, any::<u8>()]), 0..3),
            keys_required: bool,
            timestamps in of(0..30_000_i64),
        ) {
            let (mut builder, filling) = (BatchBuilder::new(), [2; 8_195]);
            let field = |bytes: &Option<usize>| bytes.map(|bytes| &filling[..bytes]);
            for (timestamp, key, value, headers) in &records {
                builder.push(*timestamp, field(key), field(value), &Vec::from_iter(headers.iter().map(|value| ("h", field(value)))));
            }
            let batch = builder.build().expect("it is not compressed");
            let (header, mut payload) = (BatchHeader::parse(&batch).expect("it was just built"), batch[HEADER_BYTES..].to_vec());
            for (place, byte) in &damage {
                let place = place % payload.len();
                payload[place] = *byte;
            }
            let timestamps = timestamps.map(|most_ms| TimestampBounds { now_ms: 20_000, before_max_ms: most_ms, after_max_ms: most_ms });
            let rules = RecordRules { unpacked_bytes_max: 0, offsets_in_order: true, keys_required, timestamps };
            let (quick, full) = (glance(&header, &rules, &payload), look(&header, &rules, i32::MAX, &mut &payload[..], &mut ()).ok());
            if quick.is_some() || damage.is_empty() {
                prop_assert_eq!(quick, full);
            }
        }
    }
}
