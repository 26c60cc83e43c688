//! Broker settings for transactions, and the internal topics of their coordinator and of share groups.

use super::SEGMENT_BYTES_MIN;
use super::subject::subject;
use crate::config::key::{Spec, Unit};

subject! {
    /// Longest `transaction.timeout.ms` that a producer may ask for.
    transaction_max_timeout_ms: i32 = "transaction.max.timeout.ms" => Spec::new("900000").at_least(1).unit(Unit::Ms);
    /// How long a transactional id is kept after its last transaction.
    transactional_id_expiration_ms: i32 = "transactional.id.expiration.ms" => Spec::new("604800000").at_least(1).unit(Unit::Ms);
    /// Most transactional ids of a shard. On a node with eight shards or more it is divided by a quarter of their number. New ids are
    /// refused beyond it. Coreline's own.
    transaction_coordinator_max_ids: i32 = "transaction.coordinator.max.ids" => Spec::new("1000000").at_least(1).only_when_set();
    /// Most pairs of share group and partition whose delivery state a shard stores. New ones are refused beyond it. Coreline's own.
    share_coordinator_max_states: i32 = "share.coordinator.max.states" => Spec::new("1000000").at_least(1).only_when_set();
    /// Partitions of `__share_group_state` at its creation.
    share_coordinator_state_topic_num_partitions: i32 = "share.coordinator.state.topic.num.partitions" => Spec::new("50").range(1, 10_000);
    /// Replicas of `__share_group_state`. Diverges: if it is not set, the topic grows with the cluster up to 3 replicas.
    share_coordinator_state_topic_replication_factor: i16 = "share.coordinator.state.topic.replication.factor" =>
        Spec::new("1").at_least(1);
    /// `min.insync.replicas` of `__share_group_state` at its creation. Diverges: if it is not set, the rule for other topics applies.
    share_coordinator_state_topic_min_isr: i16 = "share.coordinator.state.topic.min.isr" => Spec::new("1").at_least(1);
    /// `segment.bytes` of `__share_group_state` at its creation. Diverges: smaller than Kafka's, so that a failover reads less.
    share_coordinator_state_topic_segment_bytes: i32 =
        "share.coordinator.state.topic.segment.bytes" => Spec::new("16777216").at_least(SEGMENT_BYTES_MIN).unit(Unit::Bytes);
    /// Partitions of `__transaction_state`. Used when that topic is created.
    transaction_state_log_num_partitions: i32 = "transaction.state.log.num.partitions" => Spec::new("50").range(1, 10_000);
    /// Replicas of `__transaction_state`. Diverges: if it is not set, the topic grows with the cluster up to 3 replicas; Kafka's
    /// default is 3, which one node cannot provide.
    transaction_state_log_replication_factor: i16 = "transaction.state.log.replication.factor" => Spec::new("1").at_least(1);
    /// `min.insync.replicas` of `__transaction_state`. Used when that topic is created. Diverges: if it is not set, the rule for other
    /// topics applies; Kafka's default is 2, which one node cannot provide.
    transaction_state_log_min_isr: i32 = "transaction.state.log.min.isr" => Spec::new("1").at_least(1);
    /// `segment.bytes` of `__transaction_state`. Used when that topic is created.
    transaction_state_log_segment_bytes: i32 =
        "transaction.state.log.segment.bytes" => Spec::new("104857600").at_least(SEGMENT_BYTES_MIN).unit(Unit::Bytes);
}
