# Alert rules for the metrics at /metrics. Add this file to `rule_files`. The first rule needs the name of your job.
# A rolling update sets off none of them. docs/reference/metrics.md of SlimCluster explains the metrics.
groups:
  - name: slimcluster
    rules:
      - alert: SlimClusterNodeDown
        expr: up{job="slimcluster"} == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} does not answer Prometheus"
          description: Start the node, or check the network.
      - alert: SlimClusterCannotWrite
        expr: slimcluster_can_write == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Writes fail on {{ $labels.instance }}"
          description: "`slimcluster status` names the reason and the remedy."
      - alert: SlimClusterToleratesNoFailure
        expr: slimcluster_failures_tolerated == 0 and slimcluster_voters_wanted != 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: The cluster of {{ $labels.instance }} stops if one more voter fails
          description: Stop no voter. `slimcluster status` names the missing ones.
      - alert: SlimClusterProblem
        expr: avg_over_time(slimcluster_problem[10m]) > 0.5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.kind }}"
          description: "`slimcluster status` names the remedy."
      - alert: SlimClusterFrequentElections
        expr: delta(slimcluster_term[10m]) > 8
        labels:
          severity: warning
        annotations:
          summary: The cluster of {{ $labels.instance }} elects leaders often
          description: Look for nodes that restart, lack processor time, or lose packets.
      - alert: SlimClusterSlowDisk
        expr: rate(slimcluster_log_write_seconds_total[5m]) / rate(slimcluster_log_writes_total[5m]) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A write to the disk of {{ $labels.instance }} takes more than 100 ms
          description: Take a faster disk, or one that no other program uses.
      - alert: SlimClusterKeysAlmostFull
        expr: slimcluster_keys_bytes > 0.9 * 268435456
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The keys on {{ $labels.instance }} have 90 % of their limit
          description: Delete keys, or let them expire.
      - alert: SlimClusterMemoryLow
        expr: max without (kind) (slimcluster_problem{kind=~"memory_low|memory_full"}) == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} refuses new data for lack of memory, or soon will"
          description: "`slimcluster status` names the node. Delete data, or give it more memory."
      - alert: SlimClusterTaskFails
        expr: increase(slimcluster_task_failures_total[15m]) > 3
        labels:
          severity: warning
        annotations:
          summary: The task {{ $labels.task }} keeps failing on {{ $labels.instance }}
          description: "`slimcluster tasks` shows its last error."
      # Leave out the jobs that overrun on purpose, with {task!="NAME"}.
      - alert: SlimClusterScheduleIsLate
        expr: min without (instance, pod) (slimcluster_task_overdue_seconds) > 900
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The schedule {{ $labels.task }} is more than 15 minutes late
          description: "`slimcluster tasks` names the reason."
      - alert: SlimClusterJobsAreDead
        expr: max without (instance, pod) (slimcluster_queue_dead) > 0
        labels:
          severity: warning
        annotations:
          summary: The queue {{ $labels.queue }} has dead jobs
          description: "`slimcluster queues dead` shows their errors. Retry or delete them."
      - alert: SlimClusterJobsWait
        expr: max without (instance, pod) (slimcluster_queue_oldest_seconds) > 900
        labels:
          severity: warning
        annotations:
          summary: A job of the queue {{ $labels.queue }} has been ready for 15 minutes
          description: Check with `slimcluster queues` that it is not paused, and has enough slots.
      # 26 hours suit the nightly schedule. Raise them for a rarer one.
      - alert: SlimClusterBackupIsOld
        expr: >
          min without (instance, pod) (slimcluster_backup_age_seconds) > 26 * 3600
          or min without (instance, pod) (slimcluster_backup_due_seconds) > 2 * 3600
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.backup }} has no recent backup"
          description: "`slimcluster status` names the reason and the remedy."
      - alert: SlimClusterShippedLogIsLate
        expr: min without (instance, pod) (slimcluster_backup_log_delay_seconds) > 60
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.backup_log }} lacks the latest writes"
          description: "`slimcluster status` names the reason and the remedy."
      - alert: SlimClusterShippedLogHasGap
        expr: increase(slimcluster_backup_log_gaps_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.backup_log }} was too slow or away, so some moments cannot be restored"
          description: "`slimcluster backup --list` shows the others."
      - alert: SlimClusterNoBackups
        expr: slimcluster_problem{kind="no_backups"} == 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has variables for backups, but makes none"
          description: Check SLIMCLUSTER_BACKUP, and start the node with `slimcluster_backup::start(builder).await?`.
