//! Collects entries of the interface, and compares them with a committed list.

use std::{collections::BTreeSet, env, fs, path::PathBuf};

use serde_json::Value;
use testkit::{model::Ended, programs::repository};

/// The entries that a test has found, one for each line of a list.
#[derive(Default)]
pub struct Found(BTreeSet<String>);

impl Found {
    pub fn add(&mut self, entry: impl Into<String>) {
        self.0.insert(entry.into());
    }

    /// Adds the keys of an object, without what is below them.
    pub fn keys(&mut self, name: &str, object: &Value) {
        for key in object.as_object().into_iter().flat_map(|it| it.keys()) {
            self.add(format!("{name} .{key}"));
        }
    }

    /// Adds the paths of all fields of a document, as `jq` writes them.
    pub fn fields(&mut self, name: &str, document: &Value) {
        self.fields_below(&format!("{name} "), document);
    }

    fn fields_below(&mut self, path: &str, value: &Value) {
        for (key, inner) in value.as_object().into_iter().flatten() {
            let path = format!("{path}.{key}");
            self.fields_below(&path, inner);
            self.add(path);
        }
        for inner in value.as_array().into_iter().flatten() {
            self.fields_below(&format!("{path}[]"), inner);
        }
    }

    /// Adds the result keys of an action that ran with `format=json`, and returns its document.
    pub fn results(&mut self, action: &str, ended: &Ended) -> Value {
        let keys = ended
            .results
            .as_object()
            .into_iter()
            .flat_map(|it| it.keys());
        // These are Juju's own.
        for key in keys.filter(|key| !["return-code", "stdout", "stderr"].contains(&key.as_str())) {
            self.add(format!("result {action} {key}"));
        }
        let document = ended.results["result"].as_str();
        let document =
            document.unwrap_or_else(|| panic!("{action} has no `result`: {}", ended.all()));
        serde_json::from_str(document).unwrap()
    }

    /// Panics unless the list `name` has exactly these entries.
    pub fn expect(self, name: &str) {
        let mut listed = read(name);
        if env::var_os("INTERFACE_ADD").is_some() && !self.0.is_subset(&listed) {
            listed.extend(self.0.iter().cloned());
            let lines: Vec<&str> = listed.iter().map(String::as_str).collect();
            fs::write(path(name), lines.join("\n") + "\n").unwrap();
        }
        let differences = differences(&listed, &self.0);
        assert!(
            differences.is_empty(),
            "the interface differs from {}:\n{}\n\
             Bring back what is gone or changed, if necessary as an alias. \
             To add what is new to the list, run this test with INTERFACE_ADD=1.",
            path(name).display(),
            differences.join("\n")
        );
    }
}

fn path(name: &str) -> PathBuf {
    repository().join(format!("tests/interface/lists/{name}.txt"))
}

/// Returns the entries of a list.
pub fn read(name: &str) -> BTreeSet<String> {
    let text = fs::read_to_string(path(name))
        .unwrap_or_else(|error| panic!("cannot read list {name}: {error}"));
    text.lines().map(str::to_owned).collect()
}

/// Returns one line for each entry that only one side has.
pub fn differences(listed: &BTreeSet<String>, found: &BTreeSet<String>) -> Vec<String> {
    let gone = listed
        .difference(found)
        .map(|entry| format!("gone or changed: {entry}"));
    let new = found
        .difference(listed)
        .map(|entry| format!("new: {entry}"));
    gone.chain(new).collect()
}
