//! `Ledger`: what transactional producers were told and readers of committed records have seen, and the rules for both.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::history::CheckResult;

pub(super) const TOPIC: &str = "ledger";
pub(super) const PARTITIONS: i32 = 3;

/// The number of a transaction, and the number of one of its records.
pub(crate) type Entry = (usize, usize);
/// The records of a partition that a reader of committed records gets, by offset.
pub(super) type Visible = BTreeMap<i64, Entry>;

/// What a producer knows of the end of its transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// It has not asked for the commit, so nothing of it may show.
    Uncommitted,
    /// It has asked, and has no answer that settles it.
    InDoubt,
    Committed,
    /// Its only request for the commit was refused.
    Refused,
}

#[derive(Debug)]
struct Transaction {
    id: &'static str,
    fate: Fate,
    /// Partition and offset of each acknowledged record.
    records: Vec<(i32, i64)>,
    /// It commits its own number as the offset of the group that has the name of its id.
    has_offset: bool,
    /// A client has seen its offset.
    is_seen: bool,
}

#[derive(Default)]
struct Book {
    transactions: Vec<Transaction>,
    /// For each reader its partition, its position and what it has got.
    readers: Vec<(i32, i64, Visible)>,
}

#[derive(Clone, Default)]
pub(super) struct Ledger(Rc<RefCell<Book>>);

impl Ledger {
    pub(super) fn begin(&self, id: &'static str) -> usize {
        let transactions = &mut self.0.borrow_mut().transactions;
        transactions.push(Transaction { id, fate: Fate::Uncommitted, records: Vec::new(), has_offset: false, is_seen: false });
        transactions.len() - 1
    }

    pub(super) fn acknowledged(&self, number: usize, partition: i32, offsets: std::ops::Range<i64>) {
        self.0.borrow_mut().transactions[number].records.extend(offsets.map(|offset| (partition, offset)));
    }

    pub(super) fn has_offset(&self, number: usize) {
        self.0.borrow_mut().transactions[number].has_offset = true;
    }

    pub(super) fn ends(&self, number: usize, fate: Fate) {
        self.0.borrow_mut().transactions[number].fate = fate;
    }

    /// The lowest stable offset that the group of this id may have from now on.
    pub(super) fn offset_floor(&self, id: &str) -> i64 {
        let counts = |one: &Transaction| one.id == id && one.has_offset && (one.fate == Fate::Committed || one.is_seen);
        self.0.borrow().transactions.iter().rposition(counts).map_or(-1, |number| number as i64)
    }

    /// Checks a stable offset against the floor from before the request.
    pub(super) fn fetched_offset(&self, id: &str, floor: i64, offset: i64) -> CheckResult {
        let transactions = &mut self.0.borrow_mut().transactions;
        match usize::try_from(offset).ok().map(|number| &mut transactions[number]) {
            _ if offset < floor => Err(format!("group {id} has offset {offset}, although transaction {floor} has committed its own")),
            Some(one) if !one.may_show() => Err(format!("group {id} has the offset of transaction {offset}: {one:?}")),
            seen => {
                seen.into_iter().for_each(|one| one.is_seen = true);
                Ok(())
            }
        }
    }

    pub(super) fn new_reader(&self, partition: i32) -> usize {
        let readers = &mut self.0.borrow_mut().readers;
        readers.push((partition, 0, Visible::new()));
        readers.len() - 1
    }

    /// Notes what a reader has got up to its new position.
    pub(super) fn read(&self, reader: usize, position: i64, records: Visible) -> CheckResult {
        let Book { transactions, readers } = &mut *self.0.borrow_mut();
        let (partition, known_position, known) = &mut readers[reader];
        for (offset, (number, _)) in &records {
            if !transactions[*number].may_show() {
                return Err(format!("{TOPIC}-{partition} shows transaction {number} at offset {offset}: {:?}", transactions[*number]));
            }
        }
        *known_position = position;
        known.extend(records);
        Ok(())
    }

    /// Checks the logs and the offsets of the groups at the end: each transaction is there exactly once and whole, or not at all.
    pub(super) fn check(&self, logs: &[Visible], offsets: &BTreeMap<&str, i64>) -> CheckResult {
        let Book { transactions, readers } = &*self.0.borrow();
        for (partition, position, seen) in readers {
            let log = &logs[*partition as usize];
            if let Some(at) = seen.keys().chain(log.keys()).find(|at| *at < position && seen.get(at) != log.get(at)) {
                return Err(format!("{TOPIC}-{partition} has {:?} at offset {at}, but a reader got {:?}", log.get(at), seen.get(at)));
            }
        }
        let mut found: BTreeMap<usize, BTreeSet<(usize, (i32, i64))>> = BTreeMap::new();
        for (partition, log) in (0..).zip(logs) {
            log.iter().for_each(|(offset, (number, index))| _ = found.entry(*number).or_default().insert((*index, (partition, *offset))));
        }
        let mut expected: BTreeMap<&str, i64> = offsets.keys().map(|id| (*id, -1)).collect();
        for (number, one) in transactions.iter().enumerate() {
            match found.remove(&number) {
                None if one.fate != Fate::Committed && !one.is_seen => {}
                Some(found) if one.may_show() && found.iter().copied().eq(one.records.iter().copied().enumerate()) => {
                    expected.extend(one.has_offset.then_some((one.id, number as i64)));
                }
                found => return Err(format!("transaction {number} is {one:?}, but the logs have {found:?}")),
            }
        }
        if expected == *offsets { Ok(()) } else { Err(format!("the groups have {offsets:?}, but the logs have {expected:?}")) }
    }
}

impl Transaction {
    fn may_show(&self) -> bool {
        matches!(self.fate, Fate::InDoubt | Fate::Committed)
    }
}
