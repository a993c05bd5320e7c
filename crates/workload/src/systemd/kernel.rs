//! Kernel settings for the server: set in a sysctl file of the unit, and reverted when the unit is removed.
//!
//! Transparent huge pages are not among them. The server disables them for its
//! own process, which leaves the rest of the machine unchanged.

#![allow(
    clippy::disallowed_methods,
    reason = "the system's own files, where only root writes"
)]

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use tracing::{info, warn};

use super::Names;
use crate::limits::ACCEPT_QUEUE_MIN;
use crate::{WorkloadError, files};

/// Prefix of a line with the previous value of a setting.
const BEFORE: &str = "# before: ";

/// A kernel setting and its required value.
struct Setting {
    name: &'static str,
    /// Returns whether a value is sufficient.
    is_sufficient: fn(u64) -> bool,
    /// The value to set if the current one is not sufficient.
    value: u64,
    /// The consequence of an insufficient value.
    why: &'static str,
}

const SETTINGS: [Setting; 2] = [
    Setting {
        name: "vm.overcommit_memory",
        is_sufficient: |value| value == 1,
        value: 1,
        why: "snapshots can fail when memory is short",
    },
    Setting {
        name: "net.core.somaxconn",
        is_sufficient: |value| value >= ACCEPT_QUEUE_MIN,
        value: ACCEPT_QUEUE_MIN,
        why: "connections can be refused when many come at once",
    },
];

/// Directory in which the kernel exposes its settings.
const KERNEL: &str = "/proc/sys";

fn setting_path(kernel: &Path, name: &str) -> PathBuf {
    kernel.join(name.replace('.', "/"))
}

fn current(kernel: &Path, name: &str) -> Option<u64> {
    fs::read_to_string(setting_path(kernel, name))
        .ok()?
        .trim()
        .parse()
        .ok()
}

/// Lists the settings with an insufficient value, each with its consequence.
#[must_use]
pub fn complaints() -> Vec<String> {
    SETTINGS
        .iter()
        .filter_map(|setting| {
            let value = current(Path::new(KERNEL), setting.name)?;
            (!(setting.is_sufficient)(value))
                .then(|| format!("{} is {value}: {}", setting.name, setting.why))
        })
        .collect()
}

/// Reads the previous values of settings from the text of a sysctl file.
fn previous_values(text: &str) -> Vec<(String, u64)> {
    text.lines()
        .filter_map(|line| {
            let (name, value) = line.strip_prefix(BEFORE)?.split_once(" = ")?;
            Some((name.to_owned(), value.trim().parse().ok()?))
        })
        .collect()
}

/// Lists the sysctl files of other units of this charm on the machine.
fn others(own: &Path) -> Vec<PathBuf> {
    let Some(directory) = own.parent() else {
        return Vec::new();
    };
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .map(|entry| entry.path())
        .filter(|path| path != own)
        .filter(|path| {
            path.file_name()
                .and_then(|name| name.to_str())
                .is_some_and(|name| name.starts_with("60-charmed-"))
        })
        .collect()
}

fn render(unit: &str, settings: &[(String, u64, u64)]) -> String {
    let mut text = format!("# Written by the charm of unit {unit}; removed with it.\n");
    for (name, before, value) in settings {
        let _ = write!(text, "{BEFORE}{name} = {before}\n{name} = {value}\n");
    }
    text
}

/// Changes insufficient settings, now and for the next boot. Logs those that it may not change.
pub fn apply(names: &Names) -> Result<(), WorkloadError> {
    apply_to(Path::new(KERNEL), &names.sysctl_file(), names.unit())
}

fn apply_to(kernel: &Path, path: &Path, unit: &str) -> Result<(), WorkloadError> {
    let of_others: Vec<(String, u64)> = others(path)
        .iter()
        .filter_map(|path| fs::read_to_string(path).ok())
        .flat_map(|text| previous_values(&text))
        .collect();
    let own = files::read(path)?.unwrap_or_default();
    let mut known = previous_values(&String::from_utf8_lossy(&own));
    known.extend(of_others);
    let before_of = |name: &str| {
        known
            .iter()
            .find(|(known, _)| known == name)
            .map(|(_, before)| *before)
    };
    let mut settings = Vec::new();
    for setting in &SETTINGS {
        let Some(value) = current(kernel, setting.name) else {
            continue;
        };
        if (setting.is_sufficient)(value) {
            if let Some(before) = before_of(setting.name) {
                settings.push((setting.name.to_owned(), before, setting.value));
            }
            continue;
        }
        match fs::write(
            setting_path(kernel, setting.name),
            setting.value.to_string(),
        ) {
            Ok(()) => {
                info!(
                    setting = setting.name,
                    before = value,
                    "Changed a kernel setting"
                );
                let before = before_of(setting.name).unwrap_or(value);
                settings.push((setting.name.to_owned(), before, setting.value));
            }
            // In a container. The status asks the administrator of the machine to change the setting.
            Err(error) => {
                tracing::debug!(
                    setting = setting.name,
                    value,
                    error = format!("{error:#}"),
                    "Cannot change a kernel setting"
                );
            }
        }
    }
    if settings.is_empty() {
        return Ok(());
    }
    let text = render(unit, &settings);
    if text.as_bytes() == own {
        return Ok(());
    }
    files::write_atomic(path, text.as_bytes(), 0o644)
}

/// Restores the previous values, unless another unit of this charm still needs the settings.
pub fn undo(names: &Names) -> Result<(), WorkloadError> {
    undo_in(Path::new(KERNEL), &names.sysctl_file())
}

fn undo_in(kernel: &Path, path: &Path) -> Result<(), WorkloadError> {
    let Some(bytes) = files::read(path)? else {
        return Ok(());
    };
    if others(path).is_empty() {
        for (name, before) in previous_values(&String::from_utf8_lossy(&bytes)) {
            // Only known settings: a manipulated file must not lead to writes elsewhere.
            if !SETTINGS.iter().any(|setting| setting.name == name) {
                continue;
            }
            if let Err(error) = fs::write(setting_path(kernel, &name), before.to_string()) {
                warn!(
                    setting = name,
                    error = format!("{error:#}"),
                    "Cannot restore a kernel setting"
                );
            }
        }
    }
    files::remove(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn previous_values_are_read_back_from_the_file() {
        let settings = [
            ("vm.overcommit_memory".to_owned(), 0, 1),
            ("net.core.somaxconn".to_owned(), 128, 511),
        ];
        let text = render("valkey/0", &settings);
        assert_eq!(
            text,
            "# Written by the charm of unit valkey/0; removed with it.\n\
             # before: vm.overcommit_memory = 0\nvm.overcommit_memory = 1\n\
             # before: net.core.somaxconn = 128\nnet.core.somaxconn = 511\n"
        );
        let expected: Vec<(String, u64)> = settings
            .iter()
            .map(|(name, before, _)| (name.clone(), *before))
            .collect();
        assert_eq!(previous_values(&text), expected);
        assert!(previous_values("# before: x = y\n# before\n").is_empty());
    }

    /// Returns the current values in a directory that replaces the kernel's.
    fn values(kernel: &Path) -> Vec<Option<u64>> {
        SETTINGS
            .iter()
            .map(|setting| current(kernel, setting.name))
            .collect()
    }

    #[test]
    fn the_last_removed_unit_restores_the_original_settings() {
        let place = tempfile::tempdir().unwrap();
        let kernel = place.path().join("kernel");
        for (name, value) in [("vm/overcommit_memory", "0"), ("net/core/somaxconn", "128")] {
            let path = kernel.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, value).unwrap();
        }
        let file = |unit: &str| place.path().join(format!("60-charmed-{unit}.conf"));
        let (one, other) = (file("valkey-0"), file("valkey-1"));
        apply_to(&kernel, &one, "valkey/0").unwrap();
        assert_eq!(values(&kernel), [Some(1), Some(511)]);
        // All settings are sufficient now, but this unit still depends on the change by the first.
        apply_to(&kernel, &other, "valkey/1").unwrap();
        undo_in(&kernel, &one).unwrap();
        assert_eq!(values(&kernel), [Some(1), Some(511)]);
        assert!(!one.exists() && other.exists());
        // A line that somebody else added has no effect.
        let text = fs::read_to_string(&other).unwrap() + "# before: kernel.panic = 1\n";
        fs::write(&other, text).unwrap();
        undo_in(&kernel, &other).unwrap();
        assert_eq!(values(&kernel), [Some(0), Some(128)]);
        assert!(!other.exists() && !kernel.join("kernel").exists());
    }
}
