//! `Session`: what a broker remembers of the fetches of a copy, so that requests and responses name only what has changed (KIP-227). Pure.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use coreline_wire::ErrorCode;

use super::Partition;
use super::batches::{Chunk, Position};

/// See the module documentation. A new one begins with a fetch that names all partitions.
#[derive(Debug, Default)]
pub struct Session {
    pub(super) id: i32,
    /// That of the next fetch.
    pub(super) epoch: i32,
    known: BTreeMap<Partition, Known>,
}

/// A partition as the broker has it.
#[derive(Debug)]
struct Known {
    position: Position,
    /// The log start and the high watermark that it has last told.
    bounds: Option<(i64, i64)>,
}

impl Session {
    /// Takes all positions of the next fetch. Returns those that it has to name, and those that the broker is to forget.
    pub(super) fn changes(&mut self, positions: &[Position]) -> (Vec<Position>, Vec<Position>) {
        let is_replaced = |new: &Position| self.known.get(&new.partition).is_some_and(|old| old.position.topic_id != new.topic_id);
        if self.epoch == 0 || positions.iter().any(is_replaced) {
            (self.epoch, self.known) = (0, BTreeMap::new());
        }
        let mut changed = Vec::new();
        for new in positions {
            match self.known.get_mut(&new.partition) {
                Some(old) if (old.position.offset, old.position.leader_epoch) == (new.offset, new.leader_epoch) => continue,
                Some(old) => old.position = new.clone(),
                None => _ = self.known.insert(new.partition.clone(), Known { position: new.clone(), bounds: None }),
            }
            changed.push(new.clone());
        }
        if self.known.len() == positions.len() {
            return (changed, Vec::new());
        }
        let wanted = BTreeSet::from_iter(positions.iter().map(|position| &position.partition));
        (changed, self.known.extract_if(.., |partition, _| !wanted.contains(partition)).map(|(_, old)| old.position).collect())
    }

    /// Adds an empty chunk for each partition that a response leaves out, unless the broker throttles.
    pub(super) fn complete(&mut self, id: i32, chunks: &mut Vec<Chunk>, is_throttled: bool) {
        for chunk in chunks.iter() {
            self.known.get_mut(&chunk.partition).into_iter().for_each(|known| known.bounds = Some((chunk.log_start, chunk.high_watermark)));
        }
        let answered = BTreeSet::from_iter(chunks.iter().map(|chunk| chunk.partition.clone()));
        let is_silent = |known: &&Known| self.epoch > 0 && !is_throttled && !answered.contains(&known.position.partition);
        chunks.extend(self.known.values().filter(is_silent).filter_map(
            |Known { position: Position { partition, offset, .. }, bounds }| {
                let ((log_start, high_watermark), offset, batches) = ((*bounds)?, *offset, Bytes::new());
                Some(Chunk {
                    partition: partition.clone(),
                    offset,
                    batches,
                    next_offset: offset,
                    log_start,
                    high_watermark,
                    error: ErrorCode::None,
                })
            },
        ));
        (self.id, self.epoch) = (id, if id == 0 { 0 } else { self.epoch.checked_add(1).unwrap_or(1) });
    }

    /// The next fetch names all partitions again, which also gives them a new order.
    pub fn renew(&mut self) {
        self.epoch = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(index: i32, offset: i64) -> Position {
        Position::new(("t".to_owned(), index), offset)
    }

    fn told(index: i32, end: i64) -> Chunk {
        let (partition, batches) = (("t".to_owned(), index), Bytes::new());
        Chunk { partition, offset: 0, batches, next_offset: 0, log_start: 0, high_watermark: end, error: ErrorCode::None }
    }

    #[test]
    fn only_changes_are_named_and_silence_repeats_the_last_answer() {
        let (mut session, indexes) = (Session::default(), |all: Vec<Position>| Vec::from_iter(all.iter().map(|one| one.partition.1)));
        assert_eq!(indexes(session.changes(&[at(0, 0), at(1, 0), at(2, 0)]).0), [0, 1, 2]);
        session.complete(7, &mut vec![told(0, 5), told(1, 0), told(2, 9)], false);
        let (changed, forgotten) = session.changes(&[at(0, 5), at(1, 0), at(3, 0)]);
        assert_eq!((indexes(changed), indexes(forgotten), session.id, session.epoch), (vec![0, 3], vec![2], 7, 1));
        let mut chunks = vec![told(1, 4)];
        session.complete(7, &mut chunks, false);
        let seen = Vec::from_iter(chunks.iter().map(|chunk| (chunk.partition.1, chunk.offset, chunk.high_watermark)));
        assert_eq!(seen, [(1, 0, 4), (0, 5, 5)], "nothing is known of partition 3");
        let mut throttled = Vec::new();
        session.complete(0, &mut throttled, true);
        assert!(throttled.is_empty());
        assert_eq!(indexes(session.changes(&[at(0, 5), at(1, 0)]).0), [0, 1], "a broker without room for sessions gets all");
    }
}
