//! I/O of a simulated disk that neither completes nor fails, and the counts of `in_flight` for one disk in virtual time.

use std::task::{Poll, Waker};
use std::time::Duration;

use super::SimDisk;
use crate::io::in_flight::{Lane, Lanes, Leave, Work};
use crate::io::{Disk, IoOp};

/// The operations that do not end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hang {
    /// All, as on a volume that was detached.
    Everything,
    /// Those that change something, as on a frozen file system.
    Changes,
    /// Reads, as from a bad part of the device.
    Reads,
}

#[derive(Default)]
pub(super) struct Hanging {
    hang: Option<Hang>,
    waiting: Vec<Waker>,
    pub(super) lanes: Lanes,
}

/// Work in flight, until this is dropped.
pub(super) struct Watched<'a>(&'a SimDisk, Work, Leave);

impl Watched<'_> {
    /// For work whose caller may stop waiting.
    pub(super) async fn during<T>(mut self, work: impl Future<Output = T>) -> T {
        self.2 = Lane::give_up;
        let outcome = work.await;
        self.2 = Lane::end;
        drop(self);
        outcome
    }
}

impl Drop for Watched<'_> {
    fn drop(&mut self) {
        (self.2)(self.0.0.borrow().hanging.lanes.of(self.1), self.0.now_ms());
    }
}

impl SimDisk {
    /// Holds operations back, also those in flight, until it is called with `None`.
    pub fn set_hang(&self, hang: Option<Hang>) {
        let hanging = &mut self.0.borrow_mut().hanging;
        hanging.hang = hang;
        hanging.waiting.drain(..).for_each(Waker::wake);
    }

    /// As [`in_flight::hung`](crate::io::in_flight::hung), for this disk.
    pub fn hung(&self, limit: Duration) -> Option<(Work, Duration)> {
        self.0.borrow().hanging.lanes.hung(self.now_ms(), limit)
    }

    pub(super) fn begin(&self, work: Work) -> Watched<'_> {
        self.0.borrow().hanging.lanes.of(work).begin(self.now_ms());
        Watched(self, work, Lane::end)
    }

    /// Waits while operations of this kind hang.
    pub(super) async fn until_it_answers(&self, kind: IoOp) {
        let hangs = || match self.0.borrow().hanging.hang {
            Some(Hang::Changes) => !matches!(kind, IoOp::Read | IoOp::List | IoOp::Open),
            Some(Hang::Reads) => kind == IoOp::Read,
            other => other.is_some(),
        };
        let answered = std::future::poll_fn(|context| {
            if !hangs() {
                return Poll::Ready(());
            }
            self.0.borrow_mut().hanging.waiting.push(context.waker().clone());
            Poll::Pending
        });
        // Whatever its caller has not counted as a read or write is noticed as late as on a real disk.
        if hangs() {
            self.begin(Work::of_call(kind)).during(answered).await;
        }
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.now().as_millis() as u64
    }
}
