//! Keeps the producers that an earlier restore has retired apart from those that this one retires. Pure.
//!
//! The broker retires a producer by one bit in its id. Producer 7 of the backup's cluster would so get the id of a retired producer 7 of
//! the cluster before. Ids that have the bit therefore move up by a step at each restore that retires.

use bytes::Bytes;
use coreline_reports::failure::Failure;
use coreline_tier::pack;
use coreline_wire::message::import::RETIRED_PRODUCER;
use coreline_wire::record::batch::HEADER_BYTES;
use coreline_wire::record::{BatchHeader, retain};

/// Far above the ids that a cluster hands out, and with room for a thousand restores in a row.
const STEP: i64 = 1 << 52;

/// The batches with their retired producers moved up. Their sizes stay.
pub(crate) fn move_up(batches: Bytes) -> Result<Bytes, Failure> {
    if pack::batches(&batches).all(|(header, _)| header.producer_id < RETIRED_PRODUCER) {
        return Ok(batches);
    }
    let mut moved = Vec::with_capacity(batches.len());
    for (header, range) in pack::batches(&batches) {
        let batch = &batches[range];
        if header.producer_id < RETIRED_PRODUCER {
            moved.extend_from_slice(batch);
            continue;
        }
        let too_often =
            || Failure::Failed(format!("the producer of offset {} was retired too often; restore into a new cluster", header.base_offset));
        let producer_id = header.producer_id.checked_add(STEP).ok_or_else(too_often)?;
        retain::with_header(&BatchHeader { producer_id, ..header }, &batch[HEADER_BYTES..], &mut moved);
    }
    Ok(moved.into())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use coreline_wire::record::{BatchBuilder, Batches, Origin};

    use super::*;

    fn batch(producer: i64) -> Vec<u8> {
        let mut builder = BatchBuilder::new().producer(producer, 0, 0);
        builder.push(1, None, Some(b"value"), &[]);
        builder.build().unwrap().to_vec()
    }

    #[test]
    fn the_same_id_of_several_clusters_stays_as_many_producers() {
        let mut log = Vec::new();
        for _ in 0..3 {
            log.extend(batch(7));
            let sent = Batches::new(move_up(log.into()).unwrap()).map(|batch| batch.unwrap().1.validate(Origin::Log).unwrap());
            log = sent.flat_map(|sent| batch(sent.header().producer_id | RETIRED_PRODUCER)).collect();
        }
        assert_eq!(BTreeSet::from_iter(pack::batches(&log).map(|(header, _)| header.producer_id)).len(), 3);
        assert!(move_up(batch(i64::MAX).into()).is_err());
    }
}
