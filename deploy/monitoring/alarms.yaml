# Alarm rules for Prometheus: what somebody should look at. Names of metrics: docs/kubernetes.md.
groups:
  - name: grapevine
    rules:
      - alert: GrapevineSlotsNotServed
        expr: max by (namespace, job) (redis_cluster_slots_ok) < 16384
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: Some keys cannot be read or written.
          description: "{{ $value }} of 16384 slots have a primary. `grapevine status` says which are missing."
      - alert: GrapevineMajorityLost
        expr: grapevine_majority_silence_seconds > 3
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not hear a majority of the voters."
          description: Without one no primary is replaced, and a primary stops when its lease ends.
      - alert: GrapevineMemberDead
        expr: max by (namespace, job) (grapevine_members{status="dead"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A member is gone and does not come back.
          description: "If it never will: CLUSTER FORGET, or docs/kubernetes.md, 'A node is gone for good'."
      - alert: GrapevineNoCopy
        expr: grapevine_leads == 1 and on (namespace, instance) grapevine_in_sync < 2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has the only copy of its shard."
          description: Its data is lost with it. Meant so with REPLICAS=0; then leave this rule out.
      - alert: GrapevineFailsOverOften
        expr: sum by (namespace, job) (increase(grapevine_shard_epoch[1h]) * on (namespace, instance) grapevine_leads) > 10
        labels: {severity: warning}
        annotations:
          summary: Shards change their primaries again and again.
          description: "`grapevine status --failovers` says why; slow disks, too few processors or a bad network are usual."
      - alert: GrapevineMemoryFull
        expr: redis_memory_used_bytes / (redis_memory_max_bytes > 0) > 0.95
        for: 15m
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} has filled its maxmemory."
          description: Keys are evicted, or writes refused with maxmemory-policy noeviction.
      - alert: GrapevineMissesMostReads
        expr: |
          rate(redis_keyspace_misses_total[15m])
            / (rate(redis_keyspace_hits_total[15m]) + rate(redis_keyspace_misses_total[15m])) > 0.5
          and rate(redis_evicted_keys_total[15m]) > 0
        for: 30m
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} evicts keys that are asked for."
          description: More memory, or shorter times to live, would raise the hit ratio.
      - alert: GrapevineRefusesClients
        expr: increase(redis_rejected_connections_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has as many clients as maxclients allows."
          description: Clients often forget to close connections, or to share them.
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
