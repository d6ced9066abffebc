# Prometheus alert rules for rusty-boat. Add this file to `rule_files` in prometheus.yml.
#
# The rules assume one scrape job for each cluster, with "rusty-boat" in its name, and one target
# for each node. If one target reports all nodes (a gateway, or `metrics()` on a client from
# `connect`), `up` says nothing about the nodes, and RustyBoatPeerSilent detects a failed one.
# RustyBoatAllNodesSilent detects that all of them have failed.
#
# docs/operations/troubleshooting.md covers lost nodes, full stores and disks, and queue problems.
groups:
  - name: rusty-boat-nodes
    rules:
      # `up` without the `--metrics` ports of `cluster backup`, which report a backup but no node.
      # A target that is down reports nothing, so the rule goes by the last week.
      - record: instance:rusty_boat:up
        expr: >
          up{job=~".*rusty-boat.*"} unless on (job, instance) (
            last_over_time(rusty_boat_backup_failures_total[7d])
            unless on (job, instance) last_over_time(rusty_boat_has_leader[7d])
          )

      - alert: RustyBoatNodeDown
        expr: up{job=~".*rusty-boat.*"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped."
          description: Run `rusty-boat cluster doctor` to see whether the node is running.

      - alert: RustyBoatMajorityDown
        expr: 2 * sum by (job) (instance:rusty_boat:up) <= count by (job) (instance:rusty_boat:up)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "At least half of the nodes of {{ $labels.job }} cannot be scraped."
          description: Without a majority of the voters, the cluster accepts no writes.

      # With service discovery, a pod without an IP address is not a target, so it has no `up` at all.
      - alert: RustyBoatAllNodesGone
        expr: >
          count by (job) (last_over_time(rusty_boat_has_leader{job=~".*rusty-boat.*"}[7d]))
          unless on (job) instance:rusty_boat:up
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Prometheus no longer finds any node of {{ $labels.job }}."
          description: Look for pending or evicted pods. If you have removed the cluster or renamed its job, silence this alert for a week.

      # The last condition excludes the `--metrics` port of `cluster backup`, which reports no node.
      - alert: RustyBoatNodeSilent
        expr: >
          up{job=~".*rusty-boat.*"} == 1
          unless on (job, instance) rusty_boat_has_leader
          unless on (job, instance) rusty_boat_backup_failures_total
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} can be scraped, but no node behind it responds."
          description: Run `rusty-boat cluster doctor` to see whether the nodes are running.

      - alert: RustyBoatAllNodesSilent
        expr: >
          count by (job) (up{job=~".*rusty-boat.*"} == 1 unless on (job, instance) rusty_boat_backup_failures_total)
          unless on (job) rusty_boat_has_leader
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No node of {{ $labels.job }} responds."
          description: The cluster is down, or the scraped server cannot reach it.

      - alert: RustyBoatPeerSilent
        expr: max by (job, from) (rusty_boat_peer_silence_seconds) > 30
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "At least one member no longer receives messages from node {{ $labels.from }}."
          description: The node is down, or UDP is blocked between the two nodes.

      - alert: RustyBoatNoLeader
        expr: rusty_boat_has_leader == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has no leader."
          description: The node cannot reach a majority of the voters. Check that UDP is allowed between the nodes.

      - alert: RustyBoatFrequentElections
        expr: max by (job) (increase(rusty_boat_leader_changes_total[15m])) > 5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The leader of {{ $labels.job }} changed more than five times in 15 minutes."
          description: Look for packet loss, CPU throttling or a slow disk. If the store has many job groups, raise --election.

      - alert: RustyBoatSlowDisk
        expr: histogram_quantile(0.99, rate(rusty_boat_sync_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The 99th percentile of fsync on {{ $labels.instance }} is above 500 ms."
          description: Every write waits for an fsync on a majority of the nodes.

      - alert: RustyBoatDiskFull
        expr: rusty_boat_disk_full == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.instance }} is full."
          description: The node falls behind until there is free space again.

  - name: rusty-boat-store
    rules:
      - alert: RustyBoatStoreFillingUp
        expr: max by (job) (rusty_boat_quota_warning) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The store of {{ $labels.job }} uses at least 80 % of its quota."
          description: Run `rusty-boat client du` to see which prefixes use the most space.

      - alert: RustyBoatStoreFull
        expr: max by (job) (rusty_boat_store_bytes / (rusty_boat_quota_bytes > 0)) > 0.95
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The store of {{ $labels.job }} uses more than 95 % of its quota."
          description: At the quota, writes that grow the store fail with `store-full`.

      - alert: RustyBoatLimitNearlyReached
        expr: max by (job, limit) (rusty_boat_limit_warning) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "At least 80 % of the limit {{ $labels.limit }} is in use."
          description: Run `rusty-boat cluster doctor` to see which client uses the most.

  - name: rusty-boat-queues
    rules:
      - alert: RustyBoatQueueHasNoWorker
        expr: max by (job, queue) (rusty_boat_queue_blocked{reason="no-worker"}) == 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Jobs are waiting in the queue {{ $labels.queue }}, but no worker is taking them."

      - alert: RustyBoatQueueBacklog
        expr: >
          max by (job, queue) (rusty_boat_queue_oldest_due_seconds) > 600
          unless max by (job, queue) (rusty_boat_queue_blocked{reason="pause"}) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A job in the queue {{ $labels.queue }} has been waiting for more than 10 minutes."
          description: Add workers, raise the queue's limits, or check whether one group is flooding it.

      - alert: RustyBoatJobsCrashing
        # One dead worker raises the counter once, by the number of jobs that it was running.
        expr: max by (job, queue) (changes(rusty_boat_queue_crashes_total[15m])) > 1
        labels: { severity: warning }
        annotations:
          summary: "Workers of the queue {{ $labels.queue }} keep dying while they run jobs."
          description: Run `rusty-boat cluster doctor` to see whether one job is the cause.

      - alert: RustyBoatJobsFailing
        expr: max by (job, queue) (increase(rusty_boat_queue_failed_jobs_total[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "Jobs in the queue {{ $labels.queue }} have failed their last attempt."
          description: They stay in the dead-letter list until you retry or discard them.

  - name: rusty-boat-backup
    rules:
      - alert: RustyBoatBackupBehind
        expr: >-
          rusty_boat_backup_lag_seconds > 60
          unless rusty_boat_backup_lag_seconds <= 60 + rusty_boat_backup_interval_seconds
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The backup on {{ $labels.instance }} is more than a minute behind."
          description: If the cluster is lost now, a restore will miss the latest writes.

      # Fires if a backup that reported within the last week has stopped reporting.
      - alert: RustyBoatBackupDown
        expr: >
          (count by (job) (last_over_time(rusty_boat_backup_lag_seconds[7d])) unless on (job) rusty_boat_backup_lag_seconds)
          or count by (job) (up == 0 and on (job, instance) last_over_time(rusty_boat_backup_failures_total[7d]))
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "A backup of {{ $labels.job }} has stopped reporting."
          description: Restart the backup process. Until then, new writes are not backed up.
