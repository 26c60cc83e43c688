//! `Skips`: counts the batches of a partition that were committed without a follower, and those of them that it has stored late. Pure.

use coreline_wire::ids::{BrokerId, Offset};

/// See the head of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Skips {
    /// `CommitRule::late_us`.
    pub(super) late_us: u64,
    followers: Vec<(SkipReport, Option<Debt>)>,
}

/// The counts of one follower, in batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SkipReport {
    pub(crate) follower: BrokerId,
    /// Committed while it was in the ISR.
    pub(crate) batches: u64,
    /// Those that it did not have then.
    pub(crate) skipped: u64,
    /// Those of the skipped ones that it has stored late, or still lacks.
    pub(crate) late: u64,
}

/// The oldest committed append that a follower lacks. The batches that are skipped meanwhile share its fate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Debt {
    end: Offset,
    since_us: u64,
    batches: u64,
}

impl Skips {
    /// Notes a commit. If the follower `lacks` it, that is its end and the time of its append.
    pub(super) fn committed(&mut self, follower: BrokerId, batches: u64, lacks: Option<(Offset, u64)>) {
        let at = self.followers.iter().position(|(counts, _)| counts.follower == follower).unwrap_or_else(|| {
            self.followers.push((SkipReport { follower, batches: 0, skipped: 0, late: 0 }, None));
            self.followers.len() - 1
        });
        let (counts, debt) = &mut self.followers[at];
        counts.batches += batches;
        if let Some((end, since_us)) = lacks {
            counts.skipped += batches;
            debt.get_or_insert(Debt { end, since_us, batches: 0 }).batches += batches;
        }
    }

    pub(super) fn stored(&mut self, follower: BrokerId, ack_end: Offset, now_us: u64) {
        if let Some((counts, debt)) = self.followers.iter_mut().find(|(counts, _)| counts.follower == follower)
            && let Some(paid) = debt.take_if(|debt| debt.end <= ack_end)
            && now_us > paid.since_us + self.late_us
        {
            counts.late += paid.batches;
        }
    }

    /// Hands over the counts, and begins them anew.
    pub(super) fn report(&mut self, now_us: u64, mut take: impl FnMut(SkipReport)) {
        for (counts, debt) in &mut self.followers {
            let overdue = debt.as_mut().filter(|debt| now_us > debt.since_us + self.late_us);
            counts.late += overdue.map_or(0, |debt| std::mem::take(&mut debt.batches));
            take(std::mem::replace(counts, SkipReport { batches: 0, skipped: 0, late: 0, ..*counts }));
        }
    }
}
