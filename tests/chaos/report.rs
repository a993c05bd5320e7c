//! What a case measured, the limits that it must keep, and how both are printed.

use std::{env, fmt::Write as _, fs::OpenOptions, io::Write as _, path::PathBuf, time::Duration};

use serde_json::json;
use testkit::timing;

/// Longest that an isolated primary may accept writes: `min-replicas-max-lag` (2 s) and 2 s.
pub const FENCED: Duration = Duration::from_secs(4);
/// Longest that an isolated primary may accept writes while its watcher runs: a second, and the time to make the cut.
pub const FENCED_BY_WATCHER: Duration = Duration::from_millis(1200);
/// Write gap after the primary's server was killed.
pub const SERVER_KILLED: Duration = Duration::from_millis(2500);

/// What a case measured.
#[derive(Debug, Clone, Default)]
pub struct Report {
    /// Name of the case.
    pub case: &'static str,
    /// Writes that were acknowledged.
    pub acknowledged: usize,
    /// Acknowledged writes that are missing in the end.
    pub lost: usize,
    /// Lost writes that a replica had confirmed.
    pub lost_confirmed: usize,
    /// Lost writes that both replicas had confirmed.
    pub lost_everywhere: usize,
    /// Lost writes that no preserved data set contains.
    pub lost_not_preserved: usize,
    /// Writes that the old primary acknowledged after the fault began, if another unit replaced it.
    pub stale_writes: usize,
    /// Time from the fault to the last of them.
    pub stale_writes_for: Duration,
    /// Those that the old primary acknowledged after the fault had ended.
    pub stale_writes_after_heal: usize,
    /// Longest time without a write for the client that follows Sentinel, on the clients' side.
    pub gap_follows: Duration,
    /// The same for the client that polls all servers.
    pub gap_polls: Duration,
    /// Time from the end of the fault to full redundancy.
    pub redundancy: Duration,
    /// Further remarks.
    pub note: String,
}

/// The limits that a case must keep.
#[derive(Debug, Clone, Copy, Default)]
pub struct Limits {
    /// Lost acknowledged writes.
    pub lost: Option<usize>,
    /// Write gap of the client that follows Sentinel.
    pub gap: Option<Duration>,
    /// How long a stale primary accepts writes.
    pub stale_writes_for: Option<Duration>,
    /// Writes that a stale primary acknowledges after the fault has ended.
    pub stale_writes_after_heal: Option<usize>,
    /// Whether lost writes may be missing from the preserved data sets.
    pub unpreserved_allowed: bool,
    /// Whether writes that one replica had confirmed may be lost. That happens only when faults coincide. Writes that
    /// both replicas had confirmed must never be lost.
    pub confirmed_allowed: bool,
}

impl Report {
    /// Prints the report, appends it to the results file, and checks it against the limits.
    ///
    /// # Panics
    ///
    /// When a limit is exceeded.
    pub fn check(&self, limits: &Limits) {
        let missed = self.missed(limits);
        self.print(&missed);
        assert!(
            missed.is_empty(),
            "{}: {}\n{self:#?}",
            self.case,
            missed.join("; ")
        );
    }

    fn missed(&self, limits: &Limits) -> Vec<String> {
        let mut missed = Vec::new();
        let mut number = |what: &str, seen: usize, limit: Option<usize>| {
            if let Some(limit) = limit.filter(|limit| seen > *limit) {
                missed.push(format!("{what}: {seen}, at most {limit} allowed"));
            }
        };
        number("lost writes", self.lost, limits.lost);
        let none = |allowed: bool| (!allowed).then_some(0);
        number(
            "lost writes that a replica had confirmed",
            self.lost_confirmed,
            none(limits.confirmed_allowed),
        );
        number(
            "lost writes that both replicas had confirmed",
            self.lost_everywhere,
            Some(0),
        );
        number(
            "lost writes that were not preserved",
            self.lost_not_preserved,
            none(limits.unpreserved_allowed),
        );
        number(
            "writes accepted by the stale primary after the fault",
            self.stale_writes_after_heal,
            limits.stale_writes_after_heal,
        );
        let mut time = |what: &str, seen: Duration, limit: Option<Duration>| {
            if let Some(limit) = limit.filter(|limit| timing::is_checked() && seen > *limit) {
                missed.push(format!("{what}: {seen:?}, at most {limit:?} allowed"));
            }
        };
        time("write gap", self.gap_follows, limits.gap);
        time(
            "the stale primary accepted writes for",
            self.stale_writes_for,
            limits.stale_writes_for,
        );
        if self.acknowledged < 100 {
            missed.push(format!(
                "hardly anything was written: {}",
                self.acknowledged
            ));
        }
        missed
    }

    fn print(&self, missed: &[String]) {
        let line = json!({
            "case": self.case,
            "acknowledged": self.acknowledged,
            "lost": self.lost,
            "lost-confirmed": self.lost_confirmed,
            "lost-everywhere": self.lost_everywhere,
            "lost-not-kept": self.lost_not_preserved,
            "displaced-writes": self.stale_writes,
            "displaced-ms": millis(self.stale_writes_for),
            "displaced-after-heal": self.stale_writes_after_heal,
            "gap-follows-ms": millis(self.gap_follows),
            "gap-polls-ms": millis(self.gap_polls),
            "redundancy-ms": millis(self.redundancy),
            "note": self.note,
            "missed": missed,
        });
        println!("{}", self.table());
        println!("{line}");
        if let Some(path) = env::var_os("CHAOS_RESULTS").map(PathBuf::from) {
            OpenOptions::new()
                .create(true)
                .append(true)
                .open(&path)
                .and_then(|mut file| writeln!(file, "{line}"))
                .unwrap_or_else(|error| panic!("cannot add to {}: {error}", path.display()));
        }
    }

    fn table(&self) -> String {
        let mut text = format!("--- {}\n", self.case);
        let mut row = |what: &str, value: String| {
            let _ = writeln!(text, "{what:<52} {value:>12}");
        };
        row("writes acknowledged", self.acknowledged.to_string());
        row("lost", self.lost.to_string());
        row(
            "lost although a replica had confirmed",
            self.lost_confirmed.to_string(),
        );
        row(
            "lost and not preserved",
            self.lost_not_preserved.to_string(),
        );
        row(
            "accepted by the stale primary",
            self.stale_writes.to_string(),
        );
        row("  for", format!("{} ms", millis(self.stale_writes_for)));
        row(
            "  after the fault had ended",
            self.stale_writes_after_heal.to_string(),
        );
        row(
            "write gap, follows Sentinel",
            format!("{} ms", millis(self.gap_follows)),
        );
        row("write gap, polls", format!("{} ms", millis(self.gap_polls)));
        row(
            "full redundancy after",
            format!("{} ms", millis(self.redundancy)),
        );
        if !self.note.is_empty() {
            let _ = writeln!(text, "{}", self.note);
        }
        text
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
