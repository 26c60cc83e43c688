//! Offers the requests of a connection to the log of slow requests.

use coreline_health::latency::Api;
use coreline_wire::api::ApiKey;

use super::Connection;
use crate::metrics::slow_log::{self, Answered};
use crate::request::reply::Reply;
use crate::stage::StageStamps;

/// By then the requests that a quota has held back have ended.
const MUTING_KEPT_US: u64 = 60_000_000;

impl Connection {
    /// Call when a request has ended, also if its client has gone.
    #[inline(always)]
    pub(super) fn log_if_slow(&self, reply: &Reply) {
        if !reply.spans.is_empty() && (slow_log::is_slow(&reply.stamps) || reply.spans.has_refusal() || self.last_muted.get().is_some()) {
            self.offer_to_log(reply);
        }
    }

    /// Apart from the usual call, so that only that one is inlined.
    #[cold]
    pub(super) fn count_after_muting(&self, api: ApiKey, stamps: &StageStamps) {
        self.metrics.answered(api, stamps, || self.sender());
    }

    #[inline(never)]
    fn offer_to_log(&self, reply: &Reply) {
        self.last_muted.set(self.last_muted.get().filter(|muted| reply.stamps.last_us() < muted.until_us + MUTING_KEPT_US));
        slow_log::note(&Answered {
            api: if reply.api == Some(ApiKey::Fetch) { Api::Fetch } else { Api::Produce },
            stamps: &reply.stamps,
            spans: &reply.spans,
            shard: self.metrics.shard(),
            muted: self.last_muted.get(),
            client_id: self.client_id.borrow().as_deref(),
            user: self.state.principal().name(),
            peer: self.state.peer,
        });
    }
}
