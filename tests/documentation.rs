//! Checks the documentation against the charm: it describes every option and action correctly, and every link works.

#![allow(clippy::expect_used, clippy::panic, reason = "tests panic on failure")]

use std::{fs, path::Path};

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
    ("src/backups/mod.rs", "pub fn note", "\n}"),
    ("src/status.rs", "pub fn of_unit", "#[cfg(test)]"),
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

#[test]
fn every_link_works() {
    let places = ["docs", "README.md", "CONTRIBUTING.md", "CHANGELOG.md"];
    let pages = testkit::files::below(places.map(|name| root().join(name)).into(), "md");
    let mut broken = Vec::new();
    for page in &pages {
        let text = read(page);
        for link in text
            .split("](")
            .skip(1)
            .filter_map(|rest| rest.split(')').next())
        {
            let target = link.split('#').next().unwrap_or_default();
            let is_remote = target.is_empty() || target.contains("://");
            if !is_remote && !page.parent().expect("a folder").join(target).exists() {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(pages.len() > 10, "hardly any page was found");
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}
