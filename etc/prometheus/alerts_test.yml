# Tests of alerts.yml, for "promtool test rules". Each alert gets the series of a healthy and
# of a failing cluster, and must fire for the failing one only.
rule_files: [alerts.yml]
tests:
  - name: MillraceProcessDown
    interval: 1m
    input_series:
      - {series: 'up{job="millrace-healthy"}', values: 1+0x90}
      - {series: 'up{job="millrace-failing"}', values: 0+0x90}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="MillraceProcessDown",job="millrace-failing"}', value: 1}]
  - name: MillraceNotReady
    interval: 1m
    input_series:
      - {series: 'millrace_ready{job="millrace-healthy"}', values: 1+0x90}
      - {series: 'millrace_ready{job="millrace-failing"}', values: 0+0x90}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="MillraceNotReady",job="millrace-failing"}', value: 1}]
  - name: MillraceNoLeader
    interval: 1m
    input_series:
      - {series: 'millrace_master_leader{job="millrace-healthy"}', values: 1+0x90}
      - {series: 'millrace_master_leader{job="millrace-healthy",pod="follower"}', values: 0+0x90}
      - {series: 'millrace_master_leader{job="millrace-failing"}', values: 0+0x90}
      - {series: 'millrace_master_leader{job="millrace-failing",pod="follower"}', values: 0+0x90}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="MillraceNoLeader",job="millrace-failing"}', value: 1}]
  - name: MillraceNoLiveWorker
    interval: 1m
    input_series:
      - {series: 'millrace_master_workers{job="millrace-healthy",state="live"}', values: 1+0x90}
      - {series: 'millrace_master_workers{job="millrace-failing",state="live"}', values: 0+0x90}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="MillraceNoLiveWorker",job="millrace-failing"}', value: 1}]
  - name: MillraceWorkerLost
    interval: 1m
    input_series:
      - {series: 'millrace_master_workers{job="millrace-healthy",state="lost"}', values: 0+0x90}
      - {series: 'millrace_master_workers{job="millrace-failing",state="lost"}', values: 1+0x90}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="MillraceWorkerLost",job="millrace-failing"}', value: 1}]
  - name: MillraceCacheDirectoryFailed
    interval: 1m
    input_series:
      - {series: 'millrace_tier_directory_up{job="millrace-healthy"}', values: 1+0x90}
      - {series: 'millrace_tier_directory_up{job="millrace-failing"}', values: 0+0x90}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="MillraceCacheDirectoryFailed",job="millrace-failing"}', value: 1}]
  - name: MillraceUnderStoreFails
    interval: 1m
    input_series:
      - {series: 'millrace_master_ufs_up{job="millrace-healthy"}', values: 1+0x90}
      - {series: 'millrace_worker_ufs_up{job="millrace-healthy"}', values: 1+0x90}
      - {series: 'millrace_master_ufs_up{job="millrace-failing"}', values: 1+0x90}
      - {series: 'millrace_worker_ufs_up{job="millrace-failing"}', values: 0+0x90}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="MillraceUnderStoreFails",job="millrace-failing"}', value: 1}]
  - name: MillraceDamagedPages
    interval: 1m
    input_series:
      - {series: 'millrace_tier_checksum_errors_total{job="millrace-healthy"}', values: 3+0x90}
      - {series: 'millrace_tier_checksum_errors_total{job="millrace-failing"}', values: 0+60x90}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="MillraceDamagedPages",job="millrace-failing"}', value: 1}]
  - name: MillraceMountErrors
    interval: 1m
    input_series:
      - {series: 'millrace_fuse_errors_total{job="millrace-healthy",errno="EIO"}', values: 0+0x90}
      - {series: 'millrace_fuse_errors_total{job="millrace-healthy",errno="ENOENT"}', values: 0+60x90}
      - {series: 'millrace_fuse_errors_total{job="millrace-failing",errno="EIO"}', values: 0+60x90}
      - {series: 'millrace_fuse_errors_total{job="millrace-failing",errno="ENOENT"}', values: 0+60x90}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="MillraceMountErrors",job="millrace-failing"}', value: 1}]
  - name: MillraceCertificateExpires
    interval: 1m
    input_series:
      - {series: 'millrace_certificate_expiry_timestamp_seconds{job="millrace-healthy"}', values: 9000000+0x90}
      - {series: 'millrace_certificate_expiry_timestamp_seconds{job="millrace-failing"}', values: 900000+0x90}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="MillraceCertificateExpires",job="millrace-failing"}', value: 1}]
  - name: MillraceCacheTooSmall
    interval: 1m
    input_series:
      - {series: 'millrace_tier_evicted_bytes_total{job="millrace-healthy"}', values: 0+100000000x90}
      - {series: 'millrace_worker_bytes_served_total{job="millrace-healthy"}', values: 0+1000000000x90}
      - {series: 'millrace_tier_evicted_bytes_total{job="millrace-failing"}', values: 0+900000000x90}
      - {series: 'millrace_worker_bytes_served_total{job="millrace-failing"}', values: 0+1000000000x90}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="MillraceCacheTooSmall",job="millrace-failing"}', value: 1}]
  - name: MillracePinLimitNear
    interval: 1m
    input_series:
      - {series: 'millrace_tier_pinned_bytes{job="millrace-healthy"}', values: 50+0x90}
      - {series: 'millrace_tier_pin_limit_bytes{job="millrace-healthy"}', values: 100+0x90}
      - {series: 'millrace_tier_pinned_bytes{job="millrace-failing"}', values: 99+0x90}
      - {series: 'millrace_tier_pin_limit_bytes{job="millrace-failing"}', values: 100+0x90}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="MillracePinLimitNear",job="millrace-failing"}', value: 1}]
  - name: MillraceUnderStoreSlow
    interval: 1m
    input_series:
      - {series: 'millrace_worker_ufs_first_byte_seconds_bucket{job="millrace-healthy",le="0.1"}', values: 0+600x90}
      - {series: 'millrace_worker_ufs_first_byte_seconds_bucket{job="millrace-healthy",le="30"}', values: 0+600x90}
      - {series: 'millrace_worker_ufs_first_byte_seconds_bucket{job="millrace-healthy",le="+Inf"}', values: 0+600x90}
      - {series: 'millrace_worker_ufs_first_byte_seconds_bucket{job="millrace-failing",le="0.1"}', values: 0+0x90}
      - {series: 'millrace_worker_ufs_first_byte_seconds_bucket{job="millrace-failing",le="30"}', values: 0+600x90}
      - {series: 'millrace_worker_ufs_first_byte_seconds_bucket{job="millrace-failing",le="+Inf"}', values: 0+600x90}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="MillraceUnderStoreSlow",job="millrace-failing"}', value: 1}]
  - name: MillraceFetchesQueue
    interval: 1m
    input_series:
      - {series: 'millrace_worker_fetch_queue_seconds_bucket{job="millrace-healthy",le="0.1"}', values: 0+600x90}
      - {series: 'millrace_worker_fetch_queue_seconds_bucket{job="millrace-healthy",le="30"}', values: 0+600x90}
      - {series: 'millrace_worker_fetch_queue_seconds_bucket{job="millrace-healthy",le="+Inf"}', values: 0+600x90}
      - {series: 'millrace_worker_fetch_queue_seconds_bucket{job="millrace-failing",le="0.1"}', values: 0+0x90}
      - {series: 'millrace_worker_fetch_queue_seconds_bucket{job="millrace-failing",le="30"}', values: 0+600x90}
      - {series: 'millrace_worker_fetch_queue_seconds_bucket{job="millrace-failing",le="+Inf"}', values: 0+600x90}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples: [{labels: '{alertname="MillraceFetchesQueue",job="millrace-failing"}', value: 1}]
