//! The progress of a wait: one live line per unit on a terminal, and few lines elsewhere.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Write as _, stderr};
use std::time::Instant;

use super::live::{Live, Size};
use super::output;
use super::status::unit_message;
use super::table::natural;
use crate::limits::PROGRESS_PAUSE;
use crate::report::UnitReport;

/// Reports the state of units to standard error.
pub struct Progress {
    begin: Instant,
    live: Live,
    /// The state of every unit that was seen.
    states: BTreeMap<String, String>,
    /// When all units were last printed, without a terminal.
    printed: Instant,
    /// Units and their problems that were printed, so that retries don't repeat them.
    problems: BTreeSet<(String, String)>,
}

impl Progress {
    /// Creates the report of a wait that starts at `begin`.
    pub fn new(begin: Instant) -> Self {
        Self {
            begin,
            live: Live::default(),
            states: BTreeMap::new(),
            printed: begin,
            problems: BTreeSet::new(),
        }
    }

    /// Reports the units that exist now.
    pub fn show<'a>(&mut self, units: impl Iterator<Item = (&'a String, &'a UnitReport)>) {
        let terminal = Size::of(stderr());
        for state in self.states.values_mut() {
            "is gone".clone_into(state);
        }
        for (name, unit) in units {
            let (workload, agent) = (&unit.workload_status, &unit.juju_status.current);
            let state = format!("{}/{agent} {}", workload.current, unit_message(unit))
                .replace(char::is_control, " ");
            if terminal.is_none()
                && matches!(workload.current.as_str(), "blocked" | "error")
                && self
                    .problems
                    .insert((name.clone(), workload.message.clone()))
            {
                output::note(&self.line(name, &state));
            }
            self.states.insert(name.clone(), state);
        }
        if let Some(size) = terminal {
            let text = self.live.replace(&self.lines().join("\n"), size);
            let _ = stderr().write_all(text.as_bytes());
        } else if self.printed.elapsed() >= PROGRESS_PAUSE {
            self.summarise();
        }
    }

    /// Prints the last state of all units, unless a terminal shows it already.
    pub fn summarise(&mut self) {
        self.printed = Instant::now();
        if Size::of(stderr()).is_none() {
            for line in self.lines() {
                output::note(&line);
            }
        }
    }

    fn lines(&self) -> Vec<String> {
        let mut states: Vec<_> = self.states.iter().collect();
        states.sort_by(|left, right| natural(left.0, right.0));
        states
            .into_iter()
            .map(|(name, state)| self.line(name, state))
            .collect()
    }

    fn line(&self, name: &str, state: &str) -> String {
        let seconds = self.begin.elapsed().as_secs();
        format!("{seconds:>4} s  {name}  {}", state.trim_end())
    }
}
