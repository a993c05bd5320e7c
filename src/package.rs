//! Writes the charm for machines around this program, so that the program alone is enough to deploy it.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path};

use anyhow::{Context as _, ensure};

const DISPATCH: &str = include_str!("../dispatch");
const PROGRAM: &str = "bin/valkey-operator";

/// Writes the charm to `directory`, which has to be new, empty, or a charm that this program has written.
///
/// # Errors
///
/// When the directory has other content, or a file cannot be written.
#[allow(
    clippy::disallowed_methods,
    reason = "a directory of whoever runs this, outside of any unit"
)]
pub fn write_charm(directory: &Path) -> anyhow::Result<()> {
    let is_empty = fs::read_dir(directory).map_or(true, |mut all| all.next().is_none());
    ensure!(
        is_empty
            || [PROGRAM, "dispatch"]
                .iter()
                .all(|it| directory.join(it).is_file()),
        "cannot write the charm to {}: it has other files; choose a new directory",
        directory.display()
    );
    let architecture = if cfg!(target_arch = "aarch64") {
        "[arm64]"
    } else {
        "[amd64]"
    };
    let manifest = include_str!("../manifest.yaml").replace("[amd64]", architecture);
    let program = fs::read("/proc/self/exe").context("cannot read the own program")?;
    let files: [(&str, &[u8]); 12] = [
        (PROGRAM, &program),
        ("dispatch", DISPATCH.as_bytes()),
        ("hooks/install", DISPATCH.as_bytes()),
        ("hooks/start", DISPATCH.as_bytes()),
        ("hooks/upgrade-charm", DISPATCH.as_bytes()),
        ("metadata.yaml", include_bytes!("../metadata.yaml")),
        ("config.yaml", include_bytes!("../config.yaml")),
        ("actions.yaml", include_bytes!("../actions.yaml")),
        ("manifest.yaml", manifest.as_bytes()),
        ("icon.svg", include_bytes!("../icon.svg")),
        ("LICENSE", include_bytes!("../LICENSE")),
        (
            "version",
            concat!(env!("CARGO_PKG_VERSION"), "\n").as_bytes(),
        ),
    ];
    for (name, content) in files {
        let path = directory.join(name);
        let mode = if name.contains('/') || name == "dispatch" {
            0o755
        } else {
            0o644
        };
        let write = || {
            let parent = path.parent().unwrap_or(directory);
            fs::create_dir_all(parent)?;
            fs::set_permissions(parent, fs::Permissions::from_mode(0o755))?;
            // A program that runs cannot be overwritten, only replaced.
            let new = path.with_extension("new");
            fs::write(&new, content)?;
            fs::set_permissions(&new, fs::Permissions::from_mode(mode))?;
            fs::rename(&new, &path)
        };
        write().with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(())
}
