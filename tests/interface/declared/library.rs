//! The public items of the libraries under every path that a release gave them.
//!
//! The compiler does the checking. If it cannot resolve a name here, keep that name as a hidden alias: paths in
//! `src/former_paths.rs`, methods in the `former_names.rs` of their crate.

use valkey_operator::{
    charm::JujuSide,
    kubernetes::{ApiError, Change},
    planner::{Observation, UnitName, fixture::seen},
    valkey::ServerClient,
    workload::{Layout, SystemdWorkload, Workload, pebble::ServiceSpec},
};

/// Imports the items of each module into a scope of their own.
macro_rules! exist {
    ($($($module:ident)::+ : $($item:ident)+;)+) => {
        $(const _: () = {
            #[allow(unused_imports, reason = "the import is the check")]
            use ::$($module)::+::{$($item),+};
        };)+
    };
}

#[test]
fn methods_keep_their_former_names() {
    let _ = (ApiError::is_outrun, Change::is_like, ServerClient::is_empty);
    let _ = (JujuSide::next_turn_number, JujuSide::release_turn);
    let _ = (Layout::gate_file, ServiceSpec::when_told);
    let _ = (SystemdWorkload::with_gate, SystemdWorkload::with_farewell);
    let _ = (
        SystemdWorkload::said_outside_hooks,
        SystemdWorkload::logged_outside_hooks,
    );
    let _ = (
        Workload::hold,
        Workload::confirm_hold,
        Workload::release_hold,
    );
    let _ = (
        Workload::describe_hold::<()>,
        Workload::held::<()>,
        Workload::seal_hold::<()>,
    );
    let _ = (Workload::keep_aside, Workload::kept_sets);
    let _ = (
        Observation::stranger,
        Observation::unheard_of,
        Observation::former_primary,
    );
    let _ = (
        Observation::is_leak,
        Observation::leaks,
        Observation::is_leaked_replica,
    );

    let seen = seen("me=0 0:P 1:Rd 2:X lock=0");
    assert_eq!(
        (seen.belonging().len(), seen.voters(), seen.voices()),
        (3, 3, 2)
    );
    assert_eq!(seen.leavers(), [UnitName::new("valkey/1")]);
    assert!(!seen.is_there(&UnitName::new("valkey/2")));
    assert!(seen.holds_turn() && seen.turn_holder() == Some(&seen.me));
    assert_eq!(seen.naming(), seen.consensus());
}

// Release 0.1.0, which has one library.
exist! {
    valkey_operator::charm: Charm JujuSide PEERS STORAGE WORKLOAD_VARIABLE WatchFile unix_now;
    valkey_operator::executor: advance_users apply_users end_server execute flush prepare_server record_position
        refresh_watch renew_unit_files stop_sentinel stop_watch take_up watch_who_still_serves;
    valkey_operator::handlers: dispatch explain;
    valkey_operator::handlers::actions: run verify_now;
    valkey_operator::handlers::actions::answer: Answer Format print unit_parameter with_unit_names;
    valkey_operator::handlers::actions::confirm_data_source: Order decide run;
    valkey_operator::handlers::actions::failover_history: answer;
    valkey_operator::handlers::actions::margin: Margin;
    valkey_operator::handlers::actions::pre_check: Operation Safety answer judge;
    valkey_operator::handlers::actions::pre_refresh: Readiness answer judge;
    valkey_operator::handlers::actions::probe: Probe Probes probe;
    valkey_operator::handlers::actions::status_detail: Detail answer of;
    valkey_operator::handlers::actions::switchover: Choice busy choose run;
    valkey_operator::handlers::actions::table: Table list pairs;
    valkey_operator::handlers::actions::topology: SentinelRow Topology UnitRow answer describe;
    valkey_operator::handlers::actions::verify: Finding Verdict Verification answer assess;
    valkey_operator::handlers::farewell: of_pod run;
    valkey_operator::handlers::pacing: Carried Next Pacing;
    valkey_operator::handlers::promotable: run;
    valkey_operator::handlers::services: Findings check keep wanted;
    valkey_operator::handlers::start_gate: run;
    valkey_operator::history: Entry append read;
    valkey_operator::juju: Databag Environment EnvironmentError Event HookTools JujuExec JujuVersion NameError
        RelationContext SecretContext SecretId StorageEvent ToolError UnitName;
    valkey_operator::juju::databag: Databag changes;
    valkey_operator::juju::environment: ActionContext Environment EnvironmentError JujuVersion RelationContext
        SecretContext StorageContext;
    valkey_operator::juju::event: Event StorageEvent;
    valkey_operator::juju::hook_tools: BindAddress GoalState GoalStatus HookTools InterfaceAddress LogLevel NetworkInfo
        PortError PortRange Protocol Revoke Rotation SecretContent SecretInfo SecretOwner SecretRead SecretRef
        SecretSpec Status StatusInfo StatusKind StorageInfo ToolError;
    valkey_operator::juju::juju_exec: JujuExec JujuExecError JujuExecOutput;
    valkey_operator::juju::names: NameError SecretId UnitName is_application_name is_endpoint_name;
    valkey_operator::juju::pod: RESOLV_CONF pod_name;
    valkey_operator::kubernetes: Access ApiError Change Report Role Wanted application_of_unit compare keep pod_of_host
        pod_of_unit;
    valkey_operator::limits: ACCEPT_QUEUE_MIN ADDRESSES_MAX ANNOUNCE_LIMIT API_ACCOUNT_FILE_BYTES_MAX
        API_ANSWER_BYTES_MAX API_CALL_TIMEOUT API_CONNECT_TIMEOUT API_KEEP_LIMIT API_REASON_LETTERS_MAX API_ROUNDS_MAX
        APT_INSTALL_LIMIT APT_LOCK_LIMIT APT_OUTPUT_BYTES APT_UPDATE_LIMIT ARCHIVE_DEPTH_MAX ARCHIVE_FILES_MAX
        CLIENTS_KILLED_MAX COMMAND_TIMEOUT CONNECT_TIMEOUT DETECTION_DEFAULT DETECTION_MAX DETECTION_MIN
        FAILOVER_TIMEOUT FAREWELL_LIMIT FENCE_CLOSED_FOR FENCE_CONFIRMED_FOR FENCE_HELD FENCE_HELD_MAX FENCING_LAG_MAX
        FENCING_MARGIN FILE_READ_BYTES_MAX FILE_TIME_GRAIN FLAGS_MAX FORGET_LIMIT FREEZE_NOTICED FREE_SPACE_MARGIN_BYTES
        FROZEN_ASK_LIMIT FROZEN_LOOK FROZEN_SILENCE GOAL_STATE_TRIES HANDOVER_LOOK_LIMIT HANDOVER_PAUSE_LIMIT
        HANDOVER_POLL HANDOVER_PROOF_LIMIT HANDOVER_VOTE_ATTEMPTS HISTORY_MAX HOOK_TOOL_ARGUMENT_BYTES_MAX
        HOOK_TOOL_OUTPUT_BYTES_MAX HOOK_TOOL_STDERR_BYTES_MAX HOOK_TOOL_TIMEOUT HOST_NAME_MAX_BYTES INSTALL_RETRY_PAUSE
        JOURNAL_LINES JOURNAL_LINES_TOLD JUJU_EXEC_OUTPUT_BYTES_MAX JUJU_EXEC_TIMEOUT KEPT_SETS_MAX KILL_WAIT
        LEADERSHIP_ASSURED LEASE_CONFIRM_LIMIT LEASE_KEY LEASE_RENEWAL LEASE_TTL LEAVE_LIMIT LOG_BYTES_MAX
        LOG_TAIL_BYTES LOOKS_MAX LOST_TAIL_BYTES_MAX MEMBERSHIP_POLL MEMORY_LIMIT_MIN_BYTES MONITOR_NAME OFFLINE_LOOKS
        OPEN_FILES_MAX ORPHAN_DRAIN_LIMIT ORPHAN_STILL PARALLEL_SYNCS PASSWORD_LENGTH PASSWORD_MAX_BYTES PASS_LIMIT
        PASS_LIMIT_FOREIGN PEBBLE_ANSWER_BYTES_MAX PEBBLE_CALL_LIMIT PEBBLE_CHECK_FAILURES PEBBLE_CHECK_LIMIT
        PEBBLE_CHECK_PERIOD PEBBLE_EXEC_MARGIN PEBBLE_EXEC_OUTPUT_BYTES_MAX PEBBLE_LOG_LINES PEBBLE_PART_BYTES
        PEBBLE_POLL PEBBLE_STREAM_LIMIT PEBBLE_WAIT_STEP POD_GRACE_LIMIT POD_STOP_LIMIT POLL_MAX POLL_MIN PRIORITY_NEVER
        PRIORITY_PROMOTABLE PROMOTABLE_LIMIT PROMOTABLE_LOOK RECORD_BEHIND_MAX REPLICAS_MAX REPLICA_BUFFER_MIN_BYTES
        REPLICA_BUFFER_SOFT_FOR REPLY_WORD_MAX_BYTES REPL_BACKLOG_DEFAULT_MAX_BYTES REPL_BACKLOG_DEFAULT_MIN_BYTES
        REPL_BACKLOG_MIN_BYTES REPL_PING_PERIOD REPL_TIMEOUT RESET_PROOF_LIMIT SENTINELS_MAX SENTINEL_HELLO_PERIOD
        SENTINEL_HELLO_PERIOD_NAMED SENTINEL_INFO_PERIOD SENTINEL_MEMORY_MAX_BYTES SENTINEL_PING_PERIOD SENTINEL_PORT
        SENTINEL_TILT_PERIOD SENTINEL_WRITE_TIMEOUT SERVER_PORT SERVER_START_LIMIT SERVER_STOP_LIMIT
        SERVER_VERSION_TIMEOUT SERVICES_PERIOD SERVICE_POLL SERVICE_RESTART_PAUSE SERVICE_START_LIMIT
        SHUTDOWN_REPLICA_WAIT SHUTDOWN_RETRY SLOW_TO_LOAD_BYTES SMALL_STOP_LIMIT START_GATE_LIMIT START_PERMIT_LIMIT
        START_SETTLE STOP_MARGIN SWITCHOVER_READY_LIMIT SWITCHOVER_SETTLE_LIMIT SYSTEMCTL_LIMIT TARGET_SILENCE_MAX_S
        TCP_KEEPALIVE UNPACK_LIMIT USER_TOOL_LIMIT VOTE_EPOCH_STEP VOTE_PATIENCE WAKE_RETRY_MAX WAKE_SOON WAKE_SPACING
        WATCH_MEMORY_MAX_BYTES WATCH_PERIOD WATCH_RESTART_MAX WATCH_SILENCE_MAX WORD_MAX_BYTES;
    valkey_operator::logging: LOG_VARIABLE init;
    valkey_operator::observer: begin endpoint look refresh_leaving sentinel_client server_client;
    valkey_operator::planner: Intent OUTAGE_PATIENCE_MS Observation Plan Reason Severity Step UnitName bytes give_up
        plan plan_start;
    valkey_operator::planner::fence: Guard Look Verdict Voice verdict;
    valkey_operator::planner::invariants: grave permit violations;
    valkey_operator::planner::leader: duties;
    valkey_operator::planner::numbers: blocking majority min_replicas_to_write sentinel_quorum;
    valkey_operator::planner::observation: Attached Intent Known Lease Local Monitor Observation Process Progress Role
        Seen Sentinel Server Settings Storage Unit Users;
    valkey_operator::planner::peer_data: AppData Databag Founding FoundingReason Grant Identity Malformed Position
        TurnKind TurnRequest UnitData UnitState changed_keys;
    valkey_operator::planner::record: Watched watched;
    valkey_operator::planner::refresh: Standing Work downgrade obstacle pending standing;
    valkey_operator::planner::rotation: NUMBER_KEY Next Phase next;
    valkey_operator::planner::turn: Claim held_by in_force next_grant next_number;
    valkey_operator::planner::view: Naming compare;
    valkey_operator::settings: ANNOUNCED fingerprint sentinel sentinel_launch server server_launch start_digest wanted;
    valkey_operator::status: of_application of_failure of_reason of_unit;
    valkey_operator::valkey: Credentials Endpoint InternalUser Password PrimaryView ReplicaView Role SentinelClient
        SentinelPeer ServerClient ServerInfo UsersSecret ValkeyError Version;
    valkey_operator::valkey::configuration: EvictionPolicy InvalidOption InvalidSetting LogLevel MemoryLimit Options
        Persistence SentinelSettings ServerSettings StartFrom max_lag_seconds sentinel_users server_users;
    valkey_operator::valkey::credentials: Credentials InternalUser Password PasswordError;
    valkey_operator::valkey::endpoint: Endpoint InvalidEndpoint;
    valkey_operator::valkey::error: ValkeyError;
    valkey_operator::valkey::events: InstanceEvent InstanceKind SentinelEvent SentinelEvents parse;
    valkey_operator::valkey::handover: HandoverError HandoverPath HandoverPlan HandoverRecord Phases Tally
        acknowledge_now complete_hello hand_over promote_best;
    valkey_operator::valkey::hello: HELLO_CHANNEL Hello InvalidHello is_run_id;
    valkey_operator::valkey::lease: LeaseHolder LeaseOutcome;
    valkey_operator::valkey::membership: Membership MembershipError MembershipReport Unproven announce forget
        safe_to_reset;
    valkey_operator::valkey::names: addresses;
    valkey_operator::valkey::sentinel: SentinelClient SentinelFailover SentinelPeriod;
    valkey_operator::valkey::sentinel_view: Flags PrimaryView ReplicaView SentinelPeer Vote;
    valkey_operator::valkey::server: ServerClient ShutdownSave;
    valkey_operator::valkey::server_info: AttachedReplica FailoverState Loading Persistence PrimaryLink Role RoleReply
        ServerInfo SyncProgress version_in;
    valkey_operator::valkey::users_secret: UsersSecret;
    valkey_operator::valkey::version: InvalidVersion Version;
    valkey_operator::watch: Former keep_former merge_position run settle_former watch;
    valkey_operator::workload: Backend Build DataDirError DataPresence FileFact Hold Keep KeptSet Kind Launch Layout
        PebbleWorkload ProcessWorkload Running SERVER_VARIABLE ServerBinary Service ServiceStatus Signal Stop Stopped
        SystemdWorkload Workload WorkloadError;
    valkey_operator::workload::install: InstallError from_distribution from_resource installed is_attached;
    valkey_operator::workload::pebble: CONTAINER Change Changes CheckInfo CheckSpec Client Current Exec ExecOutput
        FileInfo IMAGE_USER Layer Level LogLine NewFile Notice NoticesQuery OnExit Override PebbleError PebbleWorkload
        Probe ServiceInfo ServiceSpec ServicesAction Startup SystemInfo Task;
    valkey_operator::workload::systemd: Names Said SystemdWorkload kernel_complaints machine_goes_down mask remove_all
        run_tool tune_kernel;
}

// Later releases, which have a library for each part.
exist! {
    backup: Backup Catalog Checksum Drill Facts Location Log Moment Occasion Policy Provider Proxies Schedule Store
        StoreError Upload parse_id;
    backup::limits: CONNECT_LIMIT DOCUMENT_BYTES_MAX LATE_AFTER_MAX LIST_LIMIT PARTS_PLANNED PART_BYTES REQUESTS_AT_ONCE
        REQUEST_LIMIT RETRIES RETRY_LIMIT UPLOAD_ABANDONED;
    juju: Databag Environment EnvironmentError Event HookTools JujuExec JujuVersion NameError RelationContext
        SecretContext SecretId StorageEvent ToolError UnitName;
    juju::databag: Databag changes;
    juju::environment: ActionContext Environment EnvironmentError JujuVersion RelationContext SecretContext
        StorageContext;
    juju::event: Event StorageEvent;
    juju::hook_tools: BindAddress GoalState GoalStatus HookTools InterfaceAddress LogLevel NetworkInfo PortError
        PortRange Protocol Revoke Rotation SecretContent SecretInfo SecretOwner SecretRead SecretRef SecretSpec Status
        StatusInfo StatusKind StorageInfo ToolError;
    juju::juju_exec: JujuExec JujuExecError JujuExecOutput;
    juju::limits: HOOK_TOOL_ARGUMENT_BYTES_MAX HOOK_TOOL_OUTPUT_BYTES_MAX HOOK_TOOL_STDERR_BYTES_MAX HOOK_TOOL_TIMEOUT
        JUJU_EXEC_OUTPUT_BYTES_MAX JUJU_EXEC_TIMEOUT;
    juju::names: NameError SecretId UnitName is_application_name is_endpoint_name;
    juju::pod: RESOLV_CONF pod_name;
    juju::simulation: Answer Controller within;
    kubernetes: Access ApiError Change Report Role Wanted application_of_unit compare keep pod_of_host pod_of_unit;
    kubernetes::limits: API_ACCOUNT_FILE_BYTES_MAX API_ANSWER_BYTES_MAX API_CALL_TIMEOUT API_CONNECT_TIMEOUT
        API_KEEP_LIMIT API_REASON_LETTERS_MAX API_ROUNDS_MAX SERVER_PORT SERVER_TLS_PORT;
    planner: Intent Load Observation Plan Reason Severity Step UnitName bytes decided_in duties foreign_data give_up
        one_line plan plan_start;
    planner::decorated: Decider decide_by undecorated;
    planner::detection: Contact Detection of_server;
    planner::facts: Consensus Watched compare watched;
    planner::fast_failover: Replica Survey Witness;
    planner::fence: Guard Next Opinion Sample Summary summarize;
    planner::invariants: grave permit violations violations_except;
    planner::limits: CONTACT_CHECK CONTACT_DOUBTED CONTACT_MARGIN DETECTION_MAX ELECTION_HEAD_START EPOCH_MAX
        FAILOVER_TIMEOUT FENCE_CLOSED_FOR FENCE_CONFIRMED_FOR FENCE_ENGAGED FENCE_ENGAGED_MAX FOLLOW_LIMIT FORK_PER_GIB
        FREEZE_NOTICED HEARD_WITHIN HEARTBEAT_PERIOD OBSERVATIONS_MAX OUTAGE_PATIENCE_MS PAUSE_REMEMBERED
        PROMOTION_LIMIT REPLICAS_MAX SERVER_DETECTION_MIN TARGET_SILENCE_MAX_S WORD_MAX_BYTES;
    planner::lock: Claim held_by in_force next_grant next_number;
    planner::numbers: blocking majority min_replicas_to_write sentinel_quorum tolerated_failures;
    planner::observation: Attached Impairment Intent Known Lease Local Monitor Observation Process Progress Role Seen
        Sentinel SentinelFile Server Settings Storage Unit Users;
    planner::peer_data: AppData Bootstrap BootstrapReason ClientUser DataCopy Databag DeclaredUser EncryptedPassword
        Grant Identity LockPurpose LockRequest Malformed Position Tls UnitData UnitState changed_keys;
    planner::refresh: Standing Work downgrade obstacle pending standing;
    planner::rotation: NUMBER_KEY Next Phase next;
    valkey: Credentials Endpoint InternalUser Login Password PrimaryView ReplicaView Role SentinelClient SentinelPeer
        ServerClient ServerInfo UsersSecret ValkeyError Version connect_from encrypt needs_no_password;
    valkey::aof: DamagedLog Manifest Status TIMESTAMPS Times;
    valkey::configuration: AFTER_SYNC DEFAULT_USER EvictionPolicy InvalidOption InvalidResource InvalidSetting LogLevel
        MemoryLimit Options PeerTls Persistence SERVE_STALE SentinelSettings SentinelTls ServerSettings StartFrom
        TLS_REPLICATION added_users client_user declared_user epoch_lines for_replay hashes_in is_client_user
        is_declared is_sentinels_own max_lag_seconds open_default_user replica_buffer_bytes request_id
        sentinel_client_user sentinel_declared_user sentinel_users server_users tls_settings user_in with_added_users
        without_passwords without_tls;
    valkey::credentials: Credentials InternalUser Password PasswordError hexadecimal;
    valkey::endpoint: Endpoint InvalidEndpoint;
    valkey::error: ValkeyError;
    valkey::events: InstanceEvent InstanceKind SentinelEvent SentinelEvents parse;
    valkey::flaws: Vulnerability Warning;
    valkey::heartbeat: Heartbeats;
    valkey::hello: HELLO_CHANNEL Heard Hello InvalidHello current_epochs is_run_id quiet;
    valkey::import: DataClient DataFacts Import ImportError MARK PrivateClient Restore WRITES_LOOK memory_limit
        took_writes;
    valkey::lease: LeaseHolder LeaseOutcome;
    valkey::limits: ADDRESSES_MAX ANNOUNCE_LIMIT ANSWER_BYTES_MAX CHARM_IDLE_MAX CHARM_KEYS CLIENTS_KILLED_AT_ONCE
        CLIENTS_KILLED_MAX CLIENTS_MEMORY_MIN_BYTES CLIENTS_RESERVED CLIENT_LIST_BYTES_MAX CLIENT_RESOURCE_MAX_BYTES
        COMMAND_TIMEOUT CONNECT_TIMEOUT DATABASES_MAX DETECTION_DEFAULT DETECTION_MAX DETECTION_MIN EPOCH_MAX
        FAILOVER_TIMEOUT FENCING_LAG_MAX FENCING_MARGIN FLAGS_MAX FULL_RETRY HEARTBEATS_READ_MAX HEARTBEAT_CHANNEL
        HELLO_QUIET HELLO_QUIET_LIMIT HOST_NAME_MAX_BYTES IMPORT_ANSWER_BYTES_MAX IMPORT_BATCH_BYTES IMPORT_CALL_LIMIT
        IMPORT_KEYS_MAX IMPORT_PATIENCE IMPORT_RETRY IMPORT_TELL_PERIOD LEASE_HOLDER_BYTES_MAX LEASE_KEY LEASE_TTL_MAX
        LOGIN_LIMIT LOGIN_LIMIT_PRESSED MEMBERSHIP_POLL MEMORY_LIMIT_MIN_BYTES MONITOR_NAME ORPHAN_DRAIN_LIMIT
        ORPHAN_STILL PARALLEL_SYNCS PASSWORD_LENGTH PASSWORD_MAX_BYTES PRIORITY_NEVER PRIORITY_PROMOTABLE PRUNE_LIMIT
        RDB_DATABASES_MAX RDB_KEY_BYTES_MAX RDB_PIECE_ELEMENTS RDB_VALUE_BYTES_MAX REPLICAS_MAX REPLICA_BUFFER_MIN_BYTES
        REPLICA_BUFFER_SOFT_FOR REPLY_WORD_MAX_BYTES REPL_BACKLOG_DEFAULT_MAX_BYTES REPL_BACKLOG_DEFAULT_MIN_BYTES
        REPL_BACKLOG_MIN_BYTES REPL_PING_PERIOD REPL_TIMEOUT RESET_PROOF_LIMIT RESTORE_BATCH_BYTES RESTORE_REPLICA_WAIT
        SCRIPT_MARGIN SENTINELS_MAX SENTINEL_CHANNELS SENTINEL_CLIENTS_MEMORY_BYTES SENTINEL_HELLO_PERIOD
        SENTINEL_HELLO_PERIOD_NAMED SENTINEL_INFO_PERIOD SENTINEL_PING_PERIOD SENTINEL_PORT SENTINEL_TILT_PERIOD
        SENTINEL_TLS_PORT SENTINEL_WRITE_TIMEOUT SERVER_PORT SERVER_TLS_PORT SHUTDOWN_REPLICA_WAIT SHUTDOWN_RETRY
        SNAPSHOT_CHUNK_BYTES SNAPSHOT_START_LIMIT SWITCHOVER_BEHIND_BYTES SWITCHOVER_BRAKE_MAX SWITCHOVER_BRAKE_MIN
        SWITCHOVER_OBSERVE_LIMIT SWITCHOVER_PAUSE_LIMIT SWITCHOVER_POLL SWITCHOVER_PROOF_LIMIT SWITCHOVER_SYNC_LIMIT
        SWITCHOVER_VOTE_ATTEMPTS TCP_KEEPALIVE UNREAD_BYTES_MAX VOTE_EPOCH_STEP VOTE_PATIENCE;
    valkey::membership: Membership MembershipError MembershipReport Unproven announce prune safe_to_reset;
    valkey::names: addresses;
    valkey::random: fill;
    valkey::rdb: RdbError Reader Summary;
    valkey::room: Connections Room RoomReport;
    valkey::sentinel: SentinelClient SentinelFailover SentinelPeriod;
    valkey::sentinel_view: Flags PrimaryView ReplicaView SentinelPeer Vote;
    valkey::server: ServerClient ShutdownSave;
    valkey::server_info: AttachedReplica FailoverState Loading Persistence PrimaryLink Role RoleReply ServerInfo Stage
        SyncProgress version_in;
    valkey::simulation: Closed Network Reply within;
    valkey::snapshot: receive;
    valkey::switchover: Phases SwitchoverError SwitchoverPath SwitchoverPlan SwitchoverRecord Tally acknowledge_now
        complete_hello promote_best random_id switch_over;
    valkey::trusted: is_trusted trust_only;
    valkey::users_secret: UsersSecret;
    valkey::version: InvalidVersion Version;
    valkey_operator::actions: run verify_now;
    valkey_operator::actions::answer: Answer Format print unit_parameter with_unit_names;
    valkey_operator::actions::backups: run;
    valkey_operator::actions::confirm_data_source: Order decide run;
    valkey_operator::actions::failover_history: answer;
    valkey_operator::actions::fault_tolerance: FaultTolerance;
    valkey_operator::actions::import_data: run;
    valkey_operator::actions::pre_check: Operation Safety answer judge;
    valkey_operator::actions::pre_refresh: Readiness answer judge;
    valkey_operator::actions::probe: Probe Probes probe;
    valkey_operator::actions::status_detail: Detail answer of;
    valkey_operator::actions::switchover: Choice busy changing choose run;
    valkey_operator::actions::table: Table list pairs;
    valkey_operator::actions::topology: SentinelRow Topology UnitRow answer describe;
    valkey_operator::actions::verify: Finding Verdict Verification answer assess vulnerabilities;
    valkey_operator::apply: delete_passwords end_server ended_client_users ended_users keep_sentinel_users
        kept_sentinel_users kept_users kept_users_with note_units prepare_server read_sentinel_users read_server_users
        record_position refresh_watch renew_server_users renew_unit_files set_patience start_charm_service start_watch
        step stop_charm_services stop_sentinel take_up watch_who_still_serves write_sentinel_users write_server_users;
    valkey_operator::backups: run;
    valkey_operator::clients: endpoint sentinel_client server_client;
    valkey_operator::context: Context JujuState PEERS REDIS STORAGE WORKLOAD_VARIABLE WatchFile shown unix_now;
    valkey_operator::dispatch: dispatch explain;
    valkey_operator::history: Entry History Kind Promotion append read update;
    valkey_operator::integrations::backup_store: keep stop;
    valkey_operator::integrations::credentials: advance_users apply_users;
    valkey_operator::integrations::exposed_passwords: record replace;
    valkey_operator::integrations::kubernetes_services: Findings check keep wanted;
    valkey_operator::integrations::manual_changes: keep;
    valkey_operator::integrations::monitoring: keep listener;
    valkey_operator::integrations::peers: flush know_address;
    valkey_operator::integrations::redis_interface: keep;
    valkey_operator::integrations::tls: announce announcement files_for_start is_announced keep;
    valkey_operator::integrations::tls::members: trust;
    valkey_operator::integrations::valkey_client: change_passwords follow_primary keep names_former_primary;
    valkey_operator::limits: AUTHORITY_DAYS BACKUP_ACTION_LIMIT BACKUP_FAILURE_SHOWN BACKUP_ID_TRIES BACKUP_NICENESS
        BACKUP_PAUSE_MIN BACKUP_POLL BACKUP_PROGRESS_PERIOD BACKUP_REPLICA_LAG_MAX BACKUP_REQUEST_LIMIT BACKUP_RETRY_MAX
        BACKUP_SURVEY_PERIOD BACKUP_TEXT_MAX BACKUP_TIDY_LIMIT CERTIFICATE_DAYS CERTIFICATE_RENEWAL_DAYS
        CLIENT_AUTHORITIES_MAX CLIENT_REQUESTS_MAX CLIENT_USERS_MAX CLOCK_BACK_MIN DECLARED_NAME_MAX
        DECLARED_PASSWORD_MIN DECLARED_USERS_MAX FENCE_RETRY FILE_TIME_GRAIN FLOW_CONTROL_PAUSE FLOW_CONTROL_REPORT
        FROZEN_ASK_LIMIT FROZEN_PERIOD FROZEN_SILENCE GOAL_STATE_TRIES GRANT_PAUSE GRANT_TRIES HEALTH_AGE_MAX
        HEALTH_FRESH HEALTH_LAG_MAX HEALTH_WAIT HEARTBEAT_GAP_MAX HEARTBEAT_WAIT HISTORY_MAX HOOK_LOG_BYTES_MAX
        HOOK_LOG_EVERY HOOK_LOG_MESSAGE_BYTES_MAX HTTP_ACCEPT_RETRY HTTP_BLOCKING_THREADS_MAX HTTP_CONNECTIONS_MAX
        HTTP_CONNECTION_LIMIT HTTP_HEAD_BYTES_MAX IMPORT_LEASE_PATIENCE IMPORT_SAVE_LIMIT INSTALL_RETRY_PAUSE
        LEADERSHIP_ASSURED LEASE_CONFIRM_LIMIT LEASE_RENEWAL LEASE_TTL LEAVE_LIMIT LOGS_AT_ONCE LOG_AGE_MAX
        LOG_BYTES_LONG LOG_DOWNLOADS LOG_FILES_MAX LOST_TAIL_BYTES_MAX METRICS_PAUSE METRICS_PORT METRICS_SERIES_MAX
        METRICS_WAIT OFFLINE_OBSERVATIONS PEER_OBSERVE_LIMIT POLL_MAX POLL_MIN PRE_START_LIMIT PROGRESS_SHOWN_EVERY
        PROMOTABLE_LIMIT PROMOTABLE_PERIOD RECONCILE_LIMIT RECONCILE_LIMIT_OTHERS RECORD_BEHIND_MAX REPLACEMENT_SECONDS
        RESTORE_CONFIRM_LIMIT RESTORE_MEMORY_PERCENT SCRATCH_MEMORY_MIN_BYTES SCRATCH_START_LIMIT SERVER_START_LIMIT
        SERVICES_PERIOD SHOWN_MAX SLOW_TO_LOAD_BYTES SURVEY_AHEAD SURVEY_ASK_LIMIT SURVEY_FOR SURVEY_PERIOD
        SWITCHOVER_BUSY_LIMIT SWITCHOVER_READY_LIMIT SWITCHOVER_SETTLE_LIMIT TRUSTED_AUTHORITIES_MAX UNCHANGED_PATIENCE
        WAKE_PAUSE_MAX WAKE_PAUSE_MIN WAKE_RETRY_MAX WAKE_SPACING WATCH_PERIOD WATCH_RESTART_MAX;
    valkey_operator::logging: LOG_VARIABLE Output forward init logged_anything spill;
    valkey_operator::observe: begin lease_owner observe package_changes refresh_departing unit_of_lease warning;
    valkey_operator::offline: note;
    valkey_operator::offline::graceful_shutdown: of_pod run;
    valkey_operator::offline::pre_start: run;
    valkey_operator::offline::promotable: run;
    valkey_operator::position: merge record recorded;
    valkey_operator::reconcile: Outcome run;
    valkey_operator::reconcile::pacing: Applied Next Pacing left_open;
    valkey_operator::schedule: ScheduledReconcile;
    valkey_operator::settings: ANNOUNCED detection fingerprint recorded_detection sentinel sentinel_launch server
        server_launch start_digest wanted;
    valkey_operator::stale_primary: Keeper StalePrimary preserve settle;
    valkey_operator::status: of_application of_application_without_leader of_failure of_reason of_unit of_wait
        with_preserved with_role;
    valkey_operator::watcher: run watch;
    workload: Backend Build DataDirError DataFile DataPresence FileFact Keep Kind Launch Layout PebbleWorkload Pin
        PreservedSet ProcessWorkload Running SERVER_VARIABLE Scratch ServerBinary Service ServiceStatus Signal Stop
        Stopped SystemdWorkload Workload WorkloadError last_log on_blocking_thread read;
    workload::install: InstallError from_distribution from_resource installed is_attached;
    workload::limits: ACCEPT_QUEUE_MIN APT_INSTALL_LIMIT APT_LOCK_LIMIT APT_OUTPUT_BYTES APT_UPDATE_LIMIT
        ARCHIVE_DEPTH_MAX ARCHIVE_FILES_MAX DIRECTORY_DEPTH_MAX DIRECTORY_ENTRIES_MAX DIRECTORY_ROUNDS_MAX
        FILE_READ_BYTES_MAX FREE_SPACE_MARGIN_BYTES GRACEFUL_SHUTDOWN_LIMIT JOURNAL_LINES JOURNAL_LINES_TOLD KILL_WAIT
        LOAD_TRIED_LATELY LOAD_TRIES_MAX LOG_BYTES_MAX LOG_TAIL_BYTES OPEN_FILES_MAX PEBBLE_ANSWER_BYTES_MAX
        PEBBLE_CALL_LIMIT PEBBLE_CHECK_FAILURES PEBBLE_CHECK_LIMIT PEBBLE_CHECK_PERIOD PEBBLE_EXEC_MARGIN
        PEBBLE_EXEC_OUTPUT_BYTES_MAX PEBBLE_LOG_LINES PEBBLE_PART_BYTES PEBBLE_POLL PEBBLE_STREAM_LIMIT PEBBLE_WAIT_STEP
        POD_GRACE_LIMIT POD_STOP_LIMIT PRESERVED_SETS_MAX SAID_CHARACTERS_MAX SCRATCH_LIMIT SENTINEL_MEMORY_MAX_BYTES
        SERVER_STOP_LIMIT SERVER_VERSION_TIMEOUT SERVICE_POLL SERVICE_RESTART_PAUSE SERVICE_START_LIMIT SMALL_STOP_LIMIT
        START_PERMIT_LIMIT START_SETTLE STOP_MARGIN SYSTEMCTL_LIMIT UNPACK_LIMIT USER_TOOL_LIMIT WATCH_MEMORY_MAX_BYTES
        WATCH_SILENCE_MAX;
    workload::machine: has_address is_going_down now run_charm running_time unix_time;
    workload::pebble: CONTAINER Change Changes CheckInfo CheckSpec Client Current Exec ExecOutput FileInfo IMAGE_USER
        Layer Level LogLine NewFile Notice NoticesQuery OnExit Override PebbleError PebbleWorkload Probe ServiceInfo
        ServiceSpec ServicesAction Startup SystemInfo Task;
    workload::simulation: Machine Pending SimulatedWorkload within;
    workload::systemd: Names Said SystemdWorkload kernel_complaints machine_goes_down mask remove_all run_tool
        tune_kernel;
}
