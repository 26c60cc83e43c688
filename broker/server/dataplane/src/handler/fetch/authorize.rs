//! The stages `Authorize`, `Widen` and `Reauthorize`: refuse the partitions of a fetch that its client may not read.
//!
//! Only rows are checked. A watched partition has passed before, and that verdict holds for the metadata generation of the subscription.

use std::task::{Context, Poll, ready};

use coreline_wire::error_code::ErrorCode;

use super::{Fetch, response};
use crate::config::authorization::Mode;
use crate::fetch_session::TopicKey;
use crate::partition::messages::Fetched;
use crate::request::RequestContext;
use crate::shard::Shard;

impl Fetch {
    /// The rows of a follower are all errors already.
    #[inline]
    pub(super) fn has_rows_to_authorize(&self, shard: &Shard) -> bool {
        !self.buffers.rows.all.is_empty() && !self.subscription.basis.is_follower && shard.authorizer.borrow().mode != Mode::Off
    }

    /// Whether ACLs are enforced, and may have changed since the fetch began.
    #[inline]
    pub(super) fn must_reauthorize(&self, shard: &Shard) -> bool {
        let basis = &self.subscription.basis;
        basis.metadata_generation != shard.metadata_generation.get() && !basis.is_follower && shard.authorizer.borrow().mode == Mode::On
    }

    /// Turns the rows of topics that the client may not read into errors, and drops what was read for them.
    #[inline(never)]
    pub(super) fn authorize(&mut self, next: &mut usize, shard: &Shard, ctx: &RequestContext, cx: &mut Context<'_>) -> Poll<()> {
        let (gate, image, subscription) = (shard.gate(ctx), shard.image(), &mut self.subscription);
        while let rest @ [first, ..] = &self.buffers.rows.all[*next..] {
            ready!(self.request.pace.poll(cx));
            let topic = &subscription.entries[first.slot].key.0;
            let refusal = match topic {
                TopicKey::Name(name) => gate.topic_refusal(name, false),
                TopicKey::Id(id) => match image.live_topic(*id) {
                    Some(topic) => gate.topic_refusal(&topic.name, true),
                    // It was deleted during the fetch, so nobody can tell who may have its records.
                    None => first.target.is_ok().then_some(ErrorCode::UnknownTopicId),
                },
            };
            // One verdict serves all adjacent rows of the topic.
            let count = rest.iter().take_while(|row| subscription.entries[row.slot].key.0 == *topic).count();
            let of_topic = &mut self.buffers.rows.all[*next..][..count];
            *next += count;
            self.request.pace.add(2);
            let Some(code) = refusal else { continue };
            for row in of_topic {
                self.request.has_freed_room |= row.fetched.bytes > 0;
                row.target = Err(code);
                row.fetched = Fetched::failed(code);
                row.is_unread = false;
                subscription.unwatch(row.slot);
                subscription.locate(row.slot, Err(code));
            }
        }
        Poll::Ready(())
    }

    /// Has the rows read again that a limit has cut, if refused records took their room. True if there are any.
    pub(super) fn reopen_crowded_rows(&mut self) -> bool {
        if !std::mem::take(&mut self.request.has_freed_room) {
            return false;
        }
        let rows = &mut self.buffers.rows.all;
        rows.iter_mut().for_each(|row| row.is_unread = row.target.is_ok() && row.fetched.limited);
        rows.iter().any(|row| row.is_unread)
    }

    /// Gives a row to each entry that has none, because the response would tell its offsets too.
    #[cold]
    pub(super) fn widen(&mut self, next: &mut usize, shard: &Shard, cx: &mut Context<'_>) -> Poll<()> {
        while *next < self.subscription.entries.capacity() {
            ready!(self.request.pace.poll(cx));
            if let Some(fetched) = self.subscription.entries.get(*next).filter(|entry| entry.row.is_none()).map(response::presumed) {
                self.buffers.rows.blank(&mut self.subscription, *next).fetched = fetched;
            }
            *next += 1;
            self.request.pace.add(1);
        }
        self.buffers.rows.sort(shard, &mut self.subscription);
        Poll::Ready(())
    }
}
