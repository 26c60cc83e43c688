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
  - name: two and four elections in ten minutes
    interval: 1m
    input_series:
      - { series: 'coreline_quorum_elections_total{job="within",instance="a"}', values: 1 1 1 2 2 2 3 3 3 3 3 }
      - { series: 'coreline_quorum_elections_total{job="beyond",instance="b"}', values: 1 1 2 2 3 3 4 4 5 5 5 }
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
