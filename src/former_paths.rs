//! The paths that earlier releases gave to the library's items. New code uses the paths that they lead to.
//!
//! `tests/interface/declared/library.rs` names all of them.

#![allow(clippy::missing_errors_doc, reason = "they only forward")]

use crate::{pods::services::Services, unit::context::Context};
use ::planner::Observation;

pub use ::juju;
pub use ::kubernetes;

pub use crate::{
    begin::run as begin,
    daemons::{backups, offline, watcher},
    data::{history, position, stale_primary},
    unit::{connections as clients, limits as limits_at_root, logging, schedule},
};

pub mod context {
    pub use crate::unit::{context::*, juju_state::*, watch_file::*};
}

pub mod apply {
    pub use crate::apply::{
        ensure_watcher_if_active as watch_who_still_serves, record_units as note_units,
        update_sentinel_settings as take_up,
    };
    pub use crate::tls::members::set_failover_timeout as set_patience;
    pub use crate::users::{
        sentinel_file::{
            kept_sentinel_users, read_sentinel_users,
            reconcile_sentinel_users as keep_sentinel_users, write_sentinel_users,
        },
        server_file::{
            ended_client_users, ended_users, kept_users, kept_users_with, read_server_users,
            renew_server_users, write_server_users,
        },
    };
}

pub mod tls {
    pub use crate::tls::announcement::{announce, is_announced, secret_content as announcement};

    pub async fn keep(ctx: &mut super::Context, seen: &super::Observation) {
        crate::tls::reconcile(ctx, seen).await;
    }
}

/// These functions do their work as before. What they have to say is only returned by their successors.
pub mod integrations {
    pub use crate::{relations::peers, tls};

    pub mod backup_store {
        pub use crate::apply::stop_backup as stop;

        pub async fn keep(ctx: &mut crate::former_paths::Context) -> anyhow::Result<()> {
            crate::relations::backup_store::reconcile(ctx)
                .await
                .map(drop)
        }
    }

    pub mod credentials {
        pub use crate::users::rotation::apply_users;

        pub async fn advance_users(ctx: &mut crate::former_paths::Context) -> anyhow::Result<()> {
            let wanted = ctx.requested_credentials.clone();
            crate::users::rotation::advance(ctx, wanted).await.map(drop)
        }
    }

    pub mod exposed_passwords {
        use crate::former_paths::{Context, Observation};
        pub use crate::users::exposed::record;

        pub async fn replace(ctx: &mut Context, seen: &Observation) {
            let wanted = crate::users::exposed::replacement(ctx, seen, &mut Vec::new()).await;
            ctx.requested_credentials = wanted.or(ctx.requested_credentials.take());
        }
    }

    pub mod kubernetes_services {
        use crate::former_paths::{Context, Observation};
        pub use crate::pods::services::{Findings, check, wanted};

        pub async fn keep(ctx: &mut Context, seen: &Observation) {
            let again = async || crate::observe::observe(ctx, seen.intent.clone()).await;
            crate::pods::services::reconcile(ctx, seen, again).await;
        }
    }

    pub mod manual_changes {
        use crate::former_paths::{Context, Observation};

        pub async fn keep(ctx: &mut Context, seen: &Observation) {
            crate::users::added::reconcile(ctx, seen).await;
        }
    }

    pub mod monitoring {
        pub use crate::settings::listener;

        pub async fn keep(ctx: &mut crate::former_paths::Context) -> anyhow::Result<()> {
            crate::relations::monitoring::reconcile(ctx).await.map(drop)
        }
    }

    pub mod redis_interface {
        use crate::former_paths::{Context, Observation, Services};

        pub async fn keep(ctx: &mut Context, seen: &Observation) -> anyhow::Result<()> {
            crate::relations::redis::reconcile(ctx, seen, Services::Unknown)
                .await
                .map(drop)
        }
    }

    pub mod valkey_client {
        pub use crate::actions::client_passwords::change_passwords;
        use crate::former_paths::{Context, Observation, Services};
        pub use crate::relations::publish::{
            follow_primary, names_previous_primary as names_former_primary,
        };

        pub async fn keep(ctx: &mut Context, seen: &Observation) -> anyhow::Result<()> {
            crate::relations::clients::reconcile(ctx, seen, Services::Unknown)
                .await
                .map(drop)
        }
    }
}

pub mod charm {
    pub use crate::context::{Context as Charm, JujuState as JujuSide, *};
}

impl crate::context::JujuState {
    #[doc(hidden)]
    #[must_use]
    pub fn next_turn_number(&self) -> u64 {
        self.next_lock_number()
    }

    #[doc(hidden)]
    pub fn release_turn(&mut self) {
        self.release_lock();
    }
}

pub mod executor {
    pub use crate::apply::{stop_charm_services as stop_watch, *};
    pub use crate::integrations::{
        credentials::{advance_users, apply_users},
        peers::flush,
    };

    pub async fn execute(
        ctx: &mut crate::context::Context,
        seen: &::planner::Observation,
        step: &::planner::Step,
    ) -> anyhow::Result<()> {
        Box::pin(crate::apply::step(ctx, seen, step))
            .await
            .map(drop)
    }
}

pub mod handlers {
    pub use crate::dispatch::*;
    pub use crate::integrations::kubernetes_services as services;
    pub use crate::offline::{graceful_shutdown as farewell, pre_start as start_gate, promotable};

    pub mod actions {
        pub use crate::actions::*;

        pub mod margin {
            pub use crate::actions::fault_tolerance::FaultTolerance as Margin;
        }
    }

    pub mod pacing {
        pub use crate::reconcile::pacing::{Applied as Carried, *};
    }
}

pub mod observer {
    pub use crate::clients::{endpoint, sentinel_client, server_client};
    pub use crate::observe::{observe as look, refresh_departing as refresh_leaving, *};
}

pub mod planner {
    pub use ::planner::{limits::OUTAGE_PATIENCE_MS, lock as turn, *};

    pub mod fence {
        pub use ::planner::fence::{
            Opinion as Voice, Sample as Look, Summary as Verdict, summarize as verdict, *,
        };
    }

    pub mod leader {
        pub use ::planner::duties;
    }

    pub mod peer_data {
        pub use ::planner::peer_data::{
            Bootstrap as Founding, BootstrapReason as FoundingReason, LockPurpose as TurnKind,
            LockRequest as TurnRequest, *,
        };
    }

    pub mod record {
        pub use ::planner::facts::{Watched, watched};
    }

    pub mod view {
        pub use ::planner::facts::{Consensus as Naming, compare};
    }
}

pub mod valkey {
    pub use ::valkey::*;

    pub mod handover {
        pub use ::valkey::switchover::{
            SwitchoverError as HandoverError, SwitchoverPath as HandoverPath,
            SwitchoverPlan as HandoverPlan, SwitchoverRecord as HandoverRecord,
            switch_over as hand_over, *,
        };
    }

    pub mod membership {
        pub use ::valkey::membership::{prune as forget, *};
    }
}

pub mod watch {
    pub use crate::position::merge as merge_position;
    pub use crate::stale_primary::{
        StalePrimary as Former, preserve as keep_former, settle as settle_former,
    };
    pub use crate::watcher::*;
}

pub mod workload {
    pub use ::workload::{Pin as Hold, PreservedSet as KeptSet, *};
}

/// The limits that `crate::limits` has under other names, or that belong to other crates.
pub mod limits {
    pub use crate::limits::{
        FROZEN_PERIOD as FROZEN_LOOK, OFFLINE_OBSERVATIONS as OFFLINE_LOOKS,
        PRE_START_LIMIT as START_GATE_LIMIT, PROMOTABLE_PERIOD as PROMOTABLE_LOOK,
        RECONCILE_LIMIT as PASS_LIMIT, RECONCILE_LIMIT_OTHERS as PASS_LIMIT_FOREIGN,
        WAKE_PAUSE_MIN as WAKE_SOON,
    };
    pub use ::juju::limits::{
        HOOK_TOOL_ARGUMENT_BYTES_MAX, HOOK_TOOL_OUTPUT_BYTES_MAX, HOOK_TOOL_STDERR_BYTES_MAX,
        HOOK_TOOL_TIMEOUT, JUJU_EXEC_OUTPUT_BYTES_MAX, JUJU_EXEC_TIMEOUT,
    };
    pub use ::kubernetes::limits::{
        API_ACCOUNT_FILE_BYTES_MAX, API_ANSWER_BYTES_MAX, API_CALL_TIMEOUT, API_CONNECT_TIMEOUT,
        API_KEEP_LIMIT, API_REASON_LETTERS_MAX, API_ROUNDS_MAX,
    };
    pub use ::planner::limits::{
        FENCE_CLOSED_FOR, FENCE_CONFIRMED_FOR, FENCE_ENGAGED as FENCE_HELD,
        FENCE_ENGAGED_MAX as FENCE_HELD_MAX, FREEZE_NOTICED, OBSERVATIONS_MAX as LOOKS_MAX,
        TARGET_SILENCE_MAX_S, WORD_MAX_BYTES,
    };
    pub use ::valkey::limits::{
        ADDRESSES_MAX, ANNOUNCE_LIMIT, CLIENTS_KILLED_MAX, COMMAND_TIMEOUT, CONNECT_TIMEOUT,
        DETECTION_DEFAULT, DETECTION_MAX, DETECTION_MIN, FAILOVER_TIMEOUT, FENCING_LAG_MAX,
        FENCING_MARGIN, FLAGS_MAX, HOST_NAME_MAX_BYTES, LEASE_KEY, MEMBERSHIP_POLL,
        MEMORY_LIMIT_MIN_BYTES, MONITOR_NAME, ORPHAN_DRAIN_LIMIT, ORPHAN_STILL, PARALLEL_SYNCS,
        PASSWORD_LENGTH, PASSWORD_MAX_BYTES, PRIORITY_NEVER, PRIORITY_PROMOTABLE,
        PRUNE_LIMIT as FORGET_LIMIT, REPL_BACKLOG_DEFAULT_MAX_BYTES,
        REPL_BACKLOG_DEFAULT_MIN_BYTES, REPL_BACKLOG_MIN_BYTES, REPL_PING_PERIOD, REPL_TIMEOUT,
        REPLICA_BUFFER_MIN_BYTES, REPLICA_BUFFER_SOFT_FOR, REPLICAS_MAX, REPLY_WORD_MAX_BYTES,
        RESET_PROOF_LIMIT, SENTINEL_HELLO_PERIOD, SENTINEL_HELLO_PERIOD_NAMED,
        SENTINEL_INFO_PERIOD, SENTINEL_PING_PERIOD, SENTINEL_PORT, SENTINEL_TILT_PERIOD,
        SENTINEL_WRITE_TIMEOUT, SENTINELS_MAX, SERVER_PORT, SHUTDOWN_REPLICA_WAIT, SHUTDOWN_RETRY,
        SWITCHOVER_OBSERVE_LIMIT as HANDOVER_LOOK_LIMIT,
        SWITCHOVER_PAUSE_LIMIT as HANDOVER_PAUSE_LIMIT, SWITCHOVER_POLL as HANDOVER_POLL,
        SWITCHOVER_PROOF_LIMIT as HANDOVER_PROOF_LIMIT,
        SWITCHOVER_VOTE_ATTEMPTS as HANDOVER_VOTE_ATTEMPTS, TCP_KEEPALIVE, VOTE_EPOCH_STEP,
        VOTE_PATIENCE,
    };
    pub use ::workload::limits::{
        ACCEPT_QUEUE_MIN, APT_INSTALL_LIMIT, APT_LOCK_LIMIT, APT_OUTPUT_BYTES, APT_UPDATE_LIMIT,
        ARCHIVE_DEPTH_MAX, ARCHIVE_FILES_MAX, FILE_READ_BYTES_MAX, FREE_SPACE_MARGIN_BYTES,
        GRACEFUL_SHUTDOWN_LIMIT as FAREWELL_LIMIT, JOURNAL_LINES,
        JOURNAL_LINES_MAX as JOURNAL_LINES_TOLD, KILL_WAIT, LOG_BYTES_MAX, LOG_TAIL_BYTES,
        OPEN_FILES_MAX, PEBBLE_ANSWER_BYTES_MAX, PEBBLE_CALL_LIMIT, PEBBLE_CHECK_FAILURES,
        PEBBLE_CHECK_LIMIT, PEBBLE_CHECK_PERIOD, PEBBLE_EXEC_MARGIN, PEBBLE_EXEC_OUTPUT_BYTES_MAX,
        PEBBLE_LOG_LINES, PEBBLE_PART_BYTES, PEBBLE_POLL, PEBBLE_STREAM_LIMIT, PEBBLE_WAIT_STEP,
        POD_GRACE_LIMIT, POD_STOP_LIMIT, PRESERVED_SETS_MAX as KEPT_SETS_MAX,
        SENTINEL_MEMORY_MAX_BYTES, SERVER_STOP_LIMIT, SERVER_VERSION_TIMEOUT, SERVICE_POLL,
        SERVICE_RESTART_PAUSE, SERVICE_START_LIMIT, SMALL_STOP_LIMIT, START_PERMIT_LIMIT,
        START_SETTLE, STOP_MARGIN, SYSTEMCTL_LIMIT, UNPACK_LIMIT, USER_TOOL_LIMIT,
        WATCH_MEMORY_MAX_BYTES, WATCH_SILENCE_MAX,
    };
}
