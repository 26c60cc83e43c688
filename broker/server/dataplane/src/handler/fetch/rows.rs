//! `Rows`: the partitions that one fetch reads or has news of, with what it has found. The others of its subscription have none.

use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;

use super::subscription::{OWN, Subscription};
use crate::fetch_session::FetchWant;
use crate::limits::SPARE_LIST_BYTES;
use crate::partition::messages::{Fetched, Grant};
use crate::partition::read::watch_list::Results;
use crate::runtime::ShardId;
use crate::runtime::yield_budget::STEPS_PER_TURN;
use crate::shard::Shard;

/// Puts what the watch list of the connection's own shard finds straight into rows.
pub(super) struct OwnRows<'a>(pub(super) &'a mut Rows, pub(super) &'a mut Subscription);

impl Results for OwnRows<'_> {
    fn blank(&mut self, index: usize) -> &mut Fetched {
        let OwnRows(rows, subscription) = self;
        let slot = subscription.owners[OWN].slots[index];
        &mut rows.blank(subscription, slot).fetched
    }
}

/// One partition that the present fetch reads or has news of.
pub(super) struct Row {
    /// Its entry in the subscription.
    pub(super) slot: usize,
    /// Sorts it as the request or the session does; known after [`Rows::sort`].
    order: u64,
    pub(super) want: FetchWant,
    /// The partition, or why it cannot be read.
    pub(super) target: Result<TopicPartition, ErrorCode>,
    /// The shard that reads it. Without meaning if `target` is an error.
    pub(super) owner: ShardId,
    /// It has to be read: it is new, or a wait has released its records.
    pub(super) is_unread: bool,
    /// Set while it is about to be read: what the read may use, and its limit in bytes.
    pub(super) grant: Option<(Grant, i32)>,
    pub(super) fetched: Fetched,
}

/// The rows of one fetch. `all[i].slot` names an entry whose `row` is `i`, until the fetch is settled.
#[derive(Default)]
pub(super) struct Rows {
    pub(super) all: Vec<Row>,
    /// So many of the first rows are in their order.
    sorted: usize,
    /// The session whose order the rows follow. Without one, they follow that in the request.
    pub(super) session_id: Option<i32>,
}

impl Rows {
    /// Keeps only some memory for the next fetch.
    #[inline]
    pub(super) fn clear(&mut self) {
        // Without `..`, so that a new field does not compile until it is reset here.
        let Rows { all, sorted, session_id } = self;
        all.clear();
        all.shrink_to(SPARE_LIST_BYTES / size_of::<Row>());
        *sorted = 0;
        *session_id = None;
    }

    /// Gives an entry a row that is still to be read.
    pub(super) fn add_unread(&mut self, subscription: &mut Subscription, slot: usize) {
        let target = subscription.entries[slot].target;
        let row = self.blank(subscription, slot);
        row.fetched.error = target.err().unwrap_or(ErrorCode::UnknownServerError);
        row.is_unread = target.is_ok();
    }

    /// Gives an entry a row with a blank result, or replaces the result in the row that it has.
    #[inline(always)]
    pub(super) fn blank(&mut self, subscription: &mut Subscription, slot: usize) -> &mut Row {
        if let Some(row) = subscription.entries[slot].row {
            let row = &mut self.all[row];
            debug_assert_eq!(row.slot, slot, "an entry points to the row of another");
            row.fetched = Fetched::blank();
            row.is_unread = false;
            return row;
        }
        let entry = &mut subscription.entries[slot];
        let owner = entry.home.map_or(ShardId::METADATA, |home| subscription.owners[home.owner].shard);
        entry.row = Some(self.all.len());
        let row = || Row {
            slot,
            order: 0,
            want: entry.want,
            target: entry.target,
            owner,
            is_unread: false,
            grant: None,
            fetched: Fetched::blank(),
        };
        // `push` would build it on the stack first.
        self.all.extend(std::iter::once_with(row));
        self.all.last_mut().expect("it was just added")
    }

    /// Brings the rows into the order of the response, which is also that in which they get its bytes.
    #[inline]
    pub(super) fn sort(&mut self, shard: &Shard, subscription: &mut Subscription) {
        if self.all.len() > self.sorted.max(1) {
            self.sort_many(shard, subscription);
        }
    }

    fn sort_many(&mut self, shard: &Shard, subscription: &mut Subscription) {
        let sessions = shard.sessions.borrow();
        for row in &mut self.all[self.sorted..] {
            let entry = &subscription.entries[row.slot];
            row.order = self.session_id.map_or(entry.listed_at as u64, |id| sessions.order_of(id, &entry.key));
        }
        self.sorted = self.all.len();
        if self.all.is_sorted_by_key(|row| row.order) {
            return;
        }
        // The second way allocates, but moves each row only once.
        if self.all.len() <= STEPS_PER_TURN {
            self.all.sort_unstable_by_key(|row| row.order);
        } else {
            self.all.sort_by_cached_key(|row| row.order);
        }
        for (index, row) in self.all.iter().enumerate() {
            subscription.entries[row.slot].row = Some(index);
        }
    }
}
