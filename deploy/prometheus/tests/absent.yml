rule_files: [../rules/recording.yml, ../rules/alerts.yml]
evaluation_interval: 1m

tests:
  - name: a job stops reporting, another loses one of two processes
    interval: 1m
    input_series:
      - series: up{namespace="shop", job="payments", instance="a"}
        values: 1x5 0x20
      - series: lock_node_up{namespace="shop", job="payments", instance="a", lock_node="n1"}
        values: 1x5 stale
      - series: up{namespace="shop", job="cron", instance="b"}
        values: 1x5 0x20
      - series: lock_node_up{namespace="shop", job="cron", instance="b", lock_node="n1"}
        values: 1x5 stale
      - series: up{namespace="shop", job="cron", instance="c"}
        values: 1x26
      - series: lock_node_up{namespace="shop", job="cron", instance="c", lock_node="n1"}
        values: "0x26"
    alert_rule_test:
      - alertname: LockMetricsAbsent
        eval_time: 10m
        exp_alerts: []
      - alertname: LockMetricsAbsent
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: page, namespace: shop, job: payments}
            exp_annotations:
              summary: "payments: all processes have stopped reporting lock metrics"
              description: "Prometheus still has targets for this service, so the service is down, cannot be scraped, or no longer has Redis servers in LOCK_NODES. Its other lock alerts cannot fire until this is fixed. Check its pods, its scrape targets and LOCK_NODES. To clear this alert after a deliberate switch, wait an hour, then stop scraping the service until the alert resolves."
              runbook_url: https://example.com/deploy/runbook.md#lockmetricsabsent
      - alertname: LockAllMetricsAbsent
        eval_time: 25m
        exp_alerts: []

  # Prometheus drops a target's `up` series once service discovery no longer finds the target.
  - name: a namespace is deleted, a service is scaled to 0, and a service that is down is deleted later
    interval: 1m
    input_series:
      - series: up{namespace="staging", job="payments", instance="a"}
        values: 1x5 stale
      - series: lock_node_up{namespace="staging", job="payments", instance="a", lock_node="n1"}
        values: 1x5 stale
      - series: up{namespace="shop", job="cron", instance="b"}
        values: 1x5 stale
      - series: lock_node_up{namespace="shop", job="cron", instance="b", lock_node="n1"}
        values: 1x5 stale
      - series: up{namespace="shop", job="mail", instance="c"}
        values: 1x5 0x14 stale
      - series: lock_node_up{namespace="shop", job="mail", instance="c", lock_node="n1"}
        values: 1x5 stale
      # The payments service in the shop namespace keeps running.
      - series: up{namespace="shop", job="payments", instance="d"}
        values: 1x80
      - series: lock_node_up{namespace="shop", job="payments", instance="d", lock_node="n1"}
        values: 1x80
    alert_rule_test:
      - alertname: LockMetricsAbsent
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: page, namespace: shop, job: mail}
            exp_annotations:
              summary: "mail: all processes have stopped reporting lock metrics"
              description: "Prometheus still has targets for this service, so the service is down, cannot be scraped, or no longer has Redis servers in LOCK_NODES. Its other lock alerts cannot fire until this is fixed. Check its pods, its scrape targets and LOCK_NODES. To clear this alert after a deliberate switch, wait an hour, then stop scraping the service until the alert resolves."
              runbook_url: https://example.com/deploy/runbook.md#lockmetricsabsent
      - alertname: LockMetricsAbsent
        eval_time: 25m
        exp_alerts: []

  - name: an outage lasts for hours, of targets that are still there
    interval: 1m
    input_series:
      - series: up{namespace="shop", job="payments", instance="a"}
        values: 1x5 0x240 1x10
      - series: lock_node_up{namespace="shop", job="payments", instance="a", lock_node="n1"}
        values: 1x5 stale _x240 1x10
      - series: up{namespace="shop", job="cron", instance="c"}
        values: 1x260
      - series: lock_node_up{namespace="shop", job="cron", instance="c", lock_node="n1"}
        values: 1x260
    alert_rule_test:
      - alertname: LockMetricsAbsent
        eval_time: 10m
        exp_alerts: []
      - alertname: LockMetricsAbsent
        eval_time: 240m
        exp_alerts:
          - exp_labels: {severity: page, namespace: shop, job: payments}
            exp_annotations:
              summary: "payments: all processes have stopped reporting lock metrics"
              description: "Prometheus still has targets for this service, so the service is down, cannot be scraped, or no longer has Redis servers in LOCK_NODES. Its other lock alerts cannot fire until this is fixed. Check its pods, its scrape targets and LOCK_NODES. To clear this alert after a deliberate switch, wait an hour, then stop scraping the service until the alert resolves."
              runbook_url: https://example.com/deploy/runbook.md#lockmetricsabsent
      - alertname: LockMetricsAbsent
        eval_time: 249m
        exp_alerts: []

  - name: a service switches to in-memory nodes, and is not scraped for two minutes after an hour
    interval: 1m
    input_series:
      - series: up{namespace="shop", job="payments", instance="a"}
        values: 1x80 stale _ 1x30
      - series: lock_node_up{namespace="shop", job="payments", instance="a", lock_node="n1"}
        values: 1x5 stale
    alert_rule_test:
      - alertname: LockMetricsAbsent
        eval_time: 80m
        exp_alerts:
          - exp_labels: {severity: page, namespace: shop, job: payments}
            exp_annotations:
              summary: "payments: all processes have stopped reporting lock metrics"
              description: "Prometheus still has targets for this service, so the service is down, cannot be scraped, or no longer has Redis servers in LOCK_NODES. Its other lock alerts cannot fire until this is fixed. Check its pods, its scrape targets and LOCK_NODES. To clear this alert after a deliberate switch, wait an hour, then stop scraping the service until the alert resolves."
              runbook_url: https://example.com/deploy/runbook.md#lockmetricsabsent
      - alertname: LockMetricsAbsent
        eval_time: 110m
        exp_alerts: []

  # The rules are loaded before the first service with locks is deployed.
  - name: no service has ever reported lock metrics
    interval: 1m
    input_series:
      - series: up{job="payments", instance="a"}
        values: "0x20"
    alert_rule_test:
      - alertname: LockMetricsAbsent
        eval_time: 15m
        exp_alerts: []
      - alertname: LockAllMetricsAbsent
        eval_time: 9m
        exp_alerts: []
      - alertname: LockAllMetricsAbsent
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: ticket}
            exp_annotations:
              summary: "no service reports lock metrics"
              description: "Either no service with locks is running, or Prometheus is not scraping any. No service's lock alerts can fire until this is fixed. Check the scrape targets."
              runbook_url: https://example.com/deploy/runbook.md#lockallmetricsabsent
