# Alert rules for Prometheus. Add this file to `rule_files`, and scrape `/metrics` on each replica,
# at least every 15 s. In your own service, change the names in FencelockMetricsMissing.
groups:
  - name: fencelock
    rules:
      # After a crash, nobody leads for about one ttl plus the takeover delay, if you set one.
      # `for` must be longer than that: 45s suits a ttl of 30 s, and 75s a delay of 30 s as well.
      # A rolling update can take longer: each stopped holder of the lock starts the delay again.
      # Stop the leader last, or silence this alert during the update.
      - alert: FencelockNoLeader
        expr: sum by (job, name) (fencelock_election_leader) == 0
        for: 45s
        labels: {severity: critical}
        annotations:
          summary: "No replica of {{ $labels.job }} leads the election {{ $labels.name }}"

      # Replicas with different prefixes or URLs each elect a leader. This rule needs one election
      # per metric label. `for` hides a change of the leader between the scrapes of two replicas.
      - alert: FencelockMultipleLeaders
        expr: sum by (job, name) (fencelock_election_leader) > 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} replicas lead {{ $labels.name }}: compare their prefixes and URLs"

      # The limit must be longer than a run with its retries, and shorter than the job's period:
      # a new process counts from the start time in the present period. `for` gives it the time
      # to read from the store that this period is done. The first deployment of a job can fire this
      # alert until its first success, even if the job's window has closed for this period.
      - alert: FencelockJobOverdue
        expr: time() - max by (job, name) (fencelock_job_due_timestamp_seconds) > 3600
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The job {{ $labels.name }} is overdue by {{ $value | humanizeDuration }}"

      # The rules above need a running replica. A service that exits because it cannot connect
      # to its store exports nothing.
      - alert: FencelockMetricsMissing
        expr: >-
          absent(fencelock_election_leader{name="outbox"})
          or absent(fencelock_job_due_timestamp_seconds{name="report"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No running replica reports {{ $labels.name }}"

      # A job with `any_result` is not retried, and does not become overdue after a failed run.
      # The replica that finds a crashed run reports it as `no_result`.
      - alert: FencelockJobFailed
        expr: >-
          increase(fencelock_job_runs_total{
            outcome=~"failed|lost|unrecorded|no_result|too_many_starts"
          }[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.outcome }} for job {{ $labels.name }}"

      - alert: FencelockLockLost
        expr: increase(fencelock_losses_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has lost a lock ({{ $labels.reason }})"

      - alert: FencelockStoreSlow
        expr: increase(fencelock_slow_requests_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The store is slow for {{ $labels.instance }}, or its runtime was blocked"

      - alert: FencelockQuorumMemberFailing
        expr: increase(fencelock_quorum_failures_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The store {{ $labels.member }} of a quorum is failing. Locks may still work"
