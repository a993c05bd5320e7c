//! The paths in a model's state directory, and loading and saving the model.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::Write as _;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};

use super::model::{Map, Model, Storage, tag};

/// The state directory of one model.
#[derive(Debug, Clone)]
pub struct Paths {
    /// The directory itself, absolute.
    pub root: PathBuf,
}

impl Paths {
    /// Returns the paths in a state directory.
    #[must_use]
    pub fn new(root: &Path) -> Self {
        Self {
            root: root.to_path_buf(),
        }
    }

    /// Socket of the engine.
    #[must_use]
    pub fn socket(&self) -> PathBuf {
        self.root.join("engine.socket")
    }

    /// Lock file. The process that holds the lock is the engine.
    #[must_use]
    pub fn lock(&self) -> PathBuf {
        self.root.join("engine.lock")
    }

    /// The model.
    #[must_use]
    pub fn model(&self) -> PathBuf {
        self.root.join("model.json")
    }

    /// What charms and agents log.
    #[must_use]
    pub fn debug_log(&self) -> PathBuf {
        self.root.join("debug.log")
    }

    /// The past statuses of units.
    #[must_use]
    pub fn status_log(&self) -> PathBuf {
        self.root.join("status.log")
    }

    /// Unpacked files of a revision of an application's charm.
    #[must_use]
    pub fn charm(&self, application: &str, revision: u32) -> PathBuf {
        self.root
            .join("charms")
            .join(format!("{application}-{revision}"))
    }

    /// Files of an application's resources.
    #[must_use]
    pub fn resources(&self, application: &str) -> PathBuf {
        self.root.join("resources").join(application)
    }

    /// Directory of a unit's agent.
    #[must_use]
    pub fn agent(&self, unit: &str) -> PathBuf {
        self.root.join("agents").join(tag(unit))
    }

    /// Charm directory of a unit.
    #[must_use]
    pub fn unit_charm(&self, unit: &str) -> PathBuf {
        self.agent(unit).join("charm")
    }

    /// Tools directory of a unit.
    #[must_use]
    pub fn tools(&self, unit: &str) -> PathBuf {
        self.root.join("tools").join(tag(unit))
    }

    /// Keeps the engine's program in the model, so that hook tools work when the original is deleted or rebuilt.
    /// Returns its path there.
    ///
    /// # Errors
    ///
    /// If it can neither be linked nor copied.
    pub fn store_program(&self, program: &Path) -> Result<PathBuf> {
        let tools = self.root.join("tools");
        let (kept, fresh) = (tools.join("juju-local"), tools.join("juju-local.new"));
        let _ = fs::remove_file(&fresh);
        // A hard link takes no space, and linkers replace a file instead of writing to it.
        let placed = fs::create_dir_all(&tools)
            .and_then(|()| {
                fs::hard_link(program, &fresh).or_else(|_| fs::copy(program, &fresh).map(drop))
            })
            .and_then(|()| fs::rename(&fresh, &kept));
        // It remains after a failure, and if both names were the same file already.
        let _ = fs::remove_file(&fresh);
        placed.with_context(|| format!("cannot keep the hook tools in {}", tools.display()))?;
        Ok(kept)
    }

    /// Directory of a storage instance.
    #[must_use]
    pub fn storage(&self, id: &str) -> PathBuf {
        self.root.join("storage").join(id.replace('/', "-"))
    }

    /// Content of a secret's revision.
    #[must_use]
    pub fn secret(&self, id: &str, revision: u64) -> PathBuf {
        self.root
            .join("secrets")
            .join(id)
            .join(revision.to_string())
    }

    /// Names of everything that the engine creates in the state directory. `destroy` removes these and nothing else.
    #[must_use]
    pub fn made() -> &'static [&'static str] {
        &[
            "agents",
            "charms",
            "pods",
            "resources",
            "secrets",
            "storage",
            "tools",
            "debug.log",
            "debug.log.1",
            "status.log",
            "status.log.1",
            "model.json",
            "model.json.new",
            "engine.socket",
            "engine.log",
            "engine.lock",
        ]
    }

    /// Saves the model atomically, by writing a new file and renaming it.
    ///
    /// The file is not synced: it has to survive a crash of the engine, not of the machine.
    ///
    /// # Errors
    ///
    /// If it cannot be written.
    pub fn save(&self, model: &Model) -> Result<()> {
        let fresh = self.root.join("model.json.new");
        let text = serde_json::to_vec(model).context("cannot serialise the model")?;
        write_private(&fresh, &text)?;
        fs::rename(&fresh, self.model()).context("cannot put the saved model in place")
    }

    /// Loads the model, if there is one.
    ///
    /// # Errors
    ///
    /// If it cannot be read or is not of this form.
    pub fn load(&self) -> Result<Option<Model>> {
        let path = self.model();
        match fs::read(&path) {
            Ok(text) => serde_json::from_slice(&text)
                .with_context(|| format!("cannot understand {}", path.display()))
                .map(Some),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
        }
    }

    /// Stores the content of a secret's revision, readable by the owner only.
    ///
    /// # Errors
    ///
    /// If it cannot be written.
    pub fn store_secret(&self, id: &str, revision: u64, content: &Map) -> Result<()> {
        let path = self.secret(id, revision);
        if let Some(parent) = path.parent() {
            make_private(parent)?;
        }
        let text = serde_json::to_vec(content).context("cannot serialise a secret")?;
        write_private(&path, &text)
    }

    /// Reads the content of a secret's revision.
    ///
    /// # Errors
    ///
    /// If it cannot be read.
    pub fn read_secret(&self, id: &str, revision: u64) -> Result<Map> {
        let text = fs::read(self.secret(id, revision))
            .with_context(|| format!("cannot read secret {id:?} revision {revision}"))?;
        serde_json::from_slice(&text).context("cannot understand a stored secret")
    }
}

/// Writes a file that only the owner can read.
///
/// # Errors
///
/// If it cannot be written.
pub fn write_private(path: &Path, bytes: &[u8]) -> Result<()> {
    let mut file: File = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)
        .with_context(|| format!("cannot write {}", path.display()))?;
    file.write_all(bytes)
        .with_context(|| format!("cannot write {}", path.display()))
}

/// Creates a directory that only the owner can enter, with its parents.
///
/// # Errors
///
/// If it cannot be made.
pub fn make_private(path: &Path) -> Result<()> {
    fs::create_dir_all(path).with_context(|| format!("cannot make {}", path.display()))?;
    fs::set_permissions(path, Permissions::from_mode(0o700))
        .with_context(|| format!("cannot restrict {}", path.display()))
}

/// Returns the path at which a charm finds a storage instance.
///
/// Without pods this is the instance's directory on this machine, so that units do not share a path.
#[must_use]
pub fn storage_location(model: &Model, paths: &Paths, storage: &Storage) -> PathBuf {
    if !model.settings.has_pods() {
        return paths.storage(&storage.id);
    }
    let application = model.applications.get(&storage.application);
    let spec = application.and_then(|app| app.charm.metadata.storage.get(&storage.name));
    match spec.and_then(|spec| spec.location.as_ref().map(|at| (at, spec.multiple))) {
        Some((location, false)) => PathBuf::from(location),
        Some((location, true)) => Path::new(location).join(&storage.id),
        None => Path::new("/var/lib/juju/storage").join(&storage.id),
    }
}
