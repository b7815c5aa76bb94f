# An alert may see a recorded series one evaluation late, so each is checked one evaluation before its `for` elapses and one
# evaluation after.
rule_files: [../rules/recording.yml, ../rules/alerts.yml]
evaluation_interval: 15s

tests:
  - name: one attempt in sixteen fails or is rejected
    interval: 15s
    input_series:
      - series: lock_quorum_attempts_total{namespace="shop", job="payments", instance="a", outcome="granted"}
        values: 0+450x40
      - series: lock_quorum_attempts_total{namespace="shop", job="payments", instance="a", outcome="failed"}
        values: 0+15x40
      - series: lock_quorum_attempts_total{namespace="shop", job="payments", instance="a", outcome="overloaded"}
        values: 0+15x40
      - series: lock_acquisitions_total{namespace="shop", job="payments", instance="a", name="pay", outcome="no_quorum"}
        values: 0+5x40
      - series: lock_quorum_attempts_total{namespace="staging", job="payments", instance="b", outcome="granted"}
        values: 0+15x40
      - series: lock_quorum_attempts_total{namespace="staging", job="payments", instance="b", outcome="failed"}
        values: "0x40"
    promql_expr_test:
      - expr: job:lock_quorum_failed:ratio_rate5m
        eval_time: 6m
        exp_samples:
          - labels: job:lock_quorum_failed:ratio_rate5m{namespace="shop", job="payments"}
            value: 0.0625
          - labels: job:lock_quorum_failed:ratio_rate5m{namespace="staging", job="payments"}
            value: 0
    alert_rule_test:
      - alertname: LockQuorumFailing
        eval_time: 2m
        exp_alerts: []
      - alertname: LockQuorumFailing
        eval_time: 2m30s
        exp_alerts:
          - exp_labels: {severity: page, namespace: shop, job: payments}
            exp_annotations:
              summary: "payments: 6.25% of lock attempts fail to reach a quorum"
              description: "At least five calls failed in the last five minutes because too few lock nodes responded in time, or the nodes were overloaded. They returned NoQuorum (503) without running their functions. Run lockctl check to see which nodes to repair."
              runbook_url: https://example.com/deploy/runbook.md#lockquorumfailing

  # With few calls, one failure is a high ratio.
  - name: three jobs have a high ratio of failed attempts and few failed calls, and a fourth has more failed calls
    interval: 1m
    input_series:
      # One call a minute, and one of them fails.
      - series: lock_quorum_attempts_total{job="cron", instance="a", outcome="granted"}
        values: 0+1x5 5+1x10
      - series: lock_quorum_attempts_total{job="cron", instance="a", outcome="failed"}
        values: 0x5 1x10
      - series: lock_acquisitions_total{job="cron", instance="a", name="clean", outcome="no_quorum"}
        values: 0x5 1x10
      # One attempt a minute fails. Its call waits, tries again and gets the lock.
      - series: lock_quorum_attempts_total{job="payments", instance="a", outcome="granted"}
        values: 0+3x16
      - series: lock_quorum_attempts_total{job="payments", instance="a", outcome="failed"}
        values: 0+1x16
      - series: lock_acquisitions_total{job="payments", instance="a", name="pay", outcome="no_quorum"}
        values: "0x16"
      # Four calls fail.
      - series: lock_quorum_attempts_total{job="mail", instance="a", outcome="granted"}
        values: 0+3x16
      - series: lock_quorum_attempts_total{job="mail", instance="a", outcome="failed"}
        values: 0x4 1 2 3 4x9
      - series: lock_acquisitions_total{job="mail", instance="a", name="send", outcome="no_quorum"}
        values: 0x4 1 2 3 4x9
      # Seven or eight calls fail in each five minutes, after some attempts each.
      - series: lock_quorum_attempts_total{job="orders", instance="a", outcome="granted"}
        values: 0+15x16
      - series: lock_quorum_attempts_total{job="orders", instance="a", outcome="failed"}
        values: 0+5x16
      - series: lock_acquisitions_total{job="orders", instance="a", name="order", outcome="no_quorum"}
        values: 0 1 3 4 6 7 9 10 12 13 15 16 18 19 21 22
    alert_rule_test:
      - alertname: LockQuorumFailing
        eval_time: 9m
        exp_alerts:
          - exp_labels: {severity: page, job: orders}
            exp_annotations:
              summary: "orders: 25% of lock attempts fail to reach a quorum"
              description: "At least five calls failed in the last five minutes because too few lock nodes responded in time, or the nodes were overloaded. They returned NoQuorum (503) without running their functions. Run lockctl check to see which nodes to repair."
              runbook_url: https://example.com/deploy/runbook.md#lockquorumfailing

  - name: one attempt in thirty-two fails, and what is busy or split is no failure
    interval: 15s
    input_series:
      - series: lock_quorum_attempts_total{job="payments", instance="a", outcome="granted"}
        values: 0+165x40
      - series: lock_quorum_attempts_total{job="payments", instance="a", outcome="busy"}
        values: 0+270x40
      - series: lock_quorum_attempts_total{job="payments", instance="a", outcome="split"}
        values: 0+30x40
      - series: lock_quorum_attempts_total{job="payments", instance="a", outcome="failed"}
        values: 0+15x40
    promql_expr_test:
      - expr: job:lock_quorum_failed:ratio_rate5m
        eval_time: 5m
        exp_samples:
          - labels: job:lock_quorum_failed:ratio_rate5m{job="payments"}
            value: 0.03125
    alert_rule_test:
      - alertname: LockQuorumFailing
        eval_time: 5m
        exp_alerts: []

  - name: nothing has failed yet, so there is no series of failures
    interval: 15s
    input_series:
      - series: lock_quorum_attempts_total{job="payments", instance="a", outcome="granted"}
        values: 0+15x40
    promql_expr_test:
      - expr: job:lock_quorum_attempts:rate5m
        eval_time: 5m
        exp_samples:
          - labels: job:lock_quorum_attempts:rate5m{job="payments"}
            value: 1
      - expr: job:lock_quorum_failed:ratio_rate5m
        eval_time: 5m
        exp_samples:
          - labels: job:lock_quorum_failed:ratio_rate5m{job="payments"}
            value: 0

  - name: nothing has ever succeeded, so there is no other series
    interval: 15s
    input_series:
      - series: lock_quorum_attempts_total{job="payments", instance="a", outcome="failed"}
        values: 0+15x40
    promql_expr_test:
      - expr: job:lock_quorum_failed:ratio_rate5m
        eval_time: 5m
        exp_samples:
          - labels: job:lock_quorum_failed:ratio_rate5m{job="payments"}
            value: 1

  - name: nobody calls
    interval: 15s
    input_series:
      - series: lock_quorum_attempts_total{job="payments", instance="a", outcome="granted"}
        values: 7x40
      - series: lock_quorum_attempts_total{job="payments", instance="a", outcome="failed"}
        values: 7x40
    promql_expr_test:
      - expr: job:lock_quorum_failed:ratio_rate5m
        eval_time: 5m
        exp_samples: []
    alert_rule_test:
      - alertname: LockQuorumFailing
        eval_time: 5m
        exp_alerts: []

  - name: one process of two sees two of five nodes
    interval: 15s
    input_series:
      - series: lock_node_votes{job="payments", instance="a", lock_node="n1"}
        values: 1x40
      - series: lock_node_votes{job="payments", instance="a", lock_node="n2"}
        values: 1x40
      - series: lock_node_votes{job="payments", instance="a", lock_node="n3"}
        values: "0x40"
      - series: lock_node_votes{job="payments", instance="a", lock_node="n4"}
        values: "0x40"
      - series: lock_node_votes{job="payments", instance="a", lock_node="n5"}
        values: "0x40"
      - series: lock_node_votes{job="payments", instance="b", lock_node="n1"}
        values: 1x40
      - series: lock_node_votes{job="payments", instance="b", lock_node="n2"}
        values: 1x40
      - series: lock_node_votes{job="payments", instance="b", lock_node="n3"}
        values: 1x40
      - series: lock_node_votes{job="payments", instance="b", lock_node="n4"}
        values: 1x40
      - series: lock_node_votes{job="payments", instance="b", lock_node="n5"}
        values: 1x40
    promql_expr_test:
      - expr: instance:lock_node_votes:sum
        eval_time: 1m
        exp_samples:
          - labels: instance:lock_node_votes:sum{job="payments", instance="a"}
            value: 2
          - labels: instance:lock_node_votes:sum{job="payments", instance="b"}
            value: 5
      - expr: instance:lock_node_votes:count
        eval_time: 1m
        exp_samples:
          - labels: instance:lock_node_votes:count{job="payments", instance="a"}
            value: 5
          - labels: instance:lock_node_votes:count{job="payments", instance="b"}
            value: 5
    alert_rule_test:
      - alertname: LockQuorumLost
        eval_time: 45s
        exp_alerts: []
      - alertname: LockQuorumLost
        eval_time: 1m15s
        exp_alerts:
          - exp_labels: {severity: page, job: payments}
            exp_annotations:
              summary: "payments: 1 processes have no quorum of lock nodes"
              description: "These processes cannot acquire any lock, so payments with a lock key fail too, unless they have redis = optional. For them, at least half of the lock nodes are down, unreachable, recently restarted or rejected as unusable. Run lockctl check, and find out whether all processes are affected."
              runbook_url: https://example.com/deploy/runbook.md#lockquorumlost
      # The nodes themselves are healthy.
      - alertname: LockNodesTooFew
        eval_time: 5m
        exp_alerts: []
      - alertname: LockNodesDiffer
        eval_time: 5m
        exp_alerts: []

  - name: two of four nodes are no majority
    interval: 15s
    input_series:
      - series: lock_node_votes{job="payments", instance="a", lock_node="n1"}
        values: 1x40
      - series: lock_node_votes{job="payments", instance="a", lock_node="n2"}
        values: 1x40
      - series: lock_node_votes{job="payments", instance="a", lock_node="n3"}
        values: "0x40"
      - series: lock_node_votes{job="payments", instance="a", lock_node="n4"}
        values: "0x40"
    alert_rule_test:
      - alertname: LockQuorumLost
        eval_time: 1m15s
        exp_alerts:
          - exp_labels: {severity: page, job: payments}
            exp_annotations:
              summary: "payments: 1 processes have no quorum of lock nodes"
              description: "These processes cannot acquire any lock, so payments with a lock key fail too, unless they have redis = optional. For them, at least half of the lock nodes are down, unreachable, recently restarted or rejected as unusable. Run lockctl check, and find out whether all processes are affected."
              runbook_url: https://example.com/deploy/runbook.md#lockquorumlost

  - name: two of five nodes are gone
    interval: 15s
    input_series:
      - series: lock_node_votes{job="payments", instance="a", lock_node="n1"}
        values: 1x60
      - series: lock_node_votes{job="payments", instance="a", lock_node="n2"}
        values: 1x60
      - series: lock_node_votes{job="payments", instance="a", lock_node="n3"}
        values: 1x60
      - series: lock_node_votes{job="payments", instance="a", lock_node="n4"}
        values: 1 0x59
      - series: lock_node_votes{job="payments", instance="a", lock_node="n5"}
        values: 1 0x59
    alert_rule_test:
      - alertname: LockQuorumLost
        eval_time: 5m
        exp_alerts: []
      - alertname: LockNodesTooFew
        eval_time: 10m
        exp_alerts: []
      - alertname: LockNodesTooFew
        eval_time: 10m30s
        exp_alerts:
          - exp_labels: {severity: ticket, job: payments}
            exp_annotations:
              summary: "payments: only 3 lock nodes are voting, the minimum for a quorum"
              description: "Locks still work, but one more lock node failure will cause an outage. Restore a lock node today."
              runbook_url: https://example.com/deploy/runbook.md#locknodestoofew

  # This is an outage, so LockNodesTooFew must not fire: its description says that locks still work.
  - name: all five nodes of payments are gone, and three of five of cron
    interval: 15s
    input_series:
      - series: lock_node_votes{job="payments", instance="a", lock_node="n1"}
        values: 1 0x79
      - series: lock_node_votes{job="payments", instance="a", lock_node="n2"}
        values: 1 0x79
      - series: lock_node_votes{job="payments", instance="a", lock_node="n3"}
        values: 1 0x79
      - series: lock_node_votes{job="payments", instance="a", lock_node="n4"}
        values: 1 0x79
      - series: lock_node_votes{job="payments", instance="a", lock_node="n5"}
        values: 1 0x79
      - series: lock_node_votes{job="cron", instance="a", lock_node="n1"}
        values: 1x80
      - series: lock_node_votes{job="cron", instance="a", lock_node="n2"}
        values: 1x80
      - series: lock_node_votes{job="cron", instance="a", lock_node="n3"}
        values: 1 0x79
      - series: lock_node_votes{job="cron", instance="a", lock_node="n4"}
        values: 1 0x79
      - series: lock_node_votes{job="cron", instance="a", lock_node="n5"}
        values: 1 0x79
    alert_rule_test:
      - alertname: LockNodesTooFew
        eval_time: 15m
        exp_alerts: []
      - alertname: LockQuorumLost
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: page, job: cron}
            exp_annotations:
              summary: "cron: 1 processes have no quorum of lock nodes"
              description: "These processes cannot acquire any lock, so payments with a lock key fail too, unless they have redis = optional. For them, at least half of the lock nodes are down, unreachable, recently restarted or rejected as unusable. Run lockctl check, and find out whether all processes are affected."
              runbook_url: https://example.com/deploy/runbook.md#lockquorumlost
          - exp_labels: {severity: page, job: payments}
            exp_annotations:
              summary: "payments: 1 processes have no quorum of lock nodes"
              description: "These processes cannot acquire any lock, so payments with a lock key fail too, unless they have redis = optional. For them, at least half of the lock nodes are down, unreachable, recently restarted or rejected as unusable. Run lockctl check, and find out whether all processes are affected."
              runbook_url: https://example.com/deploy/runbook.md#lockquorumlost

  - name: one of five nodes is gone, and two nodes or one never have a failure to spare
    interval: 15s
    input_series:
      - series: lock_node_votes{job="payments", instance="a", lock_node="n1"}
        values: 1x60
      - series: lock_node_votes{job="payments", instance="a", lock_node="n2"}
        values: 1x60
      - series: lock_node_votes{job="payments", instance="a", lock_node="n3"}
        values: 1x60
      - series: lock_node_votes{job="payments", instance="a", lock_node="n4"}
        values: 1x60
      - series: lock_node_votes{job="payments", instance="a", lock_node="n5"}
        values: "0x60"
      - series: lock_node_votes{job="cron", instance="a", lock_node="n1"}
        values: 1x60
      - series: lock_node_votes{job="mail", instance="a", lock_node="n1"}
        values: 1x60
      - series: lock_node_votes{job="mail", instance="a", lock_node="n2"}
        values: 1x60
    alert_rule_test:
      - alertname: LockNodesTooFew
        eval_time: 15m
        exp_alerts: []
      - alertname: LockQuorumLost
        eval_time: 15m
        exp_alerts: []

  - name: one of three nodes restarts and grows up, and later is gone
    interval: 15s
    input_series:
      - series: lock_node_votes{job="payments", instance="a", lock_node="n1"}
        values: 1x80
      - series: lock_node_votes{job="payments", instance="a", lock_node="n2"}
        values: 1x80
      - series: lock_node_votes{job="payments", instance="a", lock_node="n3"}
        values: 1 0x6 1x12 0x60
    alert_rule_test:
      - alertname: LockNodesTooFew
        eval_time: 15m
        exp_alerts: []
      - alertname: LockNodesTooFew
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: ticket, job: payments}
            exp_annotations:
              summary: "payments: only 2 lock nodes are voting, the minimum for a quorum"
              description: "Locks still work, but one more lock node failure will cause an outage. Restore a lock node today."
              runbook_url: https://example.com/deploy/runbook.md#locknodestoofew

  - name: one process was given three nodes and another five, and a third job has nodes of its own
    interval: 15s
    input_series:
      - series: lock_node_votes{job="payments", instance="a", lock_node="n1"}
        values: 1x40
      - series: lock_node_votes{job="payments", instance="a", lock_node="n2"}
        values: 1x40
      - series: lock_node_votes{job="payments", instance="a", lock_node="n3"}
        values: 1x40
      - series: lock_node_votes{job="payments", instance="b", lock_node="n1"}
        values: 1x40
      - series: lock_node_votes{job="payments", instance="b", lock_node="n2"}
        values: 1x40
      - series: lock_node_votes{job="payments", instance="b", lock_node="n3"}
        values: 1x40
      - series: lock_node_votes{job="payments", instance="b", lock_node="n4"}
        values: 1x40
      - series: lock_node_votes{job="payments", instance="b", lock_node="n5"}
        values: 1x40
      - series: lock_node_votes{job="cron", instance="c", lock_node="n6"}
        values: 1x40
    alert_rule_test:
      - alertname: LockNodesDiffer
        eval_time: 1m45s
        exp_alerts: []
      - alertname: LockNodesDiffer
        eval_time: 2m15s
        exp_alerts:
          - exp_labels: {severity: page, job: payments}
            exp_annotations:
              summary: "payments: 2 lock nodes are configured in only some processes"
              description: "Processes with different node lists can hold the same lock at the same time. Give all of them the same LOCK_NODES, following the runbook."
              runbook_url: https://example.com/deploy/runbook.md#locknodesdiffer

  - name: a process goes and another comes
    interval: 15s
    input_series:
      - series: lock_node_votes{job="payments", instance="a", lock_node="n1"}
        values: 1x40
      - series: lock_node_votes{job="payments", instance="b", lock_node="n1"}
        values: 1x10 stale
      - series: lock_node_votes{job="payments", instance="c", lock_node="n1"}
        values: _x10 1x30
    alert_rule_test:
      - alertname: LockNodesDiffer
        eval_time: 6m
        exp_alerts: []
