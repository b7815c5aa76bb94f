# Tests the alerts for events that matter even if they happen only once.
rule_files: [../rules/recording.yml, ../rules/alerts.yml]
evaluation_interval: 1m

tests:
  - name: a loss that a counter shows which was there, and one that comes with its counter
    interval: 1m
    input_series:
      - series: up{job="payments", instance="a"}
        values: 1x30
      - series: lock_losses_total{job="payments", instance="a", name="pay", reason="expired"}
        values: 3x15 4x15
      - series: lock_losses_total{job="payments", instance="a", name="refund", reason="taken"}
        values: _x15 1x15
    promql_expr_test:
      - expr: name_reason:lock_losses:increase10m{name="refund"}
        eval_time: 20m
        exp_samples:
          - labels: name_reason:lock_losses:increase10m{job="payments", name="refund", reason="taken"}
            value: 1
    alert_rule_test:
      - alertname: LockLost
        eval_time: 14m
        exp_alerts: []
      - alertname: LockLost
        eval_time: 17m
        exp_alerts: &both
          - exp_labels: {severity: page, job: payments, name: pay, reason: expired}
            exp_annotations:
              summary: "payments: pay lost its lock while running (expired)"
              description: "The function was cancelled, or kept running without its lock. Its work may be incomplete, and writes it had already sent may arrive after those of the next holder. With the reason 'taken', Redis may have lost the lock, so two functions may have run even if both succeeded. Check the affected data."
              runbook_url: https://example.com/deploy/runbook.md#locklost
          - exp_labels: {severity: page, job: payments, name: refund, reason: taken}
            exp_annotations:
              summary: "payments: refund lost its lock while running (taken)"
              description: "The function was cancelled, or kept running without its lock. Its work may be incomplete, and writes it had already sent may arrive after those of the next holder. With the reason 'taken', Redis may have lost the lock, so two functions may have run even if both succeeded. Check the affected data."
              runbook_url: https://example.com/deploy/runbook.md#locklost
      - alertname: LockLost
        eval_time: 24m
        exp_alerts: *both
      - alertname: LockLost
        eval_time: 28m
        exp_alerts: []
      - alertname: LockBodyStopped
        eval_time: 17m
        exp_alerts: []

  - name: a process is new, and has lost a lock when it is first seen
    interval: 1m
    input_series:
      - series: up{job="payments", instance="a"}
        values: 1x20
      - series: up{job="payments", instance="b"}
        values: _x15 1x5
      - series: lock_losses_total{job="payments", instance="b", name="pay", reason="renewer"}
        values: _x15 1x5
    alert_rule_test:
      - alertname: LockLost
        eval_time: 17m
        exp_alerts:
          - exp_labels: {severity: page, job: payments, name: pay, reason: renewer}
            exp_annotations:
              summary: "payments: pay lost its lock while running (renewer)"
              description: "The function was cancelled, or kept running without its lock. Its work may be incomplete, and writes it had already sent may arrive after those of the next holder. With the reason 'taken', Redis may have lost the lock, so two functions may have run even if both succeeded. Check the affected data."
              runbook_url: https://example.com/deploy/runbook.md#locklost

  - name: a process ends at once after its first loss
    interval: 1m
    input_series:
      - series: up{job="payments", instance="a"}
        values: 1x30
      - series: up{job="payments", instance="b"}
        values: 1x15 stale
      - series: lock_losses_total{job="payments", instance="b", name="pay", reason="shutdown"}
        values: _x15 1 stale
    alert_rule_test:
      - alertname: LockBodyStopped
        eval_time: 23m
        exp_alerts:
          - exp_labels: {severity: ticket, job: payments, name: pay, reason: shutdown}
            exp_annotations:
              summary: "payments: pay was stopped before it finished (shutdown)"
              description: "The function ran longer than its limit (max_hold) or than the grace period of a shutdown (shutdown). Check for incomplete work, then raise the limit or speed up the function."
              runbook_url: https://example.com/deploy/runbook.md#lockbodystopped
      - alertname: LockBodyStopped
        eval_time: 27m
        exp_alerts: []

  - name: what was lost long ago is seen again, after Prometheus did not run
    interval: 1m
    input_series:
      - series: up{job="payments", instance="a"}
        values: 1x3 _x22 1x15
      - series: lock_losses_total{job="payments", instance="a", name="pay", reason="expired"}
        values: 2x3 _x22 2x15
    alert_rule_test:
      - alertname: LockLost
        eval_time: 26m
        exp_alerts: []
      - alertname: LockLost
        eval_time: 35m
        exp_alerts: []

  - name: what was lost long ago is seen again, after the process could not be reached
    interval: 1m
    input_series:
      - series: up{job="payments", instance="a"}
        values: 1x3 0x22 1x15
      - series: up{job="payments", instance="b"}
        values: 1x40
      - series: lock_losses_total{job="payments", instance="a", name="pay", reason="expired"}
        values: 2x3 stale _x21 2x15
    alert_rule_test:
      - alertname: LockLost
        eval_time: 26m
        exp_alerts: []
      - alertname: LockLost
        eval_time: 35m
        exp_alerts: []

  - name: a process restarts, and its counters with it
    interval: 1m
    input_series:
      - series: up{job="payments", instance="a"}
        values: 1x30
      - series: lock_losses_total{job="payments", instance="a", name="pay", reason="expired"}
        values: 3x15 0x15
      - series: lock_releases_failed_total{job="payments", instance="a", name="pay"}
        values: 3x15 0x15
    alert_rule_test:
      - alertname: LockLost
        eval_time: 17m
        exp_alerts: []
      - alertname: LockReleaseFailing
        eval_time: 17m
        exp_alerts: []

  - name: bodies are stopped because they take too long, and by a shutdown
    interval: 1m
    input_series:
      - series: up{job="payments", instance="a"}
        values: 1x20
      - series: lock_losses_total{job="payments", instance="a", name="reindex", reason="max_hold"}
        values: 0x15 1x5
      - series: lock_losses_total{job="payments", instance="a", name="pay", reason="shutdown"}
        values: _x15 2x5
    alert_rule_test:
      - alertname: LockBodyStopped
        eval_time: 14m
        exp_alerts: []
      - alertname: LockBodyStopped
        eval_time: 17m
        exp_alerts:
          - exp_labels: {severity: ticket, job: payments, name: reindex, reason: max_hold}
            exp_annotations:
              summary: "payments: reindex was stopped before it finished (max_hold)"
              description: "The function ran longer than its limit (max_hold) or than the grace period of a shutdown (shutdown). Check for incomplete work, then raise the limit or speed up the function."
              runbook_url: https://example.com/deploy/runbook.md#lockbodystopped
          - exp_labels: {severity: ticket, job: payments, name: pay, reason: shutdown}
            exp_annotations:
              summary: "payments: pay was stopped before it finished (shutdown)"
              description: "The function ran longer than its limit (max_hold) or than the grace period of a shutdown (shutdown). Check for incomplete work, then raise the limit or speed up the function."
              runbook_url: https://example.com/deploy/runbook.md#lockbodystopped
      - alertname: LockLost
        eval_time: 17m
        exp_alerts: []

  - name: one release of the night's only one fails, one of sixty, and one of a hundred and twenty
    interval: 1m
    input_series:
      - series: up{job="payments", instance="a"}
        values: 1x20
      - series: lock_hold_seconds_count{job="payments", instance="a", name="nightly"}
        values: _x15 1x5
      - series: lock_releases_failed_total{job="payments", instance="a", name="nightly"}
        values: _x15 1x5
      - series: lock_hold_seconds_count{job="payments", instance="a", name="pay"}
        values: 0+12x20
      - series: lock_releases_failed_total{job="payments", instance="a", name="pay"}
        values: 0x15 1x5
      - series: lock_hold_seconds_count{job="payments", instance="a", name="refund"}
        values: 0+6x20
      - series: lock_releases_failed_total{job="payments", instance="a", name="refund"}
        values: _x15 1x5
    promql_expr_test:
      - expr: name:lock_releases_failed:increase10m{name="nightly"}
        eval_time: 17m
        exp_samples:
          - labels: name:lock_releases_failed:increase10m{job="payments", name="nightly"}
            value: 1
    alert_rule_test:
      - alertname: LockReleaseFailing
        eval_time: 14m
        exp_alerts: []
      - alertname: LockReleaseFailing
        eval_time: 17m
        exp_alerts:
          - exp_labels: {severity: ticket, job: payments, name: nightly}
            exp_annotations:
              summary: "payments: lock releases for nightly are not being confirmed"
              description: "More than 1% of releases in the last ten minutes were not confirmed. The next caller may have to wait until the TTL expires, so check the lock nodes. If the log says 'was already lost when it was released', two functions may have held the lock: see 'After two holders' in the runbook."
              runbook_url: https://example.com/deploy/runbook.md#lockreleasefailing
          - exp_labels: {severity: ticket, job: payments, name: refund}
            exp_annotations:
              summary: "payments: lock releases for refund are not being confirmed"
              description: "More than 1% of releases in the last ten minutes were not confirmed. The next caller may have to wait until the TTL expires, so check the lock nodes. If the log says 'was already lost when it was released', two functions may have held the lock: see 'After two holders' in the runbook."
              runbook_url: https://example.com/deploy/runbook.md#lockreleasefailing
