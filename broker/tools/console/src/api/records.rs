//! The body of a produce request. An unknown member is refused, because a misspelt `value` would become a tombstone. Pure.

use std::borrow::Cow;

use coreline_reports::coding::from_base64;
use coreline_schema::json::Raw;

use super::answer::{Refusal, shown};
use super::limits::ITEMS_MAX;
use super::raw::body_members;

#[derive(Default)]
pub(super) struct Posted<'a> {
    pub(super) keys: Column<'a>,
    pub(super) values: Column<'a>,
    /// What else each record has.
    pub(super) envelopes: Vec<Envelope>,
}

/// The keys of all records, or their values, with the schema that the request names for them.
#[derive(Default)]
pub(super) struct Column<'a> {
    /// `None` is null.
    pub(super) cells: Vec<Option<Raw<'a>>>,
    pub(super) schema: Option<Cow<'a, str>>,
    pub(super) schema_id: Option<i32>,
    /// The name of a Protobuf message other than the first.
    pub(super) message: Option<Cow<'a, str>>,
}

#[derive(Default)]
pub(super) struct Envelope {
    pub(super) partition: Option<i32>,
    pub(super) timestamp: Option<i64>,
    pub(super) headers: Vec<(String, Option<Vec<u8>>)>,
}

impl<'a> Posted<'a> {
    pub(super) fn parse(body: &'a [u8]) -> Result<Posted<'a>, Refusal> {
        let mut posted = Posted::default();
        for (name, value) in body_members(body)? {
            match name.split_once('_') {
                None if name == "records" => posted.add_all(value)?,
                Some(("key", property)) => posted.keys.set(&name, property, value)?,
                Some(("value", property)) => posted.values.set(&name, property, value)?,
                _ => return Err(unknown(&name)),
            }
        }
        if posted.envelopes.is_empty() {
            return Err(Refusal::new(422, "The body needs at least one record, as in {\"records\": [{\"value\": ...}]}."));
        }
        Ok(posted)
    }

    fn add_all(&mut self, list: Raw<'a>) -> Result<(), Refusal> {
        let mut headers = 0;
        for (at, record) in list.elements().ok_or_else(|| wrong("records", "a list"))?.enumerate() {
            headers += self.add(record).map_err(|refusal| refusal.at(&format!("records[{at}]")))?;
            if self.envelopes.len().max(headers) > ITEMS_MAX {
                return Err(Refusal::new(413, format!("A request may have at most {ITEMS_MAX} records, and as many headers.")));
            }
        }
        Ok(())
    }

    /// Returns the number of its headers.
    fn add(&mut self, record: Raw<'a>) -> Result<usize, Refusal> {
        let (mut key, mut value, mut envelope) = (None, None, Envelope::default());
        let members = record.members().ok_or_else(|| Refusal::new(422, "A record must be an object, as in {\"value\": ...}."))?;
        for (name, member) in members {
            let given = Some(member).filter(|member| !member.is_null());
            match (&*name, given) {
                ("key", _) => key = given,
                ("value", _) => value = given,
                ("partition" | "timestamp" | "headers", None) => {}
                ("partition", _) => envelope.partition = Some(member.number().ok_or_else(|| wrong(&name, "a whole number"))?),
                ("timestamp", _) => {
                    let time = member.number().filter(|time| *time >= 0);
                    envelope.timestamp = Some(time.ok_or_else(|| wrong(&name, "milliseconds since 1970"))?);
                }
                ("headers", _) => {
                    let all = member.elements().and_then(|all| all.take(ITEMS_MAX + 1).map(header).collect());
                    envelope.headers = all.ok_or_else(|| wrong(&name, "a list of objects with a name, and a value in base64"))?;
                }
                _ => return Err(unknown(&name)),
            }
        }
        let headers = envelope.headers.len();
        self.keys.cells.push(key);
        self.values.cells.push(value);
        self.envelopes.push(envelope);
        Ok(headers)
    }
}

impl<'a> Column<'a> {
    fn set(&mut self, name: &str, property: &str, value: Raw<'a>) -> Result<(), Refusal> {
        match property {
            // A schema that is JSON may also stand there as it is.
            "schema" => self.schema = Some(value.string().unwrap_or(Cow::Borrowed(value.text()))),
            "schema_id" => self.schema_id = Some(value.number().ok_or_else(|| wrong(name, "a whole number"))?),
            "message" => self.message = Some(value.string().ok_or_else(|| wrong(name, "a string"))?),
            _ => return Err(unknown(name)),
        }
        Ok(())
    }
}

fn header(header: Raw<'_>) -> Option<(String, Option<Vec<u8>>)> {
    let (mut name, mut value) = (None, None);
    for (member, given) in header.members()? {
        match &*member {
            "name" | "key" => name = Some(given.string()?.into_owned()),
            "value" if given.is_null() => {}
            "value" => value = Some(from_base64(given.string()?.as_bytes())?),
            _ => return None,
        }
    }
    Some((name?, value))
}

fn wrong(name: &str, what: &str) -> Refusal {
    Refusal::new(422, format!("The field {name} must be {what}."))
}

fn unknown(name: &str) -> Refusal {
    Refusal::new(422, format!("Unrecognized field: {}", shown(name)))
}
