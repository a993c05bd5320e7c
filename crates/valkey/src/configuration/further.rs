//! Further settings of the servers, which people give as lines of `valkey.conf`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{
    BUFFER_LIMIT, Lines,
    allowed::{Allowed, refusal},
};
use crate::Version;
use crate::limits::{FURTHER_SETTINGS_BYTES_MAX, MODULES_BYTES_MAX};

const SAVE: &str = "save";
const LOAD: &str = "loadmodule";

/// No server knows this line. With it, people confirm that no key needs a module any more.
const UNLOAD: &str = "unloadmodule";

/// The validated settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FurtherSettings {
    values: BTreeMap<String, String>,
    /// Modules to load: each one's path and arguments.
    pub modules: Vec<String>,
    /// Paths of modules that may go although there is data.
    pub unloaded: Vec<String>,
}

/// Returns the path in an item of [`FurtherSettings::modules`].
#[must_use]
pub fn module_path(module: &str) -> &str {
    module.split(' ').next().unwrap_or_default()
}

/// Returns the modules in the text of a configuration file.
#[must_use]
pub fn modules_in(file: &str) -> Vec<String> {
    let lines = file
        .lines()
        .filter_map(|line| line.strip_prefix(LOAD)?.strip_prefix(' '));
    lines.map(|module| module.replace('"', "")).collect()
}

impl FurtherSettings {
    /// Parses lines such as `timeout 300`. A semicolon also ends a line, and `=` or `:` may follow the name.
    ///
    /// # Errors
    ///
    /// The name of the first setting that cannot be used, and why. Its value may be a password, and is left out.
    pub fn read(text: &str) -> Result<Self, (String, String)> {
        if text.len() > FURTHER_SETTINGS_BYTES_MAX {
            return Err((
                "…".to_owned(),
                format!("it is longer than {FURTHER_SETTINGS_BYTES_MAX} bytes"),
            ));
        }
        let mut all = Self::default();
        let lines = text
            .lines()
            .map(|line| line.split('#').next().unwrap_or_default());
        for line in lines
            .flat_map(|line| line.split(';'))
            .map(input::bare)
            .filter(|it| !it.is_empty())
        {
            let is_gap = |letter: char| letter.is_whitespace() || "=:".contains(letter);
            let (name, value) = line.split_once(is_gap).unwrap_or((line, ""));
            let (name, value) = (input::keyword(name), value.trim_start_matches(is_gap));
            let added = if value.is_empty() && Allowed::named(&name).is_some() {
                Err("it has no value".to_owned())
            } else {
                all.add(&name, value)
            };
            added.map_err(|why| (name, why))?;
        }
        Ok(all)
    }

    /// Adds a setting.
    pub(super) fn add(&mut self, name: &str, value: &str) -> Result<(), String> {
        let words: Vec<&str> = input::words(input::bare(value)).map(input::bare).collect();
        let (name, value) = match (name, &words[..]) {
            (LOAD | UNLOAD, _) => return self.add_module(name, &words),
            (BUFFER_LIMIT, [class, limits @ ..]) => (
                format!("{name} {}", input::keyword(class)),
                limits.join(" "),
            ),
            _ => (name.to_owned(), words.join(" ")),
        };
        let setting = Allowed::named(&name).ok_or_else(|| refusal(&name))?;
        let mut value = setting.value(&value)?;
        match self.values.get(setting.name) {
            // As in a configuration file, save points add up.
            Some(before) if setting.name == SAVE && *before != value => {
                value = input::words(before)
                    .chain(input::words(&value))
                    .collect::<Vec<_>>()
                    .join(" ");
            }
            Some(before) if *before != value => {
                return Err("it is given twice, with different values".to_owned());
            }
            _ => {}
        }
        self.values.insert(setting.name.to_owned(), value);
        Ok(())
    }

    fn add_module(&mut self, name: &str, words: &[&str]) -> Result<(), String> {
        let module = words.join(" ");
        let is_plain = |it: char| it == ' ' || it.is_ascii_graphic() && !"\"'\\".contains(it);
        if !module.starts_with('/') || !module.chars().all(is_plain) {
            return Err(
                "expected an absolute path, and arguments without quotes or backslashes".to_owned(),
            );
        }
        let paths = self.modules.iter().chain(&self.unloaded);
        if paths
            .clone()
            .any(|it| module_path(it) == module_path(&module))
        {
            return Err("the module is given twice".to_owned());
        }
        if paths.map(String::len).sum::<usize>() + module.len() > MODULES_BYTES_MAX {
            return Err(format!(
                "all modules together may have {MODULES_BYTES_MAX} characters"
            ));
        }
        if name == LOAD {
            self.modules.push(module);
        } else {
            self.unloaded.push(module_path(&module).to_owned());
        }
        Ok(())
    }

    /// Returns the settings with their values. Another version of the charm may have stored more.
    fn all(&self) -> impl Iterator<Item = (&'static Allowed, &str)> {
        let known = self.values.iter().filter(|(name, _)| *name != SAVE);
        known.filter_map(|(name, value)| Some((Allowed::named(name)?, value.as_str())))
    }

    /// Returns the save points, which replace those that follow from option `persistence`.
    pub(super) fn save_points(&self) -> Option<&str> {
        self.values.get(SAVE).map(String::as_str)
    }

    /// Returns the other settings that a running server takes.
    #[must_use]
    pub fn live(&self) -> BTreeMap<String, String> {
        let live = self.all().filter(|(setting, _)| !setting.needs_restart());
        live.map(|(setting, value)| (setting.name.to_owned(), value.to_owned()))
            .collect()
    }

    /// Returns the settings that a server reads only when it starts.
    pub(super) fn start_only(&self) -> Vec<(&'static str, String)> {
        let fixed = self.all().filter(|(setting, _)| setting.needs_restart());
        let fixed = fixed.map(|(setting, value)| (setting.name, value.to_owned()));
        fixed
            .chain(self.modules.iter().map(|it| (LOAD, it.clone())))
            .collect()
    }

    /// Returns the lines of a configuration file that load the modules.
    #[must_use]
    pub fn module_lines(&self) -> String {
        self.modules
            .iter()
            .flat_map(|it| [LOAD, " ", it, "\n"])
            .collect()
    }

    /// Adds the live settings with which every server of this version starts.
    pub(super) fn render(&self, lines: &mut Lines, version: Version) {
        for (setting, value) in self.all() {
            if setting.since <= version && !setting.needs_restart() && !setting.depends_on_build() {
                lines.add(setting.name, if value.is_empty() { "\"\"" } else { value });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_read_as_people_write_them() {
        let clean = "timeout 300\nhash-max-listpack-entries 64\nactivedefrag yes\nsave 900 1 60 5\n\
                     client-output-buffer-limit pubsub 67108864 0 0\nloadmodule /a.so x 1";
        let typed = "# ours\r\nTimeout: 5m # idle; really\r\nhash-max-ziplist-entries = \"64\"; activedefrag true\n\n\
                     save 900 1\nsave 60 5\nclient-output-buffer-limit PubSub 64mb 0 0;loadmodule \"/a.so\"  x 1;";
        let settings = FurtherSettings::read(clean).unwrap();
        assert_eq!(FurtherSettings::read(typed).unwrap(), settings);
        assert_eq!(modules_in(&settings.module_lines()), ["/a.so x 1"]);
        let mut lines = Lines::default();
        settings.render(&mut lines, Version::new(8, 0, 0));
        assert_eq!(
            lines.0,
            "client-output-buffer-limit pubsub 67108864 0 0\nhash-max-listpack-entries 64\ntimeout 300\n"
        );
    }

    #[test]
    fn a_refusal_names_the_cause_and_never_the_value() {
        for (line, expected) in [
            ("requirepass s3cret", "use option users"),
            ("maxmemory-policy s3cret", "use option maxmemory-policy"),
            ("min-replicas-to-write 0", "write-fence"),
            (
                "client-output-buffer-limit replica 0 0 0",
                "replication and failover",
            ),
            ("include /etc/s3cret", "take over"),
            (
                "notify-keyspace-event Ex",
                "did you mean `notify-keyspace-events`",
            ),
            ("notify-keyspace-events x", "K or E"),
            ("timeout 1", "at least 20"),
            ("timeout", "no value"),
            ("hz 10 daemonize yes", "a whole number"),
            ("hz 10; hz 20", "twice"),
            ("save 900", "pairs"),
            ("loadmodule a.so", "absolute path"),
            ("loadmodule /a.so \"x\\n", "without quotes"),
            (&"hz 10;".repeat(FURTHER_SETTINGS_BYTES_MAX), "longer than"),
        ] {
            let (name, why) = FurtherSettings::read(line).unwrap_err();
            assert!(why.contains(expected), "{name}: {why}");
            assert!(!(name + &why).contains("s3cret"));
        }
    }
}
