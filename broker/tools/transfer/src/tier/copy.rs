//! Copies the packs of a partition into a closed topic, and ends the transactions that are open after the last one.

use coreline_reports::failure::Failure;
use coreline_tier::library::Library;
use coreline_tier::name::Folder;
use coreline_wire::ids::{Offset, TopicPartition};
use coreline_wire::message::import::Arrival;
use coreline_wire::record::control::EndTransactionMarker;

use super::inventory::StoredLog;
use crate::import::{self, Ending};
use crate::restore::filler::{Filler, PART_BYTES, Records};

pub(super) fn fill(
    filler: &mut Filler<'_>,
    library: &Library,
    name: &str,
    partition: TopicPartition,
    folder: Folder,
    log: &StoredLog,
) -> Result<(), Failure> {
    let Some(last) = log.packs.last() else { return Ok(()) };
    filler.resume([partition])?;
    let from = filler.state(partition).end.max(log.offsets.start);
    let (mut batches, mut arrival) = (Vec::new(), Arrival::Now);
    for pack in log.packs.iter().filter(|pack| pack.end() > Offset::new(from)) {
        for extent in library.index(folder, pack)?.extents_from(Offset::new(from)) {
            let bytes = library.part(folder, pack, extent.part)?;
            if batches.len() + bytes.len() > PART_BYTES {
                filler.copy(vec![Records { partition, from, batches: std::mem::take(&mut batches).into(), arrival }])?;
            }
            batches.extend_from_slice(&bytes);
            arrival = Arrival::UnlessExpired(Some(pack.written_ms));
        }
    }
    filler.copy(vec![Records { partition, from, batches: batches.into(), arrival }])?;
    filler.set_bounds([(partition, log.offsets.clone())])?;

    // The markers get the offsets after the last pack, and an earlier command may have written some.
    let state = filler.state(partition);
    let known = log.open.iter().skip(usize::try_from(state.end - log.offsets.end).unwrap_or(0)).map(|open| Ending {
        producer_id: open.producer_id.get(),
        producer_epoch: open.epoch.get(),
        marker: EndTransactionMarker { committed: open.is_committed, coordinator_epoch: 0 },
    });
    filler.copy(vec![Records { partition, from: state.end, batches: import::markers(state, known, last.written_ms), arrival }])?;

    // A pack that was written after a damaged one does not know the transactions that were open before it.
    if filler.abort_open(name, partition, last.written_ms)? {
        filler.meter.end();
        note!("warning: topic '{name}' partition {}: transactions without a known outcome are aborted", partition.partition);
    }
    Ok(())
}
