//! Makes the rolling update of the pods wait for Valkey. [`planner::rollout`] decides.
//!
//! The hooks and the watchers of all units do the same, so it goes on as long as one of them works. What they have to
//! agree on stands in annotations of the `StatefulSet`: the option for pauses, and a person's order.

use futures::future::join_all;
use tokio::time::sleep;
use tracing::{info, warn};

use crate::unit::{context::Context, limits::POLL_MIN, note::Note};
use kubernetes::{Access, ApiError, Session, StatefulSet, limits::API_ROUNDS_MAX};
use planner::{
    pause::Pause,
    rollout::{Hold, Order, Pod, Rollout, Standing, Verdict},
};
use valkey::Credentials;

use super::standing;

/// The annotation with option `pause-after-unit-refresh`.
const PAUSE: &str = "pause-after-unit-refresh";

/// The annotation with the latest order: `REVISION POD resumed`, or `forced`.
const ORDER: &str = "refresh-order";

/// The pods of the application, from one of them.
pub(crate) struct Pods<'a> {
    pub(crate) access: Access,
    pub(crate) application: &'a str,
    /// Host name of this unit's pod.
    pub(crate) address: &'a str,
    pub(crate) credentials: &'a Credentials,
}

impl<'a> Pods<'a> {
    /// Returns the pods, if this unit is one and has the passwords.
    pub(crate) fn of(ctx: &'a Context) -> Option<Self> {
        Some(Self {
            access: ctx.api_server()?,
            application: &ctx.juju.application,
            address: &ctx.juju.address,
            credentials: ctx.credentials.as_ref()?,
        })
    }

    /// Moves the partition to where the planner wants it. `amend` adds what only the caller knows.
    ///
    /// Returns `None` if there is no `StatefulSet`, or if it does not hold still.
    pub(crate) async fn steer(
        &self,
        session: &mut Session,
        mut amend: impl FnMut(&mut Rollout),
    ) -> Result<Option<(StatefulSet, Verdict)>, ApiError> {
        for _ in 0..API_ROUNDS_MAX {
            let Some(set) = session.stateful_set(self.application).await? else {
                return Ok(None);
            };
            let Some(revision) = &set.revision else {
                sleep(POLL_MIN).await;
                continue;
            };
            let mut rollout = self.observe(&set, revision).await;
            amend(&mut rollout);
            let verdict = rollout.verdict();
            let order = rollout.order.filter(|_| verdict != Verdict::Idle);
            let pause = Some(rollout.pause).filter(|it| *it != Pause::None);
            let notes = [
                (PAUSE, pause.map(|it| it.to_string())),
                (ORDER, order.map(|it| order_text(revision, it))),
            ];
            match session.steer(&set, verdict.partition(), &notes).await {
                Err(error) if error.is_conflict() => continue,
                other => other?,
            }
            if verdict.partition() != set.partition {
                info!(?verdict, "Moved the partition of the rolling update");
            }
            return Ok(Some((set, verdict)));
        }
        Ok(None)
    }

    /// Asks the pods after they were read, so that no answer is from a pod that has been replaced since.
    async fn observe(&self, set: &StatefulSet, revision: &str) -> Rollout {
        let outdated = set.pods.iter().filter(|(_, pod)| !pod.is_of(revision));
        // The first pod goes in any case, and the partition must be there before it is back.
        let matters = outdated
            .map(|(number, _)| number + 1)
            .max()
            .is_some_and(|it| it != set.units);
        let (_, domain) = self.address.split_once('.').unwrap_or_default();
        let pods = set.pods.iter().map(async |(number, pod)| {
            let host = format!("{}-{number}.{domain}", self.application);
            let pod = Pod {
                outdated: !pod.is_of(revision),
                ending: pod.is_ending(),
                has_role: pod.has_role(),
                standing: if matters {
                    standing::of(&host, self.credentials).await
                } else {
                    Standing::Missing
                },
            };
            (*number, pod)
        });
        Rollout {
            application: self.application.to_owned(),
            units: set.units,
            pods: join_all(pods).await.into_iter().collect(),
            partition: set.partition,
            pause: set
                .note(PAUSE)
                .and_then(|it| it.parse().ok())
                .unwrap_or_default(),
            order: set.note(ORDER).and_then(|it| read_order(revision, it)),
            switchover_overdue: false,
        }
    }
}

fn order_text(revision: &str, Order { pod, forced }: Order) -> String {
    format!(
        "{revision} {pod} {}",
        if forced { "forced" } else { "resumed" }
    )
}

/// Reads an order, if it was given for this revision.
fn read_order(revision: &str, text: &str) -> Option<Order> {
    let (pod, how) = text
        .strip_prefix(revision)?
        .strip_prefix(' ')?
        .split_once(' ')?;
    Some(Order {
        pod: pod.parse().ok()?,
        forced: how == "forced",
    })
}

/// Steers the rolling update once, and returns why it is held, if it is.
pub async fn reconcile(ctx: &Context) -> Option<Note> {
    let pods = Pods::of(ctx)?;
    let steered = async {
        let mut session = Session::open(&pods.access).await?;
        let amend = |rollout: &mut Rollout| rollout.pause = ctx.pause;
        pods.steer(&mut session, amend).await
    };
    let note = match Box::pin(steered).await {
        Ok(Some((_, Verdict::Hold(_, hold)))) => match &hold {
            Hold::Paused(next) if *next == ctx.juju.me => Note::blocking(hold.to_string()),
            _ => Note::cause(hold.to_string()),
        },
        Ok(_) => return None,
        Err(error) if error.is_forbidden() => {
            if ctx.pause == Pause::None || !ctx.juju.leader {
                return None;
            }
            let application = pods.application;
            Note::problem(format!(
                "a refresh cannot pause without `juju trust {application} --scope=cluster`"
            ))
        }
        Err(error) => {
            warn!(
                error = format!("{:#}", anyhow::Error::new(error)),
                "Cannot steer the rolling update"
            );
            return None;
        }
    };
    Some(note.until_solved())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_order_counts_only_for_its_revision() {
        for forced in [false, true] {
            let order = Order { pod: 11, forced };
            let text = order_text("valkey-5f", order);
            assert_eq!(read_order("valkey-5f", &text), Some(order));
            assert_eq!(read_order("valkey-5", &text), None);
        }
    }
}
