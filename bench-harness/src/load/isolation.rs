//! `Isolation`: which batches of a fetch response a reader of committed records skips, by the server's list of aborted transactions.

use coreline_wire::record::{BatchHeader, Records};

use crate::client::fetch::Aborted;

/// The key of an abort marker: version 0, type 0.
const ABORT_KEY: [u8; 4] = [0; 4];

/// The aborted transactions of one partition in one response. Its lists are used again, and the response bounds them.
#[derive(Debug, Default)]
pub(super) struct Isolation {
    /// Those that have not begun, the next one last.
    ahead: Vec<Aborted>,
    /// Producers whose aborted transaction has begun and not ended.
    open: Vec<i64>,
}

impl Isolation {
    pub(super) fn begin(&mut self, aborted: impl Iterator<Item = Aborted>) {
        self.open.clear();
        self.ahead.clear();
        self.ahead.extend(aborted);
        self.ahead.sort_unstable_by_key(|aborted| std::cmp::Reverse(aborted.first_offset));
    }

    /// Whether a batch belongs to an aborted transaction. It must see all batches in order, also the markers.
    pub(super) fn is_aborted(&mut self, header: &BatchHeader, payload: &[u8]) -> bool {
        if !header.attributes.is_transactional() {
            return false;
        }
        while let Some(next) = self.ahead.pop_if(|next| next.first_offset <= header.last_offset()) {
            self.open.push(next.producer_id);
        }
        if header.attributes.is_control() && is_abort_marker(header, payload) {
            self.open.retain(|producer| *producer != header.producer_id);
        }
        self.open.contains(&header.producer_id)
    }
}

fn is_abort_marker(header: &BatchHeader, payload: &[u8]) -> bool {
    let first = Records::new(payload, header.record_count).ok().and_then(|mut records| records.next()?.ok());
    first.and_then(|record| record.key).is_some_and(|key| key.starts_with(&ABORT_KEY))
}
