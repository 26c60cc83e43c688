//! `Description`: the object `topics/TIER`, with what a restore cannot learn from a topic's packs: later changes, and their end.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::library::Library;
use crate::name::Id;
use crate::{Flaw, unless_outage};

/// The folder of the descriptions.
const TOPICS: &str = "topics";

/// A topic as the metadata had it. The object is its JSON, followed by a checksum.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    /// Its name, or the one that it had if it is deleted. Earlier releases have not written it.
    #[serde(default)]
    pub name: Option<String>,
    /// It is deleted, and can still be brought back.
    #[serde(default)]
    pub is_deleted: bool,
    /// Its number of partitions.
    pub partitions: i32,
    /// Its own settings, and the [defaults](Description::DEFAULTS) of its cluster.
    pub settings: Vec<(String, String)>,
    /// By the writer's clock.
    pub written_ms: i64,
    /// For each partition with packs, the offset after the newest one. It may lag by some seconds.
    #[serde(default)]
    pub ends: BTreeMap<i32, i64>,
}

impl Description {
    /// The settings of the brokers that decide what a tiered topic keeps.
    pub const DEFAULTS: [&str; 2] = ["log.retention.ms", "log.retention.bytes"];
}

impl Library {
    /// Writes or replaces the description of a tier's topic.
    pub fn describe(&self, tier: Id, description: &Description) -> Result<(), Flaw> {
        let mut bytes = serde_json::to_vec(description).expect("it has only texts and numbers");
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        self.objects.replace(&format!("{TOPICS}/{tier}"), &bytes).map_err(|error| self.outage("written", &error))
    }

    /// Removes it.
    pub fn remove_description(&self, tier: Id) -> Result<(), Flaw> {
        self.remove(&format!("{TOPICS}/{tier}"))
    }

    /// All descriptions, each with its damage if it has one.
    pub fn descriptions(&self) -> Result<BTreeMap<Id, Result<Description, Flaw>>, Flaw> {
        let mut all = BTreeMap::new();
        for (object, length) in self.list(TOPICS)? {
            let Some(tier) = object.rsplit('/').next().and_then(|name| name.parse().ok()) else { continue };
            let found = self.read(&object, 0, u32::try_from(length).unwrap_or(u32::MAX));
            let found = found.and_then(|bytes| decode(&bytes).ok_or_else(|| self.damage(&object, "is not the description of a topic")));
            all.insert(tier, unless_outage(found)?);
        }
        Ok(all)
    }
}

fn decode(bytes: &[u8]) -> Option<Description> {
    let (json, sum) = bytes.split_last_chunk()?;
    serde_json::from_slice(json).ok().filter(|_| crc32fast::hash(json) == u32::from_le_bytes(*sum))
}
