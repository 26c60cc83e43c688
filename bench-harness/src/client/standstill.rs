//! `Standstill`: a long time in which a load thread served no socket, and the waits that it can have caused. Pure.
//!
//! The records that were due meanwhile go out in a burst, and wait for answers as they would with a slow server. That wait is the load
//! generator's lateness, or a stopped load tester would blame the server.

/// Shorter pauses leave no backlog worth the name.
const LENGTH_MIN_NS: u64 = 20_000_000;

/// The one that counts at present.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Standstill {
    from_ns: u64,
    length_ns: u64,
}

impl Standstill {
    /// The thread should have gone on at `from_ns`, and did so at `to_ns`.
    pub(super) fn note(&mut self, from_ns: u64, to_ns: u64) {
        let length_ns = to_ns.saturating_sub(from_ns);
        if length_ns >= LENGTH_MIN_NS && (length_ns >= self.length_ns || from_ns >= self.caught_up_ns()) {
            *self = Standstill { from_ns, length_ns };
        }
    }

    /// The part of a wait that it can have caused.
    pub(super) fn part_of(&self, from_ns: u64, to_ns: u64) -> u64 {
        let wait_ns = to_ns.saturating_sub(from_ns.max(self.from_ns));
        if from_ns < self.caught_up_ns() { wait_ns.min(self.length_ns) } else { 0 }
    }

    /// A server with half of its capacity to spare has worked off the burst by then.
    fn caught_up_ns(&self) -> u64 {
        self.from_ns + 2 * self.length_ns
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    #[test]
    fn it_accounts_for_the_waits_in_it_and_in_the_burst_after_it() {
        let mut standstill = Standstill::default();
        standstill.note(100 * MS, 110 * MS);
        assert_eq!(standstill.part_of(100 * MS, 200 * MS), 0, "too short");
        standstill.note(1_000 * MS, 1_500 * MS);
        standstill.note(1_600 * MS, 1_630 * MS);
        let waits = [(500, 900), (900, 1_100), (1_200, 1_550), (1_600, 1_650), (1_000, 9_000), (2_000, 9_000)];
        assert_eq!(waits.map(|(from, to)| standstill.part_of(from * MS, to * MS) / MS), [0, 100, 350, 50, 500, 0]);
        standstill.note(3_000 * MS, 3_030 * MS);
        assert_eq!(standstill.part_of(3_000 * MS, 3_100 * MS), 30 * MS);
    }
}
