# Generated from deploy/prometheus/rules. Do not edit it, but run: sh generate.sh >rules.yaml
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: lock-alerts
spec:
  groups:
    - name: lock-quorum
      rules:
        - alert: LockQuorumFailing
          expr: |
            job:lock_quorum_failed:ratio_rate5m > 0.05
            and on (namespace, job) sum by (namespace, job) (increase(lock_acquisitions_total{outcome="no_quorum"}[5m])) >= 5
          for: 2m
          labels:
            severity: page
          annotations:
            summary: "{{ $labels.job }}: {{ $value | humanizePercentage }} of lock attempts fail to reach a quorum"
            description: "At least five calls failed in the last five minutes because too few lock nodes responded in time, or the nodes were overloaded. They returned NoQuorum (503) without running their functions. Run lockctl check to see which nodes to repair."
            runbook_url: https://example.com/deploy/runbook.md#lockquorumfailing
        - alert: LockQuorumLost
          expr: count by (namespace, job) (instance:lock_node_votes:sum * 2 <= instance:lock_node_votes:count)
          for: 1m
          labels:
            severity: page
          annotations:
            summary: "{{ $labels.job }}: {{ $value }} processes have no quorum of lock nodes"
            description: "These processes cannot acquire any lock, so payments with a lock key fail too, unless they have redis = optional. For them, at least half of the lock nodes are down, unreachable, recently restarted or rejected as unusable. Run lockctl check, and find out whether all processes are affected."
            runbook_url: https://example.com/deploy/runbook.md#lockquorumlost
        - alert: LockNodesTooFew
          expr: |
            sum by (namespace, job) (node:lock_node_votes:max)
              == floor(count by (namespace, job) (node:lock_node_votes:max) / 2) + 1
            and count by (namespace, job) (node:lock_node_votes:max) > 2
          for: 10m
          labels:
            severity: ticket
          annotations:
            summary: "{{ $labels.job }}: only {{ $value }} lock nodes are voting, the minimum for a quorum"
            description: "Locks still work, but one more lock node failure will cause an outage. Restore a lock node today."
            runbook_url: https://example.com/deploy/runbook.md#locknodestoofew
        - alert: LockStoresDiffer
          expr: |
            count by (namespace, job) (
              count by (namespace, job, id) (
                count_values by (namespace, job, instance) ("id", lock_node_id > 0)
                unless on (namespace, job, instance) lock_node_id == 0
              )
              < on (namespace, job) group_left ()
              count by (namespace, job) (
                group by (namespace, job, instance) (lock_node_id > 0)
                unless on (namespace, job, instance) lock_node_id == 0
              )
            ) > 1
            and on (namespace, job) (
              (
                count by (namespace, job, lock_node, prefix, db) (lock_node_id >= 0)
                < on (namespace, job) group_left ()
                count by (namespace, job) (group by (namespace, job, instance) (lock_node_id >= 0))
              )
              or
              count_over_time((
                min by (namespace, job, lock_node, prefix, db) (lock_node_id > 0 and last_over_time(lock_node_id[75s]))
                != max by (namespace, job, lock_node, prefix, db) (lock_node_id > 0 and last_over_time(lock_node_id[75s]))
              )[3m:15s]) >= 8
            )
          for: 15s
          labels:
            severity: page
          annotations:
            summary: "{{ $labels.job }}: processes keep their locks in different places"
            description: "Their servers, database numbers or prefixes differ, so they can hold the same lock, and repeat jobs and payments. Compare lock_node_id across the processes, following the runbook."
            runbook_url: https://example.com/deploy/runbook.md#lockstoresdiffer
        - alert: LockNodesDiffer
          expr: |
            count by (namespace, job) (
              count by (namespace, job, lock_node) (lock_node_votes)
              != on (namespace, job) group_left ()
              count by (namespace, job) (instance:lock_node_votes:count)
            )
            and on (namespace, job) (lock_node_votes unless on (namespace, job, instance, lock_node) lock_node_id > 0)
          for: 2m
          labels:
            severity: page
          annotations:
            summary: "{{ $labels.job }}: {{ $value }} lock nodes are configured in only some processes"
            description: "Processes with different node lists can hold the same lock at the same time. Give all of them the same LOCK_NODES, following the runbook."
            runbook_url: https://example.com/deploy/runbook.md#locknodesdiffer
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
            summary: "{{ $labels.job }}: all processes have stopped reporting lock metrics"
            description: "Prometheus still has targets for this service, so the service is down, cannot be scraped, or no longer has Redis servers in LOCK_NODES. Its other lock alerts cannot fire until this is fixed. Check its pods, its scrape targets and LOCK_NODES. To clear this alert after a deliberate switch, wait an hour, then stop scraping the service until the alert resolves."
            runbook_url: https://example.com/deploy/runbook.md#lockmetricsabsent
        - alert: LockAllMetricsAbsent
          expr: absent(lock_node_up)
          for: 10m
          labels:
            severity: ticket
          annotations:
            summary: "no service reports lock metrics"
            description: "Either no service with locks is running, or Prometheus is not scraping any. No service's lock alerts can fire until this is fixed. Check the scrape targets."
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
            description: "No process is connected to this node. Locks keep working as long as a majority of the nodes is available. Check the node's pod or machine."
            runbook_url: https://example.com/deploy/runbook.md#locknodedown
        - alert: LockNodeUnreachable
          expr: |
            count by (namespace, job, lock_node) (lock_node_up == 0)
            and node:lock_node_up:max == 1
          for: 5m
          labels:
            severity: ticket
          annotations:
            summary: "{{ $labels.job }}: lock node {{ $labels.lock_node }} is unreachable from {{ $value }} processes"
            description: "Other processes can reach the node, so it is running. Check the network path (NetworkPolicy, zone, DNS) and the credentials of the affected processes."
            runbook_url: https://example.com/deploy/runbook.md#locknodeunreachable
        - alert: LockNodeNotVoting
          expr: |
            max_over_time(node:lock_node_votes:max[5m]) == 0
            and max_over_time(node:lock_node_up:max[5m]) == 1
          for: 5m
          labels:
            severity: ticket
          annotations:
            summary: "{{ $labels.job }}: lock node {{ $labels.lock_node }} is reachable but not voting"
            description: "The node has been excluded from the quorum for longer than a normal restart takes. It may be in a crash loop, or rejected because it is a Redis replica or the same server as another node. Run lockctl check for the reason."
            runbook_url: https://example.com/deploy/runbook.md#locknodenotvoting
        - alert: LockNodeFailing
          expr: node_kind:lock_node_failures:ratio_rate5m > 0.05 and on (namespace, job, lock_node) node:lock_node_up:max == 1
          for: 5m
          labels:
            severity: ticket
          annotations:
            summary: "{{ $labels.job }}: {{ $value | humanizePercentage }} of commands to lock node {{ $labels.lock_node }} are failing ({{ $labels.kind }})"
            description: "The node is up, so check the kind of failure. timeout: the node or the network is slow. connection: connections are being dropped. refused: the node returns an error such as OOM, READONLY or NOPERM."
            runbook_url: https://example.com/deploy/runbook.md#locknodefailing
    - name: lock-holds
      rules:
        - alert: LockLost
          expr: name_reason:lock_losses:increase10m{reason=~"expired|taken|renewer"} > 0
          labels:
            severity: page
          annotations:
            summary: "{{ $labels.job }}: {{ $labels.name }} lost its lock while running ({{ $labels.reason }})"
            description: "The function was cancelled, or kept running without its lock. Its work may be incomplete, and writes it had already sent may arrive after those of the next holder. With the reason 'taken', Redis may have lost the lock, so two functions may have run even if both succeeded. Check the affected data."
            runbook_url: https://example.com/deploy/runbook.md#locklost
        - alert: LockBodyStopped
          expr: name_reason:lock_losses:increase10m{reason=~"max_hold|shutdown"} > 0
          labels:
            severity: ticket
          annotations:
            summary: "{{ $labels.job }}: {{ $labels.name }} was stopped before it finished ({{ $labels.reason }})"
            description: "The function ran longer than its limit (max_hold) or than the grace period of a shutdown (shutdown). Check for incomplete work, then raise the limit or speed up the function."
            runbook_url: https://example.com/deploy/runbook.md#lockbodystopped
        - alert: LockHoldNearTtl
          expr: |
            name:lock_hold_ratio:p99_10m > 0.8
            unless on (namespace, job, name) sum by (namespace, job, name) (lock_renewals_total{outcome="renewed"}) > 0
          for: 10m
          labels:
            severity: ticket
          annotations:
            summary: "{{ $labels.job }}: {{ $labels.name }} holds its lock for {{ $value | humanizePercentage }} of the TTL (p99) without renewing it"
            description: "The function will lose its lock if it gets slightly slower. Raise the TTL, remove extend = false, or speed up the function."
            runbook_url: https://example.com/deploy/runbook.md#lockholdnearttl
        - alert: LockRenewalsFailing
          expr: name:lock_renewals_failed:ratio_rate5m > 0.1
          for: 5m
          labels:
            severity: ticket
          annotations:
            summary: "{{ $labels.job }}: {{ $value | humanizePercentage }} of lock renewals for {{ $labels.name }} are failing"
            description: "Failed renewals are retried, but the lock is lost if none succeeds within two thirds of the TTL. Run lockctl check, and look for throttled processes."
            runbook_url: https://example.com/deploy/runbook.md#lockrenewalsfailing
        - alert: LockReleaseFailing
          expr: |
            name:lock_releases_failed:increase10m > 0
            unless
            name:lock_releases_failed:increase10m <= 0.01 * sum by (namespace, job, name) (increase(lock_hold_seconds_count[10m]))
          labels:
            severity: ticket
          annotations:
            summary: "{{ $labels.job }}: lock releases for {{ $labels.name }} are not being confirmed"
            description: "More than 1% of releases in the last ten minutes were not confirmed. The next caller may have to wait until the TTL expires, so check the lock nodes. If the log says 'was already lost when it was released', two functions may have held the lock: see 'After two holders' in the runbook."
            runbook_url: https://example.com/deploy/runbook.md#lockreleasefailing
    - name: lock-calls
      rules:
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
            summary: "{{ $labels.job }}: {{ $value | humanizePercentage }} of calls to {{ $labels.name }} time out waiting for the lock"
            description: "Lock contention is high: the function has become slower, the lock key is too coarse, or a holder is stuck. Run lockctl list to see the holders."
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
            summary: "{{ $labels.job }}: {{ $value }} calls to {{ $labels.name }} are waiting, and none has acquired the lock in ten minutes"
            description: "The holder is either running for a long time or stuck while still renewing its lock. It may belong to another service. Run lockctl list to find it."
            runbook_url: https://example.com/deploy/runbook.md#lockstarved
        - alert: LockCallsFailed
          expr: name:lock_no_quorum:increase10m > 0
          labels:
            severity: ticket
          annotations:
            summary: "{{ $labels.job }}: calls to {{ $labels.name }} failed to reach a quorum and did not run"
            description: "Requests received a 503, or a scheduled job did not run when it was due. For a job, check whether it has run since."
            runbook_url: https://example.com/deploy/runbook.md#lockcallsfailed
        - alert: LockCallsRefused
          expr: name_outcome:lock_acquisitions:ratio_rate5m{outcome="refused"} > 0.05
          for: 10m
          labels:
            severity: ticket
          annotations:
            summary: "{{ $labels.job }}: {{ $value | humanizePercentage }} of calls to {{ $labels.name }} are being rejected"
            description: "Possible causes: no nodes are configured, the key or TTL is invalid, the caller already holds the lock, the process is shutting down or overloaded (Overloaded), the nodes have no room for a result (NodesFull), or a stored result cannot be read (Unreadable). Check the log for the error."
            runbook_url: https://example.com/deploy/runbook.md#lockcallsrefused
        - alert: LockDatabaseFailing
          expr: |
            sum by (namespace, job, name) (rate(lock_transactions_total{outcome=~"no_database|rolled_back|cannot_commit|commit_unknown"}[5m]))
            / sum by (namespace, job, name) (rate(lock_transactions_total[5m])) > 0.05
          for: 2m
          labels:
            severity: page
          annotations:
            summary: "{{ $labels.job }}: {{ $value | humanizePercentage }} of transactions in {{ $labels.name }} are failing in the database"
            description: "The database is down, overloaded or misconfigured, and these calls return 503 or 500. A commit that got no response may still have succeeded. Search the log for 'transaction failed'."
            runbook_url: https://example.com/deploy/runbook.md#lockdatabasefailing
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
            description: "A call passed its point of no return but stored no result, so its side effect, such as a card charge, may have happened. Resolve the key before its in-doubt marker expires."
            runbook_url: https://example.com/deploy/runbook.md#lockkeyindoubt
        - alert: PaymentOpenTooLong
          expr: max by (namespace, job) (payments_oldest_open_seconds) > 600
          labels:
            severity: ticket
          annotations:
            summary: "{{ $labels.job }}: a payment has been open for over ten minutes"
            description: "The recovery job has not been able to finish the payment, and the card may have been charged. Search the log for 'payment is still open'."
            runbook_url: https://example.com/deploy/runbook.md#paymentopentoolong
        - alert: CheckoutOrdersOverdue
          expr: max by (namespace, job) (checkout_overdue_orders) > 0
          labels:
            severity: ticket
          annotations:
            summary: "{{ $labels.job }}: an order is still open five minutes after it expired"
            description: "The recovery job cannot close the order, and the card may have been charged. Search the log for 'order is still open'."
            runbook_url: https://example.com/deploy/runbook.md#checkoutordersoverdue
    - name: lock-jobs
      rules:
        - alert: LockJobOverdue
          expr: |
            time() - max by (namespace, job, name) (lock_job_last_success_timestamp_seconds)
              and max by (namespace, job, name) (lock_job_overdue_timestamp_seconds) < time()
          for: 1m
          labels:
            severity: ticket
          annotations:
            summary: "{{ $labels.job }}: {{ $labels.name }} has not succeeded for {{ $value | humanizeDuration }}"
            description: "No process completed the job's scheduled run. The job is failing, hanging or no longer being called. Run lockctl list to see its last success and current holder."
            runbook_url: https://example.com/deploy/runbook.md#lockjoboverdue
        - alert: LockLeaderMissing
          expr: sum by (namespace, job, name) (lock_leaders) == 0
          for: 2m
          labels:
            severity: ticket
          annotations:
            summary: "{{ $labels.job }}: {{ $labels.name }} has no leader"
            description: "No process is running the leader task. It has exited in every process, it fails immediately, or no process can acquire the lock. Search the log for 'the task of the leader'."
            runbook_url: https://example.com/deploy/runbook.md#lockleadermissing
        - alert: LockLeaderFailing
          expr: sum by (namespace, job, name) (increase(lock_leader_failures_total[5m])) > 0
          for: 10m
          labels:
            severity: ticket
          annotations:
            summary: "{{ $labels.job }}: leader task {{ $labels.name }} keeps failing"
            description: "The task returns an error or panics, and is restarted each time. Check the log for the error."
            runbook_url: https://example.com/deploy/runbook.md#lockleaderfailing
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: lock-recording
spec:
  groups:
    - name: lock-quorum
      rules:
        - record: job:lock_quorum_attempts:rate5m
          expr: sum by (namespace, job) (rate(lock_quorum_attempts_total[5m]))
        - record: job:lock_quorum_failed:ratio_rate5m
          expr: |
            (
              sum by (namespace, job) (rate(lock_quorum_attempts_total{outcome=~"failed|overloaded"}[5m]))
              or
              0 * job:lock_quorum_attempts:rate5m
            )
            / (job:lock_quorum_attempts:rate5m > 0)
    - name: lock-nodes
      rules:
        - record: instance:lock_node_votes:sum
          expr: sum by (namespace, job, instance) (lock_node_votes)
        - record: instance:lock_node_votes:count
          expr: count by (namespace, job, instance) (lock_node_votes)
        - record: node:lock_node_up:max
          expr: max by (namespace, job, lock_node) (lock_node_up)
        - record: node:lock_node_votes:max
          expr: max by (namespace, job, lock_node) (lock_node_votes)
        - record: node:lock_node_commands:rate5m
          expr: |
            (
              sum by (namespace, job, lock_node) (rate(lock_node_round_trip_seconds_count[5m]))
              or
              0 * sum by (namespace, job, lock_node) (rate(lock_node_failures_total[5m]))
            )
            + (
              sum by (namespace, job, lock_node) (rate(lock_node_failures_total[5m]))
              or
              0 * sum by (namespace, job, lock_node) (rate(lock_node_round_trip_seconds_count[5m]))
            )
        - record: node_kind:lock_node_failures:ratio_rate5m
          expr: |
            sum by (namespace, job, lock_node, kind) (rate(lock_node_failures_total[5m]))
            / on (namespace, job, lock_node) group_left ()
            (node:lock_node_commands:rate5m > 0)
    - name: lock-calls
      rules:
        - record: name_outcome:lock_acquisitions:rate5m
          expr: sum by (namespace, job, name, outcome) (rate(lock_acquisitions_total[5m]))
        - record: name_outcome:lock_acquisitions:ratio_rate5m
          expr: |
            name_outcome:lock_acquisitions:rate5m
            / on (namespace, job, name) group_left ()
            (sum by (namespace, job, name) (name_outcome:lock_acquisitions:rate5m) > 0)
        - record: name:lock_hold_ratio:p99_10m
          expr: histogram_quantile(0.99, sum by (namespace, job, name, le) (rate(lock_hold_ratio_bucket[10m]))) >= 0
        - record: name:lock_renewals_failed:ratio_rate5m
          expr: |
            sum by (namespace, job, name) (rate(lock_renewals_total{outcome!="renewed"}[5m]))
            / (sum by (namespace, job, name) (rate(lock_renewals_total[5m])) > 0)
    - name: lock-events
      rules:
        - record: name_reason:lock_losses:increase10m
          expr: |
            sum by (namespace, job, name, reason) (
              (
                max_over_time(lock_losses_total[10m]) unless lock_losses_total offset 10m
                unless on (namespace, job, instance) (up offset 10m == 0)
                and on () (count(up offset 10m) > 0)
              )
              or increase(lock_losses_total[10m])
            )
        - record: name:lock_releases_failed:increase10m
          expr: |
            sum by (namespace, job, name) (
              (
                max_over_time(lock_releases_failed_total[10m]) unless lock_releases_failed_total offset 10m
                unless on (namespace, job, instance) (up offset 10m == 0)
                and on () (count(up offset 10m) > 0)
              )
              or increase(lock_releases_failed_total[10m])
            )
        - record: name:lock_no_quorum:increase10m
          expr: |
            sum by (namespace, job, name) (
              (
                max_over_time(lock_acquisitions_total{outcome="no_quorum"}[10m]) unless lock_acquisitions_total{outcome="no_quorum"} offset 10m
                unless on (namespace, job, instance) (up offset 10m == 0)
                and on () (count(up offset 10m) > 0)
              )
              or increase(lock_acquisitions_total{outcome="no_quorum"}[10m])
            )
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: lock-redis
spec:
  groups:
    - name: lock-redis
      rules:
        - record: instance:redis_memory_used:ratio
          expr: |
            redis_memory_used_bytes{job="lock-redis"}
            / (redis_memory_max_bytes{job="lock-redis"} > 0 or redis_total_system_memory_bytes{job="lock-redis"})
        - alert: LockRedisMemory
          expr: instance:redis_memory_used:ratio > 0.6
          for: 10m
          labels:
            severity: ticket
          annotations:
            summary: "lock node {{ $labels.instance }} is using {{ $value | humanizePercentage }} of its memory"
            description: "Locks are small and expire, so check what else is stored on the node, such as remembered results or another application's keys. All nodes hold about the same data and fill up together."
            runbook_url: https://example.com/deploy/runbook.md#lockredismemory
        - alert: LockRedisMemoryFull
          expr: instance:redis_memory_used:ratio > 0.95
          for: 5m
          labels:
            severity: page
          annotations:
            summary: "lock node {{ $labels.instance }} is using {{ $value | humanizePercentage }} of its memory"
            description: "At 100%, the node rejects every new lock with OOM. Once a majority of the nodes is full, no lock can be acquired. Raise maxmemory or free memory now."
            runbook_url: https://example.com/deploy/runbook.md#lockredismemoryfull
        - alert: LockRedisEvicted
          expr: increase(redis_evicted_keys_total{job="lock-redis"}[10m]) > 0
          labels:
            severity: page
          annotations:
            summary: "lock node {{ $labels.instance }} is evicting keys, which may include locks"
            description: "Eviction can let two callers hold the same lock. Set maxmemory-policy to noeviction on every node."
            runbook_url: https://example.com/deploy/runbook.md#lockredisevicted
        - alert: LockRedisMetricsAbsent
          expr: absent(redis_memory_used_bytes{job="lock-redis"})
          for: 10m
          labels:
            severity: ticket
          annotations:
            summary: "no memory metrics from the lock nodes"
            description: "A lock node could fill up unnoticed. Check that redis_exporter is running, can reach the nodes, and is scraped under the job name lock-redis."
            runbook_url: https://example.com/deploy/runbook.md#lockredismetricsabsent
