//! The concern of a live import: gives the backup service the login, and tells the progress.

use crate::{
    apply,
    data::{
        backup_files::{File as _, Settings, is_closed},
        import_files::{self, ImportState, SourceLogin},
    },
    unit::{
        connections::server_client,
        context::Context,
        note::{Note, Recheck},
    },
};
use workload::Workload;

/// Follows the record in the local server. The watcher wakes the charm when an import begins or ends.
pub(super) async fn reconcile(ctx: &Context) -> Vec<Note> {
    let Some(workload) = &ctx.workload else {
        return Vec::new();
    };
    let known = SourceLogin::read(workload).await;
    if known.is_none() && !is_closed(Some(workload)).await {
        return Vec::new();
    }
    match follow_record(ctx, workload, known).await {
        Ok(note) => Vec::from_iter(note),
        Err(error) => {
            vec![Note::problem(format!("cannot look after an import: {error:#}")).until_solved()]
        }
    }
}

async fn follow_record(
    ctx: &Context,
    workload: &Workload,
    known: Option<SourceLogin>,
) -> anyhow::Result<Option<Note>> {
    let Some(credentials) = &ctx.credentials else {
        return Ok(None);
    };
    let read = async {
        anyhow::Ok(
            server_client(&ctx.juju.address, credentials)
                .await?
                .current_move()
                .await?,
        )
    };
    let record = match read.await {
        Ok(Some(record)) => record,
        Ok(None) if known.is_some() => {
            if Settings::read(workload).await.is_none() {
                apply::stop_backup(ctx).await?;
            }
            ImportState::remove(workload).await?;
            return SourceLogin::remove(workload).await.map(|()| None);
        }
        Ok(None) => return Ok(None),
        // The status says what is wrong with the server.
        Err(_) => return Ok(Some(Note::unshown("an import", Recheck::Later))),
    };
    let login = SourceLogin {
        secret: import_files::read_secret(ctx, record.secret.as_deref())
            .await?
            .0,
        uri: record.secret.clone(),
    };
    if known.as_ref() != Some(&login) {
        login.write(workload).await?;
    }
    let state = ImportState::current(workload).await;
    let text = import_files::describe(&record, state.as_ref());
    Ok(Some(if record.stopped().is_some() {
        Note::blocking(text)
    } else if state.is_some_and(|it| it.trouble.is_some()) {
        // Juju sends no event when somebody corrects the secret.
        Note::work(text).until_solved()
    } else {
        Note::work(text)
    }))
}
