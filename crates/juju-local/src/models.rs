//! Finds the directories of models.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::limits::CLONE_NAME_MAX;

/// What can be known of a model without its engine.
#[derive(Deserialize)]
pub struct Saved {
    /// Second and third byte of its network.
    pub network: [u8; 2],
    /// The networks of its spaces.
    #[serde(default)]
    pub spaces: BTreeMap<String, [u8; 2]>,
    /// Its applications by name.
    pub applications: BTreeMap<String, Value>,
    /// Its units by name.
    pub units: BTreeMap<String, Value>,
}

/// Returns the models in the same parent directory as `state`, including that one, by directory.
#[must_use]
pub fn next_to(state: &Path) -> BTreeMap<PathBuf, Saved> {
    let entries = state.parent().and_then(|parent| parent.read_dir().ok());
    let read = |directory: PathBuf| {
        let file = Some(directory.join("model.json")).filter(|file| file.is_file())?;
        let saved = serde_json::from_slice(&std::fs::read(file).ok()?).ok()?;
        Some((directory, saved))
    };
    entries
        .into_iter()
        .flatten()
        .filter_map(|entry| read(entry.ok()?.path()))
        .collect()
}

/// Returns the absolute state directory: the given one, or the default below `$XDG_STATE_HOME` or `$HOME`. With a
/// `name`, it is the directory of that name next to it.
///
/// # Errors
///
/// If none is given and neither variable is set, or `name` is a path.
pub fn state_directory(given: Option<PathBuf>, name: Option<&str>) -> Result<PathBuf> {
    let from = |variable: &str, rest: &str| {
        let base = std::env::var_os(variable).filter(|value| !value.is_empty())?;
        let name = default_name(&std::env::current_exe().ok()?);
        Some(Path::new(&base).join(rest).join("juju-local").join(name))
    };
    let state = given
        .or_else(|| from("XDG_STATE_HOME", ""))
        .or_else(|| from("HOME", ".local/state"))
        .context(
            "cannot tell where the model lies: give --state DIR, or set JUJU_LOCAL_STATE or HOME",
        )?;
    let mut state = std::path::absolute(&state)
        .with_context(|| format!("cannot use state directory {}", state.display()))?;
    if let Some(name) = name {
        ensure!(
            Path::new(name).file_name().is_some_and(|last| last == name),
            "cannot use model {name:?}: that is not a name; give a directory with --state"
        );
        state.set_file_name(name);
    }
    Ok(state)
}

/// Names the default model after the clone that contains `program`. An installed program uses `default`.
fn default_name(program: &Path) -> String {
    let clone = program
        .ancestors()
        .find(|it| it.join("Cargo.lock").exists());
    // Cargo's target directory can be outside of the clone, and then stands for it.
    let target = program
        .ancestors()
        .nth(2)
        .filter(|_| program.with_file_name(".cargo-lock").exists());
    let Some(place) = clone.or(target) else {
        return "default".to_owned();
    };
    // The name has to fit a Kubernetes namespace and the URL of an offer.
    let name = place.file_name().unwrap_or_default().to_string_lossy();
    let mut name = name
        .to_ascii_lowercase()
        .replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");
    name.truncate(CLONE_NAME_MAX);
    let hash = Sha256::digest(place.as_os_str().as_encoded_bytes());
    let name = format!("{name}-{:02x}{:02x}{:02x}", hash[0], hash[1], hash[2]);
    name.trim_start_matches('-').to_owned()
}
