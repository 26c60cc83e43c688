//! Validates a client's batch before it is appended, and corrects it where necessary.
//!
//! Every record must be readable for consumers, have a key on compacted topics, and have a timestamp within the limits. Corrections concern
//! the maximum timestamp, attributes that only the broker sets, and the codec if the topic has one for all batches.
//!
//! As in Kafka, compressed batches are decompressed for this, because an unreadable batch would stop every consumer of the partition. A
//! batch keeps its bytes unless it has to be corrected. Pure. Caller: `validation.rs`, which moves long validations to another thread.

use std::cell::RefCell;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use coreline_storage::config::TimestampType;
use coreline_wire::record::attributes::{Attributes, Compression, TimestampType as Stamp};
use coreline_wire::record::batch::{Origin, RawBatch, ValidBatch, patch_marks};
use coreline_wire::record::builder::BatchBuilder;
use coreline_wire::record::compression::CompressionError;
use coreline_wire::record::validate::{self, Fault, MAX_FAULTS, RecordRules, RecordSummary, RecordsError, TimestampBounds};
use coreline_wire::record::{BatchHeader, Unpacker};

use super::schema_check::SchemaCheck;
use crate::partition::PartitionConfig;
use crate::partition::messages::Produced;

/// Maximum decompressed size of a batch, unless `max.message.bytes` is larger. Kafka has no limit.
const UNPACKED_BYTES_MAX: usize = 128 << 20;
/// Batches up to these sizes are validated on the shard's thread, because passing them to another thread would take longer.
const PLAIN_HERE_MAX: usize = 1 << 20;
const PACKED_HERE_MAX: usize = 16 << 10;
const RECODED_HERE_MAX: usize = 2 << 10;
/// A small compressed batch can be large when decompressed. Beyond this size it is passed to another thread after all.
const UNPACKED_HERE_MAX: usize = 64 << 10;
/// lz4 and snappy decompress about four times as fast as zstd, and are less dense.
const QUICK_HERE_MAX: (usize, usize) = (160 << 10, 768 << 10);

thread_local! {
    /// The decoders of this thread, which is a shard's or a compute thread.
    static UNPACKER: RefCell<Unpacker> = RefCell::default();
}

/// A batch whose records are not validated yet, and the rules for them.
#[derive(Debug)]
pub struct Unread {
    batch: ValidBatch,
    rules: RecordRules,
    longest: i32,
    /// The codec for recompression, if the batch has another one.
    codec: Option<(Compression, Option<i32>)>,
    timestamp_type: TimestampType,
    /// Name of the topic and number of the partition, for error messages.
    partition: (Arc<str>, i32),
    schemas: Option<SchemaCheck>,
}

/// The result of a validation on the shard's own thread.
#[derive(Debug)]
pub(crate) enum ReadHere {
    /// The batch to append, or the error for the client.
    Read(Result<ValidBatch, Produced>),
    /// The batch must be validated on another thread.
    TakesLong(Unread),
}

/// The codec that the topic wants in place of the batch's own.
#[inline]
fn other_codec(batch: &ValidBatch, config: &PartitionConfig) -> Option<Compression> {
    config.compression.filter(|&codec| batch.header().compression() != Some(codec))
}

#[inline]
fn rules(batch: &ValidBatch, config: &PartitionConfig, now_ms: i64) -> RecordRules {
    let log = &config.log;
    let bounds = TimestampBounds { now_ms, before_max_ms: log.timestamp_before_max_ms, after_max_ms: log.timestamp_after_max_ms };
    RecordRules {
        unpacked_bytes_max: UNPACKED_BYTES_MAX.max(log.max_message_bytes as usize),
        // As in Kafka: uncompressed batches may have any offsets, and recompression assigns new ones.
        offsets_in_order: batch.header().compression() != Some(Compression::None) && other_codec(batch, config).is_none(),
        keys_required: log.cleanup_policy.compact,
        timestamps: (log.timestamp_type == TimestampType::CreateTime).then_some(bounds),
    }
}

/// Whether a batch is seen at once to need neither a refusal nor a correction, apart from its schemas. Otherwise [`Unread`] decides.
#[inline]
pub(in crate::partition) fn is_plainly_right(batch: &ValidBatch, config: &PartitionConfig, now_ms: i64) -> bool {
    let needs_none = |summary: RecordSummary| !needs_correction(batch.header(), summary.max_timestamp, config.log.timestamp_type);
    batch.size_bytes() <= PLAIN_HERE_MAX
        && other_codec(batch, config).is_none()
        && validate::at_a_glance(batch, &rules(batch, config, now_ms)).is_some_and(needs_none)
}

#[inline]
fn needs_correction(header: &BatchHeader, max_timestamp: i64, timestamp_type: TimestampType) -> bool {
    let is_stamped = timestamp_type == TimestampType::LogAppendTime;
    clients(header.attributes) != header.attributes || !is_stamped && max_timestamp != header.max_timestamp
}

impl Unread {
    /// Creates the rules for a batch from the configuration of its partition.
    pub fn new(batch: ValidBatch, config: &PartitionConfig, partition: (Arc<str>, i32), now_ms: i64) -> Unread {
        let timestamp_type = config.log.timestamp_type;
        let (codec, rules) = (other_codec(&batch, config), rules(&batch, config, now_ms));
        Unread {
            batch,
            rules,
            longest: config.record_bytes_max,
            codec: codec.map(|codec| (codec, config.compression_level)),
            timestamp_type,
            partition,
            schemas: None,
        }
    }

    /// Also checks the schema ids of the records.
    pub(crate) fn with_schemas(self, schemas: Option<SchemaCheck>) -> Unread {
        Unread { schemas, ..self }
    }

    /// Validates the records, unless this would delay the shard's other tasks too long.
    pub(crate) fn read_here(mut self) -> ReadHere {
        let (most, unpacked_most) = match (&self.codec, self.batch.header().compression()) {
            (Some(_), _) => (RECODED_HERE_MAX, UNPACKED_HERE_MAX),
            (None, Some(Compression::None)) => (PLAIN_HERE_MAX, UNPACKED_HERE_MAX),
            (None, Some(Compression::Lz4 | Compression::Snappy)) => QUICK_HERE_MAX,
            (None, _) => (PACKED_HERE_MAX, UNPACKED_HERE_MAX),
        };
        if self.batch.size_bytes() > most {
            return ReadHere::TakesLong(self);
        }
        let unpacked_bytes_max = std::mem::replace(&mut self.rules.unpacked_bytes_max, unpacked_most);
        let validated = self.validate_records();
        self.rules.unpacked_bytes_max = unpacked_bytes_max;
        match validated {
            Err(RecordsError::Compression(CompressionError::TooLarge { .. })) => ReadHere::TakesLong(self),
            validated => ReadHere::Read(self.finish(validated)),
        }
    }

    /// Validates the records. Returns the batch to append, or the error for the client.
    pub fn read(self) -> Result<ValidBatch, Produced> {
        let validated = self.validate_records();
        self.finish(validated)
    }

    /// Validates the records and returns their maximum timestamp. The inner error is that of their schemas.
    fn validate_records(&self) -> Result<Result<i64, Produced>, RecordsError> {
        let header = self.batch.header();
        if self.timestamp_type == TimestampType::LogAppendTime && header.attributes.timestamp_type() == Stamp::LogAppendTime {
            let all = (0..header.record_count).take(MAX_FAULTS);
            return Err(RecordsError::Refused(all.map(|index| (index, Fault::TimestampType)).collect()));
        }
        UNPACKER.with_borrow_mut(|unpacker| {
            let Some(schemas) = &self.schemas else {
                return validate::validate_within(&self.batch, &self.rules, self.longest, unpacker)
                    .map(|summary| Ok(summary.max_timestamp));
            };
            let mut walk = schemas.walk(&self.partition.0);
            let summary = validate::validate_watched(&self.batch, &self.rules, self.longest, unpacker, &mut walk)?;
            Ok(walk.finish().map(|()| summary.max_timestamp))
        })
    }

    fn finish(self, validated: Result<Result<i64, Produced>, RecordsError>) -> Result<ValidBatch, Produced> {
        let max_timestamp = validated.map_err(|error| self.refuse(&error))??;
        match self.codec {
            Some(codec) => self.recompress(codec),
            None => put_right(self.batch, max_timestamp, self.timestamp_type),
        }
    }

    /// The answer for a refused batch. It names each faulty record.
    fn refuse(&self, error: &RecordsError) -> Produced {
        let RecordsError::Refused(faults) = error else { return Produced::failed(error.error_code(), Some(error.to_string())) };
        let (topic, partition) = &self.partition;
        let words = |(index, fault): &(i32, Fault)| match fault {
            Fault::MissingKey => format!("A record needs a key, because {topic}-{partition} is compacted"),
            Fault::Timestamp(timestamp) => {
                let (from, to) = self.rules.timestamps.map_or((i64::MIN, i64::MAX), |bounds| bounds.range());
                format!("Record {index} has the timestamp {timestamp}; the topic takes {from} to {to}")
            }
            Fault::TimestampType => {
                format!("Record {index} is marked as LogAppendTime, which only the broker may do")
            }
        };
        let record_errors: Vec<(i32, String)> = faults.iter().map(|fault| (fault.0, words(fault))).collect();
        let count = record_errors.len();
        let message = record_errors.first().map(|(_, why)| format!("The batch has {count} faulty record(s). The first: {why}"));
        Produced { record_errors, ..Produced::failed(error.error_code(), message) }
    }

    fn recompress(&self, codec: (Compression, Option<i32>)) -> Result<ValidBatch, Produced> {
        let header = &BatchHeader { attributes: clients(self.batch.header().attributes), ..*self.batch.header() };
        let mut builder = BatchBuilder::new()
            .compression(codec.0, codec.1)
            .producer(header.producer_id, header.producer_epoch, header.base_sequence)
            .capacity(self.batch.size_bytes());
        if header.attributes.is_transactional() {
            builder = builder.transactional();
        }
        let mut scratch = Vec::new();
        let records = validate::records(header, self.batch.bytes(), self.rules.unpacked_bytes_max, &mut scratch);
        for record in records.map_err(|error| self.refuse(&error))? {
            let record = record.map_err(|error| self.refuse(&RecordsError::Malformed { index: 0, error }))?;
            builder.push_record(validate::timestamp_of(header, &record), &record);
        }
        let bytes = builder.build().map_err(|error| Produced::failed(error.error_code(), Some(error.to_string())))?;
        revalidate(bytes)
    }
}

/// Clears the attributes that only a broker sets, as in Kafka.
fn clients(attributes: Attributes) -> Attributes {
    attributes.with_timestamp_type(Stamp::CreateTime).with_delete_horizon(false)
}

/// Corrects the maximum timestamp and the attributes. Some producers send a wrong maximum timestamp, and lookups by time depend on it.
fn put_right(batch: ValidBatch, max_timestamp: i64, timestamp_type: TimestampType) -> Result<ValidBatch, Produced> {
    if !needs_correction(batch.header(), max_timestamp, timestamp_type) {
        return Ok(batch);
    }
    let mut bytes = BytesMut::from(&batch.bytes()[..]);
    patch_marks(&mut bytes, clients(batch.header().attributes), max_timestamp);
    revalidate(bytes.freeze())
}

fn revalidate(bytes: Bytes) -> Result<ValidBatch, Produced> {
    RawBatch::new(bytes).validate(Origin::Broker).map_err(|error| Produced::failed(error.error_code(), Some(error.to_string())))
}

#[cfg(test)]
mod tests {
    use coreline_storage::config::{CleanupPolicy, LogConfig};
    use coreline_wire::error_code::ErrorCode;

    use super::*;

    const NOW: i64 = 1_700_000_000_000;

    fn prepare(batch: ValidBatch, config: &PartitionConfig, now_ms: i64) -> Result<ValidBatch, Produced> {
        Unread::new(batch, config, ("t".into(), 3), now_ms).read()
    }

    fn config(compact: bool, compression: Option<Compression>) -> PartitionConfig {
        let log = LogConfig { cleanup_policy: CleanupPolicy { delete: !compact, compact }, ..LogConfig::default() };
        let none = crate::partition::replica::throttle::ThrottledReplicas::of(&[]);
        PartitionConfig {
            name: Arc::from("t"),
            schemas: None,
            tier: None,
            throttled_leaders: none.clone(),
            throttled_followers: none,
            closed: None,
            bounds: None,
            past: None,
            may_lack_batches: false,
            is_taken_over: false,
            evicts_slow_followers: true,
            commit: None,
            log,
            min_insync_replicas: 1,
            racks: Default::default(),
            compression,
            compression_level: None,
            record_bytes_max: i32::MAX,
        }
    }

    fn batch(codec: Compression, records: &[(i64, Option<&str>, &str)]) -> ValidBatch {
        let mut builder = BatchBuilder::new().compression(codec, None).producer(7, 0, 40);
        for (timestamp, key, value) in records {
            builder.push(*timestamp, key.map(str::as_bytes), Some(value.as_bytes()), &[("h", Some(b"v")), ("h", None)]);
        }
        RawBatch::new(builder.build().expect("builds")).validate(Origin::Client { zstd_allowed: true }).expect("valid")
    }

    #[test]
    fn the_level_decides_how_small_a_recompressed_batch_gets() {
        let text = "A value that is long enough to compress, again and again and again.".repeat(40);
        let size = |level| {
            let config = PartitionConfig { compression_level: level, ..config(false, Some(Compression::Zstd)) };
            prepare(batch(Compression::None, &[(NOW, None, &text)]), &config, NOW).expect("fine").size_bytes()
        };
        assert!(size(Some(19)) < size(Some(-131_072)), "{} and {}", size(Some(19)), size(Some(-131_072)));
        assert_eq!(size(None), size(Some(3)), "the default");
    }

    #[test]
    fn a_batch_that_needs_nothing_keeps_its_bytes() {
        let b = batch(Compression::Lz4, &[(NOW, None, "a")]);
        let out = prepare(b.clone(), &config(false, None), NOW).expect("fine");
        assert_eq!(out.bytes().as_ptr(), b.bytes().as_ptr());
        assert!(prepare(b.clone(), &config(false, Some(Compression::Lz4)), NOW).is_ok_and(|o| o == b));
    }

    #[test]
    fn a_greatest_timestamp_that_is_not_is_put_right() {
        let true_batch = batch(Compression::None, &[(NOW - 9, None, "a"), (NOW, None, "b"), (NOW - 5, None, "c")]);
        let mut bytes = BytesMut::from(&true_batch.bytes()[..]);
        patch_marks(&mut bytes, Attributes::default(), NOW - 7);
        let false_batch = RawBatch::new(bytes.freeze()).validate(Origin::Client { zstd_allowed: true }).expect("valid");
        assert_eq!(prepare(false_batch.clone(), &config(false, None), NOW).expect("fine"), true_batch);
        let mut stamped = config(false, None);
        stamped.log.timestamp_type = TimestampType::LogAppendTime;
        assert_eq!(prepare(false_batch, &stamped, NOW).expect("fine").header().max_timestamp, NOW - 7, "overwritten by the append");
    }

    #[test]
    fn a_compacted_topic_names_the_records_without_a_key() {
        let b = batch(Compression::Zstd, &[(NOW, Some("k"), "a"), (NOW, None, "b"), (NOW, None, "c")]);
        let refused = prepare(b, &config(true, None), NOW).expect_err("no key");
        assert_eq!(refused.error, ErrorCode::InvalidRecord);
        let why = "A record needs a key, because t-3 is compacted";
        assert_eq!(refused.record_errors, [(1, why.to_owned()), (2, why.to_owned())]);
        let told = format!("The batch has 2 faulty record(s). The first: {why}");
        assert_eq!(refused.message, Some(told));
        assert!(prepare(batch(Compression::Zstd, &[(NOW, Some("k"), "a")]), &config(true, None), NOW).is_ok());
    }

    #[test]
    fn a_timestamp_beyond_the_bound_names_its_record() {
        let late = NOW + 2 * 3_600_000;
        let refused = prepare(batch(Compression::None, &[(NOW, None, "a"), (late, None, "b")]), &config(false, None), NOW);
        let refused = refused.expect_err("an hour is allowed");
        let why = format!("Record 1 has the timestamp {late}; the topic takes {} to {}", NOW - i64::MAX, NOW + 3_600_000);
        assert_eq!(refused.message, Some(format!("The batch has 1 faulty record(s). The first: {why}")));
        assert_eq!((refused.error, refused.record_errors), (ErrorCode::InvalidTimestamp, vec![(1, why)]));
    }

    #[test]
    fn marks_that_are_the_broker_s_are_cleared_or_refused() {
        for codec in Compression::ALL {
            let sent = batch(codec, &[(NOW, None, "a"), (NOW + 1, None, "b")]);
            let mut bytes = BytesMut::from(&sent.bytes()[..]);
            let marked = sent.header().attributes.with_timestamp_type(Stamp::LogAppendTime).with_delete_horizon(true);
            patch_marks(&mut bytes, marked, NOW + 1);
            let marked = RawBatch::new(bytes.freeze()).validate(Origin::Client { zstd_allowed: true }).expect("valid");
            assert_eq!(prepare(marked.clone(), &config(false, None), NOW).expect("taken"), sent, "{codec}");
            let recoded = prepare(marked.clone(), &config(false, Some(Compression::Zstd)), NOW).expect("taken");
            assert_eq!(recoded.header().attributes, Attributes::default().with_compression(Compression::Zstd));
            assert_eq!((recoded.header().base_timestamp, recoded.header().max_timestamp), (NOW, NOW + 1));
            let mut stamped = config(false, None);
            stamped.log.timestamp_type = TimestampType::LogAppendTime;
            let refused = prepare(marked, &stamped, NOW).expect_err("the topic uses the broker's time");
            assert_eq!((refused.error, refused.record_errors.len()), (ErrorCode::InvalidTimestamp, 2));
            assert!(refused.record_errors[1].1.ends_with("LogAppendTime, which only the broker may do"));
        }
    }

    #[test]
    fn the_limit_for_unpacked_records_is_for_each_compressed_one() {
        let config = PartitionConfig { record_bytes_max: 100, ..config(false, None) };
        for (codec, bytes, refusal) in
            [(Compression::Lz4, 80, None), (Compression::Lz4, 100, Some(ErrorCode::InvalidRecord)), (Compression::None, 100, None)]
        {
            let records = batch(codec, &[(NOW, None, &*"a".repeat(bytes)); 3]);
            assert_eq!(Unread::new(records, &config, ("t".into(), 0), NOW).read().err().map(|refused| refused.error), refusal);
        }
    }

    #[test]
    fn a_batch_may_unpack_to_max_message_bytes() {
        let large = batch(Compression::Zstd, &[(NOW, None, &"a".repeat(UNPACKED_BYTES_MAX))]);
        for (limit, expected) in [(1 << 20, Err(ErrorCode::MessageTooLarge)), (129 << 20, Ok(()))] {
            let mut config = config(false, None);
            config.log.max_message_bytes = limit;
            let ReadHere::TakesLong(unread) = Unread::new(large.clone(), &config, ("t".into(), 0), NOW).read_here() else {
                panic!("it is large")
            };
            assert_eq!(unread.read().map(drop).map_err(|refused| refused.error), expected);
        }
    }

    #[test]
    fn what_takes_long_is_not_looked_at_here() {
        let here = |records: &[(i64, Option<&str>, &str)], codec, to| {
            let read = Unread::new(batch(codec, records), &config(false, to), ("t".into(), 0), NOW).read_here();
            matches!(read, ReadHere::Read(Ok(_)))
        };
        let (small, large) = ("a".repeat(1000), "a".repeat(UNPACKED_HERE_MAX));
        for codec in Compression::ALL {
            assert!(here(&[(NOW, None, &small)], codec, None), "{codec}");
            assert_eq!(here(&[(NOW, None, &large)], codec, None), !matches!(codec, Compression::Gzip | Compression::Zstd), "{codec}");
            let larger = "a".repeat(QUICK_HERE_MAX.1);
            assert_eq!(here(&[(NOW, None, &larger)], codec, None), codec == Compression::None, "{codec}: large when decompressed");
        }
        assert!(!here(&[(NOW, None, &large)], Compression::None, Some(Compression::Lz4)));
        assert!(!here(&[(NOW, None, &"a".repeat(PLAIN_HERE_MAX))], Compression::None, None));
    }

    #[test]
    fn an_old_record_between_newer_ones_is_found() {
        let mut strict = config(false, None);
        strict.log.timestamp_before_max_ms = 10_000;
        for codec in Compression::ALL {
            let hidden = batch(codec, &[(NOW, None, "new"), (NOW - 11_000, None, "old")]);
            assert!(prepare(hidden.clone(), &config(false, None), NOW).is_ok());
            let refused = prepare(hidden, &strict, NOW).expect_err("too old");
            assert_eq!((refused.error, refused.record_errors[0].0), (ErrorCode::InvalidTimestamp, 1), "{codec:?}");
            assert!(prepare(batch(codec, &[(NOW, None, "a"), (NOW - 9_000, None, "b")]), &strict, NOW).is_ok());
        }
    }

    #[test]
    fn lz4_blocks_that_need_those_before_them_are_refused() {
        let whole = batch(Compression::Lz4, &[(NOW, None, "a")]);
        let mut bytes = BytesMut::from(&whole.bytes()[..]);
        let flags = bytes.len() - whole.payload().len() + 4;
        bytes[flags] &= !(1 << 5);
        coreline_wire::record::batch::patch_crc(&mut bytes);
        let linked = RawBatch::new(bytes.freeze()).validate(Origin::Client { zstd_allowed: true }).expect("only the header is checked");
        assert_eq!(prepare(linked, &config(false, None), NOW).expect_err("linked").error, ErrorCode::UnknownServerError);
    }

    #[test]
    fn another_codec_keeps_records_headers_producer_and_times() {
        let from = batch(Compression::Gzip, &[(NOW, Some("k"), "value value value"), (NOW + 5, None, "")]);
        for codec in Compression::ALL {
            let out = prepare(from.clone(), &config(false, Some(codec)), NOW).expect("recompressed");
            assert_eq!(out.header().compression(), Some(codec));
            assert_eq!((out.header().producer_id, out.header().base_sequence), (7, 40));
            assert_eq!((out.header().base_timestamp, out.header().max_timestamp), (NOW, NOW + 5));
            let mut scratch = Vec::new();
            let records: Vec<_> = validate::records(out.header(), out.bytes(), 1 << 20, &mut scratch)
                .expect("readable")
                .map(|r| r.map(|r| (r.key.map(<[u8]>::to_vec), r.value.map(<[u8]>::to_vec), r.headers.len())).expect("sound"))
                .collect();
            assert_eq!(records, [(Some(b"k".to_vec()), Some(b"value value value".to_vec()), 2), (None, Some(Vec::new()), 2)]);
        }
    }
}
