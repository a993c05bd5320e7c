//! Finds the errors that a server logged while it loaded its files. It goes on after most of them, without the data.

use std::{fs, path::Path};

/// What a server says about the end of a log that a crash has cut. No client was told of that write.
const CUT_END: [&str; 5] = [
    "short read while loading the AOF file",
    "Truncating the AOF",
    "loaded anyway because aof-load-truncated",
    "Revert incomplete MULTI/EXEC transaction",
    "is truncated",
];

/// Returns the lines of a server's log that report an error during a start, or a command that it could not replay.
pub fn load_errors(log: &str) -> Vec<&str> {
    let mut loading = None;
    let mut errors = Vec::new();
    for line in log.lines() {
        let process = line.split_once(':').map(|(process, _)| process);
        if line.contains("Server initialized") {
            loading = process;
        } else if line.contains("Ready to accept connections") || line.contains(" is starting ") {
            loading = None;
        }
        let is_warning =
            loading.is_some() && loading == process && line.split(' ').nth(5) == Some("#");
        // A client that leaves during its handshake says nothing about the files.
        let is_excused = CUT_END.iter().any(|text| line.contains(text))
            || line.contains("Error accepting a client connection");
        if is_warning && !is_excused || line.contains("== CRITICAL ==") {
            errors.push(line);
        }
    }
    errors
}

/// Asserts that a server's log has no such line.
pub fn expect_clean(name: &str, log: &str) {
    let errors = load_errors(log);
    assert!(
        errors.is_empty(),
        "{name} has {} errors from loading: {:#?}",
        errors.len(),
        &errors[..errors.len().min(10)]
    );
}

/// Does the same for a file, if its server was ever started.
pub fn expect_clean_file(path: &Path) {
    if let Ok(bytes) = fs::read(path) {
        expect_clean(
            &path.display().to_string(),
            &String::from_utf8_lossy(&bytes),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::load_errors;

    #[test]
    fn only_errors_of_loading_count() {
        let line = |level: &str, text: &str| format!("7:M 01 Jan 2026 10:00:00.000 {level} {text}");
        let refused =
            "== CRITICAL == This server is sending an error to its AOF-loading-client: '-NOPERM'";
        let lines = [
            line("#", "WARNING Memory overcommit must be enabled!"),
            line("*", "Server initialized"),
            line("#", "Bad file format reading the append only file"),
            line(
                "#",
                "!!! Warning: short read while loading the AOF file a.aof!!!",
            ),
            line("*", "Ready to accept connections tcp"),
            line(
                "#",
                "Error condition on socket for SYNC: Connection refused",
            ),
            line("#", refused),
        ];
        assert_eq!(load_errors(&lines.join("\n")), [&lines[2], &lines[6]]);
    }
}
