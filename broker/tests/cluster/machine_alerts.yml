# Cases for `promtool test rules`: the alerts that depend on the speed and the disk of the machine. prometheus.rs runs them.
# Each has a node or a cluster just within the threshold, which must not even be pending, and one beyond it.
rule_files: [../../package/monitoring/alerts.yml]
evaluation_interval: 1m
tests:
  - name: 0.5 % and 2 % of the produce requests take more than 100 ms
    interval: 1m
    input_series:
      - { series: 'coreline_request_seconds_bucket{job="c",instance="within",api="Produce",le="0.1"}', values: 0+995x10 }
      - { series: 'coreline_request_seconds_bucket{job="c",instance="within",api="Produce",le="1"}', values: 0+1000x10 }
      - { series: 'coreline_request_seconds_bucket{job="c",instance="within",api="Produce",le="+Inf"}', values: 0+1000x10 }
      # Fetches wait on purpose.
      - { series: 'coreline_request_seconds_bucket{job="c",instance="within",api="Fetch",le="0.1"}', values: 0+0x10 }
      - { series: 'coreline_request_seconds_bucket{job="c",instance="within",api="Fetch",le="1"}', values: 0+1000x10 }
      - { series: 'coreline_request_seconds_bucket{job="c",instance="within",api="Fetch",le="+Inf"}', values: 0+1000x10 }
      - { series: 'coreline_request_seconds_bucket{job="c",instance="beyond",api="Produce",le="0.1"}', values: 0+980x10 }
      - { series: 'coreline_request_seconds_bucket{job="c",instance="beyond",api="Produce",le="1"}', values: 0+1000x10 }
      - { series: 'coreline_request_seconds_bucket{job="c",instance="beyond",api="Produce",le="+Inf"}', values: 0+1000x10 }
    promql_expr_test:
      - expr: count by (alertname, alertstate, instance) (ALERTS)
        eval_time: 10m
        exp_samples: [{ labels: '{alertname="CorelineSlowProduce",alertstate="firing",instance="beyond"}', value: 1 }]
  - name: after 40 minutes, the disks have room for 5 and for 3 hours
    interval: 1m
    input_series:
      - { series: 'coreline_disk_free_bytes{job="c",instance="within"}', values: 340000-1000x40 }
      - { series: 'coreline_disk_free_bytes{job="c",instance="beyond"}', values: 220000-1000x40 }
    promql_expr_test:
      - expr: count by (alertname, alertstate, instance) (ALERTS)
        eval_time: 40m
        exp_samples: [{ labels: '{alertname="CorelineDiskFillsUp",alertstate="firing",instance="beyond"}', value: 1 }]
  - name: one and four lost controllers in ten minutes, and planned changes
    interval: 1m
    input_series:
      - { series: 'coreline_quorum_elections_total{job="within",instance="a"}', values: 1 1 2 2 3 3 4 4 5 5 5 }
      - { series: 'coreline_quorum_failovers_total{job="within",instance="a"}', values: 0 0 0 1 1 1 1 1 1 1 1 }
      - { series: 'coreline_quorum_failovers_total{job="beyond",instance="b"}', values: 0 0 1 1 0 0 1 1 1 1 1 }
      - { series: 'coreline_quorum_failovers_total{job="beyond",instance="c"}', values: 0 0 0 0 1 1 0 0 1 1 1 }
    promql_expr_test:
      - expr: count by (alertname, alertstate, job) (ALERTS)
        eval_time: 10m
        exp_samples: [{ labels: '{alertname="CorelineFrequentElections",alertstate="firing",job="beyond"}', value: 1 }]
  - name: 79 and 80 percent of a limit, and one that is switched off
    interval: 1m
    input_series:
      - { series: 'coreline_limit_used{job="c",limit="within"}', values: 79x10 }
      - { series: 'coreline_limit_max{job="c",limit="within"}', values: 100x10 }
      - { series: 'coreline_limit_used{job="c",limit="beyond"}', values: 80x10 }
      - { series: 'coreline_limit_max{job="c",limit="beyond"}', values: 100x10 }
      - { series: 'coreline_limit_used{job="c",limit="off"}', values: 1x10 }
      - { series: 'coreline_limit_max{job="c",limit="off"}', values: 0x10 }
    promql_expr_test:
      - expr: count by (alertname, alertstate, limit) (ALERTS)
        eval_time: 10m
        exp_samples: [{ labels: '{alertname="CorelineNearLimit",alertstate="firing",limit="beyond"}', value: 1 }]
  - name: a stop of 0.2 s and one of 3 s, steal time and other programs for 0.5 % and 5 % of the time, and a busy node
    interval: 1m
    input_series:
      - { series: 'coreline_standstill_seconds_total{job="c",instance="within",cause="stop"}', values: 0x7 0.2x2 }
      - { series: 'coreline_standstill_seconds_total{job="c",instance="within",cause="other_program"}', values: 0+0.3x10 }
      - { series: 'coreline_standstill_seconds_total{job="c",instance="within",cause="hypervisor"}', values: 0+0.3x10 }
      - { series: 'coreline_standstill_seconds_total{job="c",instance="busy",cause="other_program"}', values: 0+20x10 }
      - { series: 'process_cpu_seconds_total{job="c",instance="busy"}', values: 0+40x10 }
      - { series: 'coreline_node_shards{job="c",instance="busy"}', values: 2x10 }
      - { series: 'coreline_standstill_seconds_total{job="c",instance="beyond",cause="hypervisor"}', values: 0+3x10 }
      - { series: 'coreline_standstill_seconds_total{job="c",instance="beyond",cause="stop"}', values: 0x7 3x2 }
      - { series: 'coreline_standstill_seconds_total{job="c",instance="beyond",cause="other_program"}', values: 0+3x10 }
    promql_expr_test:
      - expr: count by (alertname, alertstate, instance) (ALERTS)
        eval_time: 10m
        exp_samples: [{ labels: '{alertname="CorelineNodeStoodStill",alertstate="firing",instance="beyond"}', value: 3 }]
  - name: 0.5 % and 2 % of the produce requests miss the objective
    interval: 1m
    input_series:
      - { series: 'coreline_request_seconds_count{job="c",instance="within",api="Produce"}', values: 0+1000x10 }
      - { series: 'coreline_latency_objective_misses_total{job="c",instance="within"}', values: 0+5x10 }
      - { series: 'coreline_request_seconds_count{job="c",instance="beyond",api="Produce"}', values: 0+1000x10 }
      - { series: 'coreline_latency_objective_misses_total{job="c",instance="beyond"}', values: 0+20x10 }
    promql_expr_test:
      - expr: count by (alertname, alertstate, instance) (ALERTS)
        eval_time: 10m
        exp_samples: [{ labels: '{alertname="CorelineObjectiveMissed",alertstate="firing",instance="beyond"}', value: 1 }]
  - name: a watcher whose trouble is over, one in trouble, and one that is down
    interval: 1m
    input_series:
      - { series: 'coreline_watch_burn_rate{job="w",instance="within",term="t",window="1h"}', values: 3x15 }
      - { series: 'coreline_watch_burn_rate{job="w",instance="within",term="t",window="5m"}', values: 0.5x15 }
      - { series: 'coreline_watch_availability_ratio{job="w",instance="within",window="5m"}', values: 0.99x15 }
      - { series: 'coreline_watch_lost_records_total{job="w",instance="within"}', values: 7x15 }
      - { series: 'coreline_watch_node_up{job="w",instance="within",node="1"}', values: 1x15 }
      - { series: 'coreline_watch_node_partitions{job="w",instance="within",node="1"}', values: 1x15 }
      - { series: 'coreline_watch_burn_rate{job="w",instance="beyond",term="t",window="1h"}', values: 3x15 }
      - { series: 'coreline_watch_burn_rate{job="w",instance="beyond",term="t",window="5m"}', values: 3x15 }
      - { series: 'coreline_watch_availability_ratio{job="w",instance="beyond",window="5m"}', values: 0.6x15 }
      - { series: 'coreline_watch_lost_records_total{job="w",instance="beyond"}', values: 0x9 2x5 }
      - { series: 'coreline_watch_node_up{job="w",instance="beyond",node="1"}', values: 0x15 }
      - { series: 'coreline_watch_node_partitions{job="w",instance="beyond",node="1"}', values: 0x15 }
      - { series: 'coreline_watch_node_up{job="w",instance="beyond",node="2"}', values: 1x15 }
      - { series: 'coreline_watch_node_partitions{job="w",instance="beyond",node="2"}', values: 0x15 }
      - { series: 'up{job="coreline-watch",instance="down"}', values: 0x15 }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="CorelineWatchObjectiveBurns",instance="beyond"}', value: 1 }
          - { labels: '{alertname="CorelineWatchUnavailable",instance="beyond"}', value: 1 }
          - { labels: '{alertname="CorelineWatchRecordsLost",instance="beyond"}', value: 1 }
          - { labels: '{alertname="CorelineWatchNodeDown",instance="beyond"}', value: 1 }
          - { labels: '{alertname="CorelineWatchNodeGetsNoRecords",instance="beyond"}', value: 1 }
          - { labels: '{alertname="CorelineWatchDown",instance="down"}', value: 1 }
  - name: a disk, a shard and a quorum that pause for a moment, and for good
    interval: 1m
    input_series:
      - { series: 'coreline_disk_silent_seconds{job="c",instance="within"}', values: 0 4 }
      - { series: 'coreline_disk_silent_seconds{job="c",instance="beyond"}', values: 0 6 }
      - { series: 'coreline_shard_stuck_seconds{job="c",instance="within"}', values: 0 0 }
      - { series: 'coreline_shard_stuck_seconds{job="c",instance="beyond"}', values: 0 2 }
      - { series: 'coreline_quorum_uncommitted_seconds{job="c",instance="within"}', values: 0 4 }
      - { series: 'coreline_quorum_uncommitted_seconds{job="c",instance="beyond"}', values: 0 6 }
    promql_expr_test:
      - expr: count by (alertstate, severity, instance) (ALERTS)
        eval_time: 1m
        exp_samples: [{ labels: '{alertstate="firing",severity="critical",instance="beyond"}', value: 3 }]
