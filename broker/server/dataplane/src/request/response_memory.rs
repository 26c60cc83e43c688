//! `ResponseMemory`: counts the bytes of a shard's responses that their clients have not read yet.
//!
//! Records that are sent from a tail or a file have limits of their own, and do not count.
//!
//! | unread | effect |
//! |---|---|
//! | over a quarter of the limit | A connection with unread responses starts no further request. |
//! | over the limit | Requests whose response may be long wait. The sweep closes connections that have stopped reading. |

use std::cell::Cell;
use std::rc::Rc;

use crate::limits::CONNECTION_ALLOWANCE_BYTES;
use crate::purgatory::AppendQueue;
use crate::purgatory::append_queue::Inside;
use crate::runtime::credits::WakerCell;

/// The unread responses of one shard, and those who wait for their memory.
#[derive(Default)]
pub struct ResponseMemory {
    bytes_max: usize,
    unread_bytes: Cell<usize>,
    /// The requests that wait for room, one of each connection at most.
    queue: AppendQueue,
    first_in_queue: WakerCell,
}

impl ResponseMemory {
    /// With the limit of `request.memory.bytes`.
    pub fn new(bytes_max: usize) -> Rc<ResponseMemory> {
        Rc::new(ResponseMemory { bytes_max, ..ResponseMemory::default() })
    }

    pub(crate) fn unread_bytes(&self) -> usize {
        self.unread_bytes.get()
    }

    #[inline]
    pub(crate) fn is_full(&self) -> bool {
        self.unread_bytes.get() > self.bytes_max
    }

    /// Waits for earlier callers, and until there is room for a long response. Later callers wait until the result is dropped.
    pub async fn room(&self) -> Inside {
        let first = self.queue.enter().await;
        self.first_in_queue.wait_until(|| !self.is_full()).await;
        first
    }
}

/// The part of one connection. Dropping it gives all back.
pub(crate) struct UnreadResponses {
    shard: Rc<ResponseMemory>,
    bytes: Cell<usize>,
}

impl UnreadResponses {
    pub(crate) fn new(shard: &Rc<ResponseMemory>) -> UnreadResponses {
        UnreadResponses { shard: Rc::clone(shard), bytes: Cell::new(0) }
    }

    #[inline]
    pub(crate) fn add(&self, bytes: usize) {
        self.bytes.set(self.bytes.get() + bytes);
        self.shard.unread_bytes.set(self.shard.unread_bytes.get() + bytes);
    }

    #[inline]
    pub(crate) fn remove(&self, bytes: usize) {
        let was_full = self.shard.is_full();
        self.bytes.set(self.bytes.get() - bytes);
        self.shard.unread_bytes.set(self.shard.unread_bytes.get() - bytes);
        if was_full {
            self.shard.first_in_queue.wake();
        }
    }

    /// Whether it holds more than any connection may.
    #[inline]
    pub(crate) fn exceed_allowance(&self) -> bool {
        self.bytes.get() > CONNECTION_ALLOWANCE_BYTES
    }

    /// Whether the client has to read before its next request starts.
    #[inline]
    pub(crate) fn must_be_read(&self) -> bool {
        self.exceed_allowance() && self.shard.unread_bytes.get() > self.shard.bytes_max / 4
    }
}

impl Drop for UnreadResponses {
    fn drop(&mut self) {
        self.remove(self.bytes.get());
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    const LIMIT: usize = 1 << 20;

    #[test]
    fn only_those_with_unread_responses_stop_and_only_when_memory_is_short() {
        let memory = ResponseMemory::new(LIMIT);
        let [slow, quiet] = [(); 2].map(|()| UnreadResponses::new(&memory));
        quiet.add(100);
        slow.add(LIMIT / 8);
        assert!(!slow.must_be_read());
        slow.add(LIMIT);
        assert!(slow.must_be_read() && !quiet.must_be_read());
    }

    #[test]
    fn long_responses_wait_in_order_until_a_reader_has_read_or_gone() {
        let memory = ResponseMemory::new(LIMIT);
        let slow = UnreadResponses::new(&memory);
        slow.add(LIMIT + 1);
        let (mut first, mut second) = (Box::pin(memory.room()), Box::pin(memory.room()));
        assert!((&mut first).now_or_never().is_none() && (&mut second).now_or_never().is_none());
        drop(slow);
        assert!((&mut second).now_or_never().is_none());
        assert!(first.now_or_never().is_some() && second.now_or_never().is_some());
        assert_eq!(memory.unread_bytes(), 0);
    }
}
