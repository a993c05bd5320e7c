//! The next time at which certificates need a hook. Juju sends no event for it, and `update-status` can be an hour away.

use crate::unit::context::Context;
use workload::{Backend as _, machine};

use super::{certificate::Certificate, issuer, peer_tls, term::Term};

/// Returns the next deadline of any certificate of this unit, in seconds since 1970. It is always in the future.
pub async fn deadline(ctx: &Context) -> Option<u64> {
    let workload = ctx.workload.as_ref().filter(|_| ctx.juju.mine.tls)?;
    let own = &ctx.juju.app_wanted.tls.as_ref()?.authority;
    let served = peer_tls::text(workload, &workload.layout().server_certificate()).await;
    let mut all = Vec::new();
    if served.ends_with(own) {
        all.extend(Certificate::read(&served).map(|it| it.due_at()));
    } else if let Some(term) = Term::read(&served) {
        all.extend([term.renews_at(), term.retires_at()]);
    }
    // The certificates that the units show as clients change with the authority. Former authorities need no
    // hook: nobody accepts them after their end.
    all.extend(Certificate::read(own).map(|it| it.authority_due_at()));
    all.extend(issuer::deadlines(workload).await);
    // What has come during this hook may have come after its decisions.
    let now = machine::now().as_second();
    let begun = now - i64::try_from(ctx.juju.leader_asked.elapsed().as_secs()).ok()? - 1;
    let next = all.into_iter().filter(|at| *at > begun).min()?;
    u64::try_from(next.max(now + 1)).ok()
}
