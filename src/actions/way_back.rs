//! The command that returns to what runs now, for `pre-refresh-check`.

use crate::{pods::place, unit::context::Context};
use planner::Observation;
use workload::pebble::CONTAINER;

/// The file in which Juju records the URL of the charm, such as `ch:amd64/valkey-12`.
const URL_FILE: &str = ".juju-charm";

/// Returns the command.
pub(super) async fn command(ctx: &Context, seen: &Observation) -> String {
    let url = workload::read(&ctx.env.charm_dir.join(URL_FILE)).await;
    let url = String::from_utf8(url.ok().flatten().unwrap_or_default()).unwrap_or_default();
    let version = seen.version_of(&seen.me).unwrap_or("of today");
    let valkey = if ctx.is_pod() {
        let image = place::own_pod(ctx)
            .await
            .and_then(|mut pod| pod.images.remove(CONTAINER));
        let image = image.unwrap_or_else(|| format!("<the image with Valkey {version}>"));
        format!("--resource valkey-image={image}")
    } else {
        format!("# and provide valkey-server {version} again, as the resource or the package")
    };
    format!(
        "juju refresh {} {} {valkey}",
        ctx.juju.application,
        source(&url)
    )
}

/// Returns the argument that names the charm with this URL.
fn source(url: &str) -> String {
    let revision = url
        .trim()
        .strip_prefix("ch:")
        .and_then(|it| it.rsplit('-').next()?.parse::<u32>().ok());
    revision.map_or_else(
        || {
            format!(
                "--path <the archive of version {} that runs now>",
                env!("CARGO_PKG_VERSION")
            )
        },
        |revision| format!("--revision {revision}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_charm_from_the_store_has_a_revision_to_return_to() {
        assert_eq!(source("ch:amd64/noble/valkey-12\n"), "--revision 12");
        for url in ["local:valkey-3", "ch:valkey", ""] {
            assert!(source(url).starts_with("--path "), "{url}");
        }
    }
}
