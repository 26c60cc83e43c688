//! Turns on the CPUs: they bound how many heavy tests of one program run at once, whatever the number of test threads.
//!
//! Turns are given in the order of asking. A thread that has a turn gets further ones at once. A test that takes none is never held up.

use std::cell::Cell;
use std::marker::PhantomData;
use std::sync::{Condvar, Mutex};

/// The right to run, until it is dropped. It stays on its thread.
#[must_use]
pub struct Turn {
    places: usize,
    thread: PhantomData<*const ()>,
}

struct Queue {
    asked: u64,
    admitted: u64,
    places_taken: usize,
}

static QUEUE: Mutex<Queue> = Mutex::new(Queue { asked: 0, admitted: 0, places_taken: 0 });
static CHANGED: Condvar = Condvar::new();

thread_local! {
    static HAS_TURN: Cell<bool> = const { Cell::new(false) };
}

/// Waits until no other test has a turn.
pub fn alone() -> Turn {
    take(all_places())
}

/// Waits for a place beside a few other tests.
pub fn shared() -> Turn {
    take(1)
}

/// One more than there are cores, because these tests also wait for timers.
fn all_places() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from) + 1
}

fn take(places: usize) -> Turn {
    if HAS_TURN.replace(true) {
        return Turn { places: 0, thread: PhantomData };
    }
    let (mut queue, all) = (QUEUE.lock().unwrap(), all_places());
    let ticket = queue.asked;
    queue.asked += 1;
    queue = CHANGED.wait_while(queue, |queue| queue.admitted < ticket || queue.places_taken + places > all).unwrap();
    queue.admitted += 1;
    queue.places_taken += places;
    CHANGED.notify_all();
    Turn { places, thread: PhantomData }
}

impl Drop for Turn {
    fn drop(&mut self) {
        if self.places > 0 {
            HAS_TURN.set(false);
            QUEUE.lock().unwrap().places_taken -= self.places;
            CHANGED.notify_all();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

    use super::*;

    #[test]
    fn no_more_tests_run_than_their_turns_allow() {
        let running = &AtomicUsize::new(0);
        std::thread::scope(|scope| {
            for test in 0..40 {
                scope.spawn(move || {
                    let (_turn, most) = if test % 10 == 5 { (alone(), 1) } else { (shared(), all_places()) };
                    drop(shared());
                    running.fetch_add(1, SeqCst);
                    std::thread::sleep(std::time::Duration::from_millis(5));
                    assert!(running.fetch_sub(1, SeqCst) <= most);
                });
            }
        });
    }
}
