//! Splits the partitions of one request by owner shard and gathers the answers in request order. Pure.
//!
//! Used by the handlers of partition APIs. `runtime/mesh.rs` sends the parts.

use coreline_wire::TopicPartition;

use crate::partition::owners::Owners;
use crate::runtime::ShardId;
use crate::spare::List;

/// The parts of one request that go to one shard, each with its place in the request.
#[derive(Debug)]
pub struct Share<T: 'static> {
    /// The owner shard.
    pub shard: ShardId,
    /// Place in the request of each part.
    pub places: List<usize>,
    /// The parts, in request order.
    pub parts: List<T>,
}

/// Splits `parts` by owner shard. The shares have the order in which their shards first appear. Usually a request concerns only one shard
/// and results in one share.
pub fn split_among<T: 'static>(parts: impl IntoIterator<Item = (usize, TopicPartition, T)>, owners: &Owners) -> List<Share<T>> {
    let mut shares: List<Share<T>> = List::default();
    for (place, partition, part) in parts {
        let shard = owners.of(partition);
        let share = match shares.iter_mut().find(|s| s.shard == shard) {
            Some(share) => share,
            None => {
                shares.push(Share { shard, places: List::default(), parts: List::default() });
                shares.last_mut().expect("one was just pushed")
            }
        };
        share.places.push(place);
        share.parts.push(part);
    }
    shares
}

/// Stores the answers of a share at their places. The places of missing answers stay unchanged.
pub fn gather<R>(into: &mut [Option<R>], places: &[usize], answers: impl IntoIterator<Item = R>) {
    for (&place, answer) in places.iter().zip(answers) {
        if let Some(slot) = into.get_mut(place) {
            debug_assert!(slot.is_none(), "one answer per part");
            *slot = Some(answer);
        }
    }
}

#[cfg(test)]
mod tests {
    use coreline_wire::TopicId;

    use super::*;
    use crate::runtime::placement::Layout;

    #[test]
    fn what_is_split_comes_back_in_request_order() {
        for shards in 1..5 {
            let parts = (0..20).map(|p| (p as usize, TopicPartition { topic: TopicId([3; 16]), partition: p }, p));
            let shares = split_among(parts, &Owners::new(ShardId(0), Layout::alone(shards)));
            assert_eq!(shares.len(), usize::from(shards));
            let mut out = vec![None; 20];
            for share in shares.into_iter().collect::<Vec<_>>().into_iter().rev() {
                assert!(share.parts.is_sorted(), "order within a shard is the request's");
                gather(&mut out, &share.places, share.parts);
            }
            assert_eq!(out, (0..20).map(Some).collect::<Vec<_>>());
        }
    }
}
