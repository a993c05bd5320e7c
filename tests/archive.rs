//! The charm's archives for machines and for Kubernetes: they meet Juju's requirements, packing is reproducible,
//! charmcraft builds the same files, and Juju deploys each archive only where it belongs.

#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests panic on failure"
)]

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::Read as _,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::{Command, Output},
    sync::OnceLock,
    time::Duration,
};

use serde_yaml::Value;

use testkit::model::{A_UNIT, APPLICATION, Model};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// All files of an archive.
const FILES: [&str; 13] = [
    "LICENSE",
    "README.md",
    "actions.yaml",
    "bin/valkey-operator",
    "config.yaml",
    "dispatch",
    "hooks/install",
    "hooks/start",
    "hooks/upgrade-charm",
    "icon.svg",
    "manifest.yaml",
    "metadata.yaml",
    "version",
];

/// The files that Juju executes.
const PROGRAMS: [&str; 5] = [
    "bin/valkey-operator",
    "dispatch",
    "hooks/install",
    "hooks/start",
    "hooks/upgrade-charm",
];

/// The two archives.
#[derive(Debug)]
struct Archives {
    kubernetes: PathBuf,
    machine: PathBuf,
}

/// Returns the archives with this test run's program; they are packed once.
fn packed() -> &'static Archives {
    static ARCHIVES: OnceLock<Archives> = OnceLock::new();
    ARCHIVES.get_or_init(|| pack(&testkit::charm::place("archives")))
}

/// Packs this test run's program; returns the archives.
fn pack(place: &Path) -> Archives {
    let output = Command::new("scripts/build-charm")
        .current_dir(ROOT)
        .arg("--program")
        .arg(testkit::programs::charm())
        .arg("--to")
        .arg(place)
        .output()
        .unwrap();
    printed(output)
}

/// Returns the archives whose paths `scripts/build-charm` printed.
fn printed(output: Output) -> Archives {
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let printed = String::from_utf8(output.stdout).unwrap();
    let [kubernetes, machine] = printed.lines().collect::<Vec<_>>()[..] else {
        panic!("two archives: {printed}")
    };
    Archives {
        kubernetes: kubernetes.into(),
        machine: machine.into(),
    }
}

/// A file of an archive: its mode and content.
#[derive(Debug, PartialEq, Eq)]
struct File {
    mode: u32,
    bytes: Vec<u8>,
}

/// Reads an archive as Juju does; returns its entries in order.
fn read(archive: &Path) -> Vec<(String, File)> {
    let mut zip = zip::ZipArchive::new(fs::File::open(archive).unwrap()).unwrap();
    let mut files = Vec::new();
    for index in 0..zip.len() {
        let mut entry = zip.by_index(index).unwrap();
        let name = entry.name().unwrap().into_owned();
        assert!(entry.is_file(), "{name} is neither a directory nor a link");
        let mode = entry.unix_mode().expect("a mode, or nothing could be run");
        assert_eq!(mode & 0o170_000, 0o100_000, "{name}");
        let mut bytes = Vec::new();
        entry.read_to_end(&mut bytes).unwrap();
        let mode = mode & 0o7777;
        files.push((name, File { mode, bytes }));
    }
    files
}

/// Reads a directory tree in the same form.
fn tree(root: &Path) -> BTreeMap<String, File> {
    let mut files = BTreeMap::new();
    let mut waiting = vec![root.to_owned()];
    while let Some(directory) = waiting.pop() {
        for entry in fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                waiting.push(path);
                continue;
            }
            let name = path.strip_prefix(root).unwrap().to_str().unwrap();
            let mode = fs::symlink_metadata(&path).unwrap().permissions().mode();
            let file = File {
                mode: mode & 0o7777,
                bytes: fs::read(&path).unwrap(),
            };
            files.insert(name.to_owned(), file);
        }
    }
    files
}

fn yaml(bytes: &[u8]) -> Value {
    serde_yaml::from_slice(bytes).unwrap()
}

fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

#[test]
fn the_archives_meet_the_requirements_of_juju() {
    let archives = packed();
    let machine = check_archive(&archives.machine, "machine");
    let kubernetes = check_archive(&archives.kubernetes, "kubernetes");

    let first_name = format!("valkey_ubuntu@24.04-{}.charm", architecture());
    let bytes = |path: PathBuf| fs::read(path).unwrap();
    assert!(
        bytes(archives.machine.with_file_name(first_name)) == bytes(archives.machine.clone()),
        "the name of the first release has the archive for machines"
    );

    // Juju accepts no containers on machines, and no file resource next to an image resource.
    assert!(machine.get("containers").is_none());
    assert_eq!(kinds_of_resources(&machine), ["file"]);
    assert!(!kubernetes["containers"].as_mapping().unwrap().is_empty());
    assert_eq!(kinds_of_resources(&kubernetes), ["oci-image"]);
    let assumed = kubernetes["assumes"].as_sequence().unwrap();
    assert!(assumed.contains(&Value::from("k8s-api")), "{assumed:?}");

    // Nothing else differs.
    let common = |metadata: &Value| {
        let mut metadata = metadata.as_mapping().unwrap().clone();
        for key in ["containers", "resources", "assumes"] {
            metadata.remove(key);
        }
        metadata
    };
    assert_eq!(common(&machine), common(&kubernetes));

    let resource = &machine["resources"]["valkey-server"];
    let filename = resource["filename"].as_str().unwrap();
    assert!(!filename.contains('/'), "{filename}");
}

fn kinds_of_resources(metadata: &Value) -> Vec<&str> {
    let resources = metadata["resources"].as_mapping().unwrap();
    resources
        .values()
        .map(|resource| resource["type"].as_str().unwrap())
        .collect()
}

/// Checks what both archives have in common; returns the metadata.
fn check_archive(archive: &Path, kind: &str) -> Value {
    assert_eq!(
        archive.file_name().unwrap().to_str().unwrap(),
        format!("valkey_{kind}-{}.charm", architecture())
    );
    let files = read(archive);
    let names: Vec<&str> = files.iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(names, FILES, "every file, in order, and nothing else");
    for (name, file) in &files {
        let expected = if PROGRAMS.contains(&name.as_str()) {
            0o755
        } else {
            0o644
        };
        assert_eq!(file.mode, expected, "{name}: {:o}", file.mode);
    }
    let files: BTreeMap<String, File> = files.into_iter().collect();
    assert_eq!(
        files["bin/valkey-operator"].bytes,
        fs::read(testkit::programs::charm()).unwrap()
    );
    for name in ["config.yaml", "actions.yaml", "LICENSE"] {
        let source = fs::read(Path::new(ROOT).join(name)).unwrap();
        assert_eq!(files[name].bytes, source, "{name}");
    }
    let version = String::from_utf8(files["version"].bytes.clone()).unwrap();
    assert_eq!(version.lines().count(), 1);
    assert!((1..=100).contains(&version.trim().len()), "{version}");

    let manifest = yaml(&files["manifest.yaml"].bytes);
    let bases = manifest["bases"].as_sequence().unwrap();
    assert!(!bases.is_empty());
    for base in bases {
        assert_eq!(base["name"].as_str(), Some("ubuntu"));
        assert!(base["channel"].as_str().is_some(), "{base:?}");
        let architectures = base["architectures"].as_sequence().unwrap();
        assert_eq!(architectures, &[Value::from(architecture())]);
    }
    let metadata = yaml(&files["metadata.yaml"].bytes);
    assert!(
        metadata.get("series").is_none(),
        "`series` belongs to the first charm format"
    );
    metadata
}

#[test]
fn packing_the_same_program_gives_the_same_bytes() {
    let mut archives = BTreeSet::new();
    for umask in ["022", "077"] {
        let place = tempfile::tempdir().unwrap();
        let output = Command::new("sh")
            .current_dir(ROOT)
            .args(["-c", "umask \"$1\" && TZ=Asia/Tokyo exec scripts/build-charm --program \"$2\" --to \"$3\"", "sh"])
            .arg(umask)
            .arg(testkit::programs::charm())
            .arg(place.path())
            .output()
            .unwrap();
        let made = printed(output);
        archives.insert([made.kubernetes, made.machine].map(|path| fs::read(path).unwrap()));
        // Zip stores times in steps of two seconds.
        std::thread::sleep(Duration::from_secs(3));
    }
    assert_eq!(archives.len(), 1, "the bytes differ between runs");
}

#[test]
fn a_program_that_a_base_cannot_run_is_not_packed() {
    let place = tempfile::tempdir().unwrap();
    let program = place.path().join("program");
    fs::write(&program, b"\x7fELF\0GLIBC_2.17\0GLIBC_2.99\0").unwrap();
    let output = Command::new("scripts/build-charm")
        .current_dir(ROOT)
        .arg("--program")
        .arg(&program)
        .arg("--to")
        .arg(place.path())
        .output()
        .unwrap();
    assert!(!output.status.success());
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(stderr.contains("it needs C library 2.99"), "{stderr}");
}

#[test]
fn charmcraft_builds_the_same_files() {
    let place = tempfile::tempdir().unwrap();
    let packed: BTreeMap<String, File> = read(&packed().machine).into_iter().collect();
    let charmcraft = yaml(&fs::read(Path::new(ROOT).join("charmcraft.yaml")).unwrap());

    // The platforms are those of the manifest, for both architectures.
    let platforms: BTreeSet<String> = charmcraft["platforms"]
        .as_mapping()
        .unwrap()
        .iter()
        .map(|(name, _)| name.as_str().unwrap().to_owned())
        .collect();
    let manifest = yaml(&packed["manifest.yaml"].bytes);
    let expected: BTreeSet<String> = manifest["bases"]
        .as_sequence()
        .unwrap()
        .iter()
        .flat_map(|base| {
            let channel = base["channel"].as_str().unwrap();
            let name = base["name"].as_str().unwrap();
            ["amd64", "arm64"].map(|on| format!("{name}@{channel}:{on}"))
        })
        .collect();
    assert_eq!(platforms, expected);

    // Runs the build script with a stand-in for the compiler, since the program exists already.
    let source = place.path().join("source");
    let tools = place.path().join("tools");
    let built = place.path().join("built");
    for directory in [&source.join("target/release"), &tools, &built] {
        fs::create_dir_all(directory).unwrap();
    }
    for name in ["dispatch", "LICENSE", "README.md", "icon.svg"] {
        fs::copy(Path::new(ROOT).join(name), source.join(name)).unwrap();
    }
    fs::copy(
        testkit::programs::charm(),
        source.join("target/release/valkey-operator"),
    )
    .unwrap();
    for tool in ["cargo", "rustup"] {
        fs::write(tools.join(tool), "#!/bin/sh\n").unwrap();
        fs::set_permissions(tools.join(tool), fs::Permissions::from_mode(0o755)).unwrap();
    }
    let script = charmcraft["parts"]["charm"]["override-build"]
        .as_str()
        .unwrap();
    let path = format!("{}:{}", tools.display(), std::env::var("PATH").unwrap());
    let status = Command::new("bash")
        .args(["-euc", script])
        .current_dir(&source)
        .env("PATH", path)
        .env("CRAFT_PART_INSTALL", &built)
        // Git must not find the repository around this directory.
        .env("GIT_CEILING_DIRECTORIES", place.path())
        .status()
        .unwrap();
    assert!(status.success());
    let mut built = tree(&built);
    // Its version describes another source tree.
    assert!(
        built
            .remove("version")
            .is_some_and(|file| file.mode == 0o644)
    );
    // Files that charmcraft adds itself.
    let added_by_charmcraft = |name: &str| {
        matches!(
            name,
            "metadata.yaml" | "config.yaml" | "actions.yaml" | "manifest.yaml" | "version"
        )
    };
    let packed: BTreeMap<String, File> = packed
        .into_iter()
        .filter(|(name, _)| !added_by_charmcraft(name))
        .collect();
    let names = |files: &BTreeMap<String, File>| files.keys().cloned().collect::<Vec<_>>();
    assert_eq!(names(&built), names(&packed));
    for (name, file) in &packed {
        assert!(built[name] == *file, "{name} differs");
    }
}

#[test]
fn juju_deploys_the_machine_archive_and_refuses_the_kubernetes_one() {
    let archives = packed();
    let model = Model::new();
    let arguments = |archive: &'static Path| ["deploy", archive.to_str().unwrap(), APPLICATION];
    let refused = model.try_juju(&arguments(&archives.kubernetes));
    assert!(!refused.status.success());
    assert!(
        refused.stderr.contains("is a Kubernetes charm"),
        "{}",
        refused.stderr
    );
    model.juju(&arguments(&archives.machine));
    let settled = model.settled(1, A_UNIT * 2);
    assert_eq!(settled.primary.name, format!("{APPLICATION}/0"));
}

/// Runs the commands of a section of `docs/how-to/install.md` in `place`, and returns what the last one prints.
fn follow_guide(section: &str, place: &Path, model: &Model) -> String {
    let page = fs::read_to_string(Path::new(ROOT).join("docs/how-to/install.md")).unwrap();
    let section = page
        .split("\n## ")
        .find(|it| it.starts_with(section))
        .unwrap();
    let path = format!(
        "{}:{}",
        place.join("bin").display(),
        std::env::var("PATH").unwrap()
    );
    let mut last = String::new();
    // The programs are there already.
    let commands = section.lines().filter_map(|line| line.strip_prefix("$ "));
    for command in commands.filter(|it| !it.starts_with("cargo ") && !it.starts_with("sudo ")) {
        let mut shell = Command::new("sh");
        shell
            .args(["-ec", &command.replace("amd64", architecture())])
            .current_dir(place);
        let output = shell
            .env("PATH", &path)
            .env("JUJU_LOCAL_STATE", model.state())
            .output()
            .unwrap();
        assert!(
            output.status.success(),
            "{command}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        last = String::from_utf8(output.stdout).unwrap();
    }
    last
}

#[test]
fn the_files_of_a_release_alone_lead_to_three_units() {
    let (place, model) = (testkit::charm::place("release"), Model::new());
    let mut release = Command::new("scripts/release");
    release
        .current_dir(ROOT)
        .arg("--programs")
        .arg(testkit::programs::charm().parent().unwrap());
    assert!(release.arg("--to").arg(&place).status().unwrap().success());
    assert_eq!(fs::read_dir(&place).unwrap().count(), 4);
    assert_eq!(
        follow_guide("From the files", &place, &model).trim(),
        "PONG"
    );
    model.settled(3, A_UNIT);
}

#[test]
fn the_two_programs_alone_lead_to_three_units() {
    let (place, model) = (testkit::charm::place("programs"), Model::new());
    fs::create_dir_all(place.join("bin")).unwrap();
    for program in [testkit::programs::charm(), testkit::programs::juju_local()] {
        std::os::unix::fs::symlink(
            &program,
            place.join("bin").join(program.file_name().unwrap()),
        )
        .unwrap();
    }
    assert_eq!(follow_guide("With cargo", &place, &model).trim(), "PONG");
    model.settled(3, A_UNIT);

    let packed: BTreeMap<String, File> = read(&packed().machine).into_iter().collect();
    let mut written = tree(&place.join("valkey-charm"));
    written.remove("version").unwrap();
    assert_eq!(
        written.len(),
        FILES.len() - 2,
        "all but the version and the README"
    );
    for (name, file) in written {
        assert!(
            packed[&name] == file,
            "{name} differs from that of the archive"
        );
    }
    let again = Command::new(testkit::programs::charm())
        .arg("write-charm")
        .arg(&place)
        .output()
        .unwrap();
    assert!(String::from_utf8_lossy(&again.stderr).contains("it has other files"));
}
