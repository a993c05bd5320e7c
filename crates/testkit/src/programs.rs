//! Paths of the programs under test and of shared directories.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
    sync::OnceLock,
};

/// Returns the root directory of the repository.
#[must_use]
pub fn repository() -> &'static Path {
    static FOLDER: OnceLock<PathBuf> = OnceLock::new();
    FOLDER.get_or_init(|| {
        let member = Path::new(env!("CARGO_MANIFEST_DIR"));
        member
            .ancestors()
            .nth(2)
            .expect("this crate is two folders below the repository")
            .to_owned()
    })
}

/// Returns the directory with cargo's build results for the profile of this test, such as `target/debug`.
fn built() -> PathBuf {
    let test = env::current_exe().expect("the system knows what runs");
    let mut folder = test.parent().expect("a program is in a folder");
    if folder.ends_with("deps") {
        folder = folder.parent().expect("cargo builds below `target`");
    }
    folder.to_owned()
}

/// Returns cargo's target directory.
#[must_use]
pub fn target() -> PathBuf {
    let built = built();
    built
        .parent()
        .expect("cargo builds below `target`")
        .to_owned()
}

/// Returns a directory that all tests share.
#[must_use]
pub fn shared() -> PathBuf {
    target().join("tmp")
}

/// Builds the programs of the repository once and returns the path of program `name`.
///
/// This is necessary because cargo builds only the programs of a test's own package for it. `scripts/test` builds them
/// itself, and says so with `PROGRAMS_ARE_BUILT`.
fn program(name: &str) -> PathBuf {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    let folder = BUILT.get_or_init(|| {
        let folder = built();
        if env::var_os("PROGRAMS_ARE_BUILT").is_some() {
            return folder;
        }
        let profile = match folder.file_name().and_then(|name| name.to_str()) {
            Some("debug") | None => "dev",
            Some(other) => other,
        };
        let cargo = env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
        let mut command = Command::new(cargo);
        // What cargo tells a test about its package would make it build dependencies again that look at these variables.
        for (name, _) in env::vars_os() {
            let name = name.to_string_lossy();
            if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
                command.env_remove(&*name);
            }
        }
        let status = command
            .current_dir(repository())
            .args(["build", "--locked", "--quiet", "--profile", profile])
            .args(["--package", "valkey-operator", "--package", "juju-local"])
            .args(["--bins", "--target-dir"])
            .arg(target())
            .status()
            .expect("cargo runs");
        assert!(status.success(), "cannot build the programs under test");
        folder
    });
    folder.join(name)
}

/// Returns the path of the charm's program without its symbols. They are much of its size, and tests copy it
/// for each unit.
#[must_use]
pub fn charm() -> PathBuf {
    static STRIPPED: OnceLock<PathBuf> = OnceLock::new();
    let strip = || {
        let folder = built().join("stripped");
        fs::create_dir_all(&folder).expect("cannot create a directory below `target`");
        // Other test programs may use the result, or do the same.
        let (own, path) = (
            folder.join(std::process::id().to_string()),
            folder.join("valkey-operator"),
        );
        let mut command = Command::new("strip");
        command
            .args(["--strip-all", "-o"])
            .arg(&own)
            .arg(program("valkey-operator"));
        assert!(
            command
                .status()
                .expect("strip comes with the linker")
                .success()
        );
        fs::rename(own, &path).expect("cannot replace the stripped program");
        path
    };
    STRIPPED.get_or_init(strip).clone()
}

/// Returns the path of `juju-local`.
#[must_use]
pub fn juju_local() -> PathBuf {
    program("juju-local")
}

/// Returns the path of a program that one of our scripts downloads or builds. The environment variable `variable`
/// overrides it.
fn fetched(variable: &str, below_target: &str, script: &str) -> PathBuf {
    let path = env::var_os(variable).map_or_else(|| target().join(below_target), PathBuf::from);
    assert!(
        path.exists(),
        "cannot test without {}: run scripts/{script}",
        path.display()
    );
    path
}

/// Returns the path of the newest valkey-server.
///
/// # Panics
///
/// If it was not downloaded. A test that needs it must not pass without it.
#[must_use]
pub fn newest_valkey() -> PathBuf {
    fetched(
        "VALKEY_NEWEST_SERVER",
        "valkey-newest/valkey-server",
        "valkey-newest",
    )
}

/// Returns the path of Pebble.
///
/// # Panics
///
/// If it was not built. A test that needs it must not pass without it.
#[must_use]
pub fn pebble() -> PathBuf {
    fetched("PEBBLE_PROGRAM", "pebble/pebble", "pebble")
}
