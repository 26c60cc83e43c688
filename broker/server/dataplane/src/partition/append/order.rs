//! `AppendOrder`: the queues in which batches wait, so that each keeps only the order that is owed.
//!
//! A client may rely on the order of its own batches in one partition, and on nothing else. So a batch that has to wait holds up later
//! batches of its [`Sender`] for its partition. A queue exists only while something waits in it.
//!
//! Callers: `driver.rs` and `waiting_batch.rs`.

use std::cell::RefCell;
use std::rc::Rc;

use coreline_wire::TopicPartition;
use hashbrown::HashMap;

use crate::partition::claim::Claim;
use crate::planted::planted;
use crate::purgatory::AppendQueue;
use crate::purgatory::append_queue::{Enter, Inside};

/// Those whose batches keep their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Sender {
    /// The coordinators and all else that the broker writes itself.
    #[default]
    Broker,
    /// The connection with this id.
    Connection(u64),
    /// All connections of the transactional id with this checksum. If two of them could pass each other, their batches could enter the
    /// lines of `first_batch.rs` crosswise, and wait for each other.
    Transactional(u32),
}

impl Sender {
    /// The sender of a client's request.
    #[inline]
    pub(crate) fn of(connection: u64, claim: Option<&Claim>) -> Sender {
        match claim {
            _ if planted!(QueueHeldWhileAsking) => Sender::Broker,
            Some(Claim::Client { transactional_id, .. }) => Sender::Transactional(crc32fast::hash(transactional_id.as_bytes())),
            _ => Sender::Connection(connection),
        }
    }

    /// Its name in the queue of the compute threads. Two senders with the same one share their turns.
    pub(in crate::partition) fn as_client(self) -> u64 {
        match self {
            Sender::Broker => u64::MAX,
            Sender::Connection(id) => id,
            Sender::Transactional(checksum) => !u64::from(checksum),
        }
    }
}

/// What a queue is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::partition) enum Key {
    /// The requests of a sender, while the first one yields between its batches.
    Requests(Sender),
    /// The batches of a sender for one partition.
    Batches(Sender, TopicPartition),
    /// The batches of a sender whose logs have to be loaded. After a start, one request could otherwise begin thousands of loads at once.
    Loads(Sender),
    /// The batches that wait for room on the disk with this index: at most one from each queue of batches.
    Room(usize),
}

type Queues = RefCell<HashMap<Key, AppendQueue>>;

/// The queues of one shard. The requests in flight limit their entries.
#[derive(Default)]
pub(in crate::partition) struct AppendOrder(Rc<Queues>);

/// An entry of a queue. Dropping it lets the next one go on.
pub(in crate::partition) struct Entry {
    queues: Rc<Queues>,
    key: Key,
    enter: Option<Enter>,
    inside: Option<Inside>,
}

impl AppendOrder {
    /// Whether anything waits in this queue.
    #[inline]
    pub(in crate::partition) fn has(&self, key: Key) -> bool {
        let queues = self.0.borrow();
        !queues.is_empty() && queues.contains_key(&key)
    }

    /// True if no queue has an entry.
    #[inline]
    pub(in crate::partition) fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }

    /// Joins the end of a queue at once.
    pub(in crate::partition) fn enter(&self, key: Key) -> Entry {
        let enter = self.0.borrow_mut().entry(key).or_default().enter();
        Entry { queues: Rc::clone(&self.0), key, enter: Some(enter), inside: None }
    }
}

impl Entry {
    /// Waits until it is first in its queue, which it stays until it is dropped.
    pub(in crate::partition) async fn until_first(&mut self) {
        if let Some(enter) = &mut self.enter {
            self.inside = Some(enter.await);
            self.enter = None;
        }
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.enter = None;
        self.inside = None;
        let mut queues = self.queues.borrow_mut();
        if queues.get(&self.key).is_some_and(AppendQueue::is_empty) {
            queues.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use coreline_wire::TopicId;
    use futures_util::FutureExt;

    use super::*;

    fn key(connection: u64, partition: i32) -> Key {
        Key::Batches(Sender::Connection(connection), TopicPartition { topic: TopicId::ZERO, partition })
    }

    #[test]
    fn a_batch_waits_only_for_those_of_its_sender_and_partition() {
        let order = AppendOrder::default();
        let first = order.enter(key(1, 0));
        let mut later = [key(1, 0), key(1, 1), key(2, 0)].map(|key| order.enter(key));
        assert_eq!(later.each_mut().map(|entry| entry.until_first().now_or_never().is_some()), [false, true, true]);
        drop(first);
        assert!(later[0].until_first().now_or_never().is_some());
        assert!(order.has(key(1, 0)));
        drop(later);
        assert!(order.is_empty(), "an empty queue is kept");
    }
}
