//! Checks the cluster's DNS. Servers and Sentinels do nothing else while they wait for it.

use tokio::{net::lookup_host, time::timeout};

use crate::unit::{context::Context, limits::DNS_SLOW, note::Note};

/// Returns what the status says about DNS.
pub async fn note(ctx: &Context) -> Option<Note> {
    Some(Note::cause(trouble(ctx).await?).until_solved())
}

/// Returns what is wrong with DNS, if this unit is a pod.
pub async fn trouble(ctx: &Context) -> Option<String> {
    // The name of all pods exists as long as this one does. Its own name would come from `/etc/hosts`.
    let (_, all_pods) = ctx.juju.address.split_once('.').filter(|_| ctx.is_pod())?;
    let what = match timeout(DNS_SLOW, lookup_host(format!("{all_pods}.:0"))).await {
        Ok(Ok(_)) => return None,
        Ok(Err(_)) => "does not know the pods".to_owned(),
        Err(_) => format!("does not answer within {} s", DNS_SLOW.as_secs()),
    };
    Some(format!("the cluster's DNS {what}, which stalls failovers"))
}
