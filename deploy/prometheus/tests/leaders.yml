rule_files: [../rules/recording.yml, ../rules/alerts.yml]
evaluation_interval: 15s

tests:
  - name: the outbox ends in both pods, and the indexer moves to another pod
    interval: 1m
    input_series:
      - series: lock_leaders{job="shop", instance="a", name="outbox"}
        values: 1x4 0x10
      - series: lock_leaders{job="shop", instance="b", name="outbox"}
        values: "0x15"
      - series: lock_leaders{job="shop", instance="a", name="indexer"}
        values: 1x3 0x11
      - series: lock_leaders{job="shop", instance="b", name="indexer"}
        values: 0x4 1x10
    alert_rule_test:
      - alertname: LockLeaderMissing
        eval_time: 6m45s
        exp_alerts: []
      - alertname: LockLeaderMissing
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: ticket, job: shop, name: outbox}
            exp_annotations:
              summary: "shop: outbox has no leader"
              description: "No process is running the leader task. It has exited in every process, it fails immediately, or no process can acquire the lock. Search the log for 'the task of the leader'."
              runbook_url: https://example.com/deploy/runbook.md#lockleadermissing

  - name: the outbox fails in one pod after the other, and the indexer fails for a minute
    interval: 1m
    input_series:
      - series: lock_leader_failures_total{job="shop", instance="a", name="outbox"}
        values: 0+1x3 3x11
      - series: lock_leader_failures_total{job="shop", instance="b", name="outbox"}
        values: 0x3 1+1x11
      - series: lock_leader_failures_total{job="shop", instance="a", name="indexer"}
        values: 0 8 15x13
    alert_rule_test:
      - alertname: LockLeaderFailing
        eval_time: 10m45s
        exp_alerts: []
      - alertname: LockLeaderFailing
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: ticket, job: shop, name: outbox}
            exp_annotations:
              summary: "shop: leader task outbox keeps failing"
              description: "The task returns an error or panics, and is restarted each time. Check the log for the error."
              runbook_url: https://example.com/deploy/runbook.md#lockleaderfailing
