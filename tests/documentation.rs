//! Checks the documentation against the charm: it describes every option and action correctly, every link works, and
//! every test command selects a test.

#![allow(clippy::expect_used, clippy::panic, reason = "tests panic on failure")]

use std::{
    fs,
    path::{Path, PathBuf},
};

use serde_yaml::Value;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn read(path: impl AsRef<Path>) -> String {
    let path = root().join(path);
    fs::read_to_string(&path)
        .unwrap_or_else(|error| panic!("cannot read {}: {error}", path.display()))
}

fn yaml(path: &str) -> Value {
    serde_yaml::from_str(&read(path)).unwrap_or_else(|error| panic!("{path} is no YAML: {error}"))
}

fn keys(map: &Value) -> Vec<String> {
    map.as_mapping()
        .expect("a map")
        .keys()
        .map(|key| key.as_str().expect("a name").to_owned())
        .collect()
}

/// Returns the row of a table that describes `name`.
fn row<'a>(table: &'a str, name: &str) -> Option<&'a str> {
    table
        .lines()
        .find(|line| line.starts_with(&format!("| `{name}` |")))
}

#[test]
fn every_option_is_described_with_its_type_and_default() {
    let page = read("docs/reference/options.md");
    let options = yaml("config.yaml")["options"].clone();
    for name in keys(&options) {
        let option = &options[name.as_str()];
        assert!(
            option["description"]
                .as_str()
                .is_some_and(|text| text.len() > 40),
            "{name} is not described"
        );
        let row = row(&page, &name).unwrap_or_else(|| panic!("options.md has no row for {name}"));
        let kind = option["type"].as_str().expect("a type");
        let default = match &option["default"] {
            Value::String(text) if text.is_empty() => "`\"\"`".to_owned(),
            Value::String(text) => format!("`{text}`"),
            Value::Number(number) => format!("`{number}`"),
            Value::Bool(flag) => format!("`{flag}`"),
            _ => "none".to_owned(),
        };
        let wanted = format!("| {kind}, {default} |");
        assert!(
            row.contains(&wanted),
            "options.md does not say {wanted} of {name}: {row}"
        );
    }
    let described = page.lines().filter(|line| line.starts_with("| `")).count();
    assert_eq!(
        described,
        keys(&options).len(),
        "options.md describes options that do not exist"
    );
}

#[test]
fn every_action_is_described_and_takes_a_format() {
    let page = read("docs/reference/actions.md");
    let actions = yaml("actions.yaml");
    for name in keys(&actions) {
        let action = &actions[name.as_str()];
        assert!(
            action["description"]
                .as_str()
                .is_some_and(|text| text.len() > 40),
            "{name} is not described"
        );
        assert_eq!(
            action["additionalProperties"].as_bool(),
            Some(false),
            "{name} takes any parameter"
        );
        let row = row(&page, &name).unwrap_or_else(|| panic!("actions.md has no row for {name}"));
        for parameter in keys(&action["params"]) {
            assert!(
                parameter == "format" || row.contains(&format!("`{parameter}`")),
                "actions.md does not name {parameter} of {name}"
            );
        }
        assert_eq!(
            action["params"]["format"]["default"].as_str(),
            Some("table"),
            "{name} has no format"
        );
    }
    let described = page.lines().filter(|line| line.starts_with("| `")).count();
    assert_eq!(
        described,
        keys(&actions).len(),
        "actions.md describes actions that do not exist"
    );
}

/// Where the texts of statuses are: a file, and the words before and after them. Each occurrence counts.
const STATUS_TEXTS: [(&str, &str, &str); 10] = [
    ("src/data/backup_files.rs", "pub fn note", "\n}"),
    ("src/status/mod.rs", "pub fn of_unit", "#[cfg(test)]"),
    ("src/install.rs", "Status::new(", ")"),
    ("crates/planner/src/reason.rs", "Display for Reason", "\n}"),
    ("crates/planner/src/invariants.rs", "fn grave", "fn permit"),
    ("crates/planner/src/facts/raw_addresses.rs", "format!(", ")"),
    ("crates/planner/src/refresh.rs", "fn obstacle_by", "\n}"),
    ("crates/planner/src/steps/restart.rs", "format!(", ")"),
    ("crates/planner/src/steps/drift.rs", "Degraded(", ")"),
    ("crates/planner/src/steps/depart.rs", "Degraded(", ")"),
];

#[test]
fn every_text_of_a_status_is_described() {
    let page = read("docs/reference/statuses.md").replace('`', "");
    let mut missing = Vec::new();
    for (path, before, after) in STATUS_TEXTS {
        let source = read(path).replace('`', "");
        assert!(source.contains(before), "{path} has no {before:?}");
        let parts = source.split(before).skip(1);
        let parts = parts.filter_map(|rest| rest.split(after).next());
        // Every second piece is a text, and every second piece of a text is the same in all messages.
        let texts = parts.flat_map(|part| part.split('"').skip(1).step_by(2));
        let fixed = texts.flat_map(|text| text.split(['{', '}']).step_by(2));
        let fixed = fixed.map(|text| text.trim_matches(|it: char| !it.is_alphabetic()));
        missing.extend(fixed.filter(|text| !page.contains(text)).map(str::to_owned));
    }
    assert!(
        missing.is_empty(),
        "statuses.md does not have: {missing:#?}"
    );
}

/// Returns the files with this extension in or below the given places of the repository.
fn files(places: &[&str], extension: &str) -> Vec<PathBuf> {
    let places = places.iter().map(|name| root().join(name));
    testkit::files::below(places.collect(), extension)
}

fn pages() -> Vec<PathBuf> {
    let places = [
        "docs",
        "README.md",
        "CHANGELOG.md",
        "CONTRIBUTING.md",
        "SECURITY.md",
        "tests/README.md",
    ];
    let pages = files(&places, "md");
    assert!(pages.len() > 10, "hardly any page was found");
    pages
}

/// Returns the lines of a page that are outside of code blocks.
fn prose(page: &str) -> Vec<&str> {
    let mut lines = Vec::new();
    let mut is_code = false;
    for line in page.lines() {
        if line.trim_start().starts_with("```") {
            is_code = !is_code;
        } else if !is_code {
            lines.push(line);
        }
    }
    lines
}

/// Returns the anchors that GitHub gives to the headings of a page.
fn anchors(page: &str) -> Vec<String> {
    let anchor = |heading: &str| {
        let words = heading.trim_start_matches('#').trim().to_lowercase();
        words.replace(' ', "-").replace(
            |it: char| !it.is_alphanumeric() && it != '-' && it != '_',
            "",
        )
    };
    let headings = prose(page).into_iter().filter(|line| line.starts_with('#'));
    headings.map(anchor).collect()
}

/// Returns whether a relative link on `page` leads to a file, and to a heading if it names one.
fn resolves(page: &Path, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() {
        page.to_owned()
    } else {
        page.parent().expect("a folder").join(file)
    };
    target.exists() && (anchor.is_empty() || anchors(&read(&target)).iter().any(|it| it == anchor))
}

#[test]
fn every_link_works() {
    let mut broken = Vec::new();
    for page in pages() {
        let text = prose(&read(&page)).join("\n");
        for rest in text.split("](").skip(1) {
            let link = rest.split(')').next().unwrap_or_default();
            if !link.contains("://") && !resolves(&page, link) {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn links_to_missing_files_and_headings_are_found() {
    let page = root().join("README.md");
    assert!(resolves(&page, "#limits"));
    assert!(resolves(&page, "tests/README.md#tiers"));
    assert!(!resolves(&page, "tests/README.md#limits"));
    assert!(!resolves(&page, "docs/missing.md"));
    let text = "## Don't use `a_b` …?\n```console\n# command\n```";
    assert_eq!(anchors(text), ["dont-use-a_b-"]);
}

/// An entry of `tests/tiers.toml`.
struct Entry {
    tier: String,
    /// The beginning of the names of its tests.
    prefix: String,
    /// Whether the tier only repeats these tests.
    again: bool,
}

fn tier_entries() -> Vec<Entry> {
    let table = read("tests/tiers.toml");
    let mut entries = Vec::new();
    let (mut tier, mut again) = ("", false);
    for line in table.lines().filter(|line| !line.starts_with('#')) {
        if let Some(name) = line.strip_prefix('[') {
            tier = name.trim_end_matches(']');
        } else if let Some((key, _)) = line.split_once(" = ") {
            again = key == "again";
        }
        for prefix in line.split('"').skip(1).step_by(2) {
            entries.push(Entry {
                tier: tier.to_owned(),
                prefix: prefix.to_owned(),
                again,
            });
        }
    }
    entries
}

/// Returns the program and the modules of a source file, as they begin the names in `scripts/test --list`.
fn module_of(file: &Path) -> Option<String> {
    let relative = file.strip_prefix(root()).ok()?.with_extension("");
    let parts: Vec<&str> = relative.to_str()?.split('/').collect();
    let (program, modules) = match parts.as_slice() {
        ["src", modules @ ..] => ("valkey-operator/unit".to_owned(), modules),
        ["tests", program, modules @ ..] => ((*program).to_owned(), modules),
        ["crates", name, "src", modules @ ..] => (format!("{name}/unit"), modules),
        ["crates", name, "tests", program, modules @ ..] => (format!("{name}/{program}"), modules),
        _ => return None,
    };
    let mut path = vec![program.as_str()];
    path.extend_from_slice(modules);
    path.retain(|part| !matches!(*part, "main" | "lib" | "mod"));
    Some(path.join("::"))
}

/// Returns the names of all tests. They come from the sources, because a test cannot build the other test programs.
fn test_names() -> Vec<String> {
    let mut names = Vec::new();
    for file in files(&["src", "tests", "crates"], "rs") {
        let Some(module) = module_of(&file) else {
            continue;
        };
        let mut inline = String::new();
        let mut is_test = false;
        for line in read(&file).lines() {
            let code = line.trim_start().trim_start_matches("async ");
            if let Some(name) = line
                .strip_prefix("mod ")
                .and_then(|it| it.strip_suffix(" {"))
            {
                inline = format!("::{name}");
            } else if line == "}" {
                inline.clear();
            } else if code == "#[test]" || code.starts_with("#[tokio::test") {
                is_test = true;
            } else if let Some(rest) = code.strip_prefix("fn ") {
                if is_test {
                    let function = rest.split('(').next().unwrap_or_default();
                    names.push(format!("{module}{inline}::{function}"));
                }
                is_test = false;
            }
        }
    }
    names
}

/// Returns whether `tier` runs a test: it has the longest entry that fits, or it repeats the test.
fn runs_in(tier: &str, test: &str, entries: &[Entry]) -> bool {
    let fitting = || entries.iter().filter(|it| test.starts_with(&it.prefix));
    let own = fitting()
        .filter(|it| !it.again)
        .max_by_key(|it| it.prefix.len());
    own.is_some_and(|it| it.tier == tier) || fitting().any(|it| it.again && it.tier == tier)
}

/// Returns whether each name in `scripts/test TIER… NAME…` selects a test.
fn script_selects(arguments: &[&str], tests: &[String], entries: &[Entry]) -> bool {
    let mut tiers = Vec::new();
    let mut names = Vec::new();
    for &argument in arguments {
        if entries.iter().any(|entry| entry.tier == argument) {
            tiers.push(argument);
        } else if !matches!(argument, "default" | "lint" | "NAME") {
            names.push(argument);
        }
    }
    names.into_iter().all(|name| {
        let mut matching = tests.iter().filter(|test| test.contains(name));
        matching
            .any(|test| tiers.is_empty() || tiers.iter().any(|tier| runs_in(tier, test, entries)))
    })
}

/// Returns whether the package, the program and each filter in the arguments of `cargo test` select a test.
fn cargo_selects(arguments: &[&str], tests: &[String]) -> bool {
    let (mut package, mut target) = (None, None);
    let mut filters = vec![""];
    let mut words = arguments.iter().copied();
    while let Some(word) = words.next() {
        match word {
            "-p" | "--package" => package = words.next(),
            "--test" => target = words.next(),
            "--lib" => target = Some("unit"),
            _ if word.starts_with('-') => {}
            _ => filters.push(word),
        }
    }
    filters.into_iter().all(|filter| {
        tests.iter().any(|test| {
            let (program, path) = test.split_once("::").expect("a program");
            let (owner, name) = program
                .split_once('/')
                .unwrap_or(("valkey-operator", program));
            package.is_none_or(|it| it == owner)
                && target.is_none_or(|it| it == name)
                && path.contains(filter)
        })
    })
}

/// Returns the commands of `scripts/test` and `cargo test` in a text that select no test.
fn empty_commands(text: &str, tests: &[String], entries: &[Entry]) -> Vec<String> {
    let mut empty = Vec::new();
    for program in ["scripts/test ", "cargo test "] {
        for rest in text.split(program).skip(1) {
            let rest = rest.split(['`', '#', '\n']).next().unwrap_or_default();
            let arguments: Vec<&str> = rest.split_whitespace().collect();
            let selects = if program == "cargo test " || rest.starts_with('-') {
                cargo_selects(&arguments, tests)
            } else {
                script_selects(&arguments, tests, entries)
            };
            if !selects {
                empty.push(format!("{program}{rest}"));
            }
        }
    }
    empty
}

/// `timing` needs an idle machine, which no workflow has.
#[test]
fn a_workflow_runs_every_tier_but_timing() {
    let (script, ci) = (read("scripts/test"), read(".ci/run"));
    let all = script
        .lines()
        .find_map(|line| line.strip_prefix("all_tiers=("));
    let jobs = &yaml(".github/workflows/test.yaml")["jobs"];
    let steps = jobs["ci"]["steps"].as_sequence().unwrap();
    assert!(steps.iter().any(|it| {
        it["run"]
            .as_str()
            .is_some_and(|run| run.ends_with(".ci/run"))
    }));
    let command = ci.lines().find(|line| line.starts_with("exec ")).unwrap();
    let command = command.replace("default", "unit smoke");
    let matrix = jobs["tiers"]["strategy"]["matrix"]["tier"]
        .as_sequence()
        .unwrap();
    let is_run = |tier: &&str| {
        command.split(' ').any(|it| it == *tier) || matrix.iter().any(|it| it == *tier)
    };
    let tiers = all.unwrap().trim_end_matches(')').split(' ');
    assert_eq!(
        tiers.filter(|tier| !is_run(tier)).collect::<Vec<_>>(),
        ["timing"]
    );
}

#[test]
fn every_test_command_selects_a_test() {
    let (tests, entries) = (test_names(), tier_entries());
    let mut empty = Vec::new();
    for page in pages() {
        for command in empty_commands(&read(&page), &tests, &entries) {
            empty.push(format!("{}: {command}", page.display()));
        }
    }
    assert!(empty.is_empty(), "{}", empty.join("\n"));
}

#[test]
fn commands_that_select_no_test_are_found() {
    let (tests, entries) = (test_names(), tier_entries());
    for (command, count) in [
        ("scripts/test unit every_link_works", 0),
        ("scripts/test smoke every_link_works", 1),
        ("scripts/test missing_module::", 1),
        (
            "scripts/test --test documentation every_link_works -- --nocapture",
            0,
        ),
        ("cargo test --test e2e every_link_works", 1),
        ("cargo test -p missing --lib", 1),
    ] {
        assert_eq!(
            empty_commands(command, &tests, &entries).len(),
            count,
            "{command}"
        );
    }
}

#[test]
fn every_allowed_setting_is_described() {
    let page = read("docs/reference/settings.md");
    for setting in valkey::configuration::ALLOWED {
        assert!(
            page.contains(&format!("`{}`", setting.name)),
            "{}",
            setting.name
        );
    }
}
