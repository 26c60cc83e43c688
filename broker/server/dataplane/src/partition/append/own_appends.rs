//! `OwnAppends`: the way of a connection's batches to the partitions of its own shard, which needs no message and normally no future.

use std::rc::{Rc, Weak};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use coreline_storage::io::Disk;
use coreline_wire::TopicPartition;
use futures_util::FutureExt;

use super::driver::Appending;
use super::order::Sender;
use super::{ProduceOptions, Stored};
use crate::partition::PartitionManager;
use crate::partition::messages::Produced;
use crate::runtime::{busy, planted_delay};
use crate::spare::BoxedFuture;
use crate::stage::StageStamps;

/// The appends of one request after another, whatever disk they go to: `add` and `set_options`, `poll`, `take_answer`, `clear`.
pub trait Appends {
    /// Adds the next batch.
    fn add(&mut self, partition: TopicPartition, records: Bytes);
    /// Says what holds for all batches, before the first `poll`.
    fn set_options(&mut self, options: ProduceOptions, sender: Sender);
    /// Goes as far as it can. The order of the batches is fixed after the first call. The last call updates the `stamps`.
    fn poll(&mut self, stamps: &mut StageStamps, cx: &mut Context<'_>) -> Poll<()>;
    /// After a `poll`: whether it still has records that are not in a log.
    fn holds_records(&self) -> bool;
    /// When it has to be polled again without a wake-up, on the clock of `monotonic_us`.
    fn deadline_us(&self) -> u64;
    /// What became of a batch, after the last poll.
    fn take_answer(&mut self, index: usize) -> Result<Stored, Box<Produced>>;
    /// Lets go of everything but its own memory.
    fn clear(&mut self);
}

/// [`Appends`] on the shard that owns the partitions.
pub(in crate::partition) struct OwnAppends<D: Disk> {
    /// Spare ones outlast their requests, and must not keep the logs open.
    partitions: Weak<PartitionManager<D>>,
    /// `None` while `lent` has it.
    appending: Option<Box<Appending<D>>>,
    /// A future that waits for something rare, and gives the batches back.
    lent: Option<BoxedFuture<Box<Appending<D>>>>,
    /// The request has had its planted delays.
    is_delayed: bool,
}

impl<D: Disk> OwnAppends<D> {
    pub(in crate::partition) fn new(partitions: &Rc<PartitionManager<D>>) -> OwnAppends<D> {
        OwnAppends { partitions: Rc::downgrade(partitions), appending: Some(Box::default()), lent: None, is_delayed: false }
    }

    #[inline]
    fn appending(&mut self) -> &mut Appending<D> {
        self.appending.as_mut().expect("no future has it")
    }

    #[cold]
    fn lend<F: Future<Output = Box<Appending<D>>> + 'static>(&mut self, waiting: impl FnOnce(Box<Appending<D>>) -> F) {
        let appending = self.appending.take().expect("no future has it");
        self.lent = Some(BoxedFuture::made_by(|| waiting(appending)));
    }
}

impl<D: Disk> Appends for OwnAppends<D> {
    fn add(&mut self, partition: TopicPartition, records: Bytes) {
        self.appending().add(partition, records);
    }

    fn set_options(&mut self, options: ProduceOptions, sender: Sender) {
        self.appending().set_options(options, sender);
    }

    fn poll(&mut self, stamps: &mut StageStamps, cx: &mut Context<'_>) -> Poll<()> {
        // The shard is gone, and so is the connection in a moment.
        let Some(partitions) = self.partitions.upgrade() else { return Poll::Pending };
        if let Some(appending) = self.appending.as_mut().filter(|appending| !appending.has_begun()) {
            *appending.stamps() = *stamps;
            // There is no hop to time, so the last reading of the clock serves.
            if !appending.append_at_once(&partitions, stamps.last_us().max(busy::resumed_us())) {
                let partitions = Rc::clone(&partitions);
                self.lend(|mut appending| async move {
                    appending.append_rest(&partitions).await;
                    appending
                });
            }
        }
        loop {
            if let Some(lent) = &mut self.lent {
                self.appending = Some(ready!(lent.poll_unpin(cx)));
                self.lent = None;
            }
            ready!(self.appending().poll_answers(&partitions, cx));
            if !planted_delay::is_planned() || std::mem::replace(&mut self.is_delayed, true) {
                stamps.adopt(self.appending().stamps());
                return Poll::Ready(());
            }
            self.lend(|mut appending| async move {
                appending.delay_answers().await;
                appending
            });
        }
    }

    fn holds_records(&self) -> bool {
        self.lent.is_some()
    }

    fn deadline_us(&self) -> u64 {
        self.appending.as_ref().map_or(u64::MAX, |appending| appending.deadline_us())
    }

    fn take_answer(&mut self, index: usize) -> Result<Stored, Box<Produced>> {
        self.appending().take_answer(index)
    }

    fn clear(&mut self) {
        // Without `..`, so that a new field has to be named here.
        let OwnAppends { partitions: _, appending, lent, is_delayed } = self;
        *lent = None;
        *is_delayed = false;
        appending.get_or_insert_default().clear();
    }
}
