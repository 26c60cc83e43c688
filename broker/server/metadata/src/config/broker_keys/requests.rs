//! Broker settings for clients: the topics that they create, the sizes of requests, connections and quotas.

use super::subject::subject;
use crate::config::key::{Spec, Unit};
use crate::config::listener::check_overrides;

subject! {
    /// Partitions of a new topic if the request does not say how many, or if the topic is created automatically.
    num_partitions: i32 = "num.partitions" => Spec::new("1").at_least(1);
    /// Replicas of a new topic if the request does not say how many. Diverges: if it is not set, a cluster uses 3, or its number of
    /// nodes if that is smaller.
    default_replication_factor: i32 = "default.replication.factor" => Spec::new("1").at_least(1);
    /// Create a missing topic when a client asks for its metadata and allows its creation.
    auto_create_topics_enable: bool = "auto.create.topics.enable" => Spec::new("true");
    /// Allow the deletion of topics. Diverges: it can change while the broker runs.
    delete_topic_enable: bool = "delete.topic.enable" => Spec::new("true").dynamic();

    /// Largest accepted record of a compressed batch, after unpacking. A topic's setting overrides it.
    max_decompressed_message_bytes: i32 = "max.decompressed.message.bytes" =>
        Spec::new("2147483639").range(1, 2_147_483_639).unit(Unit::Bytes).dynamic();
    /// Largest accepted record batch, after compression. A topic's `max.message.bytes` overrides it.
    message_max_bytes: i32 = "message.max.bytes" => Spec::new("1048588").at_least(0).unit(Unit::Bytes).dynamic();
    /// Largest accepted request. A larger one closes the connection.
    socket_request_max_bytes: i32 = "socket.request.max.bytes" => Spec::new("104857600").at_least(1).unit(Unit::Bytes);
    /// Length of the queue of connections that are not accepted yet; at least 1,024 are used.
    socket_listen_backlog_size: i32 = "socket.listen.backlog.size" => Spec::new("50").at_least(1);
    /// Most bytes in one fetch response, whatever the client asks for. At least one batch is always returned.
    fetch_max_bytes: i32 = "fetch.max.bytes" => Spec::new("57671680").at_least(1024).unit(Unit::Bytes);
    /// Most incremental fetch sessions (KIP-227). Further clients are served without a session. Diverges: it counts for each shard.
    max_incremental_fetch_session_cache_slots: i32 =
        "max.incremental.fetch.session.cache.slots" => Spec::new("1000").at_least(0);
    /// Most partitions in one DescribeTopicPartitions response, whatever the client asks for.
    max_request_partition_size_limit: i32 = "max.request.partition.size.limit" => Spec::new("2000").at_least(1);
    /// Close a connection without requests after this time; -1 never.
    connections_max_idle_ms: i64 = "connections.max.idle.ms" => Spec::new("600000").or_never(1).unit(Unit::Ms);
    /// Most open connections. The next one waits until another ends. If the value is lowered, the connections that are idle longest are
    /// closed. A low limit of open files allows fewer. Diverges: Kafka has no limit by default.
    max_connections: i32 = "max.connections" => Spec::new("20000").at_least(1).dynamic();
    /// Most open connections from one address. Diverges: Kafka has no limit by default.
    max_connections_per_ip: i32 = "max.connections.per.ip" => Spec::new("2000").at_least(0).dynamic();
    /// Most open connections from single addresses, `ADDRESS:COUNT,...`; overrides `max.connections.per.ip`. Addresses, not host names.
    max_connections_per_ip_overrides: String =
        "max.connections.per.ip.overrides" => Spec::new("").check(check_overrides).dynamic();
    /// Most new connections per second, averaged over the quota window. More connections wait.
    max_connection_creation_rate: i32 = "max.connection.creation.rate" => Spec::new("2147483647").at_least(1).dynamic();

    /// Largest push of client metrics, both compressed and decompressed (KIP-714).
    telemetry_max_bytes: i32 = "telemetry.max.bytes" => Spec::new("1048576").at_least(1).unit(Unit::Bytes);
    /// Most partitions of the cluster. The controller's value counts, so give all nodes the same. Coreline's own.
    cluster_max_partitions: i32 = "cluster.max.partitions" => Spec::new("1000000").range(1, 5_000_000).only_when_set();
    /// Most ACLs of the cluster. The controller's value counts, so give all nodes the same. Coreline's own.
    cluster_max_acls: i32 = "cluster.max.acls" => Spec::new("100000").range(1, 500_000).only_when_set();
    /// Most users with a password. The controller's value counts, so give all nodes the same. Coreline's own.
    cluster_max_users: i32 = "cluster.max.users" => Spec::new("100000").range(1, 500_000).only_when_set();
    /// Most delegation tokens that have not expired; one user may ask for a tenth of them. The controller's value counts, so give all
    /// nodes the same. Coreline's own.
    cluster_max_delegation_tokens: i32 = "cluster.max.delegation.tokens" => Spec::new("20000").range(10, 200_000).only_when_set();
    /// Most bytes of schemas, versions and settings in the schema registry, which every node keeps in memory. Beyond it, new ones are
    /// refused. The controller's value counts, so give all nodes the same. Coreline's own.
    schema_registry_max_bytes: i64 =
        "schema.registry.max.bytes" => Spec::new("67108864").range(0, 512 << 20).unit(Unit::Bytes).only_when_set();

    /// Number of samples over which client quotas measure a rate. An idle client may use almost the whole window's quota at once.
    quota_window_num: i32 = "quota.window.num" => Spec::new("11").range(2, 10_000);
    /// Length of one sample of client quotas.
    quota_window_size_seconds: i32 = "quota.window.size.seconds" => Spec::new("1").at_least(1).unit(Unit::Seconds);
    /// Number of samples over which `controller_mutation_rate` is measured.
    controller_quota_window_num: i32 = "controller.quota.window.num" => Spec::new("11").range(2, 10_000);
    /// Length of one sample of `controller_mutation_rate`.
    controller_quota_window_size_seconds: i32 =
        "controller.quota.window.size.seconds" => Spec::new("1").at_least(1).unit(Unit::Seconds);
}
