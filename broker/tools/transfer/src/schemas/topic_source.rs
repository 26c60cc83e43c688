//! Reads a registry from the `_schemas` topic of Confluent's registry, Karapace or Redpanda, by replaying its records.
//!
//! Keys are compared as JSON. Their bytes differ between releases and vendors, so compaction may have left several records for one key.

use std::collections::{BTreeMap, BTreeSet};

use coreline_client::Cluster;
use coreline_client::metadata::Topics;
use coreline_client::offsets::{EARLIEST, LATEST};
use coreline_client::peek::Peek;
use coreline_client::records::Fetched;
use coreline_registry::{SchemaId, SubjectVersion, VersionKey};
use coreline_reports::failure::Failure;
use coreline_reports::schema::contents::{self, Contents, Problem};
use serde_json::Value;

/// Replays the topic in which another registry stores its schemas.
pub fn read(cluster: &mut Cluster, topic: &str) -> Result<Contents, Failure> {
    let metadata = cluster.retry(|cluster| cluster.metadata(Topics::Named(&[topic.to_owned()])))?;
    let count = metadata.topic(topic).map_or(0, |found| found.partitions.len() as i32);
    if count == 0 {
        return Err(Failure::Failed(format!("there is no topic '{topic}'; --from-brokers names another cluster")));
    }
    let partitions = Vec::from_iter((0..count).map(|index| (topic.to_owned(), index)));
    let starts = cluster.offsets_at(&partitions, EARLIEST, false)?;
    let ends = cluster.offsets_at(&partitions, LATEST, true)?;
    let mut replay = Replay::default();
    for (partition, end) in &ends {
        let mut next = starts.get(partition).map_or(0, |start| start.offset);
        if partition.1 > 0 {
            if next < end.offset {
                replay.refuse(format!("partition:{}", partition.1), "it has records, but registries read only partition 0".into());
            }
            continue;
        }
        while next < end.offset {
            let mut each = |record: &Fetched<'_>| {
                replay.apply(record.offset, record.key, record.value);
                true
            };
            let peeked = cluster.peek(partition, &Peek { offsets: next..end.offset, bytes: 4 << 20, committed: true }, &mut each)?;
            if peeked.is_short || peeked.next <= next {
                return Err(Failure::Failed(format!("the leader of '{topic}' returns nothing at offset {next}; run the command again")));
            }
            if let Some(skipped) = peeked.skipped {
                replay.refuse(record_name(skipped.start), "its batch is too large to decompress".into());
            }
            next = peeked.next;
        }
    }
    Ok(replay.finish())
}

#[derive(Default)]
struct Replay {
    /// With the offset of the record.
    versions: BTreeMap<VersionKey, (i64, SubjectVersion)>,
    /// Versions in whose place a later record has put another id, without a tombstone in between.
    overwritten: Vec<(i64, SubjectVersion)>,
    /// The last CONFIG and the last MODE of each subject.
    settings: BTreeMap<Option<String>, [Value; 2]>,
    highest_id: SchemaId,
    problems: Vec<Problem>,
}

impl Replay {
    fn apply(&mut self, offset: i64, key: Option<&[u8]>, value: Option<&[u8]>) {
        if let Err(why) = self.try_apply(offset, key, value) {
            self.refuse(record_name(offset), why);
        }
    }

    fn try_apply(&mut self, offset: i64, key: Option<&[u8]>, value: Option<&[u8]>) -> Result<(), String> {
        let key: Value = serde_json::from_slice(key.unwrap_or_default()).map_err(|error| format!("its key is not JSON: {error}"))?;
        let kind = key["keytype"].as_str().ok_or("its key has no keytype")?;
        if matches!(kind, "NOOP" | "CONTEXT") {
            return Ok(());
        }
        let value = value.filter(|bytes| !bytes.is_empty()).map(serde_json::from_slice::<Value>).transpose();
        let value = value.map_err(|error| format!("its value is not JSON: {error}"))?.unwrap_or_default();
        if let Some(expected) = key["seq"].as_i64().filter(|expected| *expected != offset && !value.is_null()) {
            return Err(format!(
                "it was meant for offset {expected}, so Redpanda has ignored it, unless this topic is a copy with other offsets"
            ));
        }
        let subject = key["subject"].as_str().map(str::to_owned);
        match kind {
            "SCHEMA" if value.is_null() => {
                self.versions.remove(&VersionKey { subject: subject.unwrap_or_default(), version: contents::number(&key, "version")? });
            }
            "SCHEMA" => {
                // Records may carry the id even if the rest is unreadable.
                self.highest_id = self.highest_id.max(contents::number(&value, "id")?);
                let version = contents::version(&value)?;
                let id = version.id;
                self.overwritten.extend(self.versions.insert(version.key(), (offset, version)).filter(|(_, earlier)| earlier.id != id));
            }
            "CONFIG" => self.settings.entry(subject).or_default()[0] = value,
            "MODE" => self.settings.entry(subject).or_default()[1] = value,
            "DELETE_SUBJECT" | "CLEAR_SUBJECT" if value.is_null() => {}
            "DELETE_SUBJECT" => {
                let subject = subject.unwrap_or_default();
                let last = VersionKey { subject: subject.clone(), version: contents::number(&value, "version")?.max(0) };
                self.versions.range_mut(VersionKey { subject, version: 0 }..=last).for_each(|(_, (_, version))| version.is_deleted = true);
            }
            "CLEAR_SUBJECT" => {
                self.versions.retain(|key, (_, version)| !version.is_deleted || subject.as_ref().is_some_and(|one| *one != key.subject))
            }
            _ => return Err(format!("the keytype {kind} is unknown")),
        }
        Ok(())
    }

    fn refuse(&mut self, name: String, why: String) {
        self.problems.push(Problem { name, why });
    }

    fn finish(mut self) -> Contents {
        let ids: BTreeSet<SchemaId> = self.versions.values().map(|(_, version)| version.id).collect();
        for (offset, lost) in std::mem::take(&mut self.overwritten).into_iter().filter(|(_, lost)| !ids.contains(&lost.id)) {
            let why =
                format!("a later record has replaced version {} of '{}', so no version has id {}", lost.version, lost.subject, lost.id);
            self.refuse(record_name(offset), why);
        }
        let versions = self.versions.into_values().map(|(_, version)| version).collect();
        let mut contents = Contents { versions, settings: Vec::new(), highest_id: self.highest_id, problems: self.problems };
        for (subject, [config, mode]) in &self.settings {
            contents.add_settings(subject.as_deref(), config, mode);
        }
        contents
    }
}

fn record_name(offset: i64) -> String {
    format!("offset:{offset}")
}

#[cfg(test)]
mod tests {
    use coreline_registry::Compatibility;
    use serde_json::json;

    use super::*;

    fn replayed(records: &[(&str, Value)]) -> Contents {
        let mut replay = Replay::default();
        for (offset, (key, value)) in (0..).zip(records) {
            let bytes = Some(value.to_string()).filter(|_| !value.is_null());
            replay.apply(offset, Some(key.replace('\'', "\"").as_bytes()), bytes.as_deref().map(str::as_bytes));
        }
        replay.finish()
    }

    fn schema(version: i32, id: i32) -> Value {
        json!({ "subject": "s", "version": version, "id": id, "schema": "\"int\"", "deleted": false })
    }

    #[test]
    fn a_tombstone_with_another_spelling_of_the_key_deletes() {
        let contents = replayed(&[
            ("{'keytype':'SCHEMA','subject':'s','version':1,'magic':1}", schema(1, 9)),
            ("{'keytype':'SCHEMA','subject':'s','version':2,'magic':1}", schema(2, 4)),
            ("{'keytype':'DELETE_SUBJECT','subject':'s','magic':0}", json!({ "subject": "s", "version": 2 })),
            ("{'subject':'s', 'version':1, 'magic':0, 'keytype':'SCHEMA'}", Value::Null),
            ("{'keytype':'SCHEMA','subject':'s','version':3,'magic':1}", schema(3, 5)),
            ("{'keytype':'CONFIG','subject':null}", json!({ "compatibilityLevel": "FULL" })),
            ("{'keytype':'CONFIG','subject':'s'}", json!({ "compatibilityLevel": "NONE" })),
            ("{'subject':'s','keytype':'CONFIG'}", Value::Null),
            ("{'keytype':'NOOP'}", Value::Null),
        ]);
        assert_eq!(Vec::from_iter(contents.versions.iter().map(|one| (one.version, one.is_deleted))), [(2, true), (3, false)]);
        assert_eq!(Vec::from_iter(contents.settings.iter().map(|one| one.config.compatibility)), [Some(Compatibility::Full)]);
        assert_eq!((contents.highest_id, contents.problems), (9, Vec::new()));
    }

    #[test]
    fn records_that_cannot_be_used_are_named_by_offset() {
        let contents = replayed(&[
            ("garbage", schema(1, 1)),
            ("{'keytype':'SCHEMA','subject':'s','version':1,'seq':1}", schema(1, 2)),
            ("{'keytype':'SCHEMA','subject':'s','version':1,'seq':1}", schema(1, 3)),
            ("{'keytype':'SCHEMA','subject':'s','version':1}", schema(1, 4)),
            ("{'keytype':'SCHEMA','subject':'s','version':2}", json!({ "id": 7 })),
        ]);
        assert_eq!(Vec::from_iter(contents.problems.iter().map(|one| &one.name)), ["offset:0", "offset:2", "offset:4", "offset:1"]);
        assert_eq!((contents.versions.len(), contents.versions[0].id, contents.highest_id), (1, 4, 7));
    }
}
