//! `Backlog`: tells uploads that fall behind from those that work off a burst, or the records of a topic that was just tiered. Pure.

use coreline_tier::pack::PACK_BYTES;

/// Uploads fall behind when the due bytes have not shrunk for so many samples, and have grown by more than so many bytes.
const SAMPLES: u32 = 5;
const GROWTH_BYTES: u64 = 2 * PACK_BYTES as u64;

/// The samples of one shard's bytes that are due for upload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    last: u64,
    /// The bytes at the first of the samples that have risen, and their number.
    from: u64,
    rises: u32,
}

impl Backlog {
    /// After one more sample. Each commit takes a pack away at once, so a smaller fall ends no rise.
    #[must_use]
    pub fn with(self, bytes: u64) -> Backlog {
        match self.rises {
            _ if bytes + u64::from(PACK_BYTES) < self.last || bytes <= self.from => Backlog { last: bytes, from: bytes, rises: 0 },
            0 => Backlog { last: bytes, from: bytes, rises: 1 },
            rises => Backlog { last: bytes.max(self.last), from: self.from, rises: rises.saturating_add(1) },
        }
    }

    /// The sentence for health, if uploads fall behind.
    pub fn trouble(self) -> Option<String> {
        let next = "check the speed of remote storage, remote.log.storage.uploads.max and remote.log.manager.copy.max.bytes.per.second";
        (self.rises >= SAMPLES && self.last > self.from + GROWTH_BYTES).then(|| format!("uploads fall behind the producers; {next}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_backlog_that_keeps_growing_is_a_trouble() {
        let is_trouble = |mebibytes: &[u64]| mebibytes.iter().fold(Backlog::default(), |all, one| all.with(one << 20)).trouble().is_some();
        assert!(is_trouble(&[0, 50, 100, 90, 150, 200]));
        assert!(!is_trouble(&[0, 50, 100, 150]), "a burst");
        assert!(!is_trouble(&[0, 9_000, 8_990, 8_980, 8_970, 8_960, 8_950]), "a topic that was just tiered");
        assert!(!is_trouble(&[0, 10, 20, 30, 40, 50, 60]), "less than two packs");
        assert!(!is_trouble(&[0, 50, 100, 90, 150, 200, 160]), "it catches up");
    }
}
