//! `ThrottledReplicas`: the value of a topic's `leader.replication.throttled.replicas` or `follower.replication.throttled.replicas`.

use coreline_wire::ids::{BrokerId, PartitionIndex};

/// Replicas of a topic whose catching up is throttled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ThrottledReplicas {
    /// `*`.
    All,
    /// Partition and node, sorted.
    Listed(Vec<(PartitionIndex, BrokerId)>),
}

impl ThrottledReplicas {
    /// Reads the items of the setting, which were checked when it was set.
    pub fn of(items: &[String]) -> ThrottledReplicas {
        if items.iter().any(|item| item == "*") {
            return ThrottledReplicas::All;
        }
        let pair = |item: &String| {
            let (partition, broker) = item.split_once(':')?;
            Some((partition.parse().ok()?, BrokerId::new(broker.parse().ok()?)))
        };
        let mut listed: Vec<_> = items.iter().filter_map(pair).collect();
        listed.sort_unstable();
        ThrottledReplicas::Listed(listed)
    }

    /// True if it names this replica.
    pub fn contains(&self, partition: PartitionIndex, broker: BrokerId) -> bool {
        match self {
            ThrottledReplicas::All => true,
            ThrottledReplicas::Listed(listed) => listed.binary_search(&(partition, broker)).is_ok(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_are_partition_and_node() {
        let listed = ThrottledReplicas::of(&["7:2".into(), "0:3".into()]);
        assert!(listed.contains(7, 2.into()) && listed.contains(0, 3.into()) && !listed.contains(2, 7.into()));
        assert!(ThrottledReplicas::of(&["*".into()]).contains(1, 1.into()) && !ThrottledReplicas::of(&[]).contains(1, 1.into()));
    }
}
