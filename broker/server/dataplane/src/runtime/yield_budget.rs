//! Lets long loops yield, so that a request with very many partitions blocks its shard only for a few hundred of them at a time.
//!
//! A loop reports its steps to [`Pace`], which yields to the reactor after every [`STEPS_PER_TURN`]. Yields are counted, so that tests can
//! detect loops without them. Borrows of a shard's cells must not be held across a step.

use std::cell::Cell;
use std::future::poll_fn;
use std::task::{Context, Poll, ready};

use futures_util::FutureExt;

use crate::metrics::Counter;
use crate::runtime::task_queue;
use crate::spare::BoxedFuture;

/// Steps between two yields. A step takes about 100 ns to 2 us, so this is at most half a millisecond.
pub const STEPS_PER_TURN: usize = 256;

thread_local! {
    static YIELDS: Cell<bool> = const { Cell::new(true) };
}

/// Runs a loop to its end without a yield, for a caller that cannot wait. The loop must wait for nothing but its [`Pace`].
pub fn in_one_turn<T>(work: impl Future<Output = T>) -> T {
    let before = YIELDS.replace(false);
    let done = work.now_or_never();
    YIELDS.set(before);
    done.expect("the loop waits only for its pace")
}

/// Counts the steps of a task since its last yield.
#[derive(Debug, Default)]
pub struct Pace {
    steps: usize,
}

impl Pace {
    /// Starts with zero steps.
    pub fn new() -> Pace {
        Pace::default()
    }

    /// Reports one step.
    #[inline]
    pub fn step(&mut self) -> impl Future<Output = ()> + use<> {
        self.steps(1)
    }

    /// Reports several steps, or work that took as long; yields once if there were enough.
    // Not an `async fn`, which the compiler would call and drop out of line for every step.
    #[inline]
    pub fn steps(&mut self, steps: usize) -> impl Future<Output = ()> + use<> {
        self.steps = self.steps.saturating_add(steps);
        let mut turn = (self.steps >= STEPS_PER_TURN).then(|| self.give_way());
        poll_fn(move |cx| turn.as_mut().map_or(Poll::Ready(()), |turn| turn.poll_unpin(cx)))
    }

    #[cold]
    fn give_way(&mut self) -> BoxedFuture<()> {
        self.steps = 0;
        BoxedFuture::new(async {
            if YIELDS.get() {
                task_queue::count(Counter::GaveWay, 1);
                task_queue::reactor_turn().await;
            }
        })
    }
}

/// The same for a loop in a plain function, which returns `Pending` at a yield and is called again.
#[derive(Default)]
pub(crate) struct PolledPace {
    pace: Pace,
    turn: Option<BoxedFuture<()>>,
    has_yielded: bool,
}

impl PolledPace {
    #[inline]
    pub(crate) fn add(&mut self, steps: usize) {
        self.pace.steps += steps;
    }

    /// Whether the steps so far have taken less than a microsecond.
    #[inline]
    pub(crate) fn is_at_its_start(&self) -> bool {
        self.pace.steps <= 4 && !self.has_yielded
    }

    /// Call before a step.
    #[inline]
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.pace.steps < STEPS_PER_TURN { Poll::Ready(()) } else { self.poll_turn(cx) }
    }

    #[cold]
    fn poll_turn(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        ready!(self.turn.get_or_insert_with(|| Pace::new().give_way()).poll_unpin(cx));
        *self = PolledPace { has_yielded: true, ..PolledPace::default() };
        Poll::Ready(())
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::{block_on, poll_once};

    use super::*;

    #[test]
    fn it_gives_way_when_the_steps_of_a_turn_are_done() {
        block_on(async {
            let mut pace = Pace::new();
            for _ in 1..STEPS_PER_TURN {
                assert!(poll_once(pace.step()).await.is_some());
            }
            assert_eq!(pace.steps, STEPS_PER_TURN - 1);
        });
        let turns = coreline_reactor::Executor::default()
            .run(async {
                let (mut pace, mut turns) = (Pace::new(), 0);
                for _ in 0..4 * STEPS_PER_TURN {
                    let mut step = std::pin::pin!(pace.step());
                    if poll_once(step.as_mut()).await.is_none() {
                        turns += 1;
                        step.await;
                    }
                }
                in_one_turn(Pace::new().steps(10 * STEPS_PER_TURN));
                let mut at_once = std::pin::pin!(pace.steps(10 * STEPS_PER_TURN));
                assert!(poll_once(at_once.as_mut()).await.is_none(), "once, however much it was");
                at_once.await;
                turns
            })
            .unwrap();
        assert_eq!(turns, 4);
    }
}
