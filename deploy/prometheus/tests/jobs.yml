rule_files: [../rules/recording.yml, ../rules/alerts.yml]
evaluation_interval: 15s

tests:
  - name: with `every`, a report stops after its first run and an export goes on in another pod, and an import has a `tick`
    interval: 15s
    input_series:
      - series: lock_job_last_success_timestamp_seconds{job="cron", instance="a", name="report"}
        values: "0x120"
      - series: lock_job_overdue_timestamp_seconds{job="cron", instance="a", name="report"}
        values: 600x120
      - series: lock_job_last_success_timestamp_seconds{job="cron", instance="a", name="export"}
        values: "0x120"
      - series: lock_job_last_success_timestamp_seconds{job="cron", instance="b", name="export"}
        values: 0+15x120
      - series: lock_job_overdue_timestamp_seconds{job="cron", instance="a", name="export"}
        values: 600x120
      - series: lock_job_overdue_timestamp_seconds{job="cron", instance="b", name="export"}
        values: 600+15x120
      - series: lock_job_last_success_timestamp_seconds{job="cron", instance="a", name="import"}
        values: "0x120"
    alert_rule_test:
      - alertname: LockJobOverdue
        eval_time: 11m
        exp_alerts: []
      - alertname: LockJobOverdue
        eval_time: 11m15s
        exp_alerts:
          - exp_labels: {severity: ticket, job: cron, name: report}
            exp_annotations:
              summary: "cron: report has not succeeded for 11m 15s"
              description: "No process completed the job's scheduled run. The job is failing, hanging or no longer being called. Run lockctl list to see its last success and current holder."
              runbook_url: https://example.com/deploy/runbook.md#lockjoboverdue

  - name: catch_up ends after ten minutes, invoices have never succeeded, and a backup succeeds in one pod
    interval: 15s
    input_series:
      - series: lock_job_last_success_timestamp_seconds{job="cron", instance="a", name="invoices"}
        values: "0x120"
      - series: lock_job_overdue_timestamp_seconds{job="cron", instance="a", name="invoices"}
        values: 600x120
      - series: lock_job_last_success_timestamp_seconds{job="cron", instance="a", name="backup"}
        values: "0x120"
      - series: lock_job_overdue_timestamp_seconds{job="cron", instance="a", name="backup"}
        values: 600x120
      - series: lock_job_overdue_timestamp_seconds{job="cron", instance="b", name="backup"}
        values: 600x20 87000x100
    alert_rule_test:
      - alertname: LockJobOverdue
        eval_time: 11m
        exp_alerts: []
      - alertname: LockJobOverdue
        eval_time: 11m15s
        exp_alerts:
          - exp_labels: {severity: ticket, job: cron, name: invoices}
            exp_annotations:
              summary: "cron: invoices has not succeeded for 11m 15s"
              description: "No process completed the job's scheduled run. The job is failing, hanging or no longer being called. Run lockctl list to see its last success and current holder."
              runbook_url: https://example.com/deploy/runbook.md#lockjoboverdue
