# Alert rules for Millrace. Add this file to rule_files in prometheus.yml.
#
# They expect that the names of the scrape jobs contain "millrace", and that the masters of
# one cluster share a job. docs/reference/metrics.md explains the metrics.
groups:
  - name: millrace-health
    rules:
      - alert: MillraceProcessDown
        expr: up{job=~".*millrace.*"} == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.instance }} does not answer Prometheus.'
          description: 'Start the process, or look in its log for why it ended.'
      - alert: MillraceNotReady
        expr: millrace_ready == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The {{ $labels.role }} at {{ $labels.instance }} runs, but cannot serve.'
          description: 'Its page /readyz gives the reason.'
      - alert: MillraceNoLeader
        expr: sum by (job, namespace) (millrace_master_leader) == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: 'No master leads. Changes are refused; known files can still be read.'
          description: 'More than half of the masters must run and reach each other. Run "millrace doctor".'
      - alert: MillraceMastersFromOldImage
        expr: max by (job, namespace) (millrace_master_old_image) > 0
        labels:
          severity: critical
        annotations:
          summary: 'The masters have started from an old image of their directories, and serve nothing.'
          description: 'Start them on their newest directories, or accept the loss with "millrace masters recover".'
      - alert: MillraceMasterDamaged
        expr: millrace_master_damage_timestamp_seconds > 0 and time() - millrace_master_damage_timestamp_seconds < 86400
        labels:
          severity: warning
        annotations:
          summary: 'The master at {{ $labels.instance }} has found its files or its state damaged in the last day.'
          description: 'It repairs itself. Its log has the cause; check the disk and the memory of its host.'
      - alert: MillraceMasterDiskFailed
        expr: millrace_master_directory_up == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'The disk of {{ $labels.dir }} on the master at {{ $labels.instance }} hangs, fails or is nearly full.'
          description: 'A master with a good disk leads meanwhile, if there is one. "millrace status" gives the reason.'
      - alert: MillraceDuplicateWorker
        expr: max by (job, namespace) (millrace_master_duplicate_workers) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'Two workers run with one ID, and one of them is refused.'
          description: '"millrace status" has their addresses. Stop the clone, and empty its data directory.'
      - alert: MillraceNoLiveWorker
        expr: max by (job, namespace) (millrace_master_workers{state="live"}) == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: 'No worker is live, so reads fail.'
          description: 'Start a worker. "millrace workers ls" lists the known ones.'
      - alert: MillraceWorkerLost
        expr: max by (job, namespace) (millrace_master_workers{state="lost"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'A worker is lost, and its files are fetched again.'
          description: '"millrace workers ls" names it. Start it, or remove it with "millrace workers forget".'
      - alert: MillraceCacheDirectoryFailed
        expr: millrace_tier_directory_up == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'The cache directory {{ $labels.dir }} of {{ $labels.instance }} is out of service.'
          description: 'Reads continue without it. Look in the log of the worker, and replace the disk.'
      - alert: MillraceUnderStoreFails
        expr: millrace_master_ufs_up == 0 or millrace_worker_ufs_up == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: 'The under-store at {{ $labels.mount }} does not serve {{ $labels.instance }}.'
          description: '"millrace status" gives the reason.'
      - alert: MillraceDamagedPages
        expr: increase(millrace_tier_checksum_errors_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} found damaged pages in its cache.'
          description: 'They are fetched again. Check the disk.'
      - alert: MillraceMountErrors
        expr: increase(millrace_fuse_errors_total{errno=~"EIO|ENOSPC"}[10m]) > 0
        labels:
          severity: warning
        annotations:
          summary: 'Programs get {{ $labels.errno }} from the mount at {{ $labels.instance }}.'
          description: 'The log of the mount names the files and the causes.'
      - alert: MillraceCertificateExpires
        expr: millrace_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        labels:
          severity: warning
        annotations:
          summary: 'The certificate of {{ $labels.instance }} expires within 30 days.'
          description: 'Renew it with "millrace certs issue". No restart is needed.'
  - name: millrace-limits
    rules:
      - alert: MillraceCacheTooSmall
        # Reads on a worker's own host mostly pass the worker by, so mounts and gateways count them.
        expr: |-
          sum by (job, namespace) (rate(millrace_tier_evicted_bytes_total[15m])) > 1024 * 1024
          > 0.5 * sum by (job, namespace) (
            label_replace(rate(millrace_worker_bytes_served_total[15m]), "way", "worker", "", "")
            or label_replace(rate(millrace_client_local_read_bytes_total[15m]), "way", "local", "", "")
            or label_replace(rate(millrace_fuse_passthrough_opened_bytes_total[15m]), "way", "kernel", "", "")
          )
        for: 1h
        labels:
          severity: info
        annotations:
          summary: 'The workers of {{ $labels.job }} evict more than half as much as programs read.'
          description: 'If the same data is read again and again, add cache or workers, or pin what matters.'
      - alert: MillracePinLimitNear
        expr: millrace_tier_pinned_bytes / (millrace_tier_pin_limit_bytes > 0) > 0.95
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: 'Pins in {{ $labels.dir }} of {{ $labels.instance }} are near their limit.'
          description: 'Further files will not be pinned. Unpin something, or raise pin_share.'
      - alert: MillraceUnderStoreSlow
        expr: histogram_quantile(0.9, rate(millrace_worker_ufs_first_byte_seconds_bucket[5m])) > 2.5
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: 'One in ten reads that {{ $labels.instance }} sends to under-stores takes over 2.5 s to begin.'
          description: 'Check the under-store and the network to it. "millrace load" fetches data before it is needed.'
      - alert: MillraceFetchesQueue
        expr: histogram_quantile(0.9, rate(millrace_worker_fetch_queue_seconds_bucket[5m])) > 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: 'Readers wait for the fetch limits of {{ $labels.instance }}.'
          description: 'If the network has spare capacity, raise worker.fetch_concurrency and worker.max_inflight_bytes. Otherwise add workers.'
  - name: millrace-writes
    rules:
      - alert: MillraceCommitsFail
        expr: increase(millrace_worker_commits_total{result="failed"}[10m]) > 0
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} could not store written files in an under-store.'
          description: 'The programs got an error from close or fsync. The log of the worker names the files and the causes.'
      - alert: MillraceFilesNotStored
        expr: millrace_worker_recovery_files > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.instance }} keeps written files that are in no under-store.'
          description: 'Their programs may not know. They are removed after a day: run millrace recovery ls, and store or discard them.'
      - alert: MillraceDraftsNearlyFull
        expr: millrace_worker_draft_bytes / (millrace_worker_draft_capacity_bytes > 0) > 0.9
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} has little space left for files that are being written.'
          description: 'Large files are not cached whole, and those that are not written in sequence will fail with ENOSPC. Raise worker.drafts_capacity.'
  # Only the leader has these metrics. "max by" keeps an alert going when another master takes over.
  - name: millrace-native
    rules:
      - alert: MillraceNativeDataUnavailable
        expr: max by (job, namespace, mount) (millrace_master_native_unavailable_bytes) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: 'Files in {{ $labels.mount }} have no good copy on a worker that is up.'
          description: 'Start the workers that are down. "millrace fsck" names the files.'
      - alert: MillraceNativeNoQuorum
        expr: max by (job, namespace, mount) (millrace_master_native_quorum - millrace_master_native_failure_domains) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: 'Writes to {{ $labels.mount }} fail, because too few failure domains take copies.'
          description: 'Start, undrain or add a worker, or free its disk. "millrace doctor" has the details.'
      - alert: MillraceNativeDataDegraded
        expr: max by (job, namespace, mount) (millrace_master_native_degraded_bytes) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: 'Files in {{ $labels.mount }} have too few copies.'
          description: '"millrace doctor" says what holds up their repair, and "millrace fsck" names them.'
      - alert: MillraceDurableDirectoryFailed
        expr: min by (job, namespace, worker) (millrace_master_native_directory_up) == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'Worker {{ $labels.worker }} is full, or one of its disks for replicas is unusable or hangs.'
          description: 'That disk takes no replicas of native and write-back files. "millrace doctor" gives the reason.'
      - alert: MillraceDamagedReplicas
        expr: sum by (job, namespace) (increase(millrace_master_native_damaged_replicas_total[1h])) > 0
        labels:
          severity: warning
        annotations:
          summary: 'Replicas of native or write-back files were found damaged or missing.'
          description: 'They are replaced from good copies. The log of the leader names the workers: check their disks.'
  - name: millrace-write-back
    rules:
      - alert: MillraceBacklogOld
        expr: max by (job, namespace, mount) (millrace_master_writeback_oldest_age_seconds) > 900
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'A change in {{ $labels.mount }} has waited {{ $value | humanizeDuration }} for its upload.'
          description: 'Only the workers have it. "millrace doctor" says why, and "millrace pending" names what waits.'
      - alert: MillraceBacklogNearLimit
        expr: max by (job, namespace, mount) (millrace_master_writeback_pending_bytes / (millrace_master_writeback_limit_bytes > 0)) > 0.9
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'Pending data in {{ $labels.mount }} is near pending_limit.'
          description: 'At the limit, writers wait and then get ENOSPC. "millrace doctor" says whether uploads fail.'
      - alert: MillraceUploadsRefused
        expr: max by (job, namespace, mount) (millrace_master_writeback_refused_changes) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: 'The under-store of {{ $labels.mount }} refuses changes.'
          description: '"millrace pending" names them with their reasons. Remove the cause and run "millrace flush", or give them up with "millrace pending --discard".'
      - alert: MillraceWriteConflicts
        expr: max by (job, namespace, mount) (millrace_master_writeback_conflicts) > 0
        labels:
          severity: warning
        annotations:
          summary: 'Somebody else has written objects that were pending in {{ $labels.mount }}.'
          description: 'Both versions are kept. "millrace pending" says where ours are: move or remove them.'
