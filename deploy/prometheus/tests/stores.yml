# Each value of lock_node_id stands for one combination of a server process, a database and a prefix. The cases list
# lock_node_votes only if they check LockNodesDiffer too.
rule_files: [../rules/recording.yml, ../rules/alerts.yml]
evaluation_interval: 15s

tests:
  - name: another server, permanently
    interval: 15s
    input_series:
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n1"}', values: "11x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n2"}', values: "12x12"}
      - {series: 'lock_node_votes{job="payments", instance="a", lock_node="n1"}', values: "1x12"}
      - {series: 'lock_node_votes{job="payments", instance="b", lock_node="n2"}', values: "1x12"}
    alert_rule_test:
      - {alertname: LockStoresDiffer, eval_time: 0s, exp_alerts: []}
      - alertname: LockStoresDiffer
        eval_time: 15s
        exp_alerts: &stores_differ
          - exp_labels: {severity: page, job: payments}
            exp_annotations:
              summary: "payments: processes keep their locks in different places"
              description: "Their servers, database numbers or prefixes differ, so they can hold the same lock, and repeat jobs and payments. Compare lock_node_id across the processes, following the runbook."
              runbook_url: https://example.com/deploy/runbook.md#lockstoresdiffer
      - {alertname: LockNodesDiffer, eval_time: 2m30s, exp_alerts: []}

  - name: another server, in a rollout of 60 seconds
    interval: 15s
    input_series:
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n1"}', values: "11x8 stale"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n2"}', values: "_x4 12x8"}
    alert_rule_test:
      - {alertname: LockStoresDiffer, eval_time: 1m15s, exp_alerts: *stores_differ}
      - {alertname: LockStoresDiffer, eval_time: 2m15s, exp_alerts: []}

  - name: from one server to three in one rollout
    interval: 15s
    input_series:
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n1"}', values: "11x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n1"}', values: "11x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n2"}', values: "12x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n3"}', values: "13x12"}
    alert_rule_test:
      - {alertname: LockStoresDiffer, eval_time: 15s, exp_alerts: *stores_differ}

  - name: from three servers to five in one rollout
    interval: 15s
    input_series:
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n1"}', values: "11x12"}
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n2"}', values: "12x12"}
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n3"}', values: "13x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n1"}', values: "11x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n2"}', values: "12x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n3"}', values: "13x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n4"}', values: "14x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n5"}', values: "15x12"}
    alert_rule_test:
      - {alertname: LockStoresDiffer, eval_time: 15s, exp_alerts: *stores_differ}

  - name: a server is replaced while it runs
    interval: 15s
    input_series:
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n1"}', values: "11x12"}
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n2"}', values: "12x12"}
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n3"}', values: "13x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n1"}', values: "11x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n2"}', values: "12x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n4"}', values: "14x12"}
    alert_rule_test:
      - {alertname: LockStoresDiffer, eval_time: 15s, exp_alerts: *stores_differ}

  - name: another database number
    interval: 15s
    input_series:
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n1", db="0"}', values: "11x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n1", db="1"}', values: "21x12"}
    alert_rule_test:
      - {alertname: LockStoresDiffer, eval_time: 15s, exp_alerts: *stores_differ}

  - name: another prefix
    interval: 15s
    input_series:
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n1", prefix="shop:"}', values: "11x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n1"}', values: "21x12"}
    alert_rule_test:
      - {alertname: LockStoresDiffer, eval_time: 15s, exp_alerts: *stores_differ}

  - name: one address leads to two servers
    interval: 15s
    input_series:
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n1"}', values: "11x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n1"}', values: "12x12"}
    alert_rule_test:
      - {alertname: LockStoresDiffer, eval_time: 1m45s, exp_alerts: []}
      - {alertname: LockStoresDiffer, eval_time: 2m, exp_alerts: *stores_differ}

  - name: one address leads to two servers, with a scrape every minute
    interval: 1m
    input_series:
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n1"}', values: "11x5"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n1"}', values: "12x5"}
    alert_rule_test:
      - {alertname: LockStoresDiffer, eval_time: 2m, exp_alerts: *stores_differ}
      - {alertname: LockStoresDiffer, eval_time: 4m45s, exp_alerts: *stores_differ}

  - name: one address leads to two servers, while a rollout replaces the processes
    interval: 15s
    input_series:
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n1"}', values: "11x4 stale"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n1"}', values: "12x4 stale"}
      - {series: 'lock_node_id{job="payments", instance="c", lock_node="n1"}', values: "_x4 11x8"}
      - {series: 'lock_node_id{job="payments", instance="d", lock_node="n1"}', values: "_x4 12x8"}
    alert_rule_test:
      - {alertname: LockStoresDiffer, eval_time: 2m, exp_alerts: *stores_differ}

  - name: one address leads to two servers, and a process keeps reconnecting
    interval: 15s
    input_series:
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n1"}', values: "11x15"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n1"}', values: "12x2 0 12x2 11 12x2 0 12x2"}
    alert_rule_test:
      - {alertname: LockStoresDiffer, eval_time: 2m30s, exp_alerts: *stores_differ}

  - name: one of three addresses leads to two servers
    interval: 15s
    input_series:
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n1"}', values: "11x12"}
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n2"}', values: "12x12"}
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n3"}', values: "13x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n1"}', values: "11x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n2"}', values: "12x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n3"}', values: "14x12"}
    alert_rule_test:
      - {alertname: LockStoresDiffer, eval_time: 2m, exp_alerts: *stores_differ}

  - name: all processes stop and start on another server at once, which is a false alarm
    interval: 15s
    input_series:
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n1"}', values: "11x3 _x2 stale"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n2"}', values: "_x4 12x8"}
    alert_rule_test:
      - {alertname: LockStoresDiffer, eval_time: 1m15s, exp_alerts: *stores_differ}
      - {alertname: LockStoresDiffer, eval_time: 1m30s, exp_alerts: []}

  - name: two environments share the labels job and namespace, which is a false alarm
    interval: 15s
    input_series:
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n1", prefix="shop:"}', values: "11x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n1", prefix="staging:"}', values: "21x12"}
    alert_rule_test:
      - {alertname: LockStoresDiffer, eval_time: 15s, exp_alerts: *stores_differ}

  - name: staging has its own namespace
    interval: 15s
    input_series:
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n1", namespace="shop"}', values: "11x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n1", namespace="staging"}', values: "21x12"}
    alert_rule_test:
      - {alertname: LockStoresDiffer, eval_time: 2m30s, exp_alerts: []}

  - name: another prefix goes unnoticed while a node is down
    interval: 15s
    input_series:
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n1"}', values: "11x12"}
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n2"}', values: "12x12"}
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n3"}', values: "0x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n1"}', values: "21x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n2"}', values: "22x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n3"}', values: "0x12"}
    alert_rule_test:
      - {alertname: LockStoresDiffer, eval_time: 2m30s, exp_alerts: []}

  - name: one process cannot reach two of its nodes
    interval: 15s
    input_series:
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n1"}', values: "11x12"}
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n2"}', values: "12x12"}
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n3"}', values: "13x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n1"}', values: "11x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n2"}', values: "0x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n3"}', values: "0x12"}
    alert_rule_test:
      - {alertname: LockStoresDiffer, eval_time: 2m30s, exp_alerts: []}

  - name: one server is added
    interval: 15s
    input_series:
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n1"}', values: "11x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n1"}', values: "11x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n2"}', values: "12x12"}
      - {series: 'lock_node_votes{job="payments", instance="a", lock_node="n1"}', values: "1x12"}
      - {series: 'lock_node_votes{job="payments", instance="b", lock_node="n1"}', values: "1x12"}
      - {series: 'lock_node_votes{job="payments", instance="b", lock_node="n2"}', values: "1x12"}
    alert_rule_test:
      - {alertname: LockStoresDiffer, eval_time: 2m30s, exp_alerts: []}
      - {alertname: LockNodesDiffer, eval_time: 2m30s, exp_alerts: []}

  - name: another name for the same server
    interval: 15s
    input_series:
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n1"}', values: "11x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="alias"}', values: "11x12"}
      - {series: 'lock_node_votes{job="payments", instance="a", lock_node="n1"}', values: "1x12"}
      - {series: 'lock_node_votes{job="payments", instance="b", lock_node="alias"}', values: "1x12"}
    alert_rule_test:
      - {alertname: LockStoresDiffer, eval_time: 2m30s, exp_alerts: []}
      - {alertname: LockNodesDiffer, eval_time: 2m30s, exp_alerts: []}

  - name: the processes report a restart or a failover one scrape apart
    interval: 15s
    input_series:
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n1"}', values: "11x3 12x8"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n1"}', values: "11x4 12x7"}
    alert_rule_test:
      - {alertname: LockStoresDiffer, eval_time: 1m, exp_alerts: []}
      - {alertname: LockStoresDiffer, eval_time: 1m15s, exp_alerts: []}

  - name: an address moves to a promoted server, and an idle process follows later
    interval: 15s
    input_series:
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n1"}', values: "11x3 12x24"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n1"}', values: "11x5 12x22"}
    promql_expr_test: &never_pages
      - expr: count_over_time(ALERTS{alertname="LockStoresDiffer", alertstate="firing"}[7m])
        eval_time: 6m
        exp_samples: []

  - name: a proxy keeps its clients through a failover, and a new process starts
    interval: 15s
    input_series:
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n1"}', values: "11x5 12x22"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n1"}', values: "_x4 12x24"}
    promql_expr_test: *never_pages

  - name: the only server restarts while a process leaves, as in a node drain
    interval: 15s
    input_series:
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n1"}', values: "11x3 _x2 stale"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n1"}', values: "11x3 12x24"}
    promql_expr_test: *never_pages

  - name: two node drains follow each other
    interval: 15s
    input_series:
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n1"}', values: "11x3 _x2 stale"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n1"}', values: "11x3 12x5 _x2 stale"}
      - {series: 'lock_node_id{job="payments", instance="c", lock_node="n1"}', values: "11x3 12x5 13x18"}
    promql_expr_test: *never_pages

  - name: Prometheus restarts too, so the process that left has no stale marker
    interval: 15s
    input_series:
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n1"}', values: "11x3"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n1"}', values: "11x3 _ 12x24"}
    promql_expr_test: *never_pages

  - name: a failover is seen by scrapes that are spread over the interval
    interval: 5s
    input_series:
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n1"}', values: "11 _ _ 11 _ _ 12 _ _ 12 _ _ 12 _ _ 12x60"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n1"}', values: "_ 11 _ _ 11 _ _ 11 _ _ 12 _ _ 12 _ 12x60"}
      - {series: 'lock_node_id{job="payments", instance="c", lock_node="n1"}', values: "_ _ 11 _ _ 11 _ _ 11 _ _ 12 _ _ 12 12x60"}
    promql_expr_test: *never_pages

  - name: each process has the same two managers
    interval: 15s
    input_series:
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n1", prefix="shop:"}', values: "11x12"}
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n1", prefix="jobs:"}', values: "21x12"}
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n2", prefix="jobs:"}', values: "22x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n1", prefix="shop:"}', values: "11x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n1", prefix="jobs:"}', values: "21x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n2", prefix="jobs:"}', values: "22x12"}
    alert_rule_test:
      - {alertname: LockStoresDiffer, eval_time: 2m30s, exp_alerts: []}

  - name: two managers in a process have different names for one server, and another process uses another server
    interval: 15s
    input_series:
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n1"}', values: "11x12"}
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="alias"}', values: "11x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n2"}', values: "12x12"}
    alert_rule_test:
      - {alertname: LockStoresDiffer, eval_time: 15s, exp_alerts: *stores_differ}

  - name: a dropped manager hides no difference
    interval: 15s
    input_series:
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n1"}', values: "11x12"}
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n1", prefix="setup:"}', values: "-1x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n1", prefix="shop:"}', values: "21x12"}
    alert_rule_test:
      - {alertname: LockStoresDiffer, eval_time: 15s, exp_alerts: *stores_differ}

  - name: a node is down, so the names are compared
    interval: 15s
    input_series:
      - {series: 'lock_node_id{job="payments", instance="a", lock_node="n1"}', values: "0x12"}
      - {series: 'lock_node_id{job="payments", instance="b", lock_node="n2"}', values: "12x12"}
      - {series: 'lock_node_votes{job="payments", instance="a", lock_node="n1"}', values: "0x12"}
      - {series: 'lock_node_votes{job="payments", instance="b", lock_node="n2"}', values: "1x12"}
    alert_rule_test:
      - {alertname: LockStoresDiffer, eval_time: 2m30s, exp_alerts: []}
      - alertname: LockNodesDiffer
        eval_time: 2m30s
        exp_alerts: &nodes_differ
          - exp_labels: {severity: page, job: payments}
            exp_annotations:
              summary: "payments: 2 lock nodes are configured in only some processes"
              description: "Processes with different node lists can hold the same lock at the same time. Give all of them the same LOCK_NODES, following the runbook."
              runbook_url: https://example.com/deploy/runbook.md#locknodesdiffer
