//! Allocates blocks of producer ids, from a range that each cluster draws for itself.
//!
//! A broker assigns the ids of its block by itself; ids left over at a restart are never used. A partition drops a batch as a duplicate if
//! it knows the id and the sequence, so the ids of clusters that exchange batches must differ. The cluster's id cannot choose the range:
//! the target of a migration has that of its source.

use coreline_metadata::import::{DRAWN_PRODUCERS_MIN, ImportRecord, PRODUCERS_REACH};
use coreline_metadata::planted::planted;
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::{MetadataImage, feature};
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{BrokerId, ProducerId};
use coreline_wire::message::import::{Begin, Producers, RETIRED_PRODUCER};

use super::decision::{Decision, Randomness};
use crate::api::{ApiError, ControllerResponse};

/// Number of ids in a block, as in Kafka.
pub(crate) const BLOCK_LEN: i32 = 1000;
/// A range begins at one of so many ids. Even after some thirty moves they stay below 2^53, which readers of JSON can count to.
const DRAWS: u128 = 1 << 48;

/// Allocates the next block. A cluster that has counted from zero goes on with that.
pub(crate) fn allocate_block(image: &MetadataImage, broker: BrokerId, random: &mut dyn Randomness) -> Decision<ControllerResponse> {
    let draws = image.next_producer_id.get() == 0 && image.has_level(feature::CORELINE, 1) && !planted!(ProducerIdsNotMoved);
    let drawn = draws.then(|| draw(0, random));
    let first = drawn.unwrap_or(image.next_producer_id);
    let mut records = Vec::from_iter(drawn.map(|first| MetadataRecord::Import(ImportRecord::OwnProducersFrom(first))));
    // 2^63 ids in blocks of a thousand do not run out.
    records.push(MetadataRecord::ProducerIdBlock { broker, next_producer_id: first + i64::from(BLOCK_LEN) });
    Decision { records, answer: ControllerResponse::ProducerIds { first, len: BLOCK_LEN } }
}

/// Where the cluster's range must begin for this import; `None` if it can stay.
pub(crate) fn range_for(image: &MetadataImage, begin: &Begin, random: &mut dyn Randomness) -> Result<Option<ProducerId>, ApiError> {
    let (Producers::Keep { below } | Producers::Renew { below }) = begin.producers else { return Ok(None) };
    let (first, next) = (image.imports.own_producers_from.get(), image.next_producer_id.get());
    if below < 0 || below.max(next) >= RETIRED_PRODUCER / 2 {
        return Err(ApiError::new(ErrorCode::InvalidRequest, format!("{below} cannot be a bound of producer ids.")));
    }
    let moves = match image.first_producer_id() {
        _ if matches!(begin.producers, Producers::Renew { .. }) && begin.run.is_none() => true,
        // No shard has a block and no producer an id, so a move costs nothing.
        None => first < below + PRODUCERS_REACH && !planted!(ProducerIdsNotMoved),
        Some(_) if below <= first => false,
        // Ids that were counted from zero may be in the batches of any source, which can have them from its own source.
        Some(_) if first >= DRAWN_PRODUCERS_MIN && image.reserved_producer_ids().end < below - PRODUCERS_REACH => {
            check_level(image).map(|()| false)?
        }
        // A site that becomes a standby gets its own batches back, which only a drawn range allows.
        Some(_) if first < DRAWN_PRODUCERS_MIN && begin.source.starts_with(coreline_wire::message::standby::SOURCE) => true,
        Some(_) => {
            let why = format!("This cluster has handed out producer ids from {first} on, and those of the source reach {below}.");
            return Err(ApiError::new(ErrorCode::InvalidProducerIdMapping, why));
        }
    };
    Ok(moves.then(|| draw(below.max(next), random)))
}

/// Nodes of 0.2.0 keep their blocks after a move, and refuse every batch with an id beyond their cluster's.
pub(crate) fn check_level(image: &MetadataImage) -> Result<(), ApiError> {
    let why = "A cluster that has had producers needs the feature safety.version for this, which comes on once every node is upgraded.";
    if image.has_level(feature::SAFETY, 1) { Ok(()) } else { Err(ApiError::new(ErrorCode::UnsupportedVersion, why)) }
}

/// The first id of a range so far beyond `used` that the cluster which has used that id can import from this one.
fn draw(used: i64, random: &mut dyn Randomness) -> ProducerId {
    let lowest = DRAWN_PRODUCERS_MIN.max(used + 3 * PRODUCERS_REACH);
    ProducerId::new(lowest + (u128::from_be_bytes(random.bytes16()) % DRAWS) as i64)
}

#[cfg(test)]
mod tests {
    use coreline_wire::message::import::Control;

    use super::*;
    use crate::ControllerRequest;
    use crate::testing::World;

    fn block(world: &mut World) -> i64 {
        match world.submit(&ControllerRequest::AllocateProducerIds { broker: BrokerId::new(1) }) {
            ControllerResponse::ProducerIds { first, len: BLOCK_LEN } => first.get(),
            other => panic!("{other:?}"),
        }
    }

    fn begin(world: &mut World, run: Option<u64>, producers: Producers) -> Result<(), ErrorCode> {
        let begin = Begin { run, source: "other".into(), producers, topics: Vec::new(), validate_only: false };
        match world.submit(&ControllerRequest::Import(Control::Begin(begin))) {
            ControllerResponse::Import(answer) => answer.map(drop).map_err(|error| error.code),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn clusters_with_one_id_draw_different_ranges_and_their_blocks_do_not_overlap() {
        let (mut one, mut other) = (World::new(), World::new());
        other.random.bytes16();
        assert_eq!(one.image.cluster_id, other.image.cluster_id);
        let first = block(&mut one);
        assert!(first >= DRAWN_PRODUCERS_MIN && (first - block(&mut other)).abs() > PRODUCERS_REACH);
        assert_eq!(block(&mut one), first + 1000);
    }

    #[test]
    fn a_drawn_range_stays_and_refuses_only_a_source_that_counts_near_it() {
        let mut world = World::new();
        let first = block(&mut world);
        for below in [5_000, first, first + 3 * PRODUCERS_REACH] {
            assert_eq!(begin(&mut world, None, Producers::Keep { below }), Ok(()));
        }
        assert_eq!(begin(&mut world, None, Producers::Keep { below: first + 1_000_000 }), Err(ErrorCode::InvalidProducerIdMapping));
        let reserved = world.image.reserved_producer_ids();
        assert!(!reserved.contains(&first) && reserved.contains(&(first + 1000)));
        assert_eq!(block(&mut world), first + 1000);
    }

    #[test]
    fn a_cluster_that_has_counted_from_zero_goes_on_until_it_is_renewed() {
        let mut world = World::new();
        world.apply(&[MetadataRecord::ProducerIdBlock { broker: BrokerId::new(1), next_producer_id: ProducerId::new(1000) }]);
        assert_eq!(block(&mut world), 1000);
        assert!(world.image.reserved_producer_ids().contains(&0));
        for below in [5_000, 1 << 45] {
            assert_eq!(begin(&mut world, None, Producers::Keep { below }), Err(ErrorCode::InvalidProducerIdMapping));
        }
        assert_eq!(begin(&mut world, None, Producers::Renew { below: 1 << 45 }), Ok(()));
        let first = block(&mut world);
        assert_eq!(begin(&mut world, Some(1), Producers::Renew { below: 1 << 45 }), Ok(()));
        assert!(first > 1 << 45 && block(&mut world) == first + 1000, "a run renews once");
    }
}
