//! Creates the directory of the charm under test, as Juju would unpack it, with the binary that cargo has built.

use std::{
    fs, io,
    os::unix::fs::{PermissionsExt, symlink},
    path::{Path, PathBuf},
    process,
    sync::OnceLock,
};

/// Returns the directory of the machine charm. It is created once in each test process.
pub fn folder() -> &'static Path {
    static FOLDER: OnceLock<PathBuf> = OnceLock::new();
    FOLDER.get_or_init(|| lay_out("machine").expect("cannot lay out the charm"))
}

/// Returns the directory of the Kubernetes charm. It is created once in each test process.
pub fn in_pods() -> &'static Path {
    static FOLDER: OnceLock<PathBuf> = OnceLock::new();
    FOLDER.get_or_init(|| lay_out("kubernetes").expect("cannot lay out the charm"))
}

/// Returns a path for a charm of this test process. Another process removes it after this one has exited.
pub fn place(kind: &str) -> PathBuf {
    let parent = crate::programs::shared();
    fs::create_dir_all(&parent)
        .and_then(|()| remove_stale(&parent))
        .expect("cannot use a directory below `target`");
    parent.join(format!("charm-{}-{kind}", process::id()))
}

fn lay_out(kind: &str) -> io::Result<PathBuf> {
    let source = crate::programs::repository();
    let binary = crate::programs::charm();
    let folder = place(kind);
    fs::create_dir_all(folder.join("bin"))?;
    fs::create_dir_all(folder.join("hooks"))?;
    let metadata = process::Command::new(source.join("scripts/metadata"))
        .arg(kind)
        .output()?;
    if !metadata.status.success() {
        let message = String::from_utf8_lossy(&metadata.stderr).into_owned();
        return Err(io::Error::other(message));
    }
    fs::write(folder.join("metadata.yaml"), metadata.stdout)?;
    for name in [
        "config.yaml",
        "actions.yaml",
        "manifest.yaml",
        "LICENSE",
        "dispatch",
    ] {
        fs::copy(source.join(name), folder.join(name))?;
    }
    fs::set_permissions(folder.join("dispatch"), fs::Permissions::from_mode(0o755))?;
    // Copy the binary, so that a concurrent build does not change what is tested.
    fs::copy(binary, folder.join("bin/valkey-operator"))?;
    for hook in ["install", "start", "upgrade-charm"] {
        symlink("../dispatch", folder.join("hooks").join(hook))?;
    }
    Ok(folder)
}

/// Removes the directories of test processes that have exited.
fn remove_stale(parent: &Path) -> io::Result<()> {
    for entry in fs::read_dir(parent)? {
        let entry = entry?;
        let name = entry.file_name();
        let owner = name
            .to_str()
            .and_then(|name| name.strip_prefix("charm-"))
            .and_then(|name| name.split('-').next());
        if owner.is_some_and(|process| !Path::new("/proc").join(process).exists()) {
            // Another test process may remove the directory at the same time.
            let _ = fs::remove_dir_all(entry.path());
        }
    }
    Ok(())
}
