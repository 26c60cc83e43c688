//! `FollowerWait`: for how long a leader's high watermark has waited for followers alone, and for which of them. Pure.
//!
//! It is a clock that runs while the leader's own disk is ahead of the high watermark. A produce request reads it before and after its
//! wait, so it needs no wake-up of its own when the disk is done.

use coreline_wire::ids::BrokerId;

/// A long wait is blamed until the requests that it has released have surely run.
const BLAMED_US_MAX: u64 = 100_000;

/// See the head of the file.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::partition) struct FollowerWait {
    ended_us: u64,
    /// The follower that is furthest behind, and since when the high watermark stands.
    running: Option<(BrokerId, u64)>,
    /// The follower of the longest recent wait, and until when no shorter wait replaces it.
    blamed: Option<(BrokerId, u64)>,
}

impl FollowerWait {
    pub(in crate::partition) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Notes whom the high watermark waits for now. A wait belongs to the follower that ends it.
    #[must_use]
    pub(in crate::partition) fn after(mut self, awaited: Option<BrokerId>, has_moved: bool, now_us: u64) -> FollowerWait {
        if let Some((follower, since_us)) = self.running.take_if(|_| has_moved || awaited.is_none()) {
            let waited_us = now_us.saturating_sub(since_us);
            self.ended_us += waited_us;
            let until_us = now_us + waited_us.min(BLAMED_US_MAX);
            self.blamed = self.blamed.filter(|(_, earlier_us)| *earlier_us > until_us).or(Some((follower, until_us)));
        }
        self.running = awaited.map(|follower| (follower, self.running.map_or(now_us, |(_, since_us)| since_us)));
        self
    }

    /// All the time so far, and the follower to blame lately.
    pub(in crate::partition) fn read(self, now_us: u64) -> (u64, Option<BrokerId>) {
        let ended = self.after(None, false, now_us);
        (ended.ended_us, ended.blamed.map(|(follower, _)| follower))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_follower_to_answer_is_blamed_until_its_requests_have_run() {
        let [quick, slow] = [2, 3].map(|id| Some(BrokerId::new(id)));
        let wait = FollowerWait::default().after(quick, false, 1_000).after(slow, false, 1_100);
        assert_eq!(wait.read(5_000), (4_000, slow), "a request that times out");
        let wait = wait.after(quick, true, 9_000).after(None, true, 9_100);
        assert_eq!(wait.read(9_200), (8_100, slow));
        assert_eq!(wait.after(quick, false, 20_000).after(None, true, 20_100).read(30_000), (8_200, quick));
    }
}
