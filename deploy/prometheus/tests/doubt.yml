rule_files: [../rules/recording.yml, ../rules/alerts.yml]
evaluation_interval: 1m

tests:
  - name: one payment among many is in doubt
    interval: 1m
    input_series:
      - series: up{job="payments", instance="a"}
        values: "1x30"
      - series: lock_results_total{job="payments", instance="a", name="pay", outcome="fresh"}
        values: "0+60x30"
      - series: lock_results_total{job="payments", instance="a", name="pay", outcome="in_doubt"}
        values: "0x14 1x15"
    alert_rule_test:
      - alertname: LockKeyInDoubt
        eval_time: 14m
        exp_alerts: []
      - alertname: LockKeyInDoubt
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: ticket, job: payments, name: pay}
            exp_annotations:
              summary: "payments: a key of pay is in doubt"
              description: "A call passed its point of no return but stored no result, so its side effect, such as a card charge, may have happened. Resolve the key before its in-doubt marker expires."
              runbook_url: https://example.com/deploy/runbook.md#lockkeyindoubt
      - alertname: LockKeyInDoubt
        eval_time: 26m
        exp_alerts: []

  - name: the first value of the counter is already 1
    interval: 1m
    input_series:
      - series: up{job="payments", instance="a"}
        values: "1x30"
      - series: lock_results_total{job="payments", instance="a", name="pay", outcome="in_doubt"}
        values: "_x15 1x15"
    alert_rule_test:
      - alertname: LockKeyInDoubt
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: ticket, job: payments, name: pay}
            exp_annotations:
              summary: "payments: a key of pay is in doubt"
              description: "A call passed its point of no return but stored no result, so its side effect, such as a card charge, may have happened. Resolve the key before its in-doubt marker expires."
              runbook_url: https://example.com/deploy/runbook.md#lockkeyindoubt
      - alertname: LockKeyInDoubt
        eval_time: 26m
        exp_alerts: []

  - name: an old doubt of a process that was not reachable
    interval: 1m
    input_series:
      - series: up{job="payments", instance="a"}
        values: "0x14 1x15"
      - series: lock_results_total{job="payments", instance="a", name="pay", outcome="in_doubt"}
        values: "_x15 1x15"
    alert_rule_test:
      - alertname: LockKeyInDoubt
        eval_time: 16m
        exp_alerts: []

  - name: a payment stays open
    interval: 1m
    input_series:
      - series: payments_oldest_open_seconds{job="payments", instance="a"}
        values: "0+60x20 0x5"
    alert_rule_test:
      - alertname: PaymentOpenTooLong
        eval_time: 10m
        exp_alerts: []
      - alertname: PaymentOpenTooLong
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: ticket, job: payments}
            exp_annotations:
              summary: "payments: a payment has been open for over ten minutes"
              description: "The recovery job has not been able to finish the payment, and the card may have been charged. Search the log for 'payment is still open'."
              runbook_url: https://example.com/deploy/runbook.md#paymentopentoolong
      - alertname: PaymentOpenTooLong
        eval_time: 22m
        exp_alerts: []

  - name: an overdue order fires one alert for all replicas
    interval: 1m
    input_series:
      - series: checkout_overdue_orders{job="checkout", instance="a"}
        values: "0 0 1 1 0"
      - series: checkout_overdue_orders{job="checkout", instance="b"}
        values: "0 0 1 1 0"
    alert_rule_test:
      - alertname: CheckoutOrdersOverdue
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: ticket, job: checkout}
            exp_annotations:
              summary: "checkout: an order is still open five minutes after it expired"
              description: "The recovery job cannot close the order, and the card may have been charged. Search the log for 'order is still open'."
              runbook_url: https://example.com/deploy/runbook.md#checkoutordersoverdue
      - alertname: CheckoutOrdersOverdue
        eval_time: 4m
        exp_alerts: []
