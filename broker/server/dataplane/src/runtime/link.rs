//! One direction of the connection between two shards: a ring between their executors, or a queue if both run on one thread.

use std::cell::RefCell;
use std::future::poll_fn;

use coreline_reactor::channel;
pub(super) use coreline_reactor::channel::NotSent;
use futures_channel::mpsc;
use futures_util::StreamExt;

use crate::runtime::simulation;

/// Creates both ends, before their shards run.
pub(super) fn new<T: Send + 'static>(messages: usize) -> (Sender<T>, Receiver<T>) {
    if simulation::is_running() {
        let (sender, receiver) = mpsc::channel(messages);
        return (Sender::Queue(RefCell::new(sender)), Receiver::Queue(RefCell::new(receiver)));
    }
    let (sender, receiver) = channel::bounded(messages);
    (Sender::Ring(sender), Receiver::Ring(receiver))
}

pub(super) enum Sender<T: Send + 'static> {
    Ring(channel::Sender<T>),
    Queue(RefCell<mpsc::Sender<T>>),
}

impl<T: Send + 'static> Sender<T> {
    pub(super) fn try_send(&self, message: T) -> Result<(), NotSent<T>> {
        match self {
            Sender::Ring(ring) => ring.try_send(message),
            Sender::Queue(queue) => {
                let sent = queue.borrow_mut().try_send(message);
                sent.map_err(|error| if error.is_full() { NotSent::Full(error.into_inner()) } else { NotSent::Gone })
            }
        }
    }

    /// Sends a message, waiting for space; false if the other shard is gone.
    pub(super) async fn send(&self, message: T) -> bool {
        match self {
            Sender::Ring(ring) => ring.send(message).await,
            Sender::Queue(queue) => {
                poll_fn(|cx| queue.borrow_mut().poll_ready(cx)).await.is_ok() && queue.borrow_mut().start_send(message).is_ok()
            }
        }
    }

    pub(super) fn close(&self) {
        match self {
            Sender::Ring(ring) => ring.close(),
            Sender::Queue(queue) => queue.borrow_mut().close_channel(),
        }
    }
}

pub(super) enum Receiver<T: Send + 'static> {
    Ring(channel::Receiver<T>),
    Queue(RefCell<mpsc::Receiver<T>>),
}

impl<T: Send + 'static> Receiver<T> {
    /// The next message; `None` if the other shard is gone.
    pub(super) async fn recv(&self) -> Option<T> {
        match self {
            Receiver::Ring(ring) => ring.recv().await,
            Receiver::Queue(queue) => poll_fn(|cx| queue.borrow_mut().poll_next_unpin(cx)).await,
        }
    }
}
