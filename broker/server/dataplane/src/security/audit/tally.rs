//! Sums up events of one kind: the first is written at once, and the number of the others at the end of the minute.
//!
//! Events are of one kind only if all fields of their lines are equal.
//! Each thread has a tally of its own, so its lock meets only the writer's, once a minute. A repeated event allocates nothing.

use std::hash::{BuildHasher, Hash};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use hashbrown::HashMap;

use super::line::Line;
use super::writer;

/// Most kinds of one class that a thread tells apart in a minute. Further events are only counted.
const KINDS_MAX: usize = 256;
/// Most kinds of failures from one address, so that a stranger who tries names cannot crowd out other addresses.
const FAILURES_OF_ADDRESS_MAX: usize = 16;

/// Classes have their own limit, so that strangers cannot crowd out the refusals of users.
#[derive(Clone, Copy)]
pub(super) enum Class {
    Failure,
    Refusal,
}

#[derive(Default)]
struct Tally {
    /// By the hash of the kind: the first event, and the number of later ones.
    kinds: HashMap<u64, (Line, u64)>,
    /// For each address in `kinds`: the number of its kinds, and of its events beyond them.
    addresses: HashMap<IpAddr, (usize, u64)>,
    others: u64,
}

type Tallies = Arc<Mutex<[Tally; 2]>>;

/// The tallies of all threads that have counted something.
static ALL: Mutex<Vec<Tallies>> = Mutex::new(Vec::new());

thread_local! {
    static OWN: Tallies = {
        let own = Tallies::default();
        locked(&ALL).push(Arc::clone(&own));
        own
    };
}

/// Counts an event; `line` describes it if it is the first of its kind.
pub(super) fn count(class: Class, address: IpAddr, kind: impl Hash, line: impl FnOnce() -> Line) {
    if writer::is_started() {
        OWN.with(|own| locked(own)[class as usize].count(class, address, kind, line)).into_iter().for_each(writer::offer);
    }
}

/// Ends the minute: the lines for all events that have none yet.
pub(super) fn take() -> Vec<Line> {
    let mut lines = Vec::new();
    locked(&ALL).retain(|tallies| {
        // The threads of the console and of the HTTP API come and go. This is read first, so that no last event is lost.
        let has_thread = Arc::strong_count(tallies) > 1;
        let [failures, refusals] = std::mem::take(&mut *locked(tallies));
        lines.extend(failures.sums("other-login-failures").chain(refusals.sums("other-refusals")));
        has_thread
    });
    lines
}

impl Tally {
    fn count(&mut self, class: Class, address: IpAddr, kind: impl Hash, line: impl FnOnce() -> Line) -> Option<Line> {
        let (kind, is_full) = (self.kinds.hasher().hash_one((address, kind)), self.kinds.len() >= KINDS_MAX);
        let share = if matches!(class, Class::Failure) { FAILURES_OF_ADDRESS_MAX } else { KINDS_MAX };
        match (self.kinds.get_mut(&kind), self.addresses.get_mut(&address)) {
            (Some((_, later)), _) => *later += 1,
            (None, Some((kinds, beyond))) if is_full || *kinds >= share => *beyond += 1,
            (None, None) if is_full => self.others += 1,
            (None, _) => {
                self.addresses.entry(address).or_default().0 += 1;
                return Some(self.kinds.entry(kind).or_insert((line(), 0)).0.clone());
            }
        }
        None
    }

    fn sums(self, others: &'static str) -> impl Iterator<Item = Line> {
        let beyond =
            self.addresses.into_iter().map(move |(at, (_, beyond))| (Line::new(others).with("address", at.to_canonical()), beyond));
        let all = self.kinds.into_values().chain(beyond).chain([(Line::new(others), self.others)]);
        all.filter(|(_, later)| *later > 0).map(|(line, later)| line.times(later))
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_gives_few_lines_and_loses_no_count() {
        let mut tally = Tally::default();
        let first = (0..3000)
            .filter_map(|n| tally.count(Class::Refusal, [10, 0, 0, (n % 1000 / KINDS_MAX) as u8].into(), n % 1000, || Line::new("refused")))
            .count();
        let sums: Vec<String> = tally.sums("others").map(|line| line.text()).collect();
        assert_eq!((first, sums.iter().filter(|line| *line == "refused: count=2").count()), (KINDS_MAX, KINDS_MAX));
        assert_eq!(sums[KINDS_MAX..], [format!("others: count={}", 3 * (1000 - KINDS_MAX))]);
    }

    #[test]
    fn many_names_from_one_address_are_summed_up_without_a_name_and_hide_no_other_address() {
        let mut tally = Tally::default();
        let mut fail = |host: u8, user: usize| tally.count(Class::Failure, [10, 0, 0, host].into(), user, || Line::new("failed"));
        assert_eq!((0..1000).filter_map(|user| fail(1, user)).count(), FAILURES_OF_ADDRESS_MAX);
        assert!(fail(2, 0).is_some());
        assert_eq!(Vec::from_iter(tally.sums("others").map(|line| line.text())), ["others: address=\"10.0.0.1\" count=984"]);
    }
}
