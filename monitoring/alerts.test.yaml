# For `promtool test rules`. Each case lists all alerts that fire at a time. Series have one value per minute.
rule_files: [alerts.yaml, host-alerts.yaml]
tests:
  - name: no primary
    interval: 1m
    input_series:
      - &up {series: 'up{juju_application="v", juju_unit="v/0"}', values: '1x70'}
      - {series: 'valkey_member{juju_application="v", juju_unit="v/0"}', values: '1x70'}
      - {series: 'valkey_accepts_writes{juju_application="v", juju_unit="v/0"}', values: '0x70'}
    promql_expr_test:
      - expr: &firing group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 0m
        exp_samples: []
      - expr: *firing
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="ValkeyNoWritablePrimary"}', value: 1}

  - name: two primaries
    interval: 1m
    input_series:
      - *up
      - {series: 'valkey_accepts_writes{juju_application="v", juju_unit="v/0"}', values: '1x70'}
      - {series: 'valkey_accepts_writes{juju_application="v", juju_unit="v/1"}', values: '1x70'}
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples: []
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="ValkeySeveralPrimaries"}', value: 1}

  - name: scrapes before and after a switchover
    interval: 1m
    input_series:
      - *up
      - {series: 'valkey_member{juju_application="v", juju_unit="v/0"}', values: '1x70'}
      - {series: 'valkey_member{juju_application="v", juju_unit="v/1"}', values: '1x70'}
      - {series: 'valkey_accepts_writes{juju_application="v", juju_unit="v/0"}', values: '1 1 0 0 1 1'}
      - {series: 'valkey_accepts_writes{juju_application="v", juju_unit="v/1"}', values: '0 1 1 0 0 0'}
      - {series: 'valkey_last_primary_change_timestamp_seconds{juju_application="v", juju_unit="v/0", kind="switchover"}', values: '0x70'}
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples: []
      - expr: *firing
        eval_time: 2m
        exp_samples: []
      - expr: *firing
        eval_time: 3m
        exp_samples: []
      - expr: *firing
        eval_time: 4m
        exp_samples: []

  - name: a member fails
    interval: 1m
    input_series:
      - *up
      - {series: 'valkey_member{juju_application="v", juju_unit="v/0"}', values: '1x70'}
      - {series: 'redis_up{juju_application="v", juju_unit="v/0"}', values: '0x70'}
      - {series: 'valkey_sentinel_up{juju_application="v", juju_unit="v/0"}', values: '0x70'}
      - {series: 'redis_master_link_up{juju_application="v", juju_unit="v/0", master_host="a"}', values: '0x70'}
      - {series: 'valkey_fault_tolerance{juju_application="v", juju_unit="v/0"}', values: '0x70'}
      - {series: 'valkey_fault_tolerance_expected{juju_application="v", juju_unit="v/0"}', values: '1x70'}
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples: []
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="ValkeyDown"}', value: 1}
          - {labels: '{alertname="ValkeySentinelDown"}', value: 1}
          - {labels: '{alertname="ValkeyReplicaDisconnected"}', value: 1}
          - {labels: '{alertname="ValkeyRedundancyLost"}', value: 1}

  - name: a member restarts as planned, and takes too long
    interval: 1m
    input_series:
      - *up
      - {series: 'valkey_member{juju_application="v", juju_unit="v/0"}', values: '1x70'}
      - {series: 'valkey_rolling_restart_in_progress{juju_application="v", juju_unit="v/1"}', values: '1x70'}
      - {series: 'redis_up{juju_application="v", juju_unit="v/0"}', values: '0x70'}
      - {series: 'valkey_sentinel_up{juju_application="v", juju_unit="v/0"}', values: '0x70'}
      - {series: 'redis_master_link_up{juju_application="v", juju_unit="v/0", master_host="a"}', values: '0x70'}
      - {series: 'valkey_fault_tolerance{juju_application="v", juju_unit="v/0"}', values: '0x70'}
      - {series: 'valkey_fault_tolerance_expected{juju_application="v", juju_unit="v/0"}', values: '1x70'}
    promql_expr_test:
      - expr: *firing
        eval_time: 29m
        exp_samples: []
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ValkeyRestartStuck"}', value: 1}

  - name: a unit joins or departs
    interval: 1m
    input_series:
      - *up
      - {series: 'valkey_member{juju_application="v", juju_unit="v/0"}', values: '0x70'}
      - {series: 'valkey_accepts_writes{juju_application="v", juju_unit="v/0"}', values: '0x70'}
      - {series: 'redis_up{juju_application="v", juju_unit="v/0"}', values: '0x70'}
      - {series: 'valkey_sentinel_up{juju_application="v", juju_unit="v/0"}', values: '0x70'}
      - {series: 'redis_master_link_up{juju_application="v", juju_unit="v/0", master_host="a"}', values: '0x70'}
    promql_expr_test:
      - expr: *firing
        eval_time: 60m
        exp_samples: []

  - name: two units
    interval: 1m
    input_series:
      - *up
      - {series: 'valkey_fault_tolerance{juju_application="v", juju_unit="v/0"}', values: '0x70'}
      - {series: 'valkey_fault_tolerance_expected{juju_application="v", juju_unit="v/0"}', values: '0x70'}
    promql_expr_test:
      - expr: *firing
        eval_time: 60m
        exp_samples: []

  - name: one of five units is cut off
    interval: 1m
    input_series:
      - *up
      - {series: 'valkey_fault_tolerance{juju_application="v", juju_unit="v/0"}', values: '0x70'}
      - {series: 'valkey_fault_tolerance{juju_application="v", juju_unit="v/1"}', values: '1x70'}
      - {series: 'valkey_fault_tolerance_expected{juju_application="v", juju_unit="v/0"}', values: '2x70'}
      - {series: 'valkey_sentinel_primary_info{juju_application="v", juju_unit="v/0", primary="v/0"}', values: '1x70'}
      - {series: 'valkey_sentinel_primary_info{juju_application="v", juju_unit="v/1", primary="v/1"}', values: '1x70'}
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples: []
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="ValkeySentinelsDisagree"}', value: 1}

  - name: the Sentinels agree
    interval: 1m
    input_series:
      - *up
      - {series: 'valkey_sentinel_primary_info{juju_application="v", juju_unit="v/0", primary="v/0"}', values: '1x70'}
      - {series: 'valkey_sentinel_primary_info{juju_application="v", juju_unit="v/1", primary="v/0"}', values: '1x70'}
    promql_expr_test:
      - expr: *firing
        eval_time: 60m
        exp_samples: []

  - name: a replica falls behind
    interval: 1m
    input_series:
      - *up
      - {series: 'valkey_replication_lag_bytes{juju_application="v", juju_unit="v/0", replica="v/1"}', values: '0+100000000x9'}
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples: []
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="ValkeyReplicaLagging"}', value: 1}

  - name: a replica is silent
    interval: 1m
    input_series:
      - *up
      - {series: 'valkey_replication_lag_seconds{juju_application="v", juju_unit="v/0", replica="v/1"}', values: '20x70'}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="ValkeyReplicaLagging"}', value: 1}

  - name: a failover
    interval: 1m
    input_series:
      - *up
      - {series: 'valkey_last_primary_change_timestamp_seconds{juju_application="v", juju_unit="v/0", kind="failover"}', values: '0x70'}
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="ValkeyFailover"}', value: 1}
      - expr: *firing
        eval_time: 15m
        exp_samples: []

  - name: the disk fills up
    interval: 1m
    input_series:
      - *up
      - {series: 'valkey_storage_free_bytes{juju_application="v", juju_unit="v/0"}', values: '2e9 1e9 1e9 1e9 0 0'}
      - {series: 'redis_memory_used_bytes{juju_application="v", juju_unit="v/0"}', values: '1000000000x70'}
      - {series: 'redis_aof_last_write_status{juju_application="v", juju_unit="v/0"}', values: '1 1 1 1 0 0'}
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples: []
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="ValkeyDiskAlmostFull"}', value: 1}
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="ValkeyDiskAlmostFull"}', value: 1}
          - {labels: '{alertname="ValkeyPersistenceFailing"}', value: 1}

  - name: a full store
    interval: 1m
    input_series:
      - *up
      - {series: 'redis_memory_used_bytes{juju_application="v", juju_unit="v/0"}', values: '95x70'}
      - {series: 'redis_memory_max_bytes{juju_application="v", juju_unit="v/0"}', values: '100x70'}
      - {series: 'redis_instance_info{juju_application="v", juju_unit="v/0", maxmemory_policy="noeviction"}', values: '1x70'}
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="ValkeyMemoryAlmostFull"}', value: 1}

  - name: a full cache
    interval: 1m
    input_series:
      - *up
      - {series: 'redis_memory_used_bytes{juju_application="v", juju_unit="v/0"}', values: '95x70'}
      - {series: 'redis_memory_max_bytes{juju_application="v", juju_unit="v/0"}', values: '100x70'}
      - {series: 'redis_instance_info{juju_application="v", juju_unit="v/0", maxmemory_policy="allkeys-lru"}', values: '1x70'}
    promql_expr_test:
      - expr: *firing
        eval_time: 60m
        exp_samples: []

  - name: no memory limit
    interval: 1m
    input_series:
      - *up
      - {series: 'redis_memory_used_bytes{juju_application="v", juju_unit="v/0"}', values: '95x70'}
      - {series: 'redis_memory_max_bytes{juju_application="v", juju_unit="v/0"}', values: '0x70'}
      - {series: 'redis_instance_info{juju_application="v", juju_unit="v/0", maxmemory_policy="noeviction"}', values: '1x70'}
      - {series: 'redis_memory_used_rss_bytes{juju_application="v", juju_unit="v/0"}', values: '80 90 90 90'}
      - {series: 'valkey_machine_memory_bytes{juju_application="v", juju_unit="v/0"}', values: '100x70'}
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples: []
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="ValkeyMachineMemoryAlmostFull"}', value: 1}

  - name: a client leaks connections
    interval: 1m
    input_series:
      - *up
      - {series: 'redis_connected_clients{juju_application="v", juju_unit="v/0"}', values: '85 95 95 95'}
      - {series: 'valkey_client_connections_limit{juju_application="v", juju_unit="v/0"}', values: '100x70'}
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples: []
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="ValkeyTooManyConnections"}', value: 1}

  - name: the issuer does not answer
    interval: 1m
    input_series:
      - *up
      - {series: 'valkey_certificate_renewal_due{juju_application="v", juju_unit="v/0"}', values: '1x70'}
    promql_expr_test:
      - expr: *firing
        eval_time: 59m
        exp_samples: []
      - expr: *firing
        eval_time: 60m
        exp_samples:
          - {labels: '{alertname="ValkeyCertificateNotRenewed"}', value: 1}

  - name: a drill fails and the store goes away
    interval: 1m
    input_series:
      - *up
      - {series: 'valkey_backup_failing{juju_application="v", juju_unit="v/0"}', values: '0x19 1x20'}
      - {series: 'valkey_backup_late{juju_application="v", juju_unit="v/0"}', values: '0x19 1x20'}
      - {series: 'valkey_backup_broken{juju_application="v", juju_unit="v/0"}', values: '0x19 1x20'}
      - {series: 'valkey_backup_log_late{juju_application="v", juju_unit="v/0"}', values: '0x19 1x20'}
    promql_expr_test:
      - expr: *firing
        eval_time: 34m
        exp_samples:
          - {labels: '{alertname="ValkeyBackupBroken"}', value: 1}
      - expr: *firing
        eval_time: 35m
        exp_samples:
          - {labels: '{alertname="ValkeyBackupsFailing"}', value: 1}
          - {labels: '{alertname="ValkeyBackupLate"}', value: 1}
          - {labels: '{alertname="ValkeyBackupBroken"}', value: 1}
          - {labels: '{alertname="ValkeyBackupLogBehind"}', value: 1}

  - name: a live import falls behind, and then loses its source
    interval: 1m
    input_series:
      - *up
      - {series: 'valkey_import_lag_seconds{juju_application="v", juju_unit="v/0"}', values: '0x4 31x9 stale'}
      - {series: 'valkey_import_failing{juju_application="v", juju_unit="v/0"}', values: '0x14 1x9'}
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="ValkeyImportLagging"}', value: 1}
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="ValkeyImportStalled"}', value: 1}

  - name: a machine fails, then the collector
    interval: 1m
    input_series:
      - {series: 'up{juju_application="v", juju_unit="v/0"}', values: '0x5 stale'}
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="HostDown"}', value: 1}
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="HostMetricsMissing"}', value: 1}

  - name: a gateway that hangs
    interval: 1m
    input_series:
      - *up
      - {series: 'valkey_member{juju_application="v", juju_unit="v/0"}', values: '1x70'}
      - {series: 'valkey_gateway_up{juju_application="v", juju_unit="v/0"}', values: '0x70'}
      - {series: 'valkey_gateway_has_primary{juju_application="v", juju_unit="v/0"}', values: '0x70'}
    promql_expr_test:
      - expr: *firing
        eval_time: 0m
        exp_samples: []
      - expr: *firing
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="ValkeyGatewayDown"}', value: 1}

  - name: a gateway that is cut off from the primary
    interval: 1m
    input_series:
      - *up
      - {series: 'valkey_member{juju_application="v", juju_unit="v/0"}', values: '1x70'}
      - {series: 'valkey_gateway_up{juju_application="v", juju_unit="v/0"}', values: '1x70'}
      - {series: 'valkey_gateway_has_primary{juju_application="v", juju_unit="v/0"}', values: '1 0 1 0x70'}
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples: []
      - expr: *firing
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="ValkeyGatewayHasNoPrimary"}', value: 1}

  - name: durable writes with too few units
    interval: 1m
    input_series:
      - *up
      - {series: 'valkey_gateway_durable_expected{juju_application="v", juju_unit="v/0"}', values: '1x70'}
      - {series: 'valkey_gateway_durable{juju_application="v", juju_unit="v/0"}', values: '0x70'}
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="ValkeyWritesNotDurable"}', value: 1}

  - name: barriers that take 1 ms, and then 100 ms
    interval: 1m
    input_series:
      - *up
      - {series: 'valkey_gateway_barriers_total{juju_application="v", juju_unit="v/0"}', values: '0+1000x70'}
      - {series: 'valkey_gateway_barrier_seconds_total{juju_application="v", juju_unit="v/0"}', values: '0+1x20 120+100x49'}
    promql_expr_test:
      - expr: *firing
        eval_time: 30m
        exp_samples: []
      - expr: *firing
        eval_time: 35m
        exp_samples:
          - {labels: '{alertname="ValkeySlowBarriers"}', value: 1}
