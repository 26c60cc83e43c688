//! `RemoteBatches`: the batches of a Produce request that other shards own. Each of those shards gets one message.

use std::task::{Context, Poll, ready};

use futures_channel::oneshot;
use futures_util::FutureExt;

use crate::limits::SPARE_LIST_BYTES;
use crate::partition::append::ProduceOptions;
use crate::partition::append::order::Sender;
use crate::partition::messages::{ClientProduce, PartitionReply, PartitionRequest, ProducePart, Produced};
use crate::runtime::ShardId;
use crate::runtime::mesh::{Call, Kind, MeshError};
use crate::shard::{Shard, ShardReply, ShardRequest};
use crate::spare::{BoxedFuture, List};
use crate::stage::StageStamps;

type Sent = Result<Call<ShardRequest, ShardReply>, MeshError>;

/// The messages of one request after another.
#[derive(Default)]
pub(super) struct RemoteBatches {
    /// In the order in which their shards first appear.
    owners: Vec<Owner>,
    /// So many of them have their message.
    sent: usize,
    /// The next message waits for a credit of the mesh.
    sending: Option<BoxedFuture<Sent>>,
}

/// The batches for one shard.
struct Owner {
    shard: ShardId,
    /// Until they are sent.
    parts: List<ProducePart>,
    /// From then until the answers come.
    call: Option<Call<ShardRequest, ShardReply>>,
    records: Records,
    answers: <List<Produced> as IntoIterator>::IntoIter,
}

/// For how long an owner is taken to hold the records of the request.
enum Records {
    UntilAnswered,
    UntilItSaysSo(oneshot::Receiver<()>),
    Released,
}

/// What goes into each message beside its batches.
pub(super) struct Heading<'a> {
    pub(super) options: &'a ProduceOptions,
    pub(super) sender: Sender,
    pub(super) stamps: StageStamps,
    /// The owners are to say when they no longer hold the records.
    pub(super) is_memory_short: bool,
}

impl RemoteBatches {
    /// Adds a batch, and returns the index of its owner.
    pub(super) fn add(&mut self, shard: ShardId, part: ProducePart) -> usize {
        let index = self.owners.iter().position(|owner| owner.shard == shard).unwrap_or_else(|| {
            let answers = List::default().into_iter();
            self.owners.push(Owner { shard, parts: List::default(), call: None, records: Records::UntilAnswered, answers });
            self.owners.len() - 1
        });
        self.owners[index].parts.push(part);
        index
    }

    pub(super) fn is_empty(&self) -> bool {
        self.owners.is_empty()
    }

    pub(super) fn shards(&self) -> impl Iterator<Item = ShardId> {
        self.owners.iter().map(|owner| owner.shard)
    }

    /// Ready when each message is in its lane.
    pub(super) fn poll_sent(&mut self, shard: &Shard, heading: &Heading<'_>, cx: &mut Context<'_>) -> Poll<Result<(), MeshError>> {
        while let Some(owner) = self.owners.get_mut(self.sent) {
            let to = owner.shard;
            let call = if let Some(sending) = &mut self.sending {
                ready!(sending.poll_unpin(cx))
            } else if let Some(call) = shard.mesh.send_at_once(to, Kind::Append, || owner.message(heading)) {
                call
            } else {
                let (mesh, message) = (shard.mesh.clone(), owner.message(heading));
                self.sending = Some(BoxedFuture::made_by(|| async move { mesh.send(to, message).await }));
                continue;
            };
            self.sending = None;
            owner.call = Some(call?);
            self.sent += 1;
        }
        Poll::Ready(Ok(()))
    }

    /// Ready when all shards have answered. The slowest one gives the request its stamps.
    pub(super) fn poll_answered(&mut self, stamps: &mut StageStamps, cx: &mut Context<'_>) -> Poll<Result<(), MeshError>> {
        debug_assert_eq!(self.sent, self.owners.len(), "a message is not sent");
        for owner in &mut self.owners {
            let Some(Poll::Ready(reply)) = owner.call.as_mut().map(|call| call.poll_unpin(cx)) else { continue };
            owner.call = None;
            owner.records = Records::Released;
            if let ShardReply::Partition(PartitionReply::Produced(answers, there)) = reply? {
                owner.answers = answers.into_iter();
                stamps.adopt(&there);
            }
        }
        if self.owners.iter().all(|owner| owner.call.is_none()) { Poll::Ready(Ok(())) } else { Poll::Pending }
    }

    /// Whether an owner may still hold records. If so, `cx` is woken when it says otherwise, or by its answer.
    pub(super) fn hold_records(&mut self, cx: &mut Context<'_>) -> bool {
        self.owners.iter_mut().any(|owner| {
            if let Records::UntilItSaysSo(word) = &mut owner.records
                && word.poll_unpin(cx).is_ready()
            {
                owner.records = Records::Released;
            }
            !matches!(owner.records, Records::Released)
        })
    }

    /// The answer for the next batch of an owner.
    pub(super) fn next_answer(&mut self, index: usize) -> Option<Produced> {
        self.owners[index].answers.next()
    }

    /// Cancels the calls that are still open.
    #[inline]
    pub(super) fn clear(&mut self) {
        // Without `..`, so that a new field has to be named here.
        let RemoteBatches { owners, sent, sending } = self;
        owners.clear();
        owners.shrink_to(SPARE_LIST_BYTES / size_of::<Owner>());
        *sent = 0;
        *sending = None;
    }
}

impl Owner {
    fn message(&mut self, heading: &Heading<'_>) -> ShardRequest {
        let records_held = heading.is_memory_short.then(|| {
            let (held, word) = oneshot::channel();
            self.records = Records::UntilItSaysSo(word);
            held
        });
        let (options, parts) = (heading.options.clone(), std::mem::take(&mut self.parts));
        let batches = ClientProduce { options, sender: heading.sender, stamps: heading.stamps, parts, records_held };
        ShardRequest::Partition(PartitionRequest::ClientProduce(batches))
    }
}
