//! `Shares`: the batches of a Produce request that other shards own. Each of those shards gets one message.

use std::task::{Context, Poll, ready};

use futures_util::FutureExt;

use crate::partition::append::Terms;
use crate::partition::messages::{PartitionReply, PartitionRequest, ProducePart, Produced};
use crate::runtime::ShardId;
use crate::runtime::mesh::{Call, Kind, MeshError};
use crate::shard::{Shard, ShardReply, ShardRequest};
use crate::spare::{BoxedFuture, List};
use crate::stage::StageStamps;

type Sent = Result<Call<ShardRequest, ShardReply>, MeshError>;

/// See the head of the file.
#[derive(Default)]
pub(super) struct Shares {
    /// In the order in which their shards first appear.
    all: Vec<Share>,
    sent: usize,
    /// The next message waits for a credit of the mesh.
    sending: Option<BoxedFuture<Sent>>,
}

struct Share {
    shard: ShardId,
    parts: List<ProducePart>,
    call: Option<Call<ShardRequest, ShardReply>>,
    answers: <List<Produced> as IntoIterator>::IntoIter,
}

impl Shares {
    /// Adds a batch, and returns the number of its share.
    pub(super) fn add(&mut self, shard: ShardId, part: ProducePart) -> usize {
        let number = self.all.iter().position(|share| share.shard == shard).unwrap_or_else(|| {
            self.all.push(Share { shard, parts: List::default(), call: None, answers: List::default().into_iter() });
            self.all.len() - 1
        });
        self.all[number].parts.push(part);
        number
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn shards(&self) -> impl Iterator<Item = ShardId> {
        self.all.iter().map(|share| share.shard)
    }

    /// Ready when each message has its place in its lane.
    pub(super) fn poll_sent(
        &mut self,
        shard: &Shard,
        terms: &Terms,
        stamps: StageStamps,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), MeshError>> {
        while let Some(share) = self.all.get_mut(self.sent) {
            let mut request = || {
                let (Terms { acks, timeout_ms, appender, claim }, parts) = (terms.clone(), std::mem::take(&mut share.parts));
                ShardRequest::Partition(PartitionRequest::Produce { acks, timeout_ms, appender, claim, stamps, parts })
            };
            let to = share.shard;
            let call = if let Some(sending) = &mut self.sending {
                ready!(sending.poll_unpin(cx))
            } else if let Some(call) = shard.mesh.send_at_once(to, Kind::Append, &mut request) {
                call
            } else {
                let (mesh, request) = (shard.mesh.clone(), request());
                self.sending = Some(BoxedFuture::made_by(|| async move { mesh.send(to, request).await }));
                continue;
            };
            self.sending = None;
            share.call = Some(call?);
            self.sent += 1;
        }
        Poll::Ready(Ok(()))
    }

    /// Ready when all shards have answered. The slowest one gives the request its stamps.
    pub(super) fn poll_answered(&mut self, stamps: &mut StageStamps, cx: &mut Context<'_>) -> Poll<Result<(), MeshError>> {
        for share in &mut self.all {
            let Some(Poll::Ready(reply)) = share.call.as_mut().map(|call| call.poll_unpin(cx)) else { continue };
            share.call = None;
            if let ShardReply::Partition(PartitionReply::Produced(answers, there)) = reply? {
                share.answers = answers.into_iter();
                stamps.adopt(&there);
            }
        }
        if self.all.iter().all(|share| share.call.is_none()) { Poll::Ready(Ok(())) } else { Poll::Pending }
    }

    /// The answer for the next batch of a share.
    pub(super) fn next_answer(&mut self, number: usize) -> Option<Produced> {
        self.all[number].answers.next()
    }

    /// Cancels the calls that are still open.
    #[inline]
    pub(super) fn clear(&mut self) {
        self.all.clear();
        self.sent = 0;
        self.sending = None;
    }
}
