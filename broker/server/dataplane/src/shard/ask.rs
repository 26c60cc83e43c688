//! Sends the parts of one request to their owner shards and waits for all answers together.
//!
//! The part that this shard owns itself only runs while its call is polled (`mesh.rs`), and it may hold something that others wait for,
//! such as a partition's append queue or a checkpoint's lock. So it is sent last, and nothing else is awaited before all calls are polled
//! together.

use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;

use futures_util::FutureExt;
use futures_util::future::{MaybeDone, maybe_done};

use super::Shard;
use super::route::Share;
use crate::partition::messages::{PartitionReply, PartitionRequest};
use crate::runtime::mesh::{Call, MeshError};
use crate::shard::messages::{ShardReply, ShardRequest};
use crate::spare::List;

/// Calls in flight, each with the places of its parts in the request.
#[must_use = "dropping it cancels the calls"]
pub struct Asked(List<(List<usize>, MaybeDone<Call<ShardRequest, ShardReply>>)>);

/// The replies, each with the places of its parts in the request.
pub type Answers = List<(List<usize>, PartitionReply)>;

/// Sends each share as the request that `request` builds from its parts. Await [`Asked::answers`] next.
pub async fn send<T>(
    shard: &Rc<Shard>,
    mut shares: List<Share<T>>,
    request: impl Fn(List<T>) -> PartitionRequest,
) -> Result<Asked, MeshError> {
    shares.sort_unstable_by_key(|share| share.shard == shard.id);
    let mut calls = List::default();
    for Share { shard: owner, places, parts } in shares {
        calls.push((places, maybe_done(shard.mesh.send(owner, ShardRequest::Partition(request(parts))).await?)));
    }
    Ok(Asked(calls))
}

impl Asked {
    /// Waits for all answers.
    pub fn answers(self) -> impl Future<Output = Result<Answers, MeshError>> {
        let all = self.0.len();
        self.at_least(all)
    }

    /// Waits until so many calls are answered, and cancels the others. Never ends if there are fewer calls.
    pub async fn at_least(mut self, wanted: usize) -> Result<Answers, MeshError> {
        poll_fn(|cx| {
            let answered = self.0.iter_mut().map(|(_, call)| call.poll_unpin(cx)).filter(Poll::is_ready).count();
            if answered >= wanted { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        let mut replies = List::default();
        for (places, call) in self.0.iter_mut() {
            if let Some(ShardReply::Partition(reply)) = Pin::new(call).take_output().transpose()? {
                replies.push((std::mem::take(places), reply));
            }
        }
        Ok(replies)
    }
}
