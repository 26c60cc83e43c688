//! Finds slow readers that no finished request shows: a response may take minutes, or lie whole in the socket's buffer.
//!
//! Each sweep that finds a large fetch response unsent adds the time since the last one to the latency samples, as a request of its own.

use coreline_wire::api::ApiKey;

use super::Connection;
use crate::metrics::ShardMetrics;
use crate::metrics::recorder::Sender;
use crate::stage::{Stage, StageStamps};
use crate::time::monotonic_us;

/// A smaller response fits into the client's own buffer.
const WATCHED_BYTES_MIN: usize = 64 * 1024;
/// A younger response may just be on its way.
const UNREAD_US_MIN: u64 = 50_000;

impl Connection {
    /// Notes a response whose sending begins at the last mark of its stamps.
    #[inline]
    pub(super) fn watch_reader(&self, api: ApiKey, stamps: &StageStamps, bytes: usize) {
        if api == ApiKey::Fetch && bytes >= WATCHED_BYTES_MIN {
            self.unread.set(Some(stamps.continued()));
        }
    }

    /// Called by the shard's sweeper.
    pub(crate) fn sweep_reader(&self, metrics: &ShardMetrics) {
        let Some(mut stamps) = self.unread.get() else { return };
        stamps.mark(Stage::ReaderWait, monotonic_us());
        if stamps.total_us() < UNREAD_US_MIN {
            return;
        }
        let is_unread = self.transport.has_unsent_bytes();
        if is_unread {
            metrics.sample(ApiKey::Fetch, &stamps, || self.sender());
        }
        self.unread.set((is_unread || self.pipeline.borrow().pending_bytes() > 0).then(|| stamps.continued()));
    }

    pub(super) fn sender(&self) -> Sender {
        Sender { client_id: self.client_id.borrow().clone(), principal: self.state.principal().clone(), peer: self.state.peer }
    }
}
