# Alerting rules for PSDB, described in docs/operate/MONITORING.md.
#
# They expect one scrape job for each cluster. Each node reports the cluster as it sees it, and the worst view counts.
# PsdbNodeDown and PsdbAllNodesDown have the name of the job: change it if yours is not "psdb".
groups:
  - name: psdb
    rules:
      - alert: PsdbNodeDown
        expr: up{job="psdb"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Prometheus cannot reach the node. Start it, or check the network.
      # The other critical rules need the figures of a node. Service discovery may drop the targets of stopped nodes.
      - alert: PsdbAllNodesDown
        expr: max by (job) (max_over_time(up{job="psdb"}[1d])) unless max by (job) (up{job="psdb"}) == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Prometheus cannot reach any node. Start them, or check the network.
      - alert: PsdbNodeNotReady
        expr: psdb_ready == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The node is not ready for clients. Its /readyz has the reason.
      - alert: PsdbShardsUnavailable
        expr: max by (job) (psdb_cluster_shards_unavailable) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Some data cannot be read or written. Run psdb status, which says what to do.
      - alert: PsdbCatalogUnavailable
        expr: min by (job) (psdb_cluster_catalog_has_majority) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Collections, indexes and users cannot be changed, and no copy is rebuilt. Run psdb status, which says what to do.
      - alert: PsdbWritesRefused
        expr: max by (job) (psdb_cluster_shards_without_space) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Full disks make shards refuse writes. Free some space, or add a node.
      - alert: PsdbCopiesMissing
        expr: max by (job) (psdb_cluster_copies_missing) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Shards lack up-to-date copies. Run psdb status, which says what to do.
      - alert: PsdbWitnessesMissing
        expr: max by (job) (psdb_cluster_witnesses_missing) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Shards lack their witness, and would stop without either copy. Run psdb status, which says what to do.
      - alert: PsdbWitnessLogFilling
        expr: psdb_witness_log_bytes > psdb_witness_log_limit_bytes / 4 or psdb_witness_log_entries > psdb_witness_log_limit_entries / 4
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Witnesses keep the writes that a copy lacks, and writes are refused when their log is full. Run psdb status, which says what to do.
      - alert: PsdbTooFewVoters
        expr: max by (job) (psdb_cluster_groups_lacking_voters) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Fewer disks acknowledge a write than the replication factor asks for. Run psdb status, which says what to do.
      - alert: PsdbNoLossSurvived
        expr: min by (job) (psdb_cluster_losses_survived{domain="node"}) == 0 and max by (job) (psdb_cluster_nodes) >= 3
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The loss of one more node would stop clients. Run psdb status, which says what to do.
      - alert: PsdbClusterCritical
        expr: max by (job) (psdb_cluster_health_level) == 2
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Clients cannot use a part of the cluster. Run psdb status, which says what to do.
      - alert: PsdbClusterProblem
        expr: max by (job) (psdb_cluster_health_level) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The cluster has a lasting problem. Run psdb status, which says what to do.
      - alert: PsdbDiskFilling
        expr: psdb_disk_free_bytes < 2 * psdb_disk_reserve_bytes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The disk is close to its reserve. Free some space, or add a node.
      - alert: PsdbBackupStopped
        expr: max by (job) (psdb_backups_stopped) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A continuous backup has stopped. Start psdb backup create --follow again.
      - alert: PsdbBackupDamaged
        expr: max by (job) (psdb_backups_damaged) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Files of a backup are missing or changed. Run psdb backup list.
      - alert: PsdbBackupOld
        expr: time() - max by (job) (psdb_backup_newest_time_seconds) > 26 * 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: No backup can restore a moment of the last 26 hours. Run psdb backup create.
      - alert: PsdbBackupNotVerified
        expr: time() - max by (job) (psdb_backup_verified_time_seconds) > 14 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: No backup was verified in two weeks. Run psdb backup verify.
      - alert: PsdbAuditLinesLost
        expr: increase(psdb_audit_lines_lost_total[10m]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The audit log has lost lines. Check its disk.
      - alert: PsdbClockWrong
        expr: psdb_clock_ahead_seconds > 5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A clock in the cluster is wrong, or was. Run psdb doctor.
      - alert: PsdbExpiryBehind
        expr: psdb_clock_expiry_lag_seconds > 600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Documents expire late, because the clock has jumped or the node was down for long.
