# For `promtool test rules`: who is woken up, and who is not.
rule_files: [alarms.yaml]
evaluation_interval: 15s
tests:
  - name: all is well
    interval: 15s
    input_series:
      - {series: 'redis_cluster_slots_ok{instance="a"}', values: "16384x80"}
      - {series: 'grapevine_majority_silence_seconds{instance="a"}', values: "0.2x80"}
      - {series: 'grapevine_members{instance="a",status="alive"}', values: "8x80"}
      - {series: 'grapevine_leads{instance="a"}', values: "1x80"}
      - {series: 'grapevine_in_sync{instance="a"}', values: "2x80"}
      - {series: 'grapevine_shard_epoch{instance="a"}', values: "1x80"}
      - {series: 'redis_memory_used_bytes{instance="a"}', values: "1000x80"}
      - {series: 'redis_memory_max_bytes{instance="a"}', values: "0x80"}
    alert_rule_test:
      - {alertname: GrapevineSlotsNotServed, eval_time: 20m}
      - {alertname: GrapevineMajorityLost, eval_time: 20m}
      - {alertname: GrapevineMemberDead, eval_time: 20m}
      - {alertname: GrapevineNoCopy, eval_time: 20m}
      - {alertname: GrapevineFailsOverOften, eval_time: 20m}
      - {alertname: GrapevineMemoryFull, eval_time: 20m}
  - name: a shard is gone, and its last primary alone before
    interval: 15s
    input_series:
      - {series: 'redis_cluster_slots_ok{instance="a",job="j"}', values: "16384x40 10923x40"}
      - {series: 'grapevine_leads{instance="a",job="j"}', values: "1x80"}
      - {series: 'grapevine_in_sync{instance="a",job="j"}', values: "1x80"}
    alert_rule_test:
      - alertname: GrapevineSlotsNotServed
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, job: j}
            exp_annotations:
              summary: Some keys cannot be read or written.
              description: "10923 of 16384 slots have a primary. `grapevine status` lists the others."
      - alertname: GrapevineNoCopy
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, job: j}
            exp_annotations:
              summary: a has the only copy of its shard.
              description: If this node fails, its data is lost. Remove this rule if you run with REPLICAS=0.
  - name: a primary has a full disk, its replica lags, and a node without a role has no replicas
    interval: 15s
    input_series:
      - {series: 'grapevine_writes_refused{instance="a"}', values: "1x80"}
      - {series: 'grapevine_disk_failed{instance="a"}', values: "1x80"}
      - {series: 'grapevine_replica_behind{instance="b"}', values: "1x80"}
      - {series: 'grapevine_writes_refused{instance="c"}', values: "1x80"}
      - {series: 'grapevine_leads{instance="c"}', values: "0x80"}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertstate="firing"})
        eval_time: 18m
        exp_samples: [{labels: '{instance="a"}', value: 2}, {labels: '{instance="b"}', value: 1}]
  - name: memory is full, and shards change their primaries
    interval: 15s
    input_series:
      - {series: 'redis_memory_used_bytes{instance="a"}', values: "99x80"}
      - {series: 'redis_memory_max_bytes{instance="a"}', values: "100x80"}
      - {series: 'grapevine_leads{instance="a"}', values: "1x80"}
      - {series: 'grapevine_shard_epoch{instance="a"}', values: "1+1x80"}
    promql_expr_test:
      - expr: count(ALERTS{alertstate="firing",alertname=~"GrapevineMemoryFull|GrapevineFailsOverOften"})
        eval_time: 18m
        exp_samples: [{labels: "{}", value: 2}]
  - name: one node has reached its memory-limit, one has room, and one has no limit
    interval: 15s
    input_series:
      - {series: 'redis_memory_used_bytes{instance="a"}', values: "100x80"}
      - {series: 'grapevine_memory_limit_for_data_bytes{instance="a"}', values: "100x80"}
      - {series: 'redis_memory_used_bytes{instance="b"}', values: "100x80"}
      - {series: 'grapevine_memory_limit_for_data_bytes{instance="b"}', values: "120x80"}
      - {series: 'redis_memory_used_bytes{instance="c"}', values: "100x80"}
      - {series: 'grapevine_memory_limit_for_data_bytes{instance="c"}', values: "0x80"}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertstate="firing",alertname="GrapevineMemoryLimitReached"})
        eval_time: 10m
        exp_samples: [{labels: '{instance="a"}', value: 1}]
  - name: one cluster has lost its witness for good, and another for five minutes
    interval: 15s
    input_series:
      - {series: 'grapevine_machine_loss_stops{instance="a",job="lost"}', values: "1x80"}
      - {series: 'grapevine_machine_loss_stops{instance="b",job="back"}', values: "0x50 1x20 0x10"}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertstate="firing",alertname="GrapevineCannotLoseMachine"})
        eval_time: 17m
        exp_samples: [{labels: '{job="lost"}', value: 1}]
  - name: a new node joins a shard with a long history, and another job is down
    interval: 15s
    input_series:
      - {series: 'grapevine_leads{instance="a"}', values: "0x20 1x60"}
      - {series: 'grapevine_shard_epoch{instance="a"}', values: "0x4 50x15 51x60"}
      - {series: 'up{instance="b",job="other"}', values: "0x80"}
    alert_rule_test:
      - {alertname: GrapevineFailsOverOften, eval_time: 18m}
      - {alertname: GrapevineDown, eval_time: 18m}
  - name: a cluster is down, one has lost its targets, one has a member left, and a Redis is gone
    interval: 1m
    input_series:
      - {series: 'redis_instance_info{job="down",instance="a",grapevine_version="1"}', values: "1x5 stale"}
      - {series: 'up{job="down",instance="a"}', values: "1x5 0x20"}
      - {series: 'redis_instance_info{job="gone",instance="a",grapevine_version="1"}', values: "1x5 stale"}
      - {series: 'up{job="gone",instance="a"}', values: "1x5 stale"}
      - {series: 'redis_instance_info{job="left",instance="a",grapevine_version="1"}', values: "1x5 stale"}
      - {series: 'up{job="left",instance="a"}', values: "1x5 0x20"}
      - {series: 'up{job="left",instance="b"}', values: "1x25"}
      - {series: 'redis_instance_info{job="redis",instance="a"}', values: "1x5 stale"}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertstate="firing",alertname="GrapevineDown"})
        eval_time: 8m
        exp_samples: [{labels: '{job="down"}', value: 1}, {labels: '{job="gone"}', value: 1}]
  - name: a following primary loses its source
    interval: 15s
    input_series:
      - {series: 'grapevine_follow_in_sync{instance="a"}', values: "0x8 1x12 0x60"}
      - {series: 'grapevine_follow_source_info{instance="a",source="east:6379"}', values: "1x80"}
    alert_rule_test:
      - {alertname: GrapevineBehindSource, eval_time: 8m}
      - alertname: GrapevineBehindSource
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, instance: a, source: "east:6379"}
            exp_annotations:
              summary: a is not in sync with its source east:6379.
              description: The cluster refuses writes and serves old data. `grapevine status` shows the reason and the lag.
  - name: daily backups, late ones, none since a restart, and failing ones
    interval: 1m
    input_series:
      - {series: 'grapevine_backup_age_seconds{job="good",instance="a"}', values: "86000+60x5 _x70"}
      - {series: 'grapevine_backup_age_seconds{job="good",instance="b"}', values: "_x6 0+60x70"}
      - {series: 'grapevine_backup_age_seconds{job="late",instance="a"}', values: "93000+60x75"}
      - {series: 'grapevine_backup_age_seconds{job="forgotten",instance="a"}', values: "0+60x5 _x70"}
      - {series: 'grapevine_backup_failed{instance="once"}', values: "0x50 1x3 0x20"}
      - {series: 'grapevine_backup_failed{instance="always"}', values: "1x75"}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertstate="firing",alertname="GrapevineBackupTooOld"})
        eval_time: 60m
        exp_samples: [{labels: '{job="late"}', value: 1}, {labels: '{job="forgotten"}', value: 1}]
      - expr: count by (instance) (ALERTS{alertstate="firing",alertname="GrapevineBackupFails"})
        eval_time: 53m
        exp_samples: [{labels: '{instance="always"}', value: 1}]
  - name: what will hurt later is reported when it lasts, and not during a rolling change
    interval: 1m
    input_series:
      - {series: 'grapevine_parameters_checksum{job="lasts",member_kind="node",instance="a"}', values: "1x90"}
      - {series: 'grapevine_parameters_checksum{job="lasts",member_kind="node",instance="b"}', values: "2x90"}
      - {series: 'grapevine_parameters_checksum{job="rolls",member_kind="node",instance="a"}', values: "1x90"}
      - {series: 'grapevine_parameters_checksum{job="rolls",member_kind="node",instance="b"}', values: "1x60 2x30"}
      - {series: 'grapevine_parameters_checksum{job="rolls",member_kind="router",instance="c"}', values: "3x90"}
      - {series: 'grapevine_settings_refused{job="lasts"}', values: "1x90"}
      - {series: 'grapevine_settings_refused{job="rolls"}', values: "0x82 1x8"}
      - {series: 'grapevine_member_login_fails{job="lasts"}', values: "1x90"}
      - {series: 'grapevine_member_login_fails{job="rolls"}', values: "0x82 1x8"}
      - {series: 'grapevine_copies_together{job="lasts"}', values: "1x90"}
      - {series: 'grapevine_copies_together{job="rolls"}', values: "0x60 1x30"}
      - {series: 'grapevine_clock_seconds{job="lasts",instance="a"}', values: "0+60x90"}
      - {series: 'grapevine_clock_seconds{job="lasts",instance="b"}', values: "5+60x90"}
      - {series: 'scrape_duration_seconds{job="lasts",instance="b"}', values: "0x90"}
      - {series: 'grapevine_clock_seconds{job="rolls",instance="a"}', values: "100+60x90"}
      - {series: 'grapevine_clock_seconds{job="rolls",instance="slow"}', values: "105+60x90"}
      - {series: 'scrape_duration_seconds{job="rolls",instance="slow"}', values: "5x90"}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertstate="firing"})
        eval_time: 85m
        exp_samples: [{labels: '{job="lasts"}', value: 5}]
  - name: a full namespace matters only if it may not evict
    interval: 1m
    input_series:
      - {series: 'grapevine_namespace_bytes{name="jobs"}', values: "95x20"}
      - {series: 'grapevine_namespace_quota_bytes{name="jobs"}', values: "100x20"}
      - {series: 'grapevine_namespace_evicts{name="jobs"}', values: "0x20"}
      - {series: 'grapevine_namespace_refusals_total{name="jobs"}', values: "0x17 4x3"}
      - {series: 'grapevine_namespace_bytes{name="pages"}', values: "100x20"}
      - {series: 'grapevine_namespace_quota_bytes{name="pages"}', values: "100x20"}
      - {series: 'grapevine_namespace_evicts{name="pages"}', values: "1x20"}
      - {series: 'grapevine_namespace_refusals_total{name="pages"}', values: "0x2 4x18"}
      - {series: 'grapevine_namespace_bytes{name="unlimited"}', values: "95x20"}
      - {series: 'grapevine_namespace_quota_bytes{name="unlimited"}', values: "0x20"}
      - {series: 'grapevine_namespace_evicts{name="unlimited"}', values: "0x20"}
      - {series: 'grapevine_namespace_bytes{name="burst"}', values: "10x17 95x3"}
      - {series: 'grapevine_namespace_quota_bytes{name="burst"}', values: "100x20"}
      - {series: 'grapevine_namespace_evicts{name="burst"}', values: "0x20"}
    promql_expr_test:
      - expr: count by (alertname, name) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="GrapevineNamespaceNearlyFull",name="jobs"}', value: 1}
          - {labels: '{alertname="GrapevineNamespaceRefusesWrites",name="jobs"}', value: 1}
  - name: one CROSSSLOT error is enough
    interval: 1m
    input_series:
      - {series: 'grapevine_crossslot_errors_total{instance="now"}', values: "0x80 1x10"}
      - {series: 'grapevine_crossslot_errors_total{instance="mended"}', values: "0x5 7x85"}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertstate="firing",alertname="GrapevineRefusesCrossSlot"})
        eval_time: 85m
        exp_samples: [{labels: '{instance="now"}', value: 1}]
  - name: with compression, a has room for more, and b evicts
    interval: 15s
    input_series:
      - {series: 'redis_memory_used_bytes{instance="a"}', values: "99x80"}
      - {series: 'redis_memory_max_bytes{instance="a"}', values: "100x80"}
      - {series: 'grapevine_compression_values{instance="a"}', values: "5x80"}
      - {series: 'redis_memory_used_bytes{instance="b"}', values: "99x80"}
      - {series: 'redis_memory_max_bytes{instance="b"}', values: "100x80"}
      - {series: 'grapevine_compression_values{instance="b"}', values: "5x80"}
      - {series: 'redis_evicted_keys_total{instance="b"}', values: "0+9x80"}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 19m
        exp_samples: [{labels: '{alertname="GrapevineMemoryFull",instance="b"}', value: 1}]
  - name: with data tiering, a is healthy, b evicts from a full disk, and c refuses writes with a failed one
    interval: 15s
    input_series:
      - {series: 'redis_memory_used_bytes{instance="a"}', values: "99x80"}
      - {series: 'redis_memory_max_bytes{instance="a"}', values: "100x80"}
      - {series: 'grapevine_tiering_capacity_bytes{instance="a"}', values: "1000x80"}
      - {series: 'grapevine_tiering_stored_bytes{instance="a"}', values: "500x80"}
      - {series: 'grapevine_tiering_failed{instance="a"}', values: "0x80"}
      - {series: 'redis_evicted_keys_total{instance="a"}', values: "7x80"}
      - {series: 'redis_memory_used_bytes{instance="b"}', values: "99x80"}
      - {series: 'redis_memory_max_bytes{instance="b"}', values: "100x80"}
      - {series: 'grapevine_tiering_capacity_bytes{instance="b"}', values: "1000x80"}
      - {series: 'grapevine_tiering_stored_bytes{instance="b"}', values: "990x80"}
      - {series: 'redis_evicted_keys_total{instance="b"}', values: "0+9x80"}
      - {series: 'redis_memory_used_bytes{instance="c"}', values: "99x80"}
      - {series: 'redis_memory_max_bytes{instance="c"}', values: "100x80"}
      - {series: 'grapevine_tiering_capacity_bytes{instance="c"}', values: "1000x80"}
      - {series: 'grapevine_tiering_failed{instance="c"}', values: "1x80"}
      - {series: 'redis_errors_total{instance="c",err="OOM"}', values: "0+9x80"}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 19m
        exp_samples:
          - {labels: '{alertname="GrapevineMemoryFull",instance="b"}', value: 1}
          - {labels: '{alertname="GrapevineTierFull",instance="b"}', value: 1}
          - {labels: '{alertname="GrapevineMemoryFull",instance="c"}', value: 1}
          - {labels: '{alertname="GrapevineTierFailed",instance="c"}', value: 1}
