//! Recognises the sources of a charm that has to be built first.

use std::path::Path;

use super::{CharmError, invalid, yaml};

/// Files that describe how a project is built.
const PROJECT_FILES: [&str; 4] = ["charmcraft.yaml", "Cargo.toml", "go.mod", "pyproject.toml"];

/// Ways in which a script names the charm's directory.
const CHARM_DIRECTORY: [&str; 4] = [
    "./",
    "$JUJU_CHARM_DIR/",
    "${JUJU_CHARM_DIR}/",
    "${JUJU_CHARM_DIR:-.}/",
];

/// Checks that `dir` is not a project that lacks the program for its hooks.
///
/// # Errors
///
/// If it is one.
pub fn check_built(dir: &Path) -> Result<(), CharmError> {
    let has = |name: &str| dir.join(name).exists();
    if !PROJECT_FILES.into_iter().any(has) {
        return Ok(());
    }
    let missing = match yaml::read_text(dir, "dispatch") {
        Ok(Some(script)) => script
            .lines()
            .filter_map(executed)
            .find(|program| !has(program)),
        Ok(None) => (!has("hooks")).then(|| "dispatch".to_owned()),
        // What is not text can be the program itself.
        Err(_) => None,
    };
    match missing {
        None => Ok(()),
        Some(program) => invalid(format!(
            "cannot use {} as a charm: it has sources, but no program {program}; build the charm and give the resulting directory or .charm archive",
            dir.display()
        )),
    }
}

/// Returns the file of the charm that a line of a shell script runs with `exec`.
fn executed(line: &str) -> Option<String> {
    let word = shlex::Shlex::new(line.trim().strip_prefix("exec ")?).next()?;
    let file = CHARM_DIRECTORY
        .iter()
        .find_map(|prefix| word.strip_prefix(prefix))?;
    (!file.contains('$')).then(|| file.to_owned())
}
