//! `Loose`: the batches of one log that have no journal entry yet, and the entries that allow them to be written. Pure.
//!
//! An *anchor* is an `Anchor` or `Placed` entry. It tells recovery that the log's files may go on beyond what the journal knows. Each loose
//! batch has one, which is durable before the batch is written and is not released until a checkpoint covers the batch.

use coreline_wire::ids::Offset;

use super::behind::Intake;
use super::pace::Streak;
use super::settle::Settling;
use crate::journal::Ticket;

/// Loose batches that follow each other in one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Run {
    pub(crate) segment_base: Offset,
    pub(crate) from: u32,
    pub(crate) to: u32,
    /// Nothing of it is written before this frame is durable.
    pub(crate) after: Ticket,
    /// Room in the journal that is held for it, enough for a copy.
    pub(crate) held_bytes: usize,
    /// Some of it is in the arena.
    pub(crate) is_in_arena: bool,
}

impl Run {
    pub(crate) fn bytes(&self) -> usize {
        (self.to - self.from) as usize
    }
}

/// How a loose batch waits for its round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Wait {
    /// In the arena, and nobody waits for its flush.
    Behind,
    /// Somebody does.
    Awaited,
}

/// See the module documentation.
#[derive(Debug, Default)]
pub(crate) struct Loose {
    /// Those that no round has taken yet, oldest first.
    pub(crate) runs: Vec<Run>,
    /// How the most urgent of their batches waits.
    pub(crate) wait: Option<Wait>,
    /// The last batch that was chosen to be loose was so only because short runs are placed.
    pub(crate) is_short: bool,
    /// The last run was placed.
    pub(crate) was_placed: bool,
    /// The last but one and the last.
    anchors: [Ticket; 2],
    /// The frame with the newest image of the log's last block.
    pub(crate) image: Ticket,
    /// The table on the disk has an unfinished cut, which a start would repeat over placed bytes.
    pub(crate) is_barred: bool,
    /// What has become of earlier runs.
    pub(crate) settling: Settling,
    pub(crate) intake: Intake,
    pub(crate) streak: Streak,
}

impl Loose {
    /// The state after a cut, which voids all entries.
    pub(crate) fn cut(&mut self) {
        assert!(self.runs.is_empty(), "a log with loose batches is cut: {:?}", self.runs);
        *self = Loose { is_barred: !planted!(BulkDuringCut), ..Loose::default() };
    }

    /// A round takes the runs.
    pub(crate) fn take_runs(&mut self) -> impl Iterator<Item = Run> {
        self.wait = None;
        self.runs.drain(..)
    }

    /// An anchor above `covered`, if possible one that is `completed` already.
    pub(crate) fn anchor(&self, covered: Ticket, completed: Ticket) -> Option<Ticket> {
        let [older, newer] = self.anchors;
        let covered = if planted!(AnchorReleased) { Ticket(0) } else { covered };
        Some(if newer > completed && older > covered { older } else { newer }).filter(|anchor| *anchor > covered)
    }

    /// An anchor was pushed.
    pub(crate) fn anchored(&mut self, ticket: Ticket) {
        self.anchors = [self.anchors[1], ticket];
    }

    /// Whether any batch since the start or the last cut was loose.
    pub(crate) fn was_anchored(&self) -> bool {
        self.anchors[1] > Ticket(0)
    }

    /// Adds one batch. Returns the room that is held for it: its own, and `padding` if it begins a run.
    pub(crate) fn add(&mut self, batch: Run, padding: usize) -> usize {
        let after = batch.after.max(self.image);
        let Some(run) = self.runs.last_mut().filter(|run| run.segment_base == batch.segment_base) else {
            self.runs.push(Run { after, held_bytes: batch.held_bytes + padding, ..batch });
            return batch.held_bytes + padding;
        };
        assert_eq!(run.to, batch.from, "a gap between loose batches of segment {}", run.segment_base);
        (run.to, run.after) = (batch.to, run.after.max(after));
        run.held_bytes += batch.held_bytes;
        run.is_in_arena |= batch.is_in_arena;
        batch.held_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_anchor_is_live_and_if_possible_durable() {
        let mut loose = Loose::default();
        assert_eq!(loose.anchor(Ticket(0), Ticket(0)), None);
        loose.anchored(Ticket(3));
        loose.anchored(Ticket(7));
        for (covered, completed, anchor) in [(2, 6, Some(3)), (2, 7, Some(7)), (3, 6, Some(7)), (7, 7, None)] {
            assert_eq!(loose.anchor(Ticket(covered), Ticket(completed)), anchor.map(Ticket), "{covered} {completed}");
        }
    }
}
