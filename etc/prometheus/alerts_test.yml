# Tests of alerts.yml, for "promtool test rules". Each alert gets the series of a healthy and
# of a failing cluster, and must fire for the failing one only.
rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      # MillraceProcessDown
      - {series: 'up{job="millrace-healthy"}', values: 1+0x90}
      - {series: 'up{job="millrace-failing"}', values: 0+0x90}
      # MillraceNotReady
      - {series: 'millrace_ready{job="millrace-healthy"}', values: 1+0x90}
      - {series: 'millrace_ready{job="millrace-failing"}', values: 0+0x90}
      # MillraceNoLeader
      - {series: 'millrace_master_leader{job="millrace-healthy"}', values: 1+0x90}
      - {series: 'millrace_master_leader{job="millrace-healthy",pod="follower"}', values: 0+0x90}
      - {series: 'millrace_master_leader{job="millrace-failing"}', values: 0+0x90}
      - {series: 'millrace_master_leader{job="millrace-failing",pod="follower"}', values: 0+0x90}
      # MillraceMasterDamaged
      - {series: 'millrace_master_damage_timestamp_seconds{job="millrace-healthy"}', values: 0+0x90}
      - {series: 'millrace_master_damage_timestamp_seconds{job="millrace-failing"}', values: 60+0x90}
      # MillraceMasterDiskFailed
      - {series: 'millrace_master_directory_up{job="millrace-healthy",dir="/d"}', values: 1+0x90}
      - {series: 'millrace_master_directory_up{job="millrace-failing",dir="/d"}', values: 0+0x90}
      # MillraceMastersFromOldImage
      - {series: 'millrace_master_old_image{job="millrace-healthy"}', values: 0+0x90}
      - {series: 'millrace_master_old_image{job="millrace-failing"}', values: 1+0x90}
      # MillraceDuplicateWorker
      - {series: 'millrace_master_duplicate_workers{job="millrace-healthy"}', values: 0+0x90}
      - {series: 'millrace_master_duplicate_workers{job="millrace-failing"}', values: 1+0x90}
      # MillraceNoLiveWorker
      - {series: 'millrace_master_workers{job="millrace-healthy",state="live"}', values: 1+0x90}
      - {series: 'millrace_master_workers{job="millrace-failing",state="live"}', values: 0+0x90}
      # MillraceWorkerLost
      - {series: 'millrace_master_workers{job="millrace-healthy",state="lost"}', values: 0+0x90}
      - {series: 'millrace_master_workers{job="millrace-failing",state="lost"}', values: 1+0x90}
      # MillraceCacheDirectoryFailed
      - {series: 'millrace_tier_directory_up{job="millrace-healthy"}', values: 1+0x90}
      - {series: 'millrace_tier_directory_up{job="millrace-failing"}', values: 0+0x90}
      # MillraceUnderStoreFails
      - {series: 'millrace_master_ufs_up{job="millrace-healthy"}', values: 1+0x90}
      - {series: 'millrace_worker_ufs_up{job="millrace-healthy"}', values: 1+0x90}
      - {series: 'millrace_master_ufs_up{job="millrace-failing"}', values: 1+0x90}
      - {series: 'millrace_worker_ufs_up{job="millrace-failing"}', values: 0+0x90}
      # MillraceDamagedPages
      - {series: 'millrace_tier_checksum_errors_total{job="millrace-healthy"}', values: 3+0x90}
      - {series: 'millrace_tier_checksum_errors_total{job="millrace-failing"}', values: 0+60x90}
      # MillraceMountErrors
      - {series: 'millrace_fuse_errors_total{job="millrace-healthy",errno="EIO"}', values: 0+0x90}
      - {series: 'millrace_fuse_errors_total{job="millrace-healthy",errno="ENOENT"}', values: 0+60x90}
      - {series: 'millrace_fuse_errors_total{job="millrace-failing",errno="EIO"}', values: 0+60x90}
      - {series: 'millrace_fuse_errors_total{job="millrace-failing",errno="ENOENT"}', values: 0+60x90}
      # MillraceCertificateExpires
      - {series: 'millrace_certificate_expiry_timestamp_seconds{job="millrace-healthy"}', values: 9000000+0x90}
      - {series: 'millrace_certificate_expiry_timestamp_seconds{job="millrace-failing"}', values: 900000+0x90}
      # MillraceCacheTooSmall
      - {series: 'millrace_tier_evicted_bytes_total{job="millrace-healthy"}', values: 0+100000000x90}
      - {series: 'millrace_worker_bytes_served_total{job="millrace-healthy"}', values: 0+100000000x90}
      - {series: 'millrace_fuse_passthrough_opened_bytes_total{job="millrace-healthy"}', values: 0+900000000x90}
      - {series: 'millrace_tier_evicted_bytes_total{job="millrace-failing"}', values: 0+900000000x90}
      - {series: 'millrace_worker_bytes_served_total{job="millrace-failing"}', values: 0+1000000000x90}
      # MillracePinLimitNear
      - {series: 'millrace_tier_pinned_bytes{job="millrace-healthy"}', values: 50+0x90}
      - {series: 'millrace_tier_pin_limit_bytes{job="millrace-healthy"}', values: 100+0x90}
      - {series: 'millrace_tier_pinned_bytes{job="millrace-failing"}', values: 99+0x90}
      - {series: 'millrace_tier_pin_limit_bytes{job="millrace-failing"}', values: 100+0x90}
      # MillraceUnderStoreSlow
      - {series: 'millrace_worker_ufs_first_byte_seconds_bucket{job="millrace-healthy",le="0.1"}', values: 0+600x90}
      - {series: 'millrace_worker_ufs_first_byte_seconds_bucket{job="millrace-healthy",le="30"}', values: 0+600x90}
      - {series: 'millrace_worker_ufs_first_byte_seconds_bucket{job="millrace-healthy",le="+Inf"}', values: 0+600x90}
      - {series: 'millrace_worker_ufs_first_byte_seconds_bucket{job="millrace-failing",le="0.1"}', values: 0+0x90}
      - {series: 'millrace_worker_ufs_first_byte_seconds_bucket{job="millrace-failing",le="30"}', values: 0+600x90}
      - {series: 'millrace_worker_ufs_first_byte_seconds_bucket{job="millrace-failing",le="+Inf"}', values: 0+600x90}
      # MillraceFetchesQueue
      - {series: 'millrace_worker_fetch_queue_seconds_bucket{job="millrace-healthy",le="0.1"}', values: 0+600x90}
      - {series: 'millrace_worker_fetch_queue_seconds_bucket{job="millrace-healthy",le="30"}', values: 0+600x90}
      - {series: 'millrace_worker_fetch_queue_seconds_bucket{job="millrace-healthy",le="+Inf"}', values: 0+600x90}
      - {series: 'millrace_worker_fetch_queue_seconds_bucket{job="millrace-failing",le="0.1"}', values: 0+0x90}
      - {series: 'millrace_worker_fetch_queue_seconds_bucket{job="millrace-failing",le="30"}', values: 0+600x90}
      - {series: 'millrace_worker_fetch_queue_seconds_bucket{job="millrace-failing",le="+Inf"}', values: 0+600x90}
      # MillraceCommitsFail
      - {series: 'millrace_worker_commits_total{job="millrace-healthy",result="failed"}', values: 0+0x90}
      - {series: 'millrace_worker_commits_total{job="millrace-healthy",result="conflict"}', values: 0+60x90}
      - {series: 'millrace_worker_commits_total{job="millrace-failing",result="failed"}', values: 0+60x90}
      - {series: 'millrace_worker_commits_total{job="millrace-failing",result="conflict"}', values: 0+60x90}
      # MillraceFilesNotStored
      - {series: 'millrace_worker_recovery_files{job="millrace-healthy"}', values: 0+0x90}
      - {series: 'millrace_worker_recovery_files{job="millrace-failing"}', values: 1+0x90}
      # MillraceDraftsNearlyFull
      - {series: 'millrace_worker_draft_bytes{job="millrace-healthy"}', values: 50+0x90}
      - {series: 'millrace_worker_draft_capacity_bytes{job="millrace-healthy"}', values: 100+0x90}
      - {series: 'millrace_worker_draft_bytes{job="millrace-failing"}', values: 95+0x90}
      - {series: 'millrace_worker_draft_capacity_bytes{job="millrace-failing"}', values: 100+0x90}
      # MillraceNativeDataUnavailable
      - {series: 'millrace_master_native_unavailable_bytes{job="millrace-healthy",mount="/scratch"}', values: 0+0x90}
      - {series: 'millrace_master_native_unavailable_bytes{job="millrace-failing",mount="/scratch"}', values: 1+0x90}
      # MillraceNativeNoQuorum
      - {series: 'millrace_master_native_quorum{job="millrace-healthy",mount="/scratch"}', values: 2+0x90}
      - {series: 'millrace_master_native_quorum{job="millrace-failing",mount="/scratch"}', values: 2+0x90}
      - {series: 'millrace_master_native_failure_domains{job="millrace-healthy",mount="/scratch"}', values: 2+0x90}
      - {series: 'millrace_master_native_failure_domains{job="millrace-failing",mount="/scratch"}', values: 1+0x90}
      # MillraceNativeDataDegraded: a repair of ten minutes is healthy, and a new leader does not restart the clock
      - {series: 'millrace_master_native_degraded_bytes{job="millrace-healthy",mount="/scratch",pod="a"}', values: 0+0x70 1+0x20}
      - {series: 'millrace_master_native_degraded_bytes{job="millrace-failing",mount="/scratch",pod="a"}', values: 1+0x74 stale}
      - {series: 'millrace_master_native_degraded_bytes{job="millrace-failing",mount="/scratch",pod="b"}', values: _x75 1+0x15}
      # MillraceDurableDirectoryFailed
      - {series: 'millrace_master_native_directory_up{job="millrace-healthy",worker="w"}', values: 1+0x90}
      - {series: 'millrace_master_native_directory_up{job="millrace-failing",worker="w"}', values: 0+0x90}
      # MillraceDamagedReplicas
      - {series: 'millrace_master_native_damaged_replicas_total{job="millrace-healthy"}', values: 3+0x90}
      - {series: 'millrace_master_native_damaged_replicas_total{job="millrace-failing"}', values: 0+1x90}
      # MillraceBacklogOld: an outage of ten minutes is healthy
      - {series: 'millrace_master_writeback_oldest_age_seconds{job="millrace-healthy",mount="/runs"}', values: 0+0x70 0+60x20}
      - {series: 'millrace_master_writeback_oldest_age_seconds{job="millrace-failing",mount="/runs"}', values: 0+60x90}
      # MillraceBacklogNearLimit: 0 is no limit
      - {series: 'millrace_master_writeback_pending_bytes{job="millrace-healthy",mount="/runs"}', values: 95+0x90}
      - {series: 'millrace_master_writeback_pending_bytes{job="millrace-failing",mount="/runs"}', values: 95+0x90}
      - {series: 'millrace_master_writeback_limit_bytes{job="millrace-healthy",mount="/runs"}', values: 0+0x90}
      - {series: 'millrace_master_writeback_limit_bytes{job="millrace-failing",mount="/runs"}', values: 100+0x90}
      # MillraceUploadsRefused
      - {series: 'millrace_master_writeback_refused_changes{job="millrace-healthy",mount="/runs"}', values: 0+0x90}
      - {series: 'millrace_master_writeback_refused_changes{job="millrace-failing",mount="/runs"}', values: 1+0x90}
      # MillraceWriteConflicts
      - {series: 'millrace_master_writeback_conflicts{job="millrace-healthy",mount="/runs"}', values: 0+0x90}
      - {series: 'millrace_master_writeback_conflicts{job="millrace-failing",mount="/runs"}', values: 1+0x90}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="MillraceProcessDown",job="millrace-failing"}', value: 1}
          - {labels: '{alertname="MillraceNotReady",job="millrace-failing"}', value: 1}
          - {labels: '{alertname="MillraceNoLeader",job="millrace-failing"}', value: 1}
          - {labels: '{alertname="MillraceMasterDamaged",job="millrace-failing"}', value: 1}
          - {labels: '{alertname="MillraceMasterDiskFailed",job="millrace-failing"}', value: 1}
          - {labels: '{alertname="MillraceMastersFromOldImage",job="millrace-failing"}', value: 1}
          - {labels: '{alertname="MillraceDuplicateWorker",job="millrace-failing"}', value: 1}
          - {labels: '{alertname="MillraceNoLiveWorker",job="millrace-failing"}', value: 1}
          - {labels: '{alertname="MillraceWorkerLost",job="millrace-failing"}', value: 1}
          - {labels: '{alertname="MillraceCacheDirectoryFailed",job="millrace-failing"}', value: 1}
          - {labels: '{alertname="MillraceUnderStoreFails",job="millrace-failing"}', value: 1}
          - {labels: '{alertname="MillraceDamagedPages",job="millrace-failing"}', value: 1}
          - {labels: '{alertname="MillraceMountErrors",job="millrace-failing"}', value: 1}
          - {labels: '{alertname="MillraceCertificateExpires",job="millrace-failing"}', value: 1}
          - {labels: '{alertname="MillraceCacheTooSmall",job="millrace-failing"}', value: 1}
          - {labels: '{alertname="MillracePinLimitNear",job="millrace-failing"}', value: 1}
          - {labels: '{alertname="MillraceUnderStoreSlow",job="millrace-failing"}', value: 1}
          - {labels: '{alertname="MillraceFetchesQueue",job="millrace-failing"}', value: 1}
          - {labels: '{alertname="MillraceCommitsFail",job="millrace-failing"}', value: 1}
          - {labels: '{alertname="MillraceFilesNotStored",job="millrace-failing"}', value: 1}
          - {labels: '{alertname="MillraceDraftsNearlyFull",job="millrace-failing"}', value: 1}
          - {labels: '{alertname="MillraceNativeDataUnavailable",job="millrace-failing"}', value: 1}
          - {labels: '{alertname="MillraceNativeNoQuorum",job="millrace-failing"}', value: 1}
          - {labels: '{alertname="MillraceNativeDataDegraded",job="millrace-failing"}', value: 1}
          - {labels: '{alertname="MillraceDurableDirectoryFailed",job="millrace-failing"}', value: 1}
          - {labels: '{alertname="MillraceDamagedReplicas",job="millrace-failing"}', value: 1}
          - {labels: '{alertname="MillraceBacklogOld",job="millrace-failing"}', value: 1}
          - {labels: '{alertname="MillraceBacklogNearLimit",job="millrace-failing"}', value: 1}
          - {labels: '{alertname="MillraceUploadsRefused",job="millrace-failing"}', value: 1}
          - {labels: '{alertname="MillraceWriteConflicts",job="millrace-failing"}', value: 1}
