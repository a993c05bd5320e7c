//! Paths of the programs under test and of shared directories.

use std::{
    env,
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

/// Returns the path of a program of the repository: in the directory `TEST_PROGRAMS`, or beside this test.
fn program(name: &str) -> PathBuf {
    let folder = env::var_os("TEST_PROGRAMS").map_or_else(built, PathBuf::from);
    let path = folder.join(name);
    // Cargo builds only the programs of a test's own package for it.
    assert!(
        path.exists(),
        "cannot test without {}: run this test through scripts/test, which builds it",
        path.display()
    );
    path
}

/// Builds the release programs for a benchmark, because `cargo bench` does not build `juju-local`.
pub fn build_for_benchmark() {
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // What cargo tells a benchmark about its package would make it build dependencies again that look at these variables.
    for (name, _) in env::vars_os() {
        let name = name.to_string_lossy();
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(&*name);
        }
    }
    let build = [
        "build",
        "--locked",
        "--quiet",
        "--release",
        "--workspace",
        "--bins",
    ];
    let status = cargo.current_dir(repository()).args(build).status();
    assert!(
        status.expect("cargo runs").success(),
        "cannot build the programs"
    );
}

/// Returns the path of the charm's program.
#[must_use]
pub fn charm() -> PathBuf {
    program("valkey-operator")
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
    present(path, script)
}

fn present(path: PathBuf, script: &str) -> PathBuf {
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

/// Returns the path of a Redis: `6.2.6`, `8.8.0` or `distribution`.
///
/// # Panics
///
/// If it was not installed. A test that needs it must not pass without it.
#[must_use]
pub fn redis(version: &str) -> PathBuf {
    let home = || Path::new(&std::env::var_os("HOME").unwrap_or_default()).join(".cache");
    let cache = std::env::var_os("XDG_CACHE_HOME").map_or_else(home, PathBuf::from);
    present(
        cache.join(format!("valkey-operator/redis/{version}/bin/redis-server")),
        "redis",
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

/// Returns the path of the Pebble of the oldest Juju that the charm supports.
///
/// # Panics
///
/// If it was not built. A test that needs it must not pass without it.
#[must_use]
pub fn oldest_pebble() -> PathBuf {
    present(target().join("pebble-oldest/pebble"), "pebble --oldest")
}

/// Returns the archive for machines of a released commit.
///
/// # Panics
///
/// If it was not built. A test that needs it must not pass without it.
#[must_use]
pub fn released(commit: &str) -> PathBuf {
    let path = target().join(format!("released/{commit}.charm"));
    present(path, &format!("released {commit}"))
}
