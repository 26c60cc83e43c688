//! Settles the doubts of a copy that has passed a gap, and makes the copy anew if it has missed a tombstone or a marker.
//!
//! A gap may have held a tombstone for a value that is copied already. No setting tells whether it did: `delete.retention.ms` and
//! `cleanup.policy` may have had any value meanwhile. So every gap is followed by a comparison with the source.

use coreline_client::{Partition, named};
use coreline_wire::message::import::Control;

use super::migration::Migration;
use super::track::Track;
use super::trouble::{OnSide, Outcome};
use super::verify::Verifier;
use crate::planted::Fault;
use crate::topics::id_of;

/// How often one command copies a topic anew because the source's compaction was faster.
const TRIES_MAX: u32 = 3;
/// Why it gives up then. The first setting keeps tombstones, the second the records of recent transactions.
const TOO_FAST: &str = "the source compacts it faster than it is copied; raise its delete.retention.ms and min.compaction.lag.ms";

/// A partition whose doubts can be settled now.
struct Doubted {
    partition: Partition,
    /// Further ones may come during the comparison.
    doubts: u64,
    lacks_marker_of: Option<i64>,
}

impl Migration<'_> {
    pub(super) fn settle_doubts(&mut self) -> Outcome<()> {
        let doubted = |(partition, track): (&Partition, &Track)| {
            let is_ripe = track.lacks_marker_of.is_some() || track.doubts > 0 && track.is_doubt_noted && track.caught_up_ms > 0;
            let doubted = || Doubted { partition: partition.clone(), doubts: track.doubts, lacks_marker_of: track.lacks_marker_of };
            (is_ripe && track.stopped.is_none()).then(doubted)
        };
        let ripe = Vec::from_iter(self.copier.board().tracks.iter().filter_map(doubted));
        for of_topic in ripe.chunk_by(|a, b| a.partition.0 == b.partition.0) {
            let name = &of_topic[0].partition.0;
            let Some(id) = self.survey.copied.iter().find(|topic| topic.name == *name).map(id_of) else { continue };
            let difference = self.difference(of_topic)?;
            if let Some(why) = difference.as_ref().filter(|_| self.tries.get(name).is_none_or(|tries| *tries < TRIES_MAX)) {
                self.make_fallback(name)?;
                *self.tries.entry(name.clone()).or_default() += 1;
                self.say_once(format!(
                    "{why}; the source has compacted or deleted records before they were copied, so the topic is copied again"
                ));
                self.forget(name);
                self.copier.board().progress.restart();
                self.clusters.target.import_control(&Control::Cancel { run: self.run, topics: vec![id] }).on_target()?;
                Fault::EndsBeforeCopyingAnew.exit_if_planted();
                return self.sync_topics();
            }
            let mut board = self.copier.board();
            for doubted in of_topic {
                let Some(track) = board.tracks.get_mut(&doubted.partition) else { continue };
                match difference {
                    Some(_) => track.stopped = Some(TOO_FAST.into()),
                    None => track.doubts -= doubted.doubts,
                }
            }
        }
        Ok(())
    }

    fn difference(&mut self, of_topic: &[Doubted]) -> Outcome<Option<String>> {
        if Fault::MigrationTrustsGaps.is_planted() {
            return Ok(None);
        }
        for doubted in of_topic {
            if let Some(offset) = doubted.lacks_marker_of {
                return Ok(Some(format!("{}: the end of the transaction at offset {offset} may be gone", named(&doubted.partition))));
            }
        }
        let partitions = Vec::from_iter(of_topic.iter().map(|doubted| doubted.partition.clone()));
        Ok(Verifier::default().compare(&mut self.clusters, &partitions)?.pop())
    }
}
