//! `Waiting`: copies of records of one topic, which outlive their fetch to be decoded together.

use crate::client::produce::NewRecord;
use crate::client::records::Fetched;
use crate::embed::copied;

/// See the head of the file.
#[derive(Default)]
pub struct Waiting {
    topic: String,
    /// Each without its bytes, and those bytes.
    records: Vec<(Fetched<'static>, NewRecord)>,
    bytes: usize,
}

impl Waiting {
    /// Whether the record may join the others.
    pub fn suits(&self, record: &Fetched<'_>) -> bool {
        self.is_empty() || self.topic == record.topic
    }

    /// Adds a record that suits.
    pub fn add(&mut self, record: &Fetched<'_>) {
        debug_assert!(self.suits(record));
        record.topic.clone_into(&mut self.topic);
        self.bytes += record.size_bytes() + record.headers.len() * size_of::<(String, Option<Vec<u8>>)>();
        self.records.push((Fetched { topic: "", key: None, value: None, headers: Vec::new(), ..*record }, copied(record)));
    }

    /// Whether it has no record.
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Whether it has so many records, or so many bytes.
    pub fn has_reached(&self, (records, bytes): (usize, usize)) -> bool {
        self.records.len() >= records || self.bytes >= bytes
    }

    /// The records, in order.
    pub fn fetched<'a>(&'a self) -> Vec<Fetched<'a>> {
        let fetched = |(numbers, NewRecord { key, value, headers, .. }): &'a (Fetched<'static>, NewRecord)| Fetched {
            topic: &self.topic,
            key: key.as_deref(),
            value: value.as_deref(),
            headers: headers.iter().map(|(name, value)| (name.into(), value.as_deref())).collect(),
            ..*numbers
        };
        self.records.iter().map(fetched).collect()
    }
}
