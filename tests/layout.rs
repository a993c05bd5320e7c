//! Imports in `src/` run downwards, so its modules form no cycle.

#![allow(clippy::unwrap_used, clippy::panic, reason = "tests panic on failure")]

use std::{fs, path::Path};

/// The modules of `src/`. Each may use only those after it.
const ORDER: [&str; 19] = [
    "package",
    "dispatch",
    "removal",
    "reconcile",
    "install",
    "actions",
    "begin",
    "relations",
    "daemons",
    "apply",
    "observe",
    "settings",
    "status",
    "users",
    "pods",
    "tls",
    "data",
    "unit",
    "former_paths",
];

/// Returns the modules of the crate that a text names after `crate::`, also in a list.
fn used(text: &str) -> Vec<String> {
    let code = text
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"));
    let code = code.collect::<Vec<_>>().join(" ");
    let word = |text: &str| {
        let letters = text.trim_start().chars();
        letters
            .take_while(|it| it.is_alphanumeric() || *it == '_')
            .collect::<String>()
    };
    let mut found = Vec::new();
    for rest in code.split("crate::").skip(1) {
        found.push(word(rest));
        let mut depth = 0;
        for (at, letter) in rest.char_indices() {
            depth += i32::from(letter == '{') - i32::from(letter == '}');
            if depth == 0 {
                break;
            }
            if depth == 1 && matches!(letter, '{' | ',') {
                found.push(word(&rest[at + 1..]));
            }
        }
    }
    found.retain(|name| !name.is_empty());
    found
}

fn check(path: &Path, module: &str, wrong: &mut Vec<String>) {
    if path.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            check(&entry.unwrap().path(), module, wrong);
        }
        return;
    }
    let own = ORDER.iter().position(|it| *it == module);
    let allowed = &ORDER[own.unwrap_or_else(|| panic!("add {module} to the order"))..];
    for name in used(&fs::read_to_string(path).unwrap()) {
        if !allowed.contains(&name.as_str()) {
            wrong.push(format!("{} uses {name}", path.display()));
        }
    }
}

#[test]
fn imports_run_downwards() {
    let mut wrong = Vec::new();
    for entry in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("src")).unwrap() {
        let path = entry.unwrap().path();
        let module = path.file_stem().unwrap().to_str().unwrap();
        // The former paths lead everywhere, and are only re-exported.
        if !["main", "lib", "former_paths"].contains(&module) {
            check(&path, module, &mut wrong);
        }
    }
    assert_eq!(wrong, [""; 0]);
}

#[test]
fn imports_are_found_in_lists_and_in_paths() {
    let text = "use crate::{a::{b, c}, d};\n// crate::e\nfn f() { crate::g::h(i, j) }";
    assert_eq!(used(text), ["a", "d", "g"]);
}
