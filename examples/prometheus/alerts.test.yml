# promtool test rules examples/prometheus/alerts.test.yml
rule_files:
  - alerts.yml
tests:
  - name: a rolling update, and a cluster of one
    interval: 1m
    input_series:
      - { series: 'up{job="slimcluster", instance="n1"}', values: 1x4 0 1x20 }
      - { series: 'slimcluster_can_write{instance="n1"}', values: 1x5 0 1x20 }
      - { series: 'slimcluster_failures_tolerated{instance="n1"}', values: 1x4 0 0 0 1x20 }
      - { series: 'slimcluster_voters_wanted{instance="n1"}', values: 3x30 }
      - { series: 'slimcluster_problem{instance="n1", kind="voter_stopped"}', values: 0x4 1 1 1 0x20 }
      - { series: 'slimcluster_term{instance="n1"}', values: 1x4 2 3 4x20 }
      - { series: 'slimcluster_failures_tolerated{instance="alone"}', values: 0x30 }
      - { series: 'slimcluster_voters_wanted{instance="alone"}', values: 1x30 }
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[20m])
        eval_time: 20m
        exp_samples: []
  - name: everything goes wrong
    interval: 1m
    input_series:
      - { series: 'up{job="slimcluster", instance="n2"}', values: 0x20 }
      - { series: 'slimcluster_can_write{instance="n1"}', values: 0x20 }
      - { series: 'slimcluster_failures_tolerated{instance="n1"}', values: 0x20 }
      - { series: 'slimcluster_voters_wanted{instance="n1"}', values: 3x20 }
      - { series: 'slimcluster_problem{instance="n1", kind="voter_silent"}', values: 1x20 }
      - { series: 'slimcluster_term{instance="n1"}', values: 1+2x20 }
      - { series: 'slimcluster_log_write_seconds_total{instance="n1"}', values: 0+20x20 }
      - { series: 'slimcluster_log_writes_total{instance="n1"}', values: 0+100x20 }
      - { series: 'slimcluster_keys_bytes{instance="n1"}', values: 250000000x20 }
      - { series: 'slimcluster_problem{instance="n1", kind="memory_low"}', values: 0x17 1 1 1 }
      - { series: 'slimcluster_problem{instance="n1", kind="no_backups"}', values: 0x13 1x6 }
      - { series: 'slimcluster_task_failures_total{instance="n1", task="report"}', values: 0+1x20 }
      - { series: 'slimcluster_queue_dead{instance="n1", queue="mails"}', values: 1x20 }
      - { series: 'slimcluster_queue_oldest_seconds{instance="n1", queue="mails"}', values: 0+60x20 }
    promql_expr_test:
      - expr: count(count by (alertname) (ALERTS{alertstate="firing"}))
        eval_time: 20m
        exp_samples:
          - value: 12
    alert_rule_test:
      - alertname: SlimClusterProblem
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, instance: n1, kind: voter_silent }
            exp_annotations:
              summary: n1 reports voter_silent
              description: "`slimcluster status` names the remedy."
  - name: backups are old or overdue, but not because one node is behind
    interval: 1m
    input_series:
      - { series: 'slimcluster_backup_age_seconds{instance="n1", backup="old"}', values: 93600+60x10 }
      - { series: 'slimcluster_backup_due_seconds{instance="n1", backup="overdue"}', values: 7200+60x10 }
      - { series: 'slimcluster_backup_age_seconds{instance="n1", backup="good"}', values: 86400+60x10 }
      - { series: 'slimcluster_backup_age_seconds{instance="n2", backup="good"}', values: 172800+60x10 }
    promql_expr_test:
      - expr: count by (backup) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{backup="old"}', value: 1 }
          - { labels: '{backup="overdue"}', value: 1 }
  - name: the shipped log is late or has a gap, but not because one node is cut off
    interval: 1m
    input_series:
      - { series: 'slimcluster_backup_log_delay_seconds{instance="n1", backup_log="late"}', values: 0+60x10 }
      - { series: 'slimcluster_backup_log_gaps_total{instance="n1", backup_log="gap"}', values: 0x5 1x5 }
      - { series: 'slimcluster_backup_log_delay_seconds{instance="n1", backup_log="good"}', values: 1x10 }
      - { series: 'slimcluster_backup_log_delay_seconds{instance="n2", backup_log="good"}', values: 0+60x10 }
    promql_expr_test:
      - expr: count by (backup_log) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{backup_log="late"}', value: 1 }
          - { labels: '{backup_log="gap"}', value: 1 }
  - name: a schedule is late, but not because of a deployment or of one node that is cut off
    interval: 1m
    input_series:
      - { series: 'slimcluster_task_overdue_seconds{instance="n1", task="late"}', values: 0+60x25 }
      - { series: 'slimcluster_task_overdue_seconds{instance="n1", task="new"}', values: 0x15 0+60x10 }
      - { series: 'slimcluster_task_overdue_seconds{instance="n1", task="good"}', values: 0x25 }
      - { series: 'slimcluster_task_overdue_seconds{instance="n2", task="good"}', values: 0+60x25 }
    promql_expr_test:
      - expr: count by (task) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - { labels: '{task="late"}', value: 1 }
