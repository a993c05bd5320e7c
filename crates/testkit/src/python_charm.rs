//! Charms in Python, with their libraries from the package index.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use crate::{
    programs::{repository, shared},
    slots::Slot,
};

/// A charm with its libraries, ready to deploy.
#[derive(Debug, Clone)]
pub struct PythonCharm {
    /// Directory of the charm.
    pub place: PathBuf,
    /// Absolute path of the interpreter that the libraries are for. Hooks have a path of their own.
    pub interpreter: String,
}

/// Copies the charm in `source` and installs `libraries` next to it. The libraries are kept for the next run.
///
/// # Panics
///
/// Without `python3` from 3.10 on with pip or venv, or if the libraries cannot be installed.
#[must_use]
pub fn prepare(source: &Path, libraries: &[&str]) -> PythonCharm {
    let _alone = Slot::named("python-charms");
    let interpreter = run(
        "python3",
        &[
            "-c",
            "import sys; assert sys.version_info >= (3, 10), sys.version; print(sys.executable)",
        ],
    )
    .expect("this test needs python3 from 3.10 on");
    let name = source.file_name().expect("a charm has a name");
    let place = shared().join("python-charms").join(name);
    let mark = place.join("venv/.complete");
    let constraints = repository().join("tests/charms/constraints.txt");
    let pinned = fs::read_to_string(&constraints).expect("the repository has this file");
    let constraints = constraints.display().to_string();
    let wanted = format!("{} for {interpreter}\n{pinned}", libraries.join(" "));
    if fs::read_to_string(&mark).is_ok_and(|found| found == wanted) {
        copy(source, &place);
        return PythonCharm { place, interpreter };
    }
    let _ = fs::remove_dir_all(&place);
    copy(source, &place);
    let venv = place.join("venv").display().to_string();
    let install = |python: &str| {
        let mut arguments = vec![
            "-m",
            "pip",
            "install",
            "--quiet",
            "--disable-pip-version-check",
        ];
        arguments.extend(["--target", &venv, "--constraint", &constraints]);
        arguments.extend(libraries);
        run(python, &arguments)
    };
    if let Err(first) = install(&interpreter) {
        // Some distributions allow pip only in an environment.
        let tools = place.join("tools").display().to_string();
        run(&interpreter, &["-m", "venv", &tools])
            .and_then(|_| install(&format!("{tools}/bin/python")))
            .unwrap_or_else(|second| panic!("cannot install {libraries:?}: {first}\n{second}"));
        fs::remove_dir_all(tools).expect("the environment can be removed");
    }
    fs::write(mark, wanted).expect("the charm is writable");
    PythonCharm { place, interpreter }
}

fn run(program: &str, arguments: &[&str]) -> Result<String, String> {
    let output = Command::new(program)
        .args(arguments)
        // Compiled modules then stay valid in copies of the charm, whose files have other times.
        .env("SOURCE_DATE_EPOCH", "1700000000")
        .output()
        .map_err(|error| error.to_string())?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into_owned())
    }
}

/// Copies the files of a charm. A hook that runs meanwhile sees the old or the new file.
fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("the shared directory is writable");
    for entry in fs::read_dir(from)
        .expect("a charm is a directory")
        .flatten()
    {
        let (source, target) = (entry.path(), to.join(entry.file_name()));
        if source.is_dir() {
            copy(&source, &target);
            continue;
        }
        // Another test may be deploying the charm, and would stumble over the temporary file.
        if fs::read(&source).ok() == fs::read(&target).ok() {
            continue;
        }
        let fresh = target.with_extension("new");
        fs::copy(&source, &fresh).expect("a file can be copied");
        fs::rename(&fresh, &target).expect("a file can be renamed");
    }
}
