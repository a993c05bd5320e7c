//! Keeps the disruption budget of the pods. [`planner::disruption`] decides.

use jiff::Timestamp;

use crate::unit::context::Context;
use kubernetes::{ApiError, Budgets, Session, StatefulSet};
use planner::disruption::{self, Budget};
use workload::machine;

/// Creates or corrects the budget. Deletes it if somebody else has one for the same pods.
pub(crate) async fn update(session: &mut Session, set: &StatefulSet) -> Result<(), ApiError> {
    let Budgets { own, foreign } = session.budgets(set).await?;
    let found = own.as_ref().and_then(|own| {
        let since = own
            .blocked_since()
            .and_then(|it| it.parse::<Timestamp>().ok());
        let blocked_for = since.and_then(|it| machine::now().duration_since(it).try_into().ok());
        Some(Budget {
            min_available: own.min_available()?,
            healthy: own.healthy(),
            blocked_for: blocked_for.unwrap_or_default(),
        })
    });
    let wanted = foreign
        .is_none()
        .then(|| disruption::min_available(set.units, found));
    match session.keep_budget(set, own.as_ref(), wanted).await {
        // Another unit was faster.
        Err(error) if error.is_conflict() => Ok(()),
        other => other,
    }
}

/// Returns what action `verify` says if the charm's budget does not protect the pods.
pub async fn advice(ctx: &Context) -> Option<String> {
    let (access, application) = (ctx.api_server()?, &ctx.juju.application);
    let read = async {
        let mut session = Session::open(&access).await?;
        match session.stateful_set(application).await? {
            Some(set) => session.budgets(&set).await.map(Some),
            None => Ok(None),
        }
    };
    Some(match Box::pin(read).await {
        Ok(None | Some(Budgets { own: Some(_), .. })) => return None,
        Ok(Some(Budgets {
            foreign: Some(name),
            ..
        })) => {
            format!("the disruption budget {name} applies instead of the charm's own")
        }
        Ok(Some(_)) => {
            "there is no disruption budget yet: a drain can evict all pods at once".to_owned()
        }
        Err(error) if error.is_forbidden() => format!(
            "a drain can evict all pods at once, and a refresh waits for Valkey only with the charm's image: run `juju trust {application} --scope=cluster`"
        ),
        Err(error) => error.to_string(),
    })
}
