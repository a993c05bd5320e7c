//! Log output: to Juju's log during a hook, to stderr otherwise.
//!
//! Juju's agent logs everything that a hook writes to stderr as a warning; only `juju-log` accepts a level. A process
//! for each line would cost more than most of the work of a hook. A hook therefore buffers its lines for a moment, and
//! forwards successive lines of the same level together. Lines that cannot be forwarded go to stderr, so no line is
//! lost, however the hook ends.

use std::{
    collections::VecDeque,
    io::{self, Write},
    panic,
    sync::{Mutex, PoisonError, TryLockError},
};

use tokio::sync::Notify;
use tracing::{Level, Metadata};
use tracing_subscriber::{EnvFilter, filter::LevelFilter, fmt::MakeWriter};

use juju::{HookTools, hook_tools::LogLevel};

use super::limits::{HOOK_LOG_BYTES_MAX, HOOK_LOG_EVERY, HOOK_LOG_MESSAGE_BYTES_MAX};

/// Environment variable that chooses the level (`error`, `warn`, `info`, `debug`, `trace`) or a
/// filter per module, as in `info,juju=debug`.
pub const LOG_VARIABLE: &str = "VALKEY_OPERATOR_LOG";

/// The default level.
const LEVEL_DEFAULT: &str = "info";

/// Where log lines go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Output {
    /// To stderr, level first.
    Stderr,
    /// To stderr, which is a service's log file: time first.
    File,
    /// To Juju's log, forwarded by [`forward`].
    Juju,
}

/// Initializes logging.
///
/// The environment variable [`LOG_VARIABLE`] takes precedence over `level`. An invalid filter is reported and replaced
/// by the default, because it must not fail a hook. Further calls have no effect.
pub fn init(level: Option<&str>, output: Output) {
    let requested = std::env::var(LOG_VARIABLE)
        .ok()
        .filter(|text| !text.trim().is_empty());
    let requested = requested.as_deref().or(level).unwrap_or(LEVEL_DEFAULT);
    let parsed = is_filter(requested)
        .then(|| EnvFilter::try_new(requested).ok())
        .flatten();
    let invalid = parsed.is_none();
    let filter = parsed.unwrap_or_else(|| EnvFilter::new(LEVEL_DEFAULT));
    let lines = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(false)
        .with_target(false)
        .compact();
    // This only fails if a subscriber exists already.
    let _ = match output {
        Output::Stderr => lines.without_time().with_writer(io::stderr).try_init(),
        Output::File => lines.with_writer(io::stderr).try_init(),
        Output::Juju => {
            let previous_hook = panic::take_hook();
            panic::set_hook(Box::new(move |panic_info| {
                spill();
                previous_hook(panic_info);
            }));
            lines
                .without_time()
                .with_level(false)
                .with_writer(Buffered)
                .try_init()
        }
    };
    if invalid {
        tracing::warn!(requested, "Invalid log filter, using {LEVEL_DEFAULT}");
    }
}

/// Returns whether each part of a filter is a level, or sets the level of a module.
///
/// Otherwise a misspelled level would count as the name of a module and silence everything.
fn is_filter(text: &str) -> bool {
    text.split(',').all(|part| {
        let level = part.rsplit('=').next().unwrap_or(part).trim();
        level.parse::<LevelFilter>().is_ok() && !level.is_empty()
    })
}

/// Lines that have not been forwarded yet, oldest first.
static LINES: Mutex<Lines> = Mutex::new(Lines::new());

#[derive(Debug)]
struct Lines {
    waiting: VecDeque<(Level, String)>,
    bytes: usize,
    any: bool,
}

impl Lines {
    const fn new() -> Self {
        Self {
            waiting: VecDeque::new(),
            bytes: 0,
            any: false,
        }
    }

    fn push(&mut self, level: Level, line: String) {
        self.any = true;
        self.bytes += line.len();
        self.waiting.push_back((level, line));
    }

    /// Removes and returns the oldest lines of one level, as many as fit into one message.
    fn take(&mut self) -> Option<(Level, Vec<String>)> {
        let level = self.waiting.front()?.0;
        let mut taken = Vec::new();
        let mut length = 0;
        while let Some((next, line)) = self.waiting.front() {
            length += line.len() + 1;
            if *next != level || (length > HOOK_LOG_MESSAGE_BYTES_MAX && !taken.is_empty()) {
                break;
            }
            self.bytes -= line.len();
            taken.extend(self.waiting.pop_front().map(|(_, line)| line));
        }
        Some((level, taken))
    }

    fn write(&mut self, to: &mut impl Write) {
        for (level, line) in self.waiting.drain(..) {
            // If stderr fails, there is no other place to report it.
            let _ = writeln!(to, "{level:>5} {line}");
        }
        self.bytes = 0;
    }
}

/// Returns whether this hook has logged anything so far.
#[must_use]
pub fn logged_anything() -> bool {
    LINES.lock().unwrap_or_else(PoisonError::into_inner).any
}

/// Writes all buffered lines to stderr.
pub fn spill() {
    // The code that panicked may hold the lock. The buffered lines are lost then.
    let mut lines = match LINES.try_lock() {
        Ok(lines) => lines,
        Err(TryLockError::Poisoned(lines)) => lines.into_inner(),
        Err(TryLockError::WouldBlock) => return,
    };
    lines.write(&mut io::stderr().lock());
}

/// Forwards buffered lines to Juju's log until `ended` is notified, and then forwards the rest.
pub async fn forward(tools: &HookTools, ended: &Notify) {
    loop {
        let hook_runs = tokio::select! {
            biased;
            () = ended.notified() => false,
            () = tokio::time::sleep(HOOK_LOG_EVERY) => true,
        };
        forward_all(tools).await;
        if !hook_runs {
            return;
        }
    }
}

async fn forward_all(tools: &HookTools) {
    loop {
        let next = LINES.lock().unwrap_or_else(PoisonError::into_inner).take();
        let Some((level, lines)) = next else {
            return;
        };
        let word = match level {
            Level::TRACE => LogLevel::Trace,
            Level::DEBUG => LogLevel::Debug,
            Level::INFO => LogLevel::Info,
            Level::WARN => LogLevel::Warning,
            Level::ERROR => LogLevel::Error,
        };
        if let Err(error) = tools.juju_log(word, &lines.join("\n")).await {
            let mut stderr = io::stderr().lock();
            let _ = writeln!(stderr, " WARN Cannot use Juju's log: {error}");
            for line in lines {
                let _ = writeln!(stderr, "{level:>5} {line}");
            }
            drop(stderr);
            spill();
            return;
        }
    }
}

/// Creates writers that buffer lines.
struct Buffered;

/// A line that is being written.
struct Line {
    level: Level,
    text: Vec<u8>,
}

impl<'a> MakeWriter<'a> for Buffered {
    type Writer = Line;

    fn make_writer(&'a self) -> Self::Writer {
        Line {
            level: Level::INFO,
            text: Vec::new(),
        }
    }

    fn make_writer_for(&'a self, meta: &Metadata<'_>) -> Self::Writer {
        Line {
            level: *meta.level(),
            text: Vec::new(),
        }
    }
}

impl Write for Line {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.text.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        let line = String::from_utf8_lossy(&self.text).trim().to_owned();
        if line.is_empty() {
            return;
        }
        let mut lines = LINES.lock().unwrap_or_else(PoisonError::into_inner);
        lines.push(self.level, line);
        if lines.bytes > HOOK_LOG_BYTES_MAX {
            lines.write(&mut io::stderr().lock());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelled_level_is_rejected() {
        for (text, expected) in [
            ("info", true),
            ("DEBUG", true),
            ("off", true),
            ("info,juju=debug", true),
            ("loud", false),
            ("info,loud", false),
            ("valkey_operator=loud", false),
            ("", false),
            ("info,", false),
        ] {
            assert_eq!(is_filter(text), expected, "{text}");
        }
    }

    #[test]
    fn successive_lines_of_the_same_level_share_a_message() {
        let mut lines = Lines::new();
        let long = "x".repeat(HOOK_LOG_MESSAGE_BYTES_MAX);
        for (level, line) in [
            (Level::INFO, "a"),
            (Level::INFO, "b"),
            (Level::WARN, "c"),
            (Level::INFO, "d"),
            (Level::INFO, &long),
            (Level::INFO, "e"),
        ] {
            lines.push(level, line.to_owned());
        }
        let taken: Vec<(Level, Vec<String>)> = std::iter::from_fn(|| lines.take()).collect();
        let expected: [(Level, &[&str]); 5] = [
            (Level::INFO, &["a", "b"]),
            (Level::WARN, &["c"]),
            (Level::INFO, &["d"]),
            (Level::INFO, &[&long]),
            (Level::INFO, &["e"]),
        ];
        assert_eq!(taken.len(), expected.len());
        for ((level, lines), expected) in taken.iter().zip(expected) {
            assert_eq!(
                (*level, &lines[..]),
                (
                    expected.0,
                    &expected
                        .1
                        .iter()
                        .map(|it| (*it).to_owned())
                        .collect::<Vec<_>>()[..]
                )
            );
        }
        assert_eq!(lines.bytes, 0);
    }

    #[test]
    fn remaining_lines_are_written_with_their_levels() {
        let mut lines = Lines::new();
        lines.push(Level::INFO, "done".to_owned());
        lines.push(Level::ERROR, "failed".to_owned());
        let mut written = Vec::new();
        lines.write(&mut written);
        assert_eq!(written, b" INFO done\nERROR failed\n");
        assert_eq!((lines.take(), lines.bytes), (None, 0));
    }
}
