//! Validation by schema id: each key or value must name a schema of the topic's subject. The payload itself is not read.
//!
//! Null passes, and a soft-deleted version counts. Nothing is allocated for a record that passes. Pure. Caller: `recode.rs`.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Instant;

use coreline_registry::Guid;
use coreline_schema::frame::{self, KEY_HEADER, SchemaId, VALUE_HEADER};
use coreline_wire::error_code::ErrorCode;
use coreline_wire::record::batch::ValidBatch;
use coreline_wire::record::iter::{Record, Records};
use coreline_wire::record::validate::{self, RecordsError};
use futures_util::future::LocalBoxFuture;

use super::first_batch::TRY_AGAIN;
use crate::config::TopicSettings;
use crate::metadata::schemas::SchemaImage;
use crate::partition::messages::Produced;

/// Waits briefly, and is true if the shard then has all schemas that were registered before that moment.
pub type CatchUpForAppend = Box<dyn Fn(Instant) -> LocalBoxFuture<'static, bool>>;

/// The error for an id that this node may not have heard of yet. No other check of records gives it.
pub(super) const UNSURE: ErrorCode = TRY_AGAIN;
/// Most records that a refusal names.
const FAULTS_MAX: usize = 100;
/// A thread keeps at most this much of the buffer for decompressed records.
const KEPT_BYTES_MAX: usize = 1 << 20;

thread_local! {
    static UNPACKED: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    static SUBJECT: RefCell<String> = const { RefCell::new(String::new()) };
}

/// What a topic validates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SchemaRules {
    key: Option<Strategy>,
    value: Option<Strategy>,
}

/// How a serializer names the subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Strategy {
    Topic,
    Record,
    TopicAndRecord,
}

impl SchemaRules {
    /// `None` if the topic validates nothing.
    pub fn of(settings: &TopicSettings) -> Option<SchemaRules> {
        let strategy = |class: &str| match class.rsplit('.').next() {
            Some("RecordNameStrategy") => Strategy::Record,
            Some("TopicRecordNameStrategy") => Strategy::TopicAndRecord,
            _ => Strategy::Topic,
        };
        let key = settings.confluent_key_schema_validation.then(|| strategy(&settings.confluent_key_subject_name_strategy));
        let value = settings.confluent_value_schema_validation.then(|| strategy(&settings.confluent_value_subject_name_strategy));
        key.or(value).map(|_| SchemaRules { key, value })
    }
}

/// The rules of a topic with the registry that they are checked against.
#[derive(Debug)]
pub struct SchemaCheck {
    /// The rules.
    pub rules: SchemaRules,
    /// The registry.
    pub image: Arc<SchemaImage>,
    /// Whether the image has every schema that was registered before the batch came.
    pub is_current: bool,
}

/// The key or the value of the records of one batch.
struct Side {
    name: &'static str,
    header: &'static str,
    strategy: Option<Strategy>,
    /// The schema of the last record that passed. Most batches have only one.
    passed: Option<SchemaId>,
}

/// Why a key or a value does not pass.
enum Fault {
    Unframed(&'static str),
    Foreign(SchemaId),
}

impl SchemaCheck {
    /// Checks a batch whose records are well-formed, and at most `unpacked_bytes_max` when decompressed.
    pub(super) fn check(&self, batch: &ValidBatch, topic: &str, unpacked_bytes_max: usize) -> Result<(), Produced> {
        UNPACKED.with_borrow_mut(|unpacked| {
            let records = validate::records(batch.header(), batch.bytes(), unpacked_bytes_max, unpacked);
            let checked = records.map_err(unreadable).and_then(|records| self.check_records(records, topic));
            unpacked.clear();
            unpacked.shrink_to(KEPT_BYTES_MAX);
            checked
        })
    }

    fn check_records(&self, records: Records<'_>, topic: &str) -> Result<(), Produced> {
        let mut keys = Side { name: "key", header: KEY_HEADER, strategy: self.rules.key, passed: None };
        let mut values = Side { name: "value", header: VALUE_HEADER, strategy: self.rules.value, passed: None };
        let mut record_errors = Vec::new();
        let mut is_certain = self.is_current;
        for (index, record) in (0..).zip(records) {
            let record = record.map_err(|error| unreadable(RecordsError::Malformed { index, error }))?;
            let (side, fault) = if let Some(fault) = self.fault(&mut keys, record.key, &record, topic) {
                (&keys, fault)
            } else if let Some(fault) = self.fault(&mut values, record.value, &record, topic) {
                (&values, fault)
            } else {
                continue;
            };
            // A batch that has such a record fails whatever the controller knows.
            if matches!(fault, Fault::Unframed(_)) && !is_certain {
                is_certain = true;
                record_errors.clear();
            }
            if self.is_current || !is_certain || matches!(fault, Fault::Unframed(_)) {
                record_errors.push((index, words(index, side, &fault, topic)));
            }
            if record_errors.len() == FAULTS_MAX {
                break;
            }
        }
        match record_errors.first() {
            None => Ok(()),
            Some((_, why)) if is_certain => {
                let message = Some(format!("The topic validates schemas. {why}"));
                Err(Produced { record_errors, ..Produced::failed(ErrorCode::InvalidRecord, message) })
            }
            Some((_, why)) => {
                Err(Produced::failed(UNSURE, Some(format!("{why}, as far as this node knows: it cannot reach the controller"))))
            }
        }
    }

    #[inline]
    fn fault(&self, side: &mut Side, data: Option<&[u8]>, record: &Record<'_>, topic: &str) -> Option<Fault> {
        let (strategy, data) = (side.strategy?, data?);
        let header = record.headers.iter().filter(|header| header.key == side.header.as_bytes()).last().and_then(|header| header.value);
        let named = match frame::split(data, header) {
            Ok(framed) => framed.id,
            Err(why) => return Some(Fault::Unframed(why)),
        };
        if side.passed == Some(named) {
            return None;
        }
        let belongs = |id| self.belongs(id, strategy, topic, side.name);
        let passes = match named {
            SchemaId::Id(id) => belongs(id),
            SchemaId::Guid(guid) => self.image.ids_of_guid(&Guid(guid)).any(belongs),
        };
        if !passes {
            return Some(Fault::Foreign(named));
        }
        side.passed = Some(named);
        None
    }

    fn belongs(&self, id: i32, strategy: Strategy, topic: &str, side: &str) -> bool {
        let of_topic = |suffix: &str| {
            SUBJECT.with_borrow_mut(|subject| {
                subject.clear();
                subject.extend([topic, "-", suffix]);
                self.image.holds(subject, id)
            })
        };
        let record_names = || self.image.schema(id).into_iter().flat_map(|stored| &stored.record_names);
        match strategy {
            Strategy::Topic => of_topic(side),
            Strategy::Record => record_names().any(|name| self.image.holds(name, id)),
            Strategy::TopicAndRecord => record_names().any(|name| of_topic(name)),
        }
    }
}

fn words(index: i32, side: &Side, fault: &Fault, topic: &str) -> String {
    let name = side.name;
    let schema = match fault {
        Fault::Unframed(why) => return format!("The {name} of record {index} names no schema: {why}"),
        Fault::Foreign(SchemaId::Id(id)) => id.to_string(),
        Fault::Foreign(SchemaId::Guid(guid)) => Guid(*guid).to_string(),
    };
    let subject = match side.strategy {
        Some(Strategy::Record) => "the subject of its record name".to_owned(),
        Some(Strategy::TopicAndRecord) => format!("the subject {topic}-NAME of its record name"),
        Some(Strategy::Topic) | None => format!("the subject {topic}-{name}"),
    };
    format!("The {name} of record {index} has the schema {schema}, which is not in {subject}")
}

fn unreadable(error: RecordsError) -> Produced {
    Produced::failed(error.error_code(), Some(error.to_string()))
}
