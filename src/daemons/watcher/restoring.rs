//! Shuts the clients of the local server out while a restore in place or an import changes its data, and lifts `maxmemory` so that
//! nothing is evicted. For a live import, it also sets `import-mode`, so that nothing expires.
//!
//! These changes are only in the server's memory. The [`Closure`] is written before them and removed after them.

use tracing::{debug, info};

use crate::{
    daemons::wake::Waker,
    data::backup_files::{Closure, File as _},
};
use valkey::{
    ServerClient,
    configuration::user_in,
    import::{
        access::{FLAG_USER, is_restoring, was_shut_out, with_access, with_rights_of},
        has_import_mode,
    },
};
use workload::{Backend as _, Workload};

use super::local_server::{Answer, News};

const IMPORT_MODE: &str = "import-mode";

/// Follows the local server for as long as this future is polled.
pub(super) async fn guard(workload: &Workload, mut news: News, waker: &Waker) {
    // The closure may have been lost together with the charm's container.
    let mut may_be_closed = true;
    loop {
        let Some(answer) = news.next_answer().await else {
            continue;
        };
        let closure = Closure::read(workload).await;
        // A server that is loading does not tell. Until it does, it has what it had before its restart.
        let is_wanted = match answer.client.restore_stage().await {
            Ok(stage) => stage.is_some(),
            Err(_) if closure.is_some() => true,
            Err(_) => continue,
        };
        let was_closed = closure.is_some();
        let result = if is_wanted {
            close(workload, &answer, closure).await
        } else if was_closed || may_be_closed {
            open(workload, &answer.client, closure.unwrap_or_default()).await
        } else {
            continue;
        };
        may_be_closed = is_wanted || result.is_err();
        match result {
            Ok(()) if is_wanted == was_closed => {}
            Ok(()) if is_wanted => waker.wake("clients are shut out"),
            Ok(()) => waker.wake("clients have access again"),
            Err(error) => debug!(
                error = format!("{error:#}"),
                "Cannot follow a restore in place"
            ),
        }
    }
}

/// Shuts out whoever has access. After a restart of the server, that is everybody again.
async fn close(workload: &Workload, answer: &Answer, known: Option<Closure>) -> anyhow::Result<()> {
    let Answer { client, info, .. } = answer;
    let users = client.acl_list().await?;
    let mut open = with_access(&users);
    // The server replays its append-only file with the rights of `default`, who cannot log in meanwhile.
    open.retain(|line| info.loading.is_none() || user_in(line) != "default");
    let mut closure = known.clone().unwrap_or_default();
    for line in open.iter().filter(|line| !was_shut_out(line)) {
        let name = user_in(line).to_owned();
        closure.users.insert(name, (*line).to_owned());
    }
    if info.max_memory_bytes > 0 {
        closure.max_memory_bytes = info.max_memory_bytes;
    }
    if !closure.import_mode
        && has_import_mode(info.version)
        && let Ok(Some(record)) = client.current_move().await
    {
        closure.import_mode = record.import_mode.is_some();
    }
    if known.as_ref() != Some(&closure) {
        closure.write(workload).await?;
    }
    if closure.import_mode {
        set_import_mode(client, "yes").await?;
    }
    if !open.is_empty() || !is_restoring(&users) {
        let names: Vec<&str> = open.into_iter().map(user_in).collect();
        client.shut_out(&names).await?;
        info!(users = names.len(), "Shut clients out for a restore");
    }
    if info.max_memory_bytes > 0 {
        client.config_set(&[("maxmemory", "0")]).await?;
    }
    Ok(())
}

/// Gives back what [`close`] took. What the closure lacks comes from the ACL file and from the next hook.
async fn open(workload: &Workload, client: &ServerClient, closure: Closure) -> anyhow::Result<()> {
    let users = client.acl_list().await?;
    if closure.import_mode || is_restoring(&users) {
        set_import_mode(client, "no").await?;
    }
    if is_restoring(&users) {
        if closure.max_memory_bytes > 0 {
            let limit = closure.max_memory_bytes.to_string();
            client.config_set(&[("maxmemory", &limit)]).await?;
        }
        let file = workload.read(&workload.layout().server_users()).await?;
        let file = String::from_utf8_lossy(&file.unwrap_or_default()).into_owned();
        for now in users.lines().filter(|line| was_shut_out(line)) {
            let noted = closure.users.get(user_in(now)).map(String::as_str);
            let before = noted.or_else(|| file.lines().find(|it| user_in(it) == user_in(now)));
            let line = with_rights_of(now, before.unwrap_or_default());
            client.set_users(&line).await?;
        }
        client.delete_user(FLAG_USER).await?;
        info!("Clients have access again");
    }
    Closure::remove(workload).await
}

/// Sets `import-mode` if the server has it.
async fn set_import_mode(client: &ServerClient, wanted: &str) -> anyhow::Result<()> {
    let settings = client.config_get(&[IMPORT_MODE]).await?;
    if settings.get(IMPORT_MODE).is_some_and(|it| it != wanted) {
        client.config_set(&[(IMPORT_MODE, wanted)]).await?;
    }
    Ok(())
}
