//! Validation by schema id: each key or value must name a schema of the topic's subject. The payload itself is not read.
//!
//! Null passes, and a soft-deleted version counts. It watches the walk that validates the records, and allocates nothing for
//! a record that passes. Pure. Caller: `recode.rs`.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Instant;

use coreline_registry::Guid;
use coreline_schema::frame::{self, KEY_HEADER, SchemaId, VALUE_HEADER};
use coreline_wire::error_code::ErrorCode;
use coreline_wire::record::validate::{FRONT_BYTES, Field, Watcher};
use futures_util::future::LocalBoxFuture;

use crate::config::TopicSettings;
use crate::metadata::schemas::SchemaImage;
use crate::partition::messages::Produced;
use crate::partition::transaction::first_batch::TRY_AGAIN;

/// Waits briefly, and is true if the shard then has all schemas that were registered before that moment.
pub type CatchUpForAppend = Box<dyn Fn(Instant) -> LocalBoxFuture<'static, bool>>;

/// The error for an id that this node may not have heard of yet. No other check of records gives it.
pub(in crate::partition) const UNSURE: ErrorCode = TRY_AGAIN;
/// Most records that a refusal names.
const FAULTS_MAX: usize = 100;
/// The magic byte and an id.
const PREFIX_BYTES: usize = 5;
const _: () = assert!(FRONT_BYTES > VALUE_HEADER.len() && FRONT_BYTES > size_of::<Guid>(), "a longer name differs, and a GUID is whole");

thread_local! {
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

/// The check of one batch.
pub(in crate::partition) struct SchemaWalk<'a> {
    check: &'a SchemaCheck,
    topic: &'a str,
    /// Keys, then values.
    sides: [Side; 2],
    /// The side whose schema the next header value names.
    header_of: Option<usize>,
    /// False while the present record has only nulls and prefixes that have passed before, as nearly all have.
    needs_look: bool,
    /// Whether the faults hold whatever the controller knows.
    is_certain: bool,
    record_errors: Vec<(i32, String)>,
}

/// The keys or the values of a batch.
struct Side {
    name: &'static str,
    header: &'static str,
    strategy: Option<Strategy>,
    /// The schema of the last record that passed. Most batches have only one.
    passed: Option<SchemaId>,
    /// The last id that passed, as a prefix.
    passed_prefix: Option<[u8; PREFIX_BYTES]>,
    /// Of the present record.
    data: Data,
    /// What the present record's last header of that name says.
    in_header: Option<Named>,
}

/// A schema, or why some bytes name none.
type Named = Result<SchemaId, &'static str>;

/// How a key or a value begins.
#[derive(Clone, Copy)]
enum Data {
    Null,
    Passed,
    Other(Named),
}

/// Why a key or a value does not pass.
enum Fault {
    Unframed(&'static str),
    Foreign(SchemaId),
}

impl Watcher for SchemaWalk<'_> {
    #[inline(always)]
    fn field(&mut self, field: Field, front: Option<&[u8]>) {
        match field {
            Field::Key => self.needs_look |= self.sides[0].begins(front),
            Field::Value => self.needs_look |= self.sides[1].begins(front),
            Field::HeaderName => {
                self.header_of = self.sides.iter().position(|side| side.strategy.is_some() && front == Some(side.header.as_bytes()));
            }
            Field::HeaderValue => {
                if let Some(side) = self.header_of {
                    self.sides[side].in_header = front.map(|header| frame::split(&[], Some(header)).map(|framed| framed.id));
                    self.needs_look = true;
                }
            }
        }
    }

    #[inline(always)]
    fn record_ends(&mut self, index: i32) {
        if self.needs_look {
            self.look(index);
        }
    }
}

impl SchemaWalk<'_> {
    /// The verdict, after all records.
    pub(in crate::partition) fn finish(self) -> Result<(), Produced> {
        match self.record_errors.first() {
            None => Ok(()),
            Some((_, why)) if self.is_certain => {
                let message = Some(format!("The topic validates schemas. {why}"));
                Err(Produced { record_errors: self.record_errors, ..Produced::failed(ErrorCode::InvalidRecord, message) })
            }
            Some((_, why)) => {
                Err(Produced::failed(UNSURE, Some(format!("{why}, as far as this node knows: it cannot reach the controller"))))
            }
        }
    }

    #[inline(never)]
    fn look(&mut self, index: i32) {
        self.needs_look = false;
        // Both are asked, so that neither keeps its header for the next record.
        let [key, value] = self.sides.each_mut().map(|side| self.check.fault(side, self.topic));
        let (side, fault) = match (key, value) {
            (Some(fault), _) => (&self.sides[0], fault),
            (None, Some(fault)) => (&self.sides[1], fault),
            (None, None) => return,
        };
        let is_unframed = matches!(fault, Fault::Unframed(_));
        // A batch that has such a record fails whatever the controller knows.
        if is_unframed && !self.is_certain {
            self.is_certain = true;
            self.record_errors.clear();
        }
        if (self.check.is_current || !self.is_certain || is_unframed) && self.record_errors.len() < FAULTS_MAX {
            self.record_errors.push((index, words(index, side, &fault, self.topic)));
        }
    }
}

impl Side {
    fn new(name: &'static str, header: &'static str, strategy: Option<Strategy>) -> Side {
        Side { name, header, strategy, passed: None, passed_prefix: None, data: Data::Null, in_header: None }
    }

    /// Notes how the next key or value begins. True if that needs a look.
    #[inline(always)]
    fn begins(&mut self, front: Option<&[u8]>) -> bool {
        self.data = match (self.strategy, front) {
            (None, _) => return false,
            (_, None) => Data::Null,
            (_, Some(front)) if self.passed_prefix.is_some_and(|prefix| front.first_chunk() == Some(&prefix)) => Data::Passed,
            (_, Some(front)) => Data::Other(frame::split(front, None).map(|framed| framed.id)),
        };
        matches!(self.data, Data::Other(_))
    }
}

impl SchemaCheck {
    /// Begins the check of a batch.
    pub(in crate::partition) fn walk<'a>(&'a self, topic: &'a str) -> SchemaWalk<'a> {
        SchemaWalk {
            check: self,
            topic,
            sides: [Side::new("key", KEY_HEADER, self.rules.key), Side::new("value", VALUE_HEADER, self.rules.value)],
            header_of: None,
            needs_look: false,
            is_certain: self.is_current,
            record_errors: Vec::new(),
        }
    }

    fn fault(&self, side: &mut Side, topic: &str) -> Option<Fault> {
        let named = match (side.data, side.in_header.take()) {
            (Data::Null, _) | (Data::Passed, None) => return None,
            (_, Some(named)) | (Data::Other(named), None) => named,
        };
        let named = match named {
            Ok(named) if side.passed == Some(named) => return None,
            Ok(named) => named,
            Err(why) => return Some(Fault::Unframed(why)),
        };
        let strategy = side.strategy?;
        let belongs = |id| self.belongs(id, strategy, topic, side.name);
        let passes = match named {
            SchemaId::Id(id) => belongs(id),
            SchemaId::Guid(guid) => self.image.ids_of_guid(&Guid(guid)).any(belongs),
        };
        if !passes {
            return Some(Fault::Foreign(named));
        }
        side.passed = Some(named);
        if let SchemaId::Id(id) = named {
            side.passed_prefix = Some(frame::prefix(id));
        }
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

#[cfg(test)]
mod tests {
    use coreline_registry::{Schema, SchemaType};
    use coreline_wire::record::validate::{RecordRules, validate_watched};
    use coreline_wire::record::{BatchBuilder, Compression, Origin, RawBatch, Unpacker};

    use super::*;
    use crate::metadata::schemas::{SchemaRecord, StoredSchema, VersionEntry};

    const GUID: [u8; 16] = [9; 16];

    /// The records that a batch is refused for, if the subject `t-value` has only the id 1.
    fn refused(batch: BatchBuilder) -> Vec<i32> {
        let schema = Arc::new(StoredSchema { guid: Guid(GUID), ..StoredSchema::unparsed(Schema::new(SchemaType::Avro, "")) });
        let entry = VersionEntry { id: 1, is_deleted: false, registered_ms: 0 };
        let mut image = SchemaImage::default();
        image.replay(&SchemaRecord::Schema { id: 1, schema });
        image.replay(&SchemaRecord::Version { subject: "t-value".to_owned(), number: 1, entry });
        let check = SchemaCheck { rules: SchemaRules { key: None, value: Some(Strategy::Topic) }, image: image.into(), is_current: true };
        let batch = RawBatch::new(batch.build().unwrap()).validate(Origin::Client { zstd_allowed: true }).unwrap();
        let rules = RecordRules { unpacked_bytes_max: 1 << 24, offsets_in_order: true, keys_required: false, timestamps: None };
        let mut walk = check.walk("t");
        validate_watched(&batch, &rules, i32::MAX, &mut Unpacker::default(), &mut walk).unwrap();
        walk.finish().err().iter().flat_map(|refusal| &refusal.record_errors).map(|(index, _)| *index).collect()
    }

    #[test]
    fn the_last_header_wins_over_a_prefix_and_counts_for_its_record_only() {
        let (own, foreign) = (&frame::prefix(1)[..], &frame::prefix(2)[..]);
        let longer_name = format!("{VALUE_HEADER}{}", "x".repeat(FRONT_BYTES));
        let mut batch = BatchBuilder::new();
        batch.push(0, Some(b"any key"), Some(own), &[(KEY_HEADER, Some(foreign))]);
        batch.push(0, None, Some(own), &[(VALUE_HEADER, Some(foreign))]);
        batch.push(0, None, Some(own), &[(&longer_name, Some(foreign))]);
        batch.push(0, None, Some(foreign), &[(VALUE_HEADER, Some(foreign)), (VALUE_HEADER, Some(own)), ("other", Some(foreign))]);
        batch.push(0, None, Some(foreign), &[]);
        batch.push(0, None, Some(foreign), &[(VALUE_HEADER, Some(own)), (VALUE_HEADER, None)]);
        batch.push(0, None, None, &[(VALUE_HEADER, Some(foreign))]);
        batch.push(0, None, Some(&own[..4]), &[]);
        batch.push(0, None, Some(own), &[]);
        assert_eq!(refused(batch), [1, 4, 5, 7]);
    }

    #[test]
    fn an_id_is_read_across_the_pieces_of_a_compressed_batch() {
        let (own, foreign, guid) = (frame::prefix(1), frame::prefix(257), [&[1][..], &GUID].concat());
        for codec in Compression::ALL {
            let mut batch = BatchBuilder::new().compression(codec, None);
            for index in 0..20_000 {
                match index {
                    19_998 => batch.push(0, None, Some(&foreign), &[]),
                    _ if index % 2 == 0 => batch.push(0, None, Some(&own), &[]),
                    _ => batch.push(0, None, Some(b""), &[(VALUE_HEADER, Some(&guid))]),
                }
            }
            assert_eq!(refused(batch), [19_998], "{codec}");
        }
    }
}
