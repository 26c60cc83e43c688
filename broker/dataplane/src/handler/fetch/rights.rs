//! Refuses the partitions of a fetch that its client may not read. One that is watched has passed, and is not asked about again.

use std::task::{Context, Poll, ready};

use coreline_wire::error_code::ErrorCode;

use super::{Fetching, answer};
use crate::config::authorization::Mode;
use crate::fetch_session::TopicKey;
use crate::partition::messages::Fetched;
use crate::request::RequestContext;
use crate::shard::Shard;

impl Fetching {
    #[inline]
    pub(super) fn has_rights_to_check(&self, shard: &Shard) -> bool {
        !self.rows.all.is_empty() && !self.subscription.basis.is_follower && shard.authorizer.borrow().mode != Mode::Off
    }

    /// Whether the rules have changed since the fetch began.
    #[inline]
    pub(super) fn may_have_lost_rights(&self, shard: &Shard) -> bool {
        let basis = &self.subscription.basis;
        basis.metadata_generation != shard.metadata_generation.get() && !basis.is_follower && shard.authorizer.borrow().mode == Mode::On
    }

    /// Turns the rows of topics that the client may not read into errors, and drops what was read for them.
    #[inline(never)]
    pub(super) fn authorize(&mut self, shard: &Shard, ctx: &RequestContext, cx: &mut Context<'_>) -> Poll<()> {
        let (gate, image, subscription) = (shard.gate(ctx), shard.image(), &mut self.subscription);
        while let rest @ [first, ..] = &self.rows.all[self.at..] {
            ready!(self.pace.poll(cx));
            let topic = &subscription.entries[first.slot].key.0;
            let refusal = match topic {
                TopicKey::Name(name) => gate.topic_refusal(name, false),
                TopicKey::Id(id) => match image.topic_name(*id) {
                    Some(name) => gate.topic_refusal(name, true),
                    // It was deleted during the fetch, so nobody can tell who may have its records.
                    None => first.target.is_ok().then_some(ErrorCode::UnknownTopicId),
                },
            };
            let count = rest.iter().take_while(|row| subscription.entries[row.slot].key.0 == *topic).count();
            let of_topic = &mut self.rows.all[self.at..][..count];
            self.at += count;
            self.pace.add(2);
            let Some(code) = refusal else { continue };
            for row in of_topic {
                row.target = Err(code);
                row.fetched = Fetched::failed(code);
                row.is_unread = false;
                subscription.unwatch(row.slot);
                subscription.locate(row.slot, Err(code));
            }
        }
        Poll::Ready(())
    }

    /// Gives a row to all partitions, also those without news.
    #[cold]
    pub(super) fn widen(&mut self, shard: &Shard, cx: &mut Context<'_>) -> Poll<()> {
        while self.at < self.subscription.entries.capacity() {
            ready!(self.pace.poll(cx));
            if let Some(fetched) = self.subscription.entries.get(self.at).filter(|entry| entry.row.is_none()).map(answer::presumed) {
                self.rows.blank(&mut self.subscription, self.at).fetched = fetched;
            }
            self.at += 1;
            self.pace.add(1);
        }
        self.rows.sort(shard, &mut self.subscription);
        Poll::Ready(())
    }
}
