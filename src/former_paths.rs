//! The paths that earlier releases gave to the library's items. New code uses the paths that they lead to.
//!
//! `tests/interface/declared/library.rs` names all of them.

pub use ::juju;
pub use ::kubernetes;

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
    pub use crate::apply::{
        keep_watching_if_active as watch_who_still_serves, stop_charm_services as stop_watch,
        update_sentinel_settings as take_up, *,
    };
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

        pub mod confirm_data_source {
            pub use crate::actions::confirm_data_source::run;
            pub use ::planner::data_source::{Order, decide};
        }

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
