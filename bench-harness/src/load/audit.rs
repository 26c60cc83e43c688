//! Finds which records are lost: at the end of a run, and by `Audit` while a load that never ends goes on.

use super::producer::Producer;
use super::reader::ReaderSet;
use super::shared::{Context, Plan};
use crate::client::topology::PartitionNumber;
use crate::load::delivery::{LOSSES_MAX, Range, Sent};
use crate::result::Loss;

/// The state for the only producer and the only set of readers of a load.
#[derive(Debug, Default)]
pub(super) struct Audit {
    /// By strand. All records below the first number had their answers before the one with the second was sent. So a reader that has
    /// got that one has passed all of them, in whichever order they were stored.
    marks: Vec<(u64, u64)>,
}

impl Audit {
    pub(super) fn look(&mut self, producer: &mut Producer, readers: &mut ReaderSet, c: &mut Context<'_>) {
        let strands = c.topology.partitions_of(0) as usize;
        self.marks.resize(strands.max(self.marks.len()), (0, 0));
        let mut answered: Vec<u64> = producer.strands.all.iter().take(strands).map(|strand| strand.sent.assigned).collect();
        let building = producer.strands.all.iter().take(strands).filter_map(|strand| strand.building.as_ref());
        let lanes = producer.lanes.iter();
        let waiting = lanes.flat_map(|lane| lane.ready.iter().chain(&lane.retry).chain(lane.in_flight.iter().flat_map(|one| &one.batches)));
        for batch in waiting.chain(building) {
            answered.get_mut(batch.partition as usize).into_iter().for_each(|below| *below = batch.first.min(*below));
        }
        for (strand, (mark, answered)) in self.marks.iter_mut().zip(answered).enumerate() {
            if readers.checker.has_passed(strand, mark.1) {
                let sent = &mut producer.strands.all[strand].sent;
                sent.settle();
                let lost = readers.checker.take_lost(strand, sent, mark.0);
                c.cells.trouble.losses.extend(lost.into_iter().map(|range| loss(c.plan, strand, range)));
                sent.not_acked.retain(|range| range.1 > mark.0);
                *mark = (answered, sent.assigned);
            }
        }
    }
}

/// Whether a log ends before the position of its reader. The records between them are then reported as lost.
pub(super) fn has_lost_its_end(partition: PartitionNumber, position: i64, end: i64, c: &mut Context<'_>) -> bool {
    let is_short = (0..position).contains(&end);
    c.cells.trouble.losses.extend(is_short.then(|| Loss { partition, producer: None, first: end as u64, records: position.abs_diff(end) }));
    is_short
}

impl ReaderSet {
    /// The losses of a set that has read to the end, from all of its parts.
    pub(crate) fn losses(parts: &[&ReaderSet], sent: &[Sent], plan: &Plan) -> Vec<Loss> {
        let Some((first, others)) = parts.split_first() else { return Vec::new() };
        let mut checker = first.checker.clone();
        others.iter().for_each(|part| checker.join(&part.checker));
        let strands = sent.iter().enumerate().take(if first.config.from_start { usize::MAX } else { plan.strands() });
        let lost =
            strands.flat_map(|(strand, sent)| checker.take_lost(strand, sent, sent.assigned).into_iter().map(move |one| (strand, one)));
        lost.take(LOSSES_MAX).map(|(strand, range)| loss(plan, strand % plan.strands(), range)).collect()
    }
}

fn loss(plan: &Plan, strand: usize, (first, end): Range) -> Loss {
    let producer = strand as u32 / plan.stream.partitions_per_producer();
    Loss { partition: plan.partition_of(strand as u32), producer: Some(producer), first, records: end - first }
}
