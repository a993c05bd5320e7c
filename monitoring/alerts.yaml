# Alert rules for Prometheus; docs/reference/alerts.md explains them. Targets need the labels juju_application and
# juju_unit. The charm contains this file and sends it through its relations.
groups:
  - name: valkey
    rules:
      - alert: ValkeyNoWritablePrimary
        expr: |-
          max by (juju_model, juju_model_uuid, juju_application) (valkey_accepts_writes and valkey_member == 1) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No unit of {{ $labels.juju_application }} accepts writes."
          description: Bring back the units that are down; juju status names them.
          runbook: docs/reference/alerts.md#valkeynowritableprimary

      - alert: ValkeySeveralPrimaries
        expr: sum by (juju_model, juju_model_uuid, juju_application) (valkey_accepts_writes) > 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "More than one unit of {{ $labels.juju_application }} accepts writes."
          description: The writes of one will be lost. Repair the network between the units, and run the action show-topology.
          runbook: docs/reference/alerts.md#valkeyseveralprimaries

      - alert: ValkeyRedundancyLost
        expr: |-
          max by (juju_model, juju_model_uuid, juju_application) (valkey_fault_tolerance) == 0
          and min by (juju_model, juju_model_uuid, juju_application) (valkey_fault_tolerance_expected) > 0
          unless on (juju_model, juju_model_uuid, juju_application) valkey_rolling_restart_in_progress == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No further unit of {{ $labels.juju_application }} may fail."
          description: Repair or replace the unit that juju status names.
          runbook: docs/reference/alerts.md#valkeyredundancylost

      - alert: ValkeyDown
        expr: |-
          redis_up == 0 and valkey_member == 1
          unless on (juju_model, juju_model_uuid, juju_application) valkey_rolling_restart_in_progress == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The server of {{ $labels.juju_unit }} does not answer."
          description: Run the action status-detail on the unit.
          runbook: docs/reference/alerts.md#valkeydown

      - alert: ValkeySentinelDown
        expr: |-
          valkey_sentinel_up == 0 and valkey_member == 1
          unless on (juju_model, juju_model_uuid, juju_application) valkey_rolling_restart_in_progress == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The Sentinel of {{ $labels.juju_unit }} does not answer."
          description: Run the action status-detail on the unit.
          runbook: docs/reference/alerts.md#valkeysentineldown

      - alert: ValkeyGatewayDown
        expr: |-
          valkey_gateway_up == 0 and valkey_member == 1
          unless on (juju_model, juju_model_uuid, juju_application) valkey_rolling_restart_in_progress == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The gateway of {{ $labels.juju_unit }} does not work."
          description: Its clients get no answer, and with durable writes its unit cannot vote. Run the action show-topology.
          runbook: docs/reference/alerts.md#valkeygatewaydown

      - alert: ValkeyGatewayHasNoPrimary
        expr: |-
          valkey_gateway_has_primary == 0 and valkey_gateway_up == 1 and valkey_member == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The gateway of {{ $labels.juju_unit }} has no primary."
          description: Its clients wait. Run the action show-topology on that unit.
          runbook: docs/reference/alerts.md#valkeygatewayhasnoprimary

      - alert: ValkeyWritesNotDurable
        expr: |-
          max by (juju_model, juju_model_uuid, juju_application) (valkey_gateway_durable_expected) == 1
          and max by (juju_model, juju_model_uuid, juju_application) (valkey_gateway_durable) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Writes to {{ $labels.juju_application }} are not durable, although the option is on."
          description: A failover can lose acknowledged writes. juju status says what is missing.
          runbook: docs/reference/alerts.md#valkeywritesnotdurable

      - alert: ValkeySlowBarriers
        expr: |-
          rate(valkey_gateway_barrier_seconds_total[5m]) / rate(valkey_gateway_barriers_total[5m]) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Replies through {{ $labels.juju_unit }} wait more than 50 ms for a majority."
          description: Check the network between the units, the load of the replicas, and slow commands.
          runbook: docs/reference/alerts.md#valkeyslowbarriers

      - alert: ValkeySentinelsDisagree
        expr: |-
          count by (juju_model, juju_model_uuid, juju_application) (
            count by (juju_model, juju_model_uuid, juju_application, primary) (valkey_sentinel_primary_info)
          ) > 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The Sentinels of {{ $labels.juju_application }} name different primaries."
          description: Repair the network between the units.
          runbook: docs/reference/alerts.md#valkeysentinelsdisagree

      - alert: ValkeyReplicaDisconnected
        expr: |-
          max without (master_host, master_port) (redis_master_link_up) == 0 and valkey_member == 1
          unless on (juju_model, juju_model_uuid, juju_application) valkey_rolling_restart_in_progress == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.juju_unit }} does not receive the writes of the primary."
          description: Check its network, and the progress in juju status.
          runbook: docs/reference/alerts.md#valkeyreplicadisconnected

      - alert: ValkeyReplicaLagging
        expr: |-
          (valkey_replication_lag_bytes > 128 * 2^20 or valkey_replication_lag_seconds > 10)
          unless on (juju_model, juju_model_uuid, juju_application) valkey_rolling_restart_in_progress == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.replica }} is far behind the primary."
          description: Check the CPU, disk and network of the replica.
          runbook: docs/reference/alerts.md#valkeyreplicalagging

      - alert: ValkeyFailover
        expr: |-
          time() - max by (juju_model, juju_model_uuid, juju_application) (
            valkey_last_primary_change_timestamp_seconds{kind="failover"}
          ) < 900
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The primary of {{ $labels.juju_application }} failed and was replaced."
          description: Run the action failover-history to see what was lost, and find the cause.
          runbook: docs/reference/alerts.md#valkeyfailover

      - alert: ValkeyRestartStuck
        expr: max by (juju_model, juju_model_uuid, juju_application) (valkey_rolling_restart_in_progress) == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "A rolling restart of {{ $labels.juju_application }} does not end."
          description: See in juju status what the unit waits for.
          runbook: docs/reference/alerts.md#valkeyrestartstuck

      - alert: ValkeyPersistenceFailing
        expr: |-
          redis_aof_last_write_status == 0 or redis_aof_last_bgrewrite_status == 0 or redis_rdb_last_bgsave_status == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.juju_unit }} cannot save its data."
          description: Free space on its storage, or read the cause in the log of the server.
          runbook: docs/reference/alerts.md#valkeypersistencefailing

      - alert: ValkeyDiskAlmostFull
        expr: |-
          valkey_storage_free_bytes < redis_memory_used_bytes + 128 * 2^20 or valkey_storage_free_bytes < 128 * 2^20
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The storage of {{ $labels.juju_unit }} has no room for another copy of the data."
          description: Enlarge the storage, or delete preserved data sets.
          runbook: docs/reference/alerts.md#valkeydiskalmostfull

      - alert: ValkeyMemoryAlmostFull
        expr: |-
          redis_memory_used_bytes / (redis_memory_max_bytes > 0) > 0.9
          and on (job, instance, juju_unit) redis_instance_info{maxmemory_policy="noeviction"}
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.juju_unit }} will soon reject writes for lack of memory."
          description: Raise the option maxmemory, or delete data.
          runbook: docs/reference/alerts.md#valkeymemoryalmostfull

      - alert: ValkeyMachineMemoryAlmostFull
        expr: redis_memory_used_rss_bytes / valkey_machine_memory_bytes > 0.85
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The server of {{ $labels.juju_unit }} uses nearly all memory of its machine."
          description: Lower the option maxmemory, or move to larger machines.
          runbook: docs/reference/alerts.md#valkeymachinememoryalmostfull

      - alert: ValkeyTooManyConnections
        expr: redis_connected_clients / valkey_client_connections_limit > 0.9
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Clients use nearly all connections of {{ $labels.juju_unit }}."
          description: Find the client that leaks connections, or raise the option maxclients.
          runbook: docs/reference/alerts.md#valkeytoomanyconnections

      - alert: ValkeyCertificateNotRenewed
        expr: valkey_certificate_renewal_due == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.juju_unit }} expires soon and was not replaced."
          description: See in juju status why the issuer does not answer.
          runbook: docs/reference/alerts.md#valkeycertificatenotrenewed

      - alert: ValkeyBackupsFailing
        expr: max by (juju_model, juju_model_uuid, juju_application) (valkey_backup_failing) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Backups of {{ $labels.juju_application }} fail."
          description: See the reason in juju status.
          runbook: docs/reference/alerts.md#valkeybackupsfailing

      - alert: ValkeyBackupLate
        expr: max by (juju_model, juju_model_uuid, juju_application) (valkey_backup_late) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The scheduled backup of {{ $labels.juju_application }} is late."
          description: See juju status, and run the action list-backups.
          runbook: docs/reference/alerts.md#valkeybackuplate

      - alert: ValkeyBackupBroken
        expr: max by (juju_model, juju_model_uuid, juju_application) (valkey_backup_broken) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "A backup of {{ $labels.juju_application }} cannot be restored."
          description: See the reason with the action list-backups, and make another backup.
          runbook: docs/reference/alerts.md#valkeybackupbroken

      - alert: ValkeyBackupLogBehind
        expr: max by (juju_model, juju_model_uuid, juju_application) (valkey_backup_log_late) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The store lacks recent writes of {{ $labels.juju_application }}."
          description: Check the connection from the primary to the store.
          runbook: docs/reference/alerts.md#valkeybackuplogbehind

      - alert: ValkeyImportStalled
        expr: valkey_import_failing == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The live import into {{ $labels.juju_application }} does not advance."
          description: Its copy is getting older. See juju status.
          runbook: docs/reference/alerts.md#valkeyimportstalled

      - alert: ValkeyImportLagging
        expr: valkey_import_lag_seconds > 30
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The live import into {{ $labels.juju_application }} is behind its source."
          description: The source writes faster than the copy follows. See juju status.
          runbook: docs/reference/alerts.md#valkeyimportlagging
