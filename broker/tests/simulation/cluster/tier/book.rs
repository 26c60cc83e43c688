//! `Book`: what producers were told and consumers have seen of the partition, and the promises about both.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use crate::cluster::ledger::Fate;

/// What a consumer has got at an offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Seen {
    pub(super) leader_epoch: i32,
    pub(super) timestamp_ms: i64,
    pub(super) content: Content,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Content {
    /// No value is sent twice. In a transaction it begins with that one's number.
    Value(String),
    Marker {
        is_commit: bool,
    },
}

#[derive(Default)]
struct Pages {
    acknowledged: BTreeMap<i64, String>,
    seen: BTreeMap<i64, Seen>,
    offsets_of_values: BTreeMap<String, i64>,
    transactions: Vec<Fate>,
    values: u64,
    is_lossy: bool,
}

#[derive(Clone, Default)]
pub(super) struct Book(Rc<RefCell<Pages>>);

impl Book {
    /// From now on an acknowledgement promises nothing.
    pub(super) fn expect_losses(&self) {
        self.0.borrow_mut().is_lossy = true;
    }

    pub(super) fn new_value(&self) -> String {
        let pages = &mut *self.0.borrow_mut();
        pages.values += 1;
        format!("plain {:080}", pages.values)
    }

    /// The number of a new transaction.
    pub(super) fn begin(&self) -> usize {
        let transactions = &mut self.0.borrow_mut().transactions;
        transactions.push(Fate::Uncommitted);
        transactions.len() - 1
    }

    pub(super) fn set_fate(&self, number: usize, fate: Fate) {
        self.0.borrow_mut().transactions[number] = fate;
    }

    pub(super) fn acknowledged(&self, base_offset: i64, values: impl IntoIterator<Item = String>) {
        if self.0.borrow().is_lossy {
            return;
        }
        for (offset, value) in (base_offset..).zip(values) {
            let before = self.0.borrow_mut().acknowledged.insert(offset, value.clone());
            assert!(before.as_ref().is_none_or(|before| *before == value), "offset {offset} is given to {before:?} and to {value}");
        }
    }

    /// The offset after the last acknowledged record.
    pub(super) fn end(&self) -> i64 {
        self.0.borrow().acknowledged.last_key_value().map_or(0, |(offset, _)| offset + 1)
    }

    /// `is_dropped` is set for a reader of committed records, and says whether the response lists the record as aborted.
    pub(super) fn saw(&self, offset: i64, seen: &Seen, is_dropped: Option<bool>) {
        let pages = &mut *self.0.borrow_mut();
        let first = pages.seen.entry(offset).or_insert_with(|| seen.clone());
        assert!(first == seen, "offset {offset} has changed from {first:?} to {seen:?}");
        let Content::Value(value) = &seen.content else { return };
        let first = *pages.offsets_of_values.entry(value.clone()).or_insert(offset);
        assert!(first == offset || pages.is_lossy, "{value} is stored twice, at {first} and at {offset}");
        let number = value.split(' ').next().and_then(|word| word.parse::<usize>().ok());
        let (Some(number), Some(is_dropped)) = (number, is_dropped.filter(|_| !pages.is_lossy)) else { return };
        let (fate, shown) = (&mut pages.transactions[number], if is_dropped { Fate::Uncommitted } else { Fate::Committed });
        if *fate == Fate::InDoubt {
            *fate = shown;
        }
        assert!(*fate == shown, "offset {offset} of transaction {number}, which is {fate:?}, is read as {shown:?}");
    }

    pub(super) fn seen(&self, offset: i64) -> Option<Seen> {
        self.0.borrow().seen.get(&offset).cloned()
    }

    /// The first offset among these that is known to have at least this timestamp.
    pub(super) fn first_since(&self, offsets: Range<i64>, timestamp_ms: i64) -> Option<i64> {
        let pages = self.0.borrow();
        let later = pages.seen.range(offsets.start..).take_while(|(offset, _)| **offset < offsets.end);
        later.filter(|(_, seen)| seen.timestamp_ms >= timestamp_ms).map(|(offset, _)| *offset).next()
    }

    /// After a read of these offsets: they must include all acknowledged records from their start on.
    pub(super) fn assert_complete(&self, read: Range<i64>) {
        let pages = self.0.borrow();
        for (offset, value) in pages.acknowledged.range(read.start..) {
            let found = pages.seen.get(offset).filter(|_| read.contains(offset)).map(|seen| &seen.content);
            assert!(found == Some(&Content::Value(value.clone())), "offset {offset} was acknowledged for {value}, and has {found:?}");
        }
    }

    /// The records from this offset on are lost with all their replicas.
    pub(super) fn give_up_from(&self, end: i64) {
        let pages = &mut *self.0.borrow_mut();
        pages.acknowledged.retain(|offset, _| *offset < end);
        pages.seen.retain(|offset, _| *offset < end);
    }
}
