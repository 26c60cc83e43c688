//! Whether the offsets and leader epochs of a leader's batches have arrived unchanged. A batch's own checksum leaves them out. Pure.
//!
//! The leader sums those of the batches that it has in memory. It does not see the ones that it sends from a file, so it says where they
//! lie if the log has no gap there. If it has one, the follower subscribes again, and a subscription begins with reads into memory.

use coreline_wire::ids::{LeaderEpoch, Offset};
use coreline_wire::record::BatchHeader;
use coreline_wire::record::places::PlaceSum;
use serde::{Deserialize, Serialize};

/// What the leader says of the batches of one read. Part of the messages between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Proof {
    /// Their `PlaceSum`.
    Sum(#[serde(with = "postcard::fixint::le")] u64),
    /// All have this epoch, and they fill the offsets from the beginning of the read to `end`.
    Unbroken { epoch: LeaderEpoch, end: Offset },
}

/// What the reads into memory have shown of the log of one subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Gaps {
    Unknown,
    NoneSeen,
    Seen,
}

/// Why batches must not be appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Doubt {
    /// They have changed on their way.
    Changed,
    /// They come from a file that seems to have a gap, which only a sum can confirm.
    Gap,
}

/// Checks the batches that were read from `from`.
#[inline]
pub(super) fn check(batches: &[u8], from: Offset, proof: Proof) -> Result<(), Doubt> {
    match proof {
        Proof::Sum(sum) if PlaceSum::of(batches) == sum => Ok(()),
        Proof::Sum(_) => Err(Doubt::Changed),
        Proof::Unbroken { epoch, end } => check_unbroken(batches, from, epoch, end),
    }
}

fn check_unbroken(batches: &[u8], from: Offset, epoch: LeaderEpoch, end: Offset) -> Result<(), Doubt> {
    let (mut reached, mut has_gap) = (from.get(), false);
    for header in headers(batches) {
        if header.base_offset < reached || header.next_offset() > end.get() || header.partition_leader_epoch != epoch.get() {
            return Err(Doubt::Changed);
        }
        has_gap |= header.base_offset > reached;
        reached = header.next_offset();
    }
    if has_gap || reached < end.get() { Err(Doubt::Gap) } else { Ok(()) }
}

/// Ends at bytes that are no whole batch. The append reports those.
fn headers(mut batches: &[u8]) -> impl Iterator<Item = BatchHeader> {
    std::iter::from_fn(move || {
        let header = BatchHeader::parse(batches).ok()?;
        batches = batches.get(header.size_bytes()..)?;
        Some(header)
    })
}

#[cfg(test)]
mod tests {
    use coreline_wire::record::batch::patch_leader_epoch;
    use coreline_wire::record::{BatchBuilder, Batches, Origin};

    use super::*;

    const FROM: Offset = Offset::new(4);

    /// Batches of two records in epoch 3.
    fn batches(base_offsets: &[i64]) -> Vec<u8> {
        let batch = |offset: &i64| {
            let mut builder = BatchBuilder::new().base_offset(*offset);
            (0..2).for_each(|_| builder.push(0, None, Some(b"value"), &[]));
            let mut bytes = builder.build().unwrap().to_vec();
            patch_leader_epoch(&mut bytes, 3);
            bytes
        };
        base_offsets.iter().flat_map(batch).collect()
    }

    fn unbroken(end: i64) -> Proof {
        Proof::Unbroken { epoch: LeaderEpoch::new(3), end: Offset::new(end) }
    }

    #[test]
    fn either_proof_refuses_every_changed_bit() {
        let sound = batches(&[4, 6, 8]);
        for proof in [Proof::Sum(PlaceSum::of(&sound)), unbroken(10)] {
            assert_eq!(check(&sound, FROM, proof), Ok(()));
            for (batch, bit) in (0..3).flat_map(|batch| (0..16 * 8).map(move |bit| (batch, bit))) {
                let mut changed = sound.clone();
                changed[batch * sound.len() / 3 + bit / 8] ^= 1 << (bit % 8);
                // The append checks each batch, which also finds a wrong length.
                let is_valid =
                    Batches::new(changed.clone().into()).all(|batch| batch.is_ok_and(|(_, raw)| raw.validate(Origin::Log).is_ok()));
                assert!(check(&changed, FROM, proof).is_err() || !is_valid, "{proof:?}: bit {bit} of batch {batch}");
            }
        }
    }

    #[test]
    fn only_a_sum_confirms_a_gap() {
        let compacted = batches(&[4, 7]);
        assert_eq!(check(&compacted, FROM, Proof::Sum(PlaceSum::of(&compacted))), Ok(()));
        assert_eq!(check(&compacted, FROM, unbroken(9)), Err(Doubt::Gap));
        assert_eq!(check(&batches(&[4, 6]), FROM, unbroken(9)), Err(Doubt::Gap), "a changed bit has closed the gap");
    }
}
