# Rules for Prometheus, with one job per cluster or group. src/docs/running/operations.md says what to do.
# Those with the label `nodes: server` need metrics of the server. All others work for embedded nodes too.
groups:
  - name: quorate
    rules:
      - alert: QuorateNodeDown
        expr: up{job=~"quorate.*"} == 0
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} does not answer"}
      - alert: QuorateNotReady
        expr: quorate_ready == 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} is not ready; its /readyz says why"}
      - alert: QuorateNoLeader
        expr: max by (job) (quorate_raft_has_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.job }} has no leader and takes no writes"}
      - alert: QuorateWritesRefused
        expr: max by (job, reason) (quorate_writes_refused{reason!="no-leader"}) == 1
        for: 30s
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.job }} refuses writes ({{ $labels.reason }})"}
      - alert: QuorateMemberAbsent
        expr: quorate_members_connected < quorate_members
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} does not reach all members"}
      - alert: QuorateManyElections
        expr: sum by (job) (increase(quorate_raft_elections_won_total[15m])) > 5
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.job }} keeps changing its leader"}
      - alert: QuorateFollowerLag
        expr: quorate_raft_follower_lag_entries > 10000
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "node {{ $labels.node }} of {{ $labels.job }} is behind"}
      - alert: QuorateGroupUnreachable
        expr: max by (job) (quorate_shard_groups_unreachable) > 0
        for: 2m
        labels: {severity: warning, nodes: server}
        annotations: {summary: "{{ $labels.job }} cannot reach another group; 'quorate shard status' says why"}
      - alert: QuorateMoveStuck
        expr: max by (job) (quorate_shard_move_stuck) == 1
        for: 30s
        labels: {severity: critical, nodes: server}
        annotations:
          summary: "slots cannot leave {{ $labels.job }}, and may not be served"
          description: >-
            The target is down, full, or has other users or functions, or a repair has not ended: 'quorate shard status'
            says which. Fix that. If the target is lost for good, see 'quorate shard repair --dry-run'.
      - alert: QuorateSlowSync
        expr: histogram_quantile(0.99, rate(quorate_log_sync_duration_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "syncs of {{ $labels.instance }} take more than 100 ms"}
      - alert: QuorateDiskStalled
        expr: quorate_log_sync_pending_seconds > 5
        for: 30s
        labels: {severity: critical}
        annotations: {summary: "the disk of {{ $labels.instance }} does not answer"}
      - alert: QuorateDiskLow
        expr: quorate_data_dir_free_bytes < quorate_data_bytes + 2^29
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.instance }} has little room for its next snapshot"}
      - alert: QuorateSnapshotsFail
        expr: increase(quorate_snapshots_failed_total[30m]) > 0
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} could not save or install a snapshot"}
      - alert: QuorateDiskDamaged
        # A repair usually begins at a start, before the first scrape, where `increase` cannot see it.
        expr: >-
          quorate_damaged_files_pending > 0 or increase(quorate_damaged_files_total[1d]) > 0
          or quorate_repairs_total > (quorate_repairs_total offset 1d or 0 * quorate_repairs_total)
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "the disk of {{ $labels.instance }} has damaged or lost data; check it"}
      - alert: QuorateNodesDiffer
        expr: increase(quorate_disagreements_total[1d]) > 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "the state of {{ $labels.instance }} has differed from another node's"}
      - alert: QuorateRepairStuck
        expr: quorate_repair_age_seconds > 1800
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "a repair in {{ $labels.job }} does not end; 'quorate status' says why"}
      - alert: QuorateMemoryHigh
        expr: >-
          max by (job) (quorate_data_bytes / (quorate_maxmemory_bytes > 0)) > 0.9
          unless max by (job) (quorate_evictable_keys / quorate_keys) > 0.5
        for: 5m
        labels: {severity: warning, nodes: server}
        annotations: {summary: "{{ $labels.job }} uses more than 90 % of maxmemory, and most keys cannot be evicted"}
      - alert: QuorateNoMemoryLimit
        expr: max by (job) (quorate_maxmemory_bytes) == 0
        for: 1h
        labels: {severity: warning, nodes: server}
        annotations: {summary: "{{ $labels.job }} has no maxmemory"}
      - alert: QuorateCertificateExpires
        expr: quorate_tls_certificate_not_after_seconds - time() < 14 * 86400
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "the {{ $labels.use }} certificate of {{ $labels.instance }} expires within 14 days"}
      - alert: QuorateTlsReloadFails
        expr: quorate_tls_reload_failing == 1
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} has refused new certificates"}
      - alert: QuorateAclReloadFails
        expr: quorate_aclfile_reload_failing == 1
        for: 1m
        labels: {severity: warning, nodes: server}
        annotations: {summary: "{{ $labels.instance }} has refused its changed aclfile, and keeps the old users"}
      - alert: QuorateClientsRefused
        expr: rate(quorate_connections_refused_total[5m]) > 0
        for: 5m
        labels: {severity: warning, nodes: server}
        annotations: {summary: "{{ $labels.instance }} refuses clients ({{ $labels.reason }})"}
      - alert: QuorateLoginsFail
        expr: rate(quorate_auth_failures_total{reason="auth"}[5m]) > 0.1
        for: 10m
        labels: {severity: warning, nodes: server}
        annotations: {summary: "{{ $labels.instance }} keeps refusing logins"}
      - alert: QuorateBackupOld
        expr: time() - max by (job) (max_over_time(quorate_backup_last_timestamp_seconds[2d])) > 86400
        for: 2h
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.job }} has had no verified backup for a day"}
