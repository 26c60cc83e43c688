//! Settles the doubts of a copy that has passed a gap, and makes the copy anew if it has missed a tombstone or a marker.
//!
//! A gap may have held a tombstone for a value that is copied already. No setting tells whether it did: `delete.retention.ms` and
//! `cleanup.policy` may have had any value meanwhile. So every gap is followed by a comparison with the source.

use coreline_client::{Partition, named};
use coreline_wire::TopicId;
use coreline_wire::message::import::Control;

use super::migration::Migration;
use super::verify::Verifier;
use crate::copy::clusters::Clusters;
use crate::copy::track::Track;
use crate::copy::trouble::{OnSide, Outcome};
use crate::planted::Fault;

/// How often one command copies a topic anew because the source's compaction was faster.
const TRIES_MAX: u32 = 3;
/// Why it gives up then. The first setting keeps tombstones, the second the records of recent transactions.
const TOO_FAST: &str = "the source compacts it faster than it is copied; raise its delete.retention.ms and min.compaction.lag.ms";

/// The partitions of one topic whose doubts can be settled now.
#[derive(Clone)]
pub(crate) struct Doubted {
    pub(crate) name: String,
    pub(crate) id: TopicId,
    /// Each with its doubts so far. Further ones may come during the comparison.
    partitions: Vec<(Partition, u64)>,
    /// A difference that needs no comparison.
    lacks_marker: Option<String>,
}

impl Doubted {
    /// Compares the copy with the source, which can take hours.
    pub(crate) fn difference(&self, clusters: &mut Clusters) -> Outcome<Option<String>> {
        if Fault::MigrationTrustsGaps.is_planted() {
            return Ok(None);
        }
        if self.lacks_marker.is_some() {
            return Ok(self.lacks_marker.clone());
        }
        Ok(Verifier::default().compare(clusters, &Vec::from_iter(self.partitions.iter().map(|(partition, _)| partition.clone())))?.pop())
    }
}

impl Migration<'_> {
    pub(crate) fn settle_doubts(&mut self) -> Outcome<()> {
        for doubted in self.doubted() {
            let difference = doubted.difference(&mut self.clusters)?;
            if let Some(why) = self.conclude(&doubted, difference) {
                return self.give_up(&doubted, &why).and_then(|()| self.sync_topics());
            }
        }
        Ok(())
    }

    pub(crate) fn doubted(&self) -> Vec<Doubted> {
        let is_ripe = |track: &Track| track.lacks_marker_of.is_some() || track.doubts > 0 && track.is_doubt_noted && track.caught_up_ms > 0;
        let board = self.copier.board();
        let ripe = Vec::from_iter(
            board.tracks.iter().filter(|(partition, track)| is_ripe(track) && track.stopped.is_none() && self.survey.copies(&partition.0)),
        );
        let lacks_marker = |(partition, track): &(&Partition, &Track)| {
            Some(format!("{}: the end of the transaction at offset {} may be gone", named(partition), track.lacks_marker_of?))
        };
        let doubted = |of_topic: &[(&Partition, &Track)]| Doubted {
            name: of_topic[0].0.0.clone(),
            id: of_topic[0].1.address.topic,
            partitions: of_topic.iter().map(|(partition, track)| ((*partition).clone(), track.doubts)).collect(),
            lacks_marker: of_topic.iter().find_map(lacks_marker),
        };
        ripe.chunk_by(|a, b| a.0.0 == b.0.0).map(doubted).collect()
    }

    /// Takes the result of a comparison. Returns it if the copy has to be made anew.
    pub(crate) fn conclude(&mut self, doubted: &Doubted, difference: Option<String>) -> Option<String> {
        if difference.is_some() && self.tries.get(&doubted.name).is_none_or(|tries| *tries < TRIES_MAX) {
            return difference;
        }
        let mut board = self.copier.board();
        for (partition, doubts) in &doubted.partitions {
            let Some(track) = board.tracks.get_mut(partition) else { continue };
            match difference {
                Some(_) => track.stopped = Some(TOO_FAST.into()),
                None => track.doubts = track.doubts.saturating_sub(*doubts),
            }
        }
        None
    }

    /// Removes a copy, so that the next survey begins it anew.
    pub(crate) fn give_up(&mut self, doubted: &Doubted, why: &str) -> Outcome<()> {
        *self.tries.entry(doubted.name.clone()).or_default() += 1;
        self.say_once(format!("{why}; the source has compacted or deleted records before they were copied, so the topic is copied again"));
        self.forget(&doubted.name);
        self.copier.board().progress.restart();
        self.clusters.target.import_control(&Control::Cancel { run: self.run, topics: vec![doubted.id] }).on_target()?;
        Fault::EndsBeforeCopyingAnew.exit_if_planted();
        Ok(())
    }
}
