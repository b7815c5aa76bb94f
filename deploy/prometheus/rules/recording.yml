# Recording rules shared by the alerts and the dashboard. alerts.yml depends on this file, so load both.
#
# Series are aggregated by namespace and job to keep services and environments apart. The rules also work outside Kubernetes,
# without a `namespace` label. Windows are at least five minutes, so they cover four scrapes even at a one-minute interval.
groups:
  - name: lock-quorum
    rules:
      - record: job:lock_quorum_attempts:rate5m
        expr: sum by (namespace, job) (rate(lock_quorum_attempts_total[5m]))

      # A missing failure series counts as 0. The ratio is absent when there are no attempts.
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
      # The nodes as seen by each process.
      - record: instance:lock_node_votes:sum
        expr: sum by (namespace, job, instance) (lock_node_votes)
      - record: instance:lock_node_votes:count
        expr: count by (namespace, job, instance) (lock_node_votes)

      # Every process reports every node. A node counts as healthy if any process reports it so, because the others then have a
      # network problem.
      - record: node:lock_node_up:max
        expr: max by (namespace, job, lock_node) (lock_node_up)
      - record: node:lock_node_votes:max
        expr: max by (namespace, job, lock_node) (lock_node_votes)

      # Failed commands record no round trip, so the total is round trips plus failures.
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
      # The quantile is NaN when no lock was held, and `>= 0` drops that value.
      - record: name:lock_hold_ratio:p99_10m
        expr: histogram_quantile(0.99, sum by (namespace, job, name, le) (rate(lock_hold_ratio_bucket[10m]))) >= 0
      - record: name:lock_renewals_failed:ratio_rate5m
        expr: |
          sum by (namespace, job, name) (rate(lock_renewals_total{outcome!="renewed"}[5m]))
          / (sum by (namespace, job, name) (rate(lock_renewals_total[5m])) > 0)

  # Events that matter even if they happen once. increase() needs two samples and misses a counter that first appears at 1, so a
  # counter that did not exist ten minutes ago contributes its whole value. That does not apply if Prometheus was down or the process
  # was unreachable at that time, because old events would then page again. A process that has exited still counts for ten minutes,
  # so that its last events are reported.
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
