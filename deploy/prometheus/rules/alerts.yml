# severity: page wakes somebody; ticket waits for the morning. Each has a section in the runbook.
groups:
  - name: lock-quorum
    rules:
      # One call can make many attempts, and get its lock in the end. So the ratio of attempts is not enough: calls must have failed too.
      # Fewer than five failed calls are a ticket (LockCallsFailed).
      - alert: LockQuorumFailing
        expr: |
          job:lock_quorum_failed:ratio_rate5m > 0.05
          and on (namespace, job) sum by (namespace, job) (increase(lock_acquisitions_total{outcome="no_quorum"}[5m])) >= 5
        for: 2m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.job }}: {{ $value | humanizePercentage }} of the attempts to lock find no quorum"
          description: "Five calls or more failed within five minutes, because too few lock nodes answered in time. They returned NoQuorum (503), and their functions did not run."
          runbook_url: https://example.com/deploy/runbook.md#lockquorumfailing

      # Counted in every process, as it may be the only one that is cut off; and also while nobody calls.
      - alert: LockQuorumLost
        expr: count by (namespace, job) (instance:lock_node_votes:sum * 2 <= instance:lock_node_votes:count)
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} processes have no majority of lock nodes"
          description: "Where they run, half of the nodes or more are down, cut off, young or refused: these processes cannot take any lock."
          runbook_url: https://example.com/deploy/runbook.md#lockquorumlost

      # Two of five lock nodes do not vote, or one of three. If fewer than a majority vote, LockQuorumLost fires instead.
      # Ten minutes are longer than the restart or the drain of a lock node. With three lock nodes, `page` is possible too,
      # but then every drain that takes longer pages.
      - alert: LockNodesTooFew
        expr: |
          sum by (namespace, job) (node:lock_node_votes:max)
            == floor(count by (namespace, job) (node:lock_node_votes:max) / 2) + 1
          and count by (namespace, job) (node:lock_node_votes:max) > 2
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.job }}: only {{ $value }} lock nodes vote, and all of them are needed"
          description: "Locks still work. If one more lock node fails, no lock can be taken. Bring a lock node back today."
          runbook_url: https://example.com/deploy/runbook.md#locknodestoofew

      # Two of {a, b, c} and three of {a, b, c, d, e} need not meet: both have a majority of what they know.
      - alert: LockNodesDiffer
        expr: |
          count by (namespace, job) (
            count by (namespace, job, lock_node) (lock_node_votes)
            != on (namespace, job) group_left ()
            count by (namespace, job) (instance:lock_node_votes:count)
          )
        for: 2m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} lock nodes are known to some processes and not to others"
          description: "Processes with different lists of nodes may hold the same lock at the same time. All must be given the same LOCK_NODES."
          runbook_url: https://example.com/deploy/runbook.md#locknodesdiffer

      # Without these series no other alert in this file can fire. A service that was scaled to 0 or deleted has no targets (`up`), so it
      # does not page. ALERTS keeps the alert firing if an outage lasts longer than an hour.
      - alert: LockMetricsAbsent
        expr: |
          (
            group by (namespace, job) (max_over_time(lock_node_up[1h]))
            or group by (namespace, job) (ALERTS{alertname="LockMetricsAbsent", alertstate="firing"})
          )
          and on (namespace, job) up
          unless group by (namespace, job) (lock_node_up)
        for: 5m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.job }}: no process reports lock metrics any more"
          description: "Prometheus still has targets for this service. The service is down, or Prometheus cannot scrape it. Until this is fixed, no other alert about its locks can fire."
          runbook_url: https://example.com/deploy/runbook.md#lockmetricsabsent

      # This is normal before the first service with locks runs, and after the last one was deleted. So it does not page.
      - alert: LockAllMetricsAbsent
        expr: absent(lock_node_up)
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "no service reports lock metrics"
          description: "No service with locks is running, or Prometheus does not scrape any. Until this is fixed, no alert about the locks of a service can fire."
          runbook_url: https://example.com/deploy/runbook.md#lockallmetricsabsent

  - name: lock-nodes
    rules:
      - alert: LockNodeDown
        expr: node:lock_node_up:max == 0
        for: 2m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.job }}: lock node {{ $labels.lock_node }} is down"
          description: "No process is connected to it. Locks go on working while a majority of the nodes does."
          runbook_url: https://example.com/deploy/runbook.md#locknodedown

      - alert: LockNodeUnreachable
        expr: |
          count by (namespace, job, lock_node) (lock_node_up == 0)
          and node:lock_node_up:max == 1
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} processes cannot reach lock node {{ $labels.lock_node }}, others can"
          description: "The node is up, so this is the network between (a NetworkPolicy, a zone, DNS), or these processes' credentials."
          runbook_url: https://example.com/deploy/runbook.md#locknodeunreachable

      # A node that restarted is young for max_ttl, a minute unless it was set. One that restarts again and again is never connected for
      # long and never old enough, so it is not enough to look at the moment.
      - alert: LockNodeNotVoting
        expr: |
          max_over_time(node:lock_node_votes:max[5m]) == 0
          and max_over_time(node:lock_node_up:max[5m]) == 1
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.job }}: lock node {{ $labels.lock_node }} answers, and its vote does not count"
          description: "It is young for longer than a restart explains, or it was refused: a replica, or a server that is another node already."
          runbook_url: https://example.com/deploy/runbook.md#locknodenotvoting

      - alert: LockNodeFailing
        expr: node_kind:lock_node_failures:ratio_rate5m > 0.05 and on (namespace, job, lock_node) node:lock_node_up:max == 1
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.job }}: {{ $value | humanizePercentage }} of the commands to lock node {{ $labels.lock_node }} fail ({{ $labels.kind }})"
          description: "The node is up. timeout: it or the network is slow. connection: it breaks off. refused: it answers with an error, such as OOM, READONLY or NOPERM."
          runbook_url: https://example.com/deploy/runbook.md#locknodefailing

  - name: lock-holds
    rules:
      # No `for`: it has happened. It stays for the ten minutes of its window.
      - alert: LockLost
        expr: name_reason:lock_losses:increase10m{reason=~"expired|taken|renewer"} > 0
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.name }} lost its lock while its body ran ({{ $labels.reason }})"
          description: "The body was stopped, or told, and half of its work may be done. What it had sent before may arrive after the next holder's."
          runbook_url: https://example.com/deploy/runbook.md#locklost

      - alert: LockBodyStopped
        expr: name_reason:lock_losses:increase10m{reason=~"max_hold|shutdown"} > 0
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.name }} was stopped with its work half done ({{ $labels.reason }})"
          description: "max_hold: the body ran for longer than it may. shutdown: it did not end within the grace of a shutdown."
          runbook_url: https://example.com/deploy/runbook.md#lockbodystopped

      # Only of names that never renew (extend = false, or bodies shorter than a third of the TTL). A body that is renewed may hold for
      # many TTLs, as it should; what threatens it is seen by LockRenewalsFailing.
      - alert: LockHoldNearTtl
        expr: |
          name:lock_hold_ratio:p99_10m > 0.8
          unless on (namespace, job, name) sum by (namespace, job, name) (lock_renewals_total{outcome="renewed"}) > 0
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.name }} holds its lock for {{ $value | humanizePercentage }} of the TTL (p99), and does not renew it"
          description: "A body that becomes a little slower loses its lock. Raise the TTL, leave extend at true, or make the body shorter."
          runbook_url: https://example.com/deploy/runbook.md#lockholdnearttl

      - alert: LockRenewalsFailing
        expr: name:lock_renewals_failed:ratio_rate5m > 0.1
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.job }}: {{ $value | humanizePercentage }} of the renewals of {{ $labels.name }} do not succeed"
          description: "They are tried again while time is left. When none succeeds within two thirds of the TTL, the lock is lost."
          runbook_url: https://example.com/deploy/runbook.md#lockrenewalsfailing

      - alert: LockReleaseFailing
        expr: |
          name:lock_releases_failed:increase10m > 0
          unless
          name:lock_releases_failed:increase10m <= 0.01 * sum by (namespace, job, name) (increase(lock_hold_seconds_count[10m]))
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.job }}: releases of {{ $labels.name }} are not confirmed"
          description: "More than one in a hundred within ten minutes. Nothing was harmed, but the next caller may wait until the TTL is over."
          runbook_url: https://example.com/deploy/runbook.md#lockreleasefailing

  - name: lock-calls
    rules:
      # Only where callers have waited in vain. On every pod but one a cron job is busy on every tick, at once, and that is well.
      - alert: LockBusy
        expr: |
          name_outcome:lock_acquisitions:ratio_rate5m{outcome="busy"} > 0.2
          and on (namespace, job, name)
            sum by (namespace, job, name) (rate(lock_wait_seconds_sum{outcome="busy"}[5m]))
            / sum by (namespace, job, name) (rate(lock_wait_seconds_count{outcome="busy"}[5m]))
            > 0.1
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.job }}: {{ $value | humanizePercentage }} of the calls of {{ $labels.name }} wait in vain"
          description: "More want this lock than it can serve: the body has become slower, or a key is too coarse, or somebody is stuck."
          runbook_url: https://example.com/deploy/runbook.md#lockbusy

      - alert: LockStarved
        expr: |
          sum by (namespace, job, name) (lock_waiters) > 0
          unless on (namespace, job, name)
            sum by (namespace, job, name) (increase(lock_acquisitions_total{outcome="acquired"}[10m])) > 0
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} calls of {{ $labels.name }} wait, and none has had its lock for ten minutes"
          description: "Somebody holds it for very long or is stuck and goes on renewing, in this job or in another."
          runbook_url: https://example.com/deploy/runbook.md#lockstarved

      # One is enough: a cron job that is called once a night has no rate.
      - alert: LockCallsFailed
        expr: name:lock_no_quorum:increase10m > 0
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.job }}: calls of {{ $labels.name }} found no quorum and did not run"
          description: "Requests were answered with 503, or a scheduled job did not run at this tick. Look whether it has run since."
          runbook_url: https://example.com/deploy/runbook.md#lockcallsfailed

      # Longer than a deployment, in which pods that shut down refuse.
      - alert: LockCallsRefused
        expr: name_outcome:lock_acquisitions:ratio_rate5m{outcome="refused"} > 0.05
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.job }}: {{ $value | humanizePercentage }} of the calls of {{ $labels.name }} are refused"
          description: "Before any node was asked: no nodes are configured, the key or the TTL is invalid, the caller holds this lock already, or the process shuts down."
          runbook_url: https://example.com/deploy/runbook.md#lockcallsrefused

      - alert: LockDatabaseFailing
        expr: |
          sum by (namespace, job, name) (rate(lock_transactions_total{outcome=~"no_database|rolled_back|cannot_commit|commit_unknown"}[5m]))
          / sum by (namespace, job, name) (rate(lock_transactions_total[5m])) > 0.05
        for: 2m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.job }}: {{ $value | humanizePercentage }} of the transactions of {{ $labels.name }} fail in the database"
          description: "The database is down, overloaded or wrongly set up. These calls get 503 or 500, and a commit without an answer may have succeeded."
          runbook_url: https://example.com/deploy/runbook.md#lockdatabasefailing

      # One is enough, so a new counter counts with its whole value, as in the group lock-events.
      - alert: LockKeyInDoubt
        expr: |
          sum by (namespace, job, name) (
            (
              max_over_time(lock_results_total{outcome="in_doubt"}[10m]) unless lock_results_total{outcome="in_doubt"} offset 10m
              unless on (namespace, job, instance) (up offset 10m == 0)
              and on () (count(up offset 10m) > 0)
            )
            or increase(lock_results_total{outcome="in_doubt"}[10m])
          ) > 0
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.job }}: a key of {{ $labels.name }} is in doubt"
          description: "A call has passed its point of no return, and has no result. Its work, such as a charge, may be done. Find out before the mark expires."
          runbook_url: https://example.com/deploy/runbook.md#lockkeyindoubt

      # The card recipe in examples/services has this gauge.
      - alert: PaymentOpenTooLong
        expr: max by (namespace, job) (payments_oldest_open_seconds) > 600
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.job }}: a payment has been open for over ten minutes"
          description: "The job cannot finish it. Its card may be charged."
          runbook_url: https://example.com/deploy/runbook.md#paymentopentoolong

  - name: lock-jobs
    rules:
      # The first half is for processes of earlier versions, which only report a period.
      # For a job with `tick`, write a rule with the longest pause between its ticks.
      - alert: LockJobOverdue
        expr: |
          time() - max by (namespace, job, name) (lock_job_last_success_timestamp_seconds)
            > 2 * max by (namespace, job, name) (lock_job_period_seconds)
          or
          time() - max by (namespace, job, name) (lock_job_last_success_timestamp_seconds)
            and max by (namespace, job, name) (lock_job_overdue_timestamp_seconds) < time()
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.name }} has not succeeded for {{ $value | humanizeDuration }}"
          description: "The job has missed a run in all processes. It fails, hangs, or is not called any more."
          runbook_url: https://example.com/deploy/runbook.md#lockjoboverdue

      # A leader of an earlier version has no gauge, but it renews its lock.
      - alert: LockLeaderMissing
        expr: |
          sum by (namespace, job, name) (lock_leaders) == 0
          unless sum by (namespace, job, name) (
            increase(lock_renewals_total{outcome="renewed"}[5m]) unless on (namespace, job, instance, name) lock_leaders
          ) > 0
        for: 2m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.name }} has no leader"
          description: "No process runs the task. It has ended in all of them, it fails at once, or none gets the lock."
          runbook_url: https://example.com/deploy/runbook.md#lockleadermissing

      # `for` is longer than the window, so one short outage does not fire it.
      - alert: LockLeaderFailing
        expr: sum by (namespace, job, name) (increase(lock_leader_failures_total[5m])) > 0
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.job }}: the leader {{ $labels.name }} keeps failing"
          description: "Its task returns an error or panics, and is restarted each time. The log has the error."
          runbook_url: https://example.com/deploy/runbook.md#lockleaderfailing
