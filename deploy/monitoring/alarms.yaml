# Prometheus alerting rules. The metrics are described in docs/reference/metrics.md.
groups:
  - name: grapevine
    rules:
      - alert: GrapevineDown # all other rules need a process that answers
        # Without targets, `up` is absent and not 0. A cluster that was removed is forgotten after a day.
        expr: |
          count by (namespace, job) (last_over_time(redis_instance_info{grapevine_version!=""}[1d]))
          unless on (namespace, job) up == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No process of {{ $labels.job }} answers."
          description: The whole cluster is down or gone, or Prometheus cannot reach it. If you have removed it, silence this for a day.
      - alert: GrapevineSlotsNotServed
        expr: max by (namespace, job) (redis_cluster_slots_ok) < 16384
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: Some keys cannot be read or written.
          description: "{{ $value }} of 16384 slots have a primary. `grapevine status` lists the others."
      - alert: GrapevineRefusesWrites
        expr: grapevine_writes_refused == 1 unless on (namespace, job, instance) grapevine_leads == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses all writes."
          description: It cannot write its files, or has too few replicas. `grapevine status` shows the reason.
      - alert: GrapevineDiskFailed
        expr: grapevine_disk_failed == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write its AOF or its snapshot."
          description: Its disk is full or broken, so it cannot take writes as a primary. `grapevine status` shows the error.
      - alert: GrapevineReplicaBehind
        expr: grapevine_replica_behind == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not keep up with its primary."
          description: It cannot take over without a loss. Check its network and its processor.
      - alert: GrapevineMajorityLost
        expr: grapevine_majority_silence_seconds > 3
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot reach a majority of the voters."
          description: Without a majority no failover is possible, and a primary stops serving when its lease expires.
      - alert: GrapevineMemberDead
        expr: max by (namespace, job) (grapevine_members{status="dead"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A member is dead and has not returned.
          description: "If it is permanently lost, run CLUSTER FORGET, or see docs/operate/kubernetes.md, 'Recovery'."
      - alert: GrapevineNoCopy
        expr: grapevine_leads == 1 and on (namespace, instance) grapevine_in_sync < 2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has the only copy of its shard."
          description: If this node fails, its data is lost. Remove this rule if you run with REPLICAS=0.
      - alert: GrapevineCannotLoseMachine # a cluster on one machine lacks the metric
        expr: max by (namespace, job) (grapevine_machine_loss_stops) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The loss of one machine would stop {{ $labels.job }}."
          description: "`grapevine status` names the machine. Bring back what is down, or add a witness or a replica."
      - alert: GrapevineBehindSource
        expr: (grapevine_follow_in_sync == 0) + on (namespace, job, instance) group_left (source) grapevine_follow_source_info
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not in sync with its source {{ $labels.source }}."
          description: The cluster refuses writes and serves old data. `grapevine status` shows the reason and the lag.
      - alert: GrapevineBackupTooOld # the second part: no node schedules backups any more
        expr: |
          min by (namespace, job) (grapevine_backup_age_seconds) > 26 * 3600
          or (
            min by (namespace, job) (last_over_time(grapevine_backup_age_seconds[1d]))
            unless min by (namespace, job) (grapevine_backup_age_seconds)
          )
        for: 30m
        labels: {severity: critical}
        annotations:
          summary: "The daily backup of {{ $labels.job }} is missing."
          description: Read the log of the primary of slot 0, and check that every node has snapshot-retention-limit.
      - alert: GrapevineBackupFails
        expr: grapevine_backup_failed == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot take automatic backups."
          description: Its log has the reason, such as a full disk, an unreachable store or wrong credentials.
      - alert: GrapevineFailsOverOften
        expr: sum by (namespace, job) (changes(grapevine_shard_epoch[1h]) * on (namespace, instance) grapevine_leads) > 10
        labels: {severity: warning}
        annotations:
          summary: Shards fail over repeatedly.
          description: "`grapevine status --failovers` shows the reasons. Common causes are slow disks, too little CPU and a bad network."
      - alert: GrapevineTierFailed
        expr: grapevine_tiering_failed == 1 or grapevine_tiering_file_system_full == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot use the disk of tiering-dir."
          description: The disk fails, hangs or has no space left. `grapevine status` shows the reason.
      - alert: GrapevineTierFull
        expr: grapevine_tiering_stored_bytes / grapevine_tiering_capacity_bytes > 0.9
        for: 15m
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} has nearly filled its tiering-max-bytes."
          description: When it is full, keys are evicted, or writes refused if maxmemory-policy keeps them.
      - alert: GrapevineMemoryFull # with data tiering or compression, RAM is always full, so only its effects count
        expr: |
          redis_memory_used_bytes / (redis_memory_max_bytes > 0) > 0.95
          unless (
            (grapevine_tiering_capacity_bytes or grapevine_compression_values > 0)
            unless increase(redis_evicted_keys_total[5m]) > 0
            unless ignoring (err) increase(redis_errors_total{err="OOM"}[5m]) > 0
          )
        for: 15m
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} has filled its maxmemory."
          description: Keys are evicted, or writes refused if maxmemory-policy keeps them.
      - alert: GrapevineMemoryLimitReached
        expr: redis_memory_used_bytes / (grapevine_memory_limit_for_data_bytes > 0) > 0.98
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has reached its memory-limit."
          description: Keys are evicted below maxmemory, or writes are refused. MEMORY DOCTOR shows which account has the memory.
      - alert: GrapevineNamespaceNearlyFull # one that evicts is meant to stand at its quota
        expr: grapevine_namespace_bytes / (grapevine_namespace_quota_bytes > 0) > 0.9 and grapevine_namespace_evicts == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Namespace {{ $labels.name }} has nearly filled its quota on {{ $labels.instance }}."
          description: It may not evict, so its writes fail when it is full. Raise its MAXMEMORY, or delete some of its keys.
      - alert: GrapevineNamespaceRefusesWrites
        expr: increase(grapevine_namespace_refusals_total[5m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses writes to namespace {{ $labels.name }}."
          description: Its quota or the node is full, and nothing may be evicted. `grapevine status` shows who has the memory.
      - alert: GrapevineMissesMostReads
        expr: |
          rate(redis_keyspace_misses_total[15m])
            / (rate(redis_keyspace_hits_total[15m]) + rate(redis_keyspace_misses_total[15m])) > 0.5
          and rate(redis_evicted_keys_total[15m]) > 0
        for: 30m
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} evicts keys that clients still read."
          description: Run `grapevine advise` to see what more memory would change.
      - alert: GrapevineRefusesClients
        expr: increase(redis_rejected_connections_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has reached maxclients."
          description: Check the clients for leaked connections or missing connection pools.
      - alert: GrapevineRefusesCrossSlot
        expr: increase(grapevine_crossslot_errors_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses requests whose keys are in several slots."
          description: An application that ignores CROSSSLOT loses its work. Make its database unsharded (whole); grapevine status has the command.
      - alert: GrapevineCertificateExpires
        expr: |
          redis_tls_server_cert_expires_in_seconds < 30 * 86400
          or redis_tls_client_cert_expires_in_seconds < 30 * 86400
          or redis_tls_ca_cert_expires_in_seconds < 30 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires within 30 days."
          description: Replace the file with a renewed one. The process loads it within ten seconds.
      - alert: GrapevineParametersDiffer
        expr: |
          max by (namespace, job, member_kind) (grapevine_parameters_checksum)
          != min by (namespace, job, member_kind) (grapevine_parameters_checksum)
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.member_kind }}s of {{ $labels.job }} differ in a parameter."
          description: A failover changes what clients get. `grapevine status` names the parameter, and `grapevine config set` sets it for all.
      - alert: GrapevineSettingRefused
        expr: grapevine_settings_refused == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot apply a setting of the cluster."
          description: It keeps its own value. Its log has the parameter and the reason.
      - alert: GrapevineMemberLoginFails
        expr: grapevine_member_login_fails == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The next login of {{ $labels.instance }} at another member will fail."
          description: Replication stops at its next reconnect. Correct masteruser and masterauth. `grapevine status` shows the reason.
      - alert: GrapevineCopiesTogether
        expr: grapevine_copies_together == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "One machine or zone has all copies of the shard of {{ $labels.instance }}."
          description: If it fails, the shard is lost. `grapevine rebalance` moves a replica.
      - alert: GrapevineClocksDiffer # a sample has the time at which its scrape began
        expr: |
          max by (namespace, job) (grapevine_clock_seconds - timestamp(grapevine_clock_seconds) - scrape_duration_seconds)
          - min by (namespace, job) (grapevine_clock_seconds - timestamp(grapevine_clock_seconds)) > 2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The clocks of {{ $labels.job }} differ by {{ $value | humanizeDuration }}."
          description: Keys expire at the wrong time after a failover. `grapevine status` names the member. Synchronize the clocks.
