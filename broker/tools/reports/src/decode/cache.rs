//! `Cache`: the schemas that were looked up, and the lookups that have failed. Time is an argument. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coreline_schema::Schema;
use coreline_schema::frame::SchemaId;

use super::catalog::Unresolved;

/// An id keeps its meaning, but a user may lose the right to know it.
const FOUND_FOR: Duration = Duration::from_secs(60);
const FAILED_FOR: Duration = Duration::from_secs(5);
/// Beyond, the cache starts anew.
const BYTES_MAX: usize = 4 << 20;
/// What an entry counts beside its texts.
const ENTRY_BYTES: usize = 256;

pub(super) type Outcome = Result<Arc<Schema>, Unresolved>;

/// See the head of the file. Users do not share entries, because their rights differ.
#[derive(Debug, Default)]
pub struct Cache {
    entries: BTreeMap<(SchemaId, String), (Instant, Outcome)>,
    bytes: usize,
}

impl Cache {
    pub(super) fn get(&self, user: &str, id: SchemaId, now: Instant) -> Option<Outcome> {
        let (at, outcome) = self.entries.get(&(id, user.to_owned()))?;
        (now.duration_since(*at) < if outcome.is_ok() { FOUND_FOR } else { FAILED_FOR }).then(|| outcome.clone())
    }

    /// Returns the outcome to use: a schema that was known stays so while the registry does not answer.
    pub(super) fn put(&mut self, user: &str, id: SchemaId, outcome: Outcome, now: Instant) -> Outcome {
        let key = (id, user.to_owned());
        let before = self.entries.remove(&key).map(|(_, before)| before);
        self.bytes -= before.as_ref().map_or(0, size);
        let outcome = match (before, outcome) {
            (Some(Ok(known)), Err(Unresolved { is_passing: true, .. })) => Ok(known),
            (_, outcome) => outcome,
        };
        if self.bytes + size(&outcome) > BYTES_MAX {
            *self = Cache::default();
        }
        self.bytes += size(&outcome);
        self.entries.insert(key, (now, outcome.clone()));
        outcome
    }
}

fn size(outcome: &Outcome) -> usize {
    let texts = match outcome {
        Ok(schema) => schema.text.len() + schema.references.iter().map(|reference| reference.text.len()).sum::<usize>(),
        Err(unresolved) => unresolved.why.len(),
    };
    ENTRY_BYTES + texts
}

#[cfg(test)]
mod tests {
    use coreline_schema::Format;

    use super::*;

    #[test]
    fn entries_belong_to_one_user_expire_and_outlast_an_outage() {
        let (mut cache, now, id) = (Cache::default(), Instant::now(), SchemaId::Id(1));
        let found: Outcome = Ok(Arc::new(Schema::new(Format::Avro, "x".repeat(1 << 20))));
        cache.put("ann", id, found.clone(), now).unwrap();
        assert!(cache.get("ann", id, now + FAILED_FOR).is_some() && cache.get("bob", id, now).is_none());
        assert!(cache.get("ann", id, now + FOUND_FOR).is_none());
        assert!(cache.put("ann", id, Err(Unresolved { why: "down".into(), is_passing: true }), now).is_ok());
        assert!(cache.put("ann", id, Err(Unresolved::lasting("forbidden")), now).is_err());
        assert!(cache.get("ann", id, now).is_some() && cache.get("ann", id, now + FAILED_FOR).is_none());
        for number in 0..20 {
            cache.put("ann", SchemaId::Id(number), found.clone(), now).unwrap();
            assert!(cache.bytes <= BYTES_MAX && cache.entries.len() <= 4);
        }
    }
}
