# Prometheus alert rules for CurveFS. `curvefs status` shows the cause of an alert and the next step.
groups:
  - name: curvefs
    rules:
      - alert: CurveFSServerDown
        expr: up{job=~"curvefs-(mds|metaserver)"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} at {{ $labels.instance }} does not reply."
      - alert: CurveFSNoMdsLeader
        expr: sum(curvefs_mds_leads) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No MDS is the leader. Check etcd."
      - alert: CurveFSCopysetWithoutLeader
        expr: max by (copyset) (curvefs_copyset_leads) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Copyset {{ $labels.copyset }} has no leader."
      - alert: CurveFSCopysetUnderReplicated
        expr: count by (copyset) (curvefs_copyset_stopped == 0) < 3
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Copyset {{ $labels.copyset }} has fewer than three running replicas."
      - alert: CurveFSReplicaStopped
        expr: curvefs_copyset_stopped == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The replica of copyset {{ $labels.copyset }} on {{ $labels.instance }} has failed."
      - alert: CurveFSReplicaLagging
        expr: curvefs_copyset_applied_index < on (copyset) group_left max by (copyset) (curvefs_copyset_commit_index offset 2m)
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "The replica of copyset {{ $labels.copyset }} on {{ $labels.instance }} is minutes behind."
      - alert: CurveFSReplicaDiverged
        expr: curvefs_copyset_diverged == 1
        labels: {severity: critical}
        annotations:
          summary: "The replica of copyset {{ $labels.copyset }} on {{ $labels.instance }} differs from its leader."
      - alert: CurveFSDiskNearlyFull
        expr: curvefs_disk_free_bytes / curvefs_disk_bytes < 0.1 and curvefs_disk_free_bytes < 16 * 2^30
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is more than 90% full."
      - alert: CurveFSLogWriteFailures
        expr: increase(curvefs_log_failures_total[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot write its Raft log."
      - alert: CurveFSSlowDisk
        expr: histogram_quantile(0.99, rate(curvefs_log_sync_seconds_bucket[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Syncs of the Raft log on {{ $labels.instance }} are slow."
      - alert: CurveFSCertificateExpiring
        expr: (curvefs_certificate_expiry_timestamp_seconds > 0) - time() < 30 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires within 30 days."
      - alert: CurveFSFileSystemNearlyFull
        expr: sum by (fs_id) (max by (fs_id, copyset) (curvefs_fs_used_bytes)) / on (fs_id) group_right max by (fs_id, fs) (curvefs_fs_capacity_bytes > 0) > 0.9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "File system {{ $labels.fs }} is more than 90% full."
      - alert: CurveFSBackupsLag  # Raise the limit if backups are less frequent than every five minutes.
        expr: max by (fs) (curvefs_backup_lag_seconds) > 900 or max by (fs) (curvefs_replica_lag_seconds) > 900
        labels: {severity: warning}
        annotations:
          summary: "The backups or the replica of {{ $labels.fs }} lack changes that are 15 minutes old."
      - alert: CurveFSStoreErrors
        expr: max(curvefs_mds_mounts_with_store_errors) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} mounts report errors of their data store."
      - alert: CurveFSMountFenced
        expr: increase(curvefs_copyset_fenced_holders_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A mount died or hung, and may have lost unsynced changes."
      - alert: CurveFSMountLostData
        expr: curvefs_mount_lost_operations_total + curvefs_mount_lost_uploads > 0
        labels: {severity: critical}
        annotations:
          summary: "The mount {{ $labels.instance }} has lost changes. Read its log."
      - alert: CurveFSUploadsStalled
        expr: curvefs_mount_pending_upload_bytes > 0 unless on (instance) increase(curvefs_mount_store_bytes_total{method="put"}[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The mount {{ $labels.instance }} has data that it does not upload."
