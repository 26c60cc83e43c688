# Alert rules for Prometheus. They take one job for one cluster, which scrapes /metrics/brief, /metrics/node or /metrics of every node.
# Adapt the thresholds for latency, lag and open transactions to your applications.
# Each `runbook` names the steps in the manual, which the package installs below /usr/share/doc/coreline/broker.
groups:
  - name: coreline
    rules:
      - alert: CorelineNodeDown
        expr: >-
          up == 0 and on (job, instance) (up{job="coreline"} or last_over_time(coreline_build_info[1d]))
          unless on (job, instance) last_over_time(coreline_node_drained[1d]) == 1
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "Node {{ $labels.instance }} does not answer."
          description: "Run `coreline debug bundle` on its host and read the log."
          runbook: "docs/operate/troubleshooting.md#a-node-is-down"
      - alert: CorelineClusterNotHealthy
        expr: min by (job) (coreline_cluster_health{state="healthy"}) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The cluster is not healthy."
          description: "Run `coreline cluster health`."
          runbook: "docs/operate/troubleshooting.md#troubleshooting"
      - alert: CorelineStandbyBehind
        expr: max by (job) (coreline_standby_stuck) == 1
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "A takeover would lose more than standby.age.max.ms, or the copy is held up."
          description: "Run `coreline standby status` on either site."
          runbook: "docs/operate/troubleshooting.md#a-standby-is-held-up"
      - alert: CorelinePartitionsOffline
        expr: max by (job) (coreline_leaderless_partitions) > 0
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanize }} partitions have no leader."
          description: "Run `coreline cluster health`."
          runbook: "docs/operate/troubleshooting.md#a-partition-has-no-leader"
      - alert: CorelineUnderMinIsr
        expr: sum by (job) (coreline_under_min_isr_partitions) > 0
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanize }} partitions refuse acks=all."
          description: "Run `coreline cluster health`."
          runbook: "docs/operate/troubleshooting.md#replicas-are-out-of-sync"
      - alert: CorelineUnderReplicated
        expr: sum by (job) (coreline_under_replicated_partitions) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanize }} partitions lack a replica; one more failure may stop writes."
          description: "Run `coreline cluster health`."
          runbook: "docs/operate/troubleshooting.md#replicas-are-out-of-sync"
      - alert: CorelineFollowerFallsBehind
        # Under load, a follower that is in sync lacks many records too.
        expr: >-
          max by (job) (coreline_replica_lag_max_records) > 10000
          and deriv(max by (job) (coreline_replica_lag_max_records)[5m:15s]) > 0
          and sum by (job) (coreline_under_replicated_partitions) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A follower is {{ $value | humanize }} records behind."
          description: "Check the followers' disks and the network."
          runbook: "docs/operate/troubleshooting.md#replicas-are-out-of-sync"
      - alert: CorelineNoController
        expr: coreline_quorum_has_leader == 0
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: "The quorum has no majority, or {{ $labels.instance }} is isolated."
          description: "Run `coreline cluster quorum`."
          runbook: "docs/operate/troubleshooting.md#no-controller"
      - alert: CorelineQuorumCommitsNothing
        expr: coreline_quorum_uncommitted_seconds > 5
        labels: { severity: critical }
        annotations:
          summary: "The controller on {{ $labels.instance }} has committed nothing for {{ $value | humanizeDuration }}."
          description: "Run `coreline cluster health`."
          runbook: "docs/operate/troubleshooting.md#no-controller"
      - alert: CorelineDiskHangs
        expr: coreline_disk_silent_seconds > 5
        labels: { severity: critical }
        annotations:
          summary: "A disk of {{ $labels.instance }} has not answered for {{ $value | humanizeDuration }}."
          description: "Read the kernel's log on that host."
          runbook: "docs/operate/troubleshooting.md#a-node-is-sick"
      - alert: CorelineShardStuck
        expr: coreline_shard_stuck_seconds > 0
        labels: { severity: critical }
        annotations:
          summary: "A shard of {{ $labels.instance }} has had no turn for {{ $value | humanizeDuration }}."
          description: "Read the node's log and the kernel's."
          runbook: "docs/operate/troubleshooting.md#a-node-is-sick"
      - alert: CorelineNodeOnProbation
        expr: max by (job) (coreline_nodes_on_probation) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The controller finds {{ $value | humanize }} nodes sick."
          description: "Run `coreline cluster health`."
          runbook: "docs/operate/troubleshooting.md#a-node-is-sick"
      - alert: CorelineClockDiffers
        expr: max by (job) (abs(coreline_peer_clock_offset_seconds)) > 5
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The clocks of two nodes differ by {{ $value | humanizeDuration }}."
          description: "Run `coreline cluster health`."
          runbook: "docs/operate/troubleshooting.md#a-wrong-clock"
      - alert: CorelineStaleMetadata
        expr: coreline_quorum_lag_entries > 100
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.instance }} has stale metadata."
          description: "Run `coreline cluster quorum`."
          runbook: "docs/operate/troubleshooting.md#stale-metadata"
      - alert: CorelineFrequentElections
        expr: sum by (job) (increase(coreline_quorum_failovers_total[10m])) > 2.9
        labels: { severity: warning }
        annotations:
          summary: "The controller was lost three times or more in ten minutes."
          description: "Check the voters' disks and the network."
          runbook: "docs/operate/troubleshooting.md#no-controller"
      - alert: CorelineDiskFull
        expr: max by (job, instance) (coreline_disk_space_low) > 0
        labels: { severity: critical }
        annotations:
          summary: "Node {{ $labels.instance }} refuses produce requests for lack of space."
          description: "Lower the retention of topics, or add space."
          runbook: "docs/operate/troubleshooting.md#a-full-disk"
      - alert: CorelineDiskFillsUp
        expr: min by (job, instance) (predict_linear(coreline_disk_free_bytes[1h], 4 * 3600)) < 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within four hours."
          description: "Run `coreline cluster logdirs`."
          runbook: "docs/operate/troubleshooting.md#a-full-disk"
      - alert: CorelinePartitionsFenced
        expr: sum by (job, instance) (coreline_fenced_partitions) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanize }} replicas on {{ $labels.instance }} have unusable files."
          description: "Run `coreline cluster health`."
          runbook: "docs/operate/troubleshooting.md#damaged-records"
      - alert: CorelineReplicaErrors
        expr: sum by (job, instance) (increase(coreline_replica_errors_total[10m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.instance }} cannot read or write a log."
          description: "Read the node's log."
          runbook: "docs/operate/troubleshooting.md#damaged-records"
      - alert: CorelineTieredStorageTrouble
        # The trouble moves with a leader, and the next one needs a moment to meet it.
        expr: max_over_time(sum by (job) (coreline_tier_troubled_partitions)[1m:5s]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Tiered storage fails for {{ $value | humanize }} partitions; records may pile up on the disks."
          description: "Run `coreline tier status`."
          runbook: "docs/operate/troubleshooting.md#tiered-storage-fails"
      - alert: CorelineSlowProduce
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(coreline_request_seconds_bucket{api="Produce"}[5m]))) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The p99 of Produce on {{ $labels.instance }} is {{ $value | humanizeDuration }}."
          description: "Run `coreline cluster latency`."
          runbook: "docs/operate/troubleshooting.md#requests-are-slow"
      - alert: CorelineObjectiveMissed
        expr: >-
          sum by (job, instance) (rate(coreline_latency_objective_misses_total[5m]))
          / sum by (job, instance) (rate(coreline_request_seconds_count{api="Produce"}[5m])) > 0.01
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the Produce requests on {{ $labels.instance }} miss latency.objective.ms."
          description: "Run `coreline cluster latency`."
          runbook: "docs/operate/troubleshooting.md#requests-are-slow"
      # Clients hold records back while a node stands still, so the percentiles of its requests hardly show that.
      # A hypervisor and other programs always take a little. On a busy node, waits for the CPU show in CorelineSlowProduce.
      - alert: CorelineNodeStoodStill
        expr: >-
          max by (job, instance, cause) (increase(coreline_standstill_seconds_total{cause!~"hypervisor|other_program"}[5m])) > 0.5
          or max by (job, instance, cause) (increase(coreline_standstill_seconds_total{cause="hypervisor"}[5m])) > 9
          or max by (job, instance, cause) (increase(coreline_standstill_seconds_total{cause="other_program"}[5m])) > 9
          unless on (job, instance) increase(process_cpu_seconds_total[5m]) / coreline_node_shards > 30
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.instance }} stood still for {{ $value | humanizeDuration }} in five minutes ({{ $labels.cause }})."
          description: "Run `coreline cluster latency`."
          runbook: "docs/operate/troubleshooting.md#requests-are-slow"
      - alert: CorelineConsumerFallsBehind
        # The series moves with the group's coordinator, and is missing while a partition has no leader.
        expr: >-
          last_over_time(max by (job, consumergroup, topic) (kafka_consumergroup_lag)[2m:5s]) > 10000
          and deriv(max by (job, consumergroup, topic) (kafka_consumergroup_lag)[10m:15s]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Group {{ $labels.consumergroup }} is {{ $value | humanize }} records behind in {{ $labels.topic }}."
          description: "Run `coreline group describe`."
          runbook: "docs/operate/troubleshooting.md#a-consumer-falls-behind"
      - alert: CorelineQueueGivesUp
        expr: sum by (job, instance) (increase(coreline_share_exhausted_records_total[10m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "A share group has given records up at its delivery limit."
          description: "Read its dead-letter topic, or the log of {{ $labels.instance }} if it has none."
          runbook: "docs/operate/troubleshooting.md#a-queue-gives-records-up"
      - alert: CorelineDeadLettersLost
        expr: sum by (job, instance) (increase(coreline_share_lost_dead_letters_total[10m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "A share group has dropped dead letters."
          description: "Read the log of {{ $labels.instance }}."
          runbook: "docs/operate/troubleshooting.md#a-queue-gives-records-up"
      - alert: CorelineLongTransaction
        expr: max by (job, instance) (coreline_oldest_open_transaction_seconds) > 60
        labels: { severity: warning }
        annotations:
          summary: "An open transaction holds up consumers of {{ $labels.instance }}."
          description: "Run `coreline transaction list`."
          runbook: "docs/operate/troubleshooting.md#a-transaction-stays-open"
      - alert: CorelineMarkersStuck
        expr: sum by (job, instance) (coreline_transaction_markers_waiting) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A partition accepts no transaction markers."
          description: "Read the log of {{ $labels.instance }}."
          runbook: "docs/operate/troubleshooting.md#a-transaction-stays-open"
      - alert: CorelineTransactionsTimeOut
        expr: sum by (job) (increase(coreline_transactions_timed_out_total[10m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "Producers die or stall inside transactions."
          description: "Run `coreline transaction list`."
          runbook: "docs/operate/troubleshooting.md#a-transaction-stays-open"
      - alert: CorelineTransactionsLost
        expr: sum by (job, instance) (increase(coreline_hanging_transactions_aborted_total[10m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "A coordinator has lost transactions."
          description: "Read the log of {{ $labels.instance }}."
          runbook: "docs/operate/troubleshooting.md#a-transaction-stays-open"
      - alert: CorelineNearLimit
        expr: coreline_limit_used / (coreline_limit_max > 0) >= 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.instance }} uses 80 % or more of its limit of {{ $labels.limit }}."
          description: "Run `coreline cluster health`, which says what to raise."
          runbook: "docs/operate/troubleshooting.md#a-limit-is-near"
      - alert: CorelineCertificateExpires
        expr: coreline_tls_certificate_left_seconds < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "A certificate or an authority of {{ $labels.listener }} on {{ $labels.instance }} expires within 14 days."
          description: "Replace it in the keystore or the truststore. The node has logged the end of each when it loaded them."
          runbook: "docs/operate/troubleshooting.md#a-certificate-expires"
      - alert: CorelineCertificateRefused
        expr: coreline_tls_certificate_refused > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.instance }} cannot use a renewed certificate."
          description: "Read the node's log."
          runbook: "docs/operate/troubleshooting.md#a-certificate-expires"
      - alert: CorelineOpenListener
        expr: coreline_open_listeners > 0
        labels: { severity: warning }
        annotations:
          summary: "A port of {{ $labels.instance }} has no authentication."
          description: "Run `coreline cluster health`."
          runbook: "docs/operate/troubleshooting.md#a-port-has-no-authentication"
  # For `coreline-bench watch`, in a job of its own. Without one they never fire.
  - name: coreline-watch
    rules:
      - alert: CorelineWatchDown
        expr: up == 0 and on (job, instance) (up{job="coreline-watch"} or last_over_time(coreline_watch_lost_records_total[1d]))
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The watcher {{ $labels.instance }} does not answer."
          description: "Run `journalctl -u coreline-watch` on its host."
          runbook: "docs/operate/troubleshooting.md#the-watcher-reports-a-failure"
      - alert: CorelineWatchNodeDown
        expr: >-
          coreline_watch_node_up == 0
          unless on (job, instance, node) (coreline_watch_node_spared{why="drained"} or coreline_watch_obstacle)
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "Node {{ $labels.node }} does not serve the watcher {{ $labels.instance }}."
          description: "Run `coreline cluster health`."
          runbook: "docs/operate/troubleshooting.md#a-node-is-down"
      - alert: CorelineWatchLockedOut
        expr: max by (job, instance, cause) (coreline_watch_obstacle)
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The watcher {{ $labels.instance }} has an error of its own ({{ $labels.cause }}); the cluster may be sound."
          description: "Run `journalctl -u coreline-watch` on its host; it has the error."
          runbook: "docs/operate/troubleshooting.md#the-watcher-reports-a-failure"
      - alert: CorelineWatchNodeGetsNoRecords
        expr: coreline_watch_node_partitions == 0 and coreline_watch_node_up == 1 unless ignoring (why) coreline_watch_node_spared
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The watcher {{ $labels.instance }} does not measure node {{ $labels.node }}."
          description: "Run `journalctl -u coreline-watch` on its host."
          runbook: "docs/operate/troubleshooting.md#the-watcher-reports-a-failure"
      - alert: CorelineWatchUnavailable
        expr: coreline_watch_availability_ratio{window="5m"} < 0.95
        labels: { severity: critical }
        annotations:
          summary: "Only {{ $value | humanizePercentage }} of the records of the watcher {{ $labels.instance }} arrive."
          description: "Run `coreline cluster health`."
          runbook: "docs/operate/troubleshooting.md#the-watcher-reports-a-failure"
      - alert: CorelineWatchObjectiveBurns
        expr: coreline_watch_burn_rate{window="1h"} > 1 and ignoring (window) coreline_watch_burn_rate{window="5m"} > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.term }} is missed: {{ $value | humanize }} times as many records are slow as it allows."
          description: "Run `journalctl -u coreline-watch` on {{ $labels.instance }}; it names the node and the cause."
          runbook: "docs/operate/troubleshooting.md#requests-are-slow"
      - alert: CorelineWatchRecordsLost
        expr: increase(coreline_watch_lost_records_total[1h]) > 0
        labels: { severity: critical }
        annotations:
          summary: "The cluster has lost acknowledged records of the watcher {{ $labels.instance }}."
          description: "Run `journalctl -u coreline-watch` on its host; it names the partition."
          runbook: "docs/operate/troubleshooting.md#the-watcher-reports-a-failure"
