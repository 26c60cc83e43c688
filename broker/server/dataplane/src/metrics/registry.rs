//! The declarations: every metric's name, type and help, once. Names follow Prometheus: unit last, `_total` on counters.

pub use super::spec::{MetricKind, MetricSpec};

/// `Name = "name_seconds" / 1_000` declares a metric that a shard counts in milliseconds, and that is shown in seconds.
macro_rules! metrics {
    ($(#[$meta:meta])* pub enum $name:ident: $kind:ident { $( $(#[doc = $doc:literal])+ $variant:ident = $metric:literal $(/ $units:literal)?, )+ }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(u8)]
        pub enum $name { $( $(#[doc = $doc])+ $variant, )+ }

        impl $name {
            /// All of them, in order of declaration.
            pub const ALL: &'static [$name] = &[$($name::$variant),+];

            /// Its declaration.
            pub fn spec(self) -> MetricSpec {
                match self {
                    $( $name::$variant => MetricSpec { name: $metric, kind: MetricKind::$kind, help: concat!($($doc),+) }, )+
                }
            }

            /// How many of the units that a shard counts make one of the unit in the name.
            #[allow(dead_code, reason = "durations have none")]
            pub(crate) fn divisor(self) -> u32 {
                match self { $( $name::$variant => [$($units,)? 1][0], )+ }
            }
        }
    };
}

/// Declares a constant for each metric, and a list of them all. As in `metrics!`, the doc comment is the help.
macro_rules! specs {
    ($(#[$meta:meta])* const $list:ident = [ $( $(#[doc = $doc:literal])+ $name:ident: $kind:ident = $metric:literal, )+ ];) => {
        $(
            $(#[doc = $doc])+
            pub const $name: MetricSpec = MetricSpec { name: $metric, kind: MetricKind::$kind, help: concat!($($doc),+) };
        )+

        $(#[$meta])*
        const $list: &[MetricSpec] = &[$($name),+];
    };
}

metrics! {
    /// Counters that each shard has once.
    pub enum Counter: Counter {
        /// Client connections accepted.
        ConnectionsAccepted = "coreline_connections_accepted_total",
        /// Client connections that moved to this shard.
        ConnectionsMoved = "coreline_connections_moved_total",
        /// Produce and fetch requests that needed another shard.
        CrossShardRequests = "coreline_cross_shard_requests_total",
        /// Client connections refused because a connection limit was reached.
        ConnectionsRefused = "coreline_connections_refused_total",
        /// Client connections closed by the broker because of malformed input, an incomplete request, idleness or an error.
        ConnectionsClosed = "coreline_connections_closed_by_broker_total",
        /// TLS handshakes with clients that succeeded.
        TlsHandshakes = "coreline_tls_handshakes_total",
        /// TLS handshakes with clients that failed: no TLS, a certificate that one side refuses, or too slow.
        TlsHandshakeFailures = "coreline_tls_handshake_failures_total",
        /// Connections whose client has logged in by SASL.
        Logins = "coreline_logins_total",
        /// Times that a client has authenticated again on its connection.
        Reauthentications = "coreline_reauthentications_total",
        /// Failed SASL logins, including re-authentications.
        LoginsFailed = "coreline_failed_logins_total",
        /// Times that the ACLs did not allow something, whether it was refused or only reported.
        AuthorizationRefusals = "coreline_authorization_refusals_total",
        /// Produce requests throttled by the producer_byte_rate quota.
        ProduceThrottled = "coreline_produce_throttled_total",
        /// Fetch requests throttled by the consumer_byte_rate quota.
        FetchThrottled = "coreline_fetch_throttled_total",
        /// Requests throttled by the request_percentage quota.
        RequestThrottled = "coreline_request_time_throttled_total",
        /// Requests throttled by the controller_mutation_rate quota.
        MutationThrottled = "coreline_controller_mutation_throttled_total",
        /// Connections closed with a delay because their address exceeded the connection_creation_rate quota.
        ConnectionThrottled = "coreline_connection_throttled_total",
        /// Total throttle time returned to clients.
        ThrottleTime = "coreline_throttle_seconds_total" / 1_000,
        /// Bytes read from client sockets.
        BytesReceived = "coreline_received_bytes_total",
        /// Bytes written to client sockets, including sendfile.
        BytesSent = "coreline_sent_bytes_total",
        /// Bytes for clients and followers whose pages were lent to the socket, without a copy.
        LentBytesSent = "coreline_sent_lent_bytes_total",
        /// Bytes for clients and followers that were sent from files by `sendfile`.
        FileBytesSent = "coreline_sent_file_bytes_total",
        /// Bytes for clients and followers that were copied into the socket.
        CopiedBytesSent = "coreline_sent_copied_bytes_total",
        /// Requests whose handler panicked; the connection is closed.
        HandlerPanics = "coreline_handler_panics_total",
        /// Number of times the watchdog woke this shard because it had pending work but did not run.
        Rescues = "coreline_rescues_total",
        /// Record batches appended.
        BatchesAppended = "coreline_appended_batches_total",
        /// Records appended.
        RecordsAppended = "coreline_appended_records_total",
        /// Bytes of record batches appended.
        BytesAppended = "coreline_appended_bytes_total",
        /// Bytes of record batches in fetch responses.
        BytesFetched = "coreline_fetched_bytes_total",
        /// Frames written to the journal.
        JournalFrames = "coreline_journal_frames_total",
        /// Bytes written to the journal, including padding.
        JournalBytes = "coreline_journal_written_bytes_total",
        /// Device flushes for the journal; none if its writes are synchronous.
        JournalFlushes = "coreline_journal_flushes_total",
        /// Damaged 64 KiB segment blocks found; fetching from them returns CORRUPT_MESSAGE.
        DamagedBlocks = "coreline_damaged_blocks_total",
        /// Segment bytes checked against their checksums before they were sent to consumers.
        CheckedBytes = "coreline_checked_bytes_total",
        /// Bytes of closed segments that the scrub checked against their checksums.
        ScrubbedBytes = "coreline_scrubbed_bytes_total",
        /// Unusable checksum files of segments that were rebuilt from the records.
        ChecksumsRebuilt = "coreline_checksum_files_rebuilt_total",
        /// Checkpoints written.
        Checkpoints = "coreline_checkpoints_total",
        /// Bytes written to segments, including padding.
        SegmentBytes = "coreline_segment_written_bytes_total",
        /// Bytes of records that were written only to segments.
        BypassedBytes = "coreline_journal_bypassed_bytes_total",
        /// Bytes of records that took the route through the journal, and are written twice.
        JournalRouteBytes = "coreline_route_journal_bytes_total",
        /// Bytes of records that were placed in their segments before their acknowledgement.
        PlacedRouteBytes = "coreline_route_placed_bytes_total",
        /// Bytes of records that were acknowledged from shared memory, and written behind.
        BehindRouteBytes = "coreline_route_behind_bytes_total",
        /// Time in which writes queued up because the bandwidth of the disk was used up; on shard 0. Of several disks, the most.
        DiskSaturated = "coreline_disk_saturated_seconds_total" / 1_000,
        /// Appends that waited because the journal or the tail memory was full.
        AppendWaits = "coreline_append_waits_total",
        /// Tasks that ran for 2 ms or longer without yielding the shard.
        Stalls = "coreline_stalls_total",
        /// Tasks that ran for 2 ms or longer without yielding, not counting time in which the CPU ran another thread.
        OwnStalls = "coreline_own_stalls_total",
        /// Memory allocations of the shard, without those of background work. Produce and Fetch requests need none once it is warm.
        Allocations = "coreline_foreground_allocations_total",
        /// Number of times a request with many partitions, topics or groups yielded the shard to other tasks.
        GaveWay = "coreline_gave_way_total",
        /// Parts of fetch responses that waited for a disk read, on another thread, before they were sent.
        ReadWaits = "coreline_read_waits_total",
        /// Bytes of segments read into the page cache ahead of consumers.
        ReadAheadBytes = "coreline_read_ahead_bytes_total",
        /// Segments removed by retention or DeleteRecords.
        SegmentsRemoved = "coreline_removed_segments_total",
        /// Bytes of removed segments.
        SegmentBytesRemoved = "coreline_removed_segment_bytes_total",
        /// Logs of deleted partitions removed from the disk.
        LogsRemoved = "coreline_removed_logs_total",
        /// Compactions that replaced segments.
        Compactions = "coreline_compactions_total",
        /// Bytes read by compaction.
        CompactionBytesRead = "coreline_compaction_read_bytes_total",
        /// Bytes written by compaction.
        CompactionBytesWritten = "coreline_compaction_written_bytes_total",
        /// Leaders of the metadata quorum that this node of a cluster has seen since its start.
        QuorumElections = "coreline_quorum_elections_total",
        /// Times that this node has become the controller because the one before it was lost, and had not handed over.
        QuorumFailovers = "coreline_quorum_failovers_total",
        /// Changes of leader that the balancer has begun while this node was the controller.
        BalanceLeaderMoves = "coreline_balance_leader_moves_total",
        /// Moves of a replica to another node that the balancer has begun.
        BalanceReplicaMoves = "coreline_balance_replica_moves_total",
        /// Moves of a replica to another disk of its node that the balancer has begun.
        BalanceDiskMoves = "coreline_balance_disk_moves_total",
        /// Moves of a replica to another shard of its node that the balancer has begun.
        BalanceShardMoves = "coreline_balance_shard_moves_total",
        /// Moves that the balancer has cancelled, because their target was down or nearly full.
        BalanceCancelled = "coreline_balance_cancelled_moves_total",
        /// Partitions whose absent replicas this node has begun to replace while it was the controller.
        RepairsStarted = "coreline_repairs_started_total",
        /// Such repairs that it has cancelled, because the absent replica was back in sync or had to be kept.
        RepairsCancelled = "coreline_repairs_cancelled_total",
        /// Records removed by compaction.
        RecordsCompacted = "coreline_compacted_records_total",
        /// Idle producers that a partition has forgotten early, because it had more than `producer.ids.per.partition`.
        ProducersForgotten = "coreline_producers_forgotten_total",
        /// Changes that removed a replica from the ISR of a partition that this shard leads.
        IsrShrinks = "coreline_isr_shrinks_total",
        /// Changes that added a replica to the ISR of a partition that this shard leads.
        IsrExpands = "coreline_isr_expands_total",
        /// Produce requests that took longer than the latency objective, from when they reached the host.
        ObjectiveMisses = "coreline_latency_objective_misses_total",
        /// Bytes of batches that were uploaded to tiered storage.
        TierBytesUploaded = "coreline_tier_uploaded_bytes_total",
        /// Bytes that were read from tiered storage for consumers.
        TierBytesRead = "coreline_tier_read_bytes_total",
        /// Objects that were removed from tiered storage.
        TierObjectsRemoved = "coreline_tier_removed_objects_total",
        /// Uploads, reads and other work of tiered storage that have failed.
        TierErrors = "coreline_tier_errors_total",
        /// Bytes of record batches sent to followers.
        ReplicaBytesSent = "coreline_replication_sent_bytes_total",
        /// Bytes of record batches received from leaders.
        ReplicaBytesReceived = "coreline_replication_received_bytes_total",
        /// Logs of followers that were truncated or emptied to match their leader's.
        ReplicaTruncations = "coreline_replica_truncations_total",
        /// Times that copying a partition was interrupted by an error of the leader's or the follower's log; it is tried again.
        ReplicaErrors = "coreline_replica_errors_total",
        /// Records that were locked for share consumers.
        ShareAcquired = "coreline_share_acquired_records_total",
        /// Records that share consumers have accepted.
        ShareAccepted = "coreline_share_accepted_records_total",
        /// Records that share consumers have released, or held when their session ended.
        ShareReleased = "coreline_share_released_records_total",
        /// Records that share consumers have rejected.
        ShareRejected = "coreline_share_rejected_records_total",
        /// Records whose lock has expired.
        ShareExpired = "coreline_share_expired_records_total",
        /// Records that were given up at the delivery limit.
        ShareExhausted = "coreline_share_exhausted_records_total",
        /// Records written to dead-letter topics.
        DeadLettersWritten = "coreline_share_dead_letters_total",
        /// Dead letters that were dropped because the group stopped naming a topic while they waited for it.
        DeadLettersLost = "coreline_share_lost_dead_letters_total",
        /// Writes to `__share_group_state` that had to be repeated.
        ShareStateRetries = "coreline_share_state_retries_total",
        /// Transactions that this node has committed as their coordinator, with all their markers written.
        TransactionsCommitted = "coreline_transactions_committed_total",
        /// Transactions that this node has aborted as their coordinator, for whatever reason, with all their markers written.
        TransactionsAborted = "coreline_transactions_aborted_total",
        /// Times that this node has begun to abort a transaction because its timeout had passed.
        TransactionsTimedOut = "coreline_transactions_timed_out_total",
        /// Transactions that were aborted in a partition because no coordinator knew them.
        HangingTransactionsAborted = "coreline_hanging_transactions_aborted_total",
    }
}

metrics! {
    /// Gauges that each shard has once.
    pub enum Gauge: Gauge {
        /// Open client connections.
        Connections = "coreline_connections",
        /// Logs whose last compaction, retention or removal has failed, and is tried again.
        FailedCleanups = "coreline_failed_cleanups",
        /// 1 if the metadata quorum has a leader that has answered this node within `broker.session.timeout.ms`.
        QuorumHasLeader = "coreline_quorum_has_leader",
        /// Entries of the metadata log that the leader had at this node's last heartbeat, and that this node has not applied.
        QuorumLag = "coreline_quorum_lag_entries",
        /// Moves of the balancer that have not ended; 0 unless this node is the controller.
        BalanceRunning = "coreline_balance_running_moves",
        /// Shards, disks and counts that the balancer finds uneven; 0 unless this node is the controller.
        BalanceUneven = "coreline_balance_uneven",
        /// Requests in progress.
        RequestsInFlight = "coreline_requests_in_flight",
        /// Bytes of requests in progress.
        RequestBytes = "coreline_request_memory_bytes",
        /// Bytes of responses that clients have not read yet, without the records of Fetch.
        UnreadResponseBytes = "coreline_unread_response_bytes",
        /// Requests waiting for a condition or a deadline.
        DelayedOperations = "coreline_delayed_operations",
        /// Incremental fetch sessions.
        FetchSessions = "coreline_fetch_sessions",
        /// Consumer groups this shard coordinates.
        Groups = "coreline_groups",
        /// Open share sessions.
        ShareSessions = "coreline_share_sessions",
        /// Pairs of share group and partition that this shard delivers from.
        SharePartitions = "coreline_share_partitions",
        /// Pairs of share group and partition whose state this shard stores.
        ShareStates = "coreline_share_states",
        /// Batches kept for the next fetches of share consumers.
        ShareCachedBytes = "coreline_share_cached_bytes",
        /// Transactional ids this shard coordinates.
        TransactionalIds = "coreline_transactional_ids",
        /// Markers of decided transactions that their partitions have not confirmed to this coordinator.
        MarkersWaiting = "coreline_transaction_markers_waiting",
        /// Requests that wait in the transaction coordinator for a write or for the markers of the transaction before.
        TransactionRequestsParked = "coreline_transaction_requests_parked",
        /// Age of the oldest open transaction in the partitions that this shard leads; readers of committed records wait for it.
        OldestTransaction = "coreline_oldest_open_transaction_seconds" / 1_000,
        /// Partitions this shard owns.
        Partitions = "coreline_partitions",
        /// Partitions with unusable files; requests for them fail with KAFKA_STORAGE_ERROR.
        FencedPartitions = "coreline_fenced_partitions",
        /// Data directories that have failed, are missing or hang, on a node with several; on shard 0.
        OfflineLogDirs = "coreline_offline_log_dirs",
        /// Partitions that this shard leads and that have a replica outside the ISR.
        UnderReplicated = "coreline_under_replicated_partitions",
        /// Partitions that this shard leads and whose ISR is too small for acks=all.
        BelowMinIsr = "coreline_under_min_isr_partitions",
        /// Partitions of the whole cluster without a leader; reported by shard 0 of every node.
        Leaderless = "coreline_leaderless_partitions",
        /// Records that the slowest follower of a partition that this shard leads is behind.
        ReplicaLagMax = "coreline_replica_lag_max_records",
        /// Nodes that this node's leaders find often late as followers.
        SlowFollowers = "coreline_slow_followers",
        /// Bytes per second that this node's background work may use now; 0 while nothing is paced.
        BackgroundBudget = "coreline_background_budget_bytes_per_second",
        /// Bytes in tiered storage of the partitions that this node leads.
        TierBytes = "coreline_tier_bytes",
        /// Estimated bytes of those partitions that are not uploaded yet.
        TierPendingBytes = "coreline_tier_pending_bytes",
        /// Those of them whose store is out, or that have a damaged pack or another failure.
        TierTroubledPartitions = "coreline_tier_troubled_partitions",
        /// Free bytes in the data directory's file system as of at most 10 s ago; 0 while writes find no room.
        DiskFreeBytes = "coreline_disk_free_bytes",
        /// Bytes written to journals and segments for each byte of records in about the last minute; of several disks, the highest.
        WriteAmplification = "coreline_disk_write_amplification" / 1_000,
        /// 1 while produce requests are rejected because disk space is low.
        SpaceLow = "coreline_disk_space_low",
        /// Quota entities (users, client ids, pairs of them, addresses) with measured usage, for the whole process; reported by shard 0.
        QuotaEntities = "coreline_quota_entities",
        /// Connections that are not read from because of a quota.
        MutedConnections = "coreline_muted_connections",
        /// Connections that exceed the connection_creation_rate quota and wait to be closed.
        HeldConnections = "coreline_held_connections",
        /// Bytes of the journal in use, not yet recycled.
        JournalUsedBytes = "coreline_journal_used_bytes",
        /// Device time of a journal write without a flush, which `replicated` acknowledgements wait for: median of the last 256 writes.
        ReplicatedCostP50 = "coreline_class_replicated_p50_seconds" / 1_000_000_000,
        /// Device time of a journal write without a flush: 99th percentile of the last 256 writes.
        ReplicatedCostP99 = "coreline_class_replicated_p99_seconds" / 1_000_000_000,
        /// Device time of a durable journal write, including its flush, which `durable` acknowledgements wait for: median of the last 256
        /// writes.
        DurableCostP50 = "coreline_class_durable_p50_seconds" / 1_000_000_000,
        /// Device time of a durable journal write, including its flush: 99th percentile of the last 256 writes.
        DurableCostP99 = "coreline_class_durable_p99_seconds" / 1_000_000_000,
        /// Bytes of records kept in memory.
        TailBytes = "coreline_tail_memory_bytes",
        /// Bytes of batches that are not flushed to their segments yet.
        UnflushedBytes = "coreline_unflushed_bytes",
        /// Open segment files.
        OpenSegmentFiles = "coreline_open_segment_files",
        /// Longest time a task ran without yielding in the last 30 to 60 seconds.
        LongestTurn = "coreline_longest_turn_seconds" / 1_000_000,
    }
}

metrics! {
    /// Durations that each shard has once.
    pub enum Timing: Histogram {
        /// Time from the first entry of a journal frame to the start of its write.
        JournalQueue = "coreline_journal_queue_seconds",
        /// Time the device took to write a journal frame.
        JournalWrite = "coreline_journal_write_seconds",
        /// Time the device took to flush the journal.
        JournalFlush = "coreline_journal_flush_seconds",
        /// Time from the decision of a transaction until all its markers are written.
        TransactionMarkers = "coreline_transaction_markers_seconds",
        /// Wall-clock time that a task ran before it yielded the shard (one poll).
        Turn = "coreline_turn_seconds",
        /// Time that a task ran before it yielded the shard, not counting time in which the CPU ran another thread.
        TurnOwn = "coreline_turn_own_seconds",
    }
}

specs! {
    /// The other metrics of the shards and the process, which `render.rs` writes.
    const OF_PROCESS = [
        /// Completed requests, by API.
        REQUESTS: Counter = "coreline_requests_total",
        /// Errors of partitions in Produce and Fetch requests, by Kafka's name of the code.
        ERRORS: Counter = "coreline_errors_total",
        /// Batches that were committed without a follower in sync, by that follower.
        SKIPPED: Counter = "coreline_batches_without_follower_total",
        /// Time from the first byte of a request to the last byte of its response, by API.
        REQUEST_SECONDS: Histogram = "coreline_request_seconds",
        /// Time of requests by API and stage; all but throttle add up to the total. Stages that take no time are not counted.
        STAGE_SECONDS: Histogram = "coreline_request_stage_seconds",
        /// Produce and Fetch requests by band of active time (all stages but park); le is the upper bound of the band in seconds.
        BAND_REQUESTS: Counter = "coreline_request_band_requests_total",
        /// Time spent in each stage by the requests of a band, see coreline_request_band_requests_total.
        BAND_STAGE_SECONDS: Counter = "coreline_request_band_stage_seconds_total",
        /// Times of 1 ms or more for which a task or request held its shard. By cause: broker; host if other threads had the CPU for most
        /// of it; unknown if it was blocked or a hypervisor had the CPU.
        PAUSE_SECONDS: Histogram = "coreline_pause_seconds",
        /// Time in which a shard could not run, by cause: stop, cpu_quota, hypervisor, other_program or unknown. For a node, that of the
        /// shard that lost most.
        STANDSTILL_SECONDS: Counter = "coreline_standstill_seconds_total",
        /// latency.objective.ms; 0 without one.
        OBJECTIVE_SECONDS: Gauge = "coreline_latency_objective_seconds",
        /// Always 1; the labels have the version, the commit, and the I/O mode (`io`: uring or epoll).
        BUILD_INFO: Gauge = "coreline_build_info",
        /// User and system CPU time of the process, in seconds.
        PROCESS_CPU: Counter = "process_cpu_seconds_total",
        /// Resident memory of the process, in bytes.
        PROCESS_RESIDENT: Gauge = "process_resident_memory_bytes",
        /// Virtual memory of the process, in bytes.
        PROCESS_VIRTUAL: Gauge = "process_virtual_memory_bytes",
        /// Open file descriptors.
        PROCESS_OPEN_FDS: Gauge = "process_open_fds",
        /// Limit of open file descriptors.
        PROCESS_MAX_FDS: Gauge = "process_max_fds",
        /// Threads of the process.
        PROCESS_THREADS: Gauge = "process_threads",
        /// Start time of the process, in seconds since 1970.
        PROCESS_START: Gauge = "process_start_time_seconds",
    ];
}

specs! {
    /// The metrics of clients, topics, groups, ports and the cluster, which their own modules append.
    const APPENDED = [
        /// Gauges pushed by clients (KIP-714), by metric name and client.
        CLIENT_METRIC: Gauge = "coreline_client_metric",
        /// Sums pushed by clients (KIP-714), by metric name and client.
        CLIENT_METRIC_TOTAL: Counter = "coreline_client_metric_total",
        /// Clients that recently requested their metrics subscription.
        CLIENT_METRIC_CLIENTS: Gauge = "coreline_client_metric_clients",
        /// Accepted pushes of client metrics.
        CLIENT_METRIC_PUSHES: Counter = "coreline_client_metric_pushes_total",
        /// Data points of pushed metrics that were dropped because a limit was reached.
        CLIENT_METRIC_LEFT_OUT: Counter = "coreline_client_metric_left_out_total",
        /// Bytes of requests, for the ten heaviest clients.
        CLIENT_BYTES_IN: Gauge = "coreline_client_bytes_in_per_second",
        /// Bytes of responses, for the ten heaviest clients.
        CLIENT_BYTES_OUT: Gauge = "coreline_client_bytes_out_per_second",
        /// Requests, for the ten clients with most.
        CLIENT_REQUESTS: Gauge = "coreline_client_requests_per_second",
        /// Errors, for the ten clients with most.
        CLIENT_ERRORS: Gauge = "coreline_client_errors_per_second",
        /// Throttle time per second, for the ten clients with most.
        CLIENT_THROTTLE: Gauge = "coreline_client_throttle_ratio",
        /// Open connections, for the ten clients with most.
        CLIENT_CONNECTIONS: Gauge = "coreline_client_connections",
        /// Connected clients without a series.
        CLIENTS_LEFT_OUT: Gauge = "coreline_clients_left_out",
        /// Bytes of record batches appended, by topic.
        TOPIC_BYTES_IN: Counter = "kafka_server_brokertopicmetrics_bytesin_total",
        /// Bytes of record batches in fetch responses, by topic.
        TOPIC_BYTES_OUT: Counter = "kafka_server_brokertopicmetrics_bytesout_total",
        /// Records appended, by topic.
        TOPIC_RECORDS_IN: Counter = "kafka_server_brokertopicmetrics_messagesin_total",
        /// Accepted produce requests, by topic; a request for several partitions counts once for each.
        TOPIC_PRODUCES: Counter = "kafka_server_brokertopicmetrics_totalproducerequests_total",
        /// Refused batches, by topic.
        TOPIC_REFUSED: Counter = "kafka_server_brokertopicmetrics_failedproducerequests_total",
        /// Completed fetch requests, by topic; a response with several partitions counts once for each.
        TOPIC_FETCHES: Counter = "kafka_server_brokertopicmetrics_totalfetchrequests_total",
        /// Log size of all partitions in bytes, by topic.
        TOPIC_LOG_BYTES: Gauge = "kafka_log_log_size",
        /// Number of partitions, by topic.
        TOPIC_PARTITIONS: Gauge = "kafka_topic_partitions",
        /// Topics without their own metrics because metrics.topics.max was reached; topics with more traffic take precedence.
        TOPICS_LEFT_OUT: Gauge = "coreline_topics_left_out",
        /// Records that a group has yet to read, by group and topic. In a partition without an offset, all records count.
        GROUP_LAG: Gauge = "kafka_consumergroup_lag",
        /// Group and topic pairs without a reported lag: the smallest beyond metrics.group.lags.max, and those with an unknown log end.
        GROUP_LAGS_LEFT_OUT: Gauge = "coreline_consumergroup_lags_left_out",
        // Under the name of `GROUP_LAG` it would double every sum.
        /// Records that a group has yet to read, by group, topic and partition.
        PARTITION_LAG: Gauge = "kafka_consumergroup_partition_lag",
        /// Group and partition pairs beyond metrics.partition.lags.max, or with an unknown log end.
        PARTITION_LAGS_LEFT_OUT: Gauge = "coreline_consumergroup_partition_lags_left_out",
        /// 1 for the state in which this node finds the cluster: healthy, not_healthy or unknown. /cluster/health says why.
        CLUSTER_HEALTH: Gauge = "coreline_cluster_health",
        /// Age of the oldest migrated copy that has once caught up.
        MIGRATION_AGE: Gauge = "coreline_migration_age_seconds",
        /// 1 while a migration is stuck, by cause: source, target, refusal or command.
        MIGRATION_STUCK: Gauge = "coreline_migration_stuck",
        /// What a takeover would lose now, once the standby has caught up. Both sites have it; the live one has that of its oldest standby.
        STANDBY_AGE: Gauge = "coreline_standby_age_seconds",
        /// 1 while a standby cannot be trusted, by cause: source, target, refusal, command, or age if it is only too old. Both sites have it.
        STANDBY_STUCK: Gauge = "coreline_standby_stuck",
        /// Time until the first certificate of a listener's chain or truststore expires, by listener.
        CERTIFICATE_LEFT: Gauge = "coreline_tls_certificate_left_seconds",
        /// 1 if a listener's files have changed but cannot be used, so that it keeps the old certificates, by listener.
        CERTIFICATE_REFUSED: Gauge = "coreline_tls_certificate_refused",
        /// Listeners that other hosts can use without authentication and that insecure.listeners does not name.
        OPEN_PORTS: Gauge = "coreline_open_listeners",
        /// Requests answered on http.listen, by api (schemas, produce, consume, offsets, topics, other) and HTTP status.
        HTTP_REQUESTS: Counter = "coreline_http_requests_total",
        /// Time from the headers of requests on http.listen to their responses, by api. It includes the wait for new records.
        HTTP_REQUEST_TIME: Counter = "coreline_http_request_seconds_total",
        /// Open connections on http.listen, at most 1,024.
        HTTP_CONNECTIONS: Gauge = "coreline_http_connections",
        /// Reads on http.listen that may wait for records, at most 64.
        HTTP_WAITING_READS: Gauge = "coreline_http_waiting_reads",
    ];
}

/// The metrics that `render.rs` writes.
pub fn all() -> Vec<MetricSpec> {
    let mut all = OF_PROCESS.to_vec();
    all.extend(Counter::ALL.iter().map(|m| m.spec()));
    all.extend(Gauge::ALL.iter().map(|m| m.spec()));
    all.extend(Timing::ALL.iter().map(|m| m.spec()));
    all
}

/// Every metric that `/metrics` can show.
pub fn declared() -> Vec<MetricSpec> {
    [&all()[..], APPENDED, &super::limits::SPECS, &super::vitals::OF_NODE, &super::vitals::OF_LINKS].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique_and_say_their_type() {
        let all = declared();
        for metric in &all {
            assert_eq!(all.iter().filter(|m| m.name == metric.name).count(), 1, "{} is declared twice", metric.name);
            assert!(metric.name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_'), "{}", metric.name);
            assert_eq!(metric.name.ends_with("_total"), metric.kind == MetricKind::Counter, "{}: _total is for counters", metric.name);
            let is_vital = super::super::vitals::OF_NODE.contains(metric) || super::super::vitals::OF_LINKS.contains(metric);
            let is_divided = Gauge::ALL.iter().any(|gauge| gauge.spec() == *metric && gauge.divisor() > 1);
            let is_gauge_in_seconds =
                is_vital || is_divided || [OBJECTIVE_SECONDS, CERTIFICATE_LEFT, MIGRATION_AGE, STANDBY_AGE].contains(metric);
            assert_eq!(
                metric.name.ends_with("_seconds") && metric.name.starts_with("coreline_") && !is_gauge_in_seconds,
                metric.kind == MetricKind::Histogram,
                "{}",
                metric.name
            );
            assert!(metric.help.trim().len() > 10 && metric.help.ends_with('.'), "{} needs a sentence", metric.name);
        }
    }
}
