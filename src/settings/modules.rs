//! Checks a change of the modules before a server is restarted for it.

use crate::{
    data::throwaway::with_server,
    unit::{
        connections::server_client,
        context::{Context, shown},
    },
};
use planner::further_settings::needed_module;
use valkey::{
    configuration::{module_path, modules_in},
    import::PrivateClient,
};
use workload::{Backend as _, Scratch, Workload};

/// Makes the options invalid if the server could not start with their modules. It then keeps those that it has.
pub(crate) async fn check(ctx: &mut Context) {
    let Some(workload) = ctx.workload.clone() else {
        return;
    };
    let file = workload
        .read(&workload.layout().server_config())
        .await
        .ok()
        .flatten();
    let started = file.map(|it| modules_in(&String::from_utf8_lossy(&it)));
    let Some(problem) = Box::pin(problem(
        ctx,
        &workload,
        started.as_deref().unwrap_or_default(),
    ))
    .await
    else {
        return;
    };
    ctx.option_problem
        .get_or_insert(format!("cannot use option `server-settings`: {problem}"));
    // A new unit could not copy the data without the modules, so its start has to fail.
    if let Some(started) = started {
        ctx.options.further.modules = started;
    }
}

async fn problem(ctx: &Context, workload: &Workload, started: &[String]) -> Option<String> {
    let further = &ctx.options.further;
    if further.modules == started {
        return None;
    }
    let keys = async {
        anyhow::Ok(
            server_client(&ctx.juju.address, ctx.require_credentials()?)
                .await?
                .key_count()
                .await?,
        )
    };
    let has_keys = !matches!(keys.await, Ok(0));
    let [before, after] = [started, &further.modules]
        .map(|all| all.iter().map(|it| module_path(it)).collect::<Vec<_>>());
    if let Some(path) = needed_module(&before, &after, &further.unloaded, has_keys) {
        return Some(format!(
            "keys may need the module {path}; delete those, then add the line `unloadmodule {path}`"
        ));
    }
    // Without a program, the installation has not ended yet.
    if further.modules.is_empty() || workload.server().await.is_err() {
        return None;
    }
    let loaded = async {
        let scratch = Scratch::for_modules(workload)?;
        let ask = async |server: PrivateClient| Ok(server.info().await.map(drop)?);
        with_server(&scratch, &further.module_lines(), u64::MAX, ask).await
    };
    let why = format!("{:#}", loaded.await.err()?);
    let cause = why
        .split(" | ")
        .find_map(|line| Some(&line[line.find("Module ")?..]));
    Some(format!(
        "this unit cannot load the modules: {}",
        shown(cause.unwrap_or(&why))
    ))
}
