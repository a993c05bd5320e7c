//! What a server says in its log when it cannot start. The messages are those of Valkey 8.0.1 and 9.1.2.

use crate::limits::SAID_CHARACTERS_MAX;

/// What a server complains about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Complaint {
    /// Its files are damaged, or a command in its append-only file fails.
    Data,
    /// Its files name a database that it does not have.
    Databases,
    /// Its files are intact, but from a newer server.
    Version,
    /// Its configuration.
    Configuration,
    /// Its users.
    Users,
    /// It gets no memory.
    Memory,
}

/// Parts of messages in lower case. Earlier ones count more, because a general message follows the specific one.
const MESSAGES: [(&str, Complaint); 16] = [
    ("because of acl errors", Complaint::Users),
    ("fatal config file error", Complaint::Configuration),
    ("configured to handle more than", Complaint::Databases),
    ("db index is out of range", Complaint::Databases),
    ("can't handle rdb format version", Complaint::Version),
    ("out of memory allocating", Complaint::Memory),
    ("aof-loading-client", Complaint::Data),
    ("reading the append only file", Complaint::Data),
    ("aof manifest", Complaint::Data),
    ("unable to obtain the aof file", Complaint::Data),
    ("error opening the append only file", Complaint::Data),
    ("wrong signature trying to load db", Complaint::Data),
    ("fatal error loading the db", Complaint::Data),
    ("unexpected eof reading rdb", Complaint::Data),
    ("internal error in rdb reading", Complaint::Data),
    // A line of `INFO` in the report of a crash. Nothing but its files reaches a server that is loading.
    (" | loading:1 | ", Complaint::Data),
];

impl Complaint {
    /// Finds the complaint in the log of one start, whose lines are joined with ` | `. Returns its message, too.
    #[must_use]
    pub fn in_log(log: &str) -> Option<(Self, String)> {
        let text = log.to_lowercase();
        let (words, complaint) = MESSAGES.iter().find(|(words, _)| text.contains(words))?;
        let message = match log.split_once("BUG REPORT START") {
            None => last_message(log),
            Some((before, _)) => {
                let mut lines = before.split(" | ");
                let line = lines.find(|line| line.to_lowercase().contains(words));
                line.map_or_else(|| "it crashed while loading".to_owned(), last_message)
            }
        };
        Some((*complaint, message))
    }
}

/// Finds the last important message in the end of a service's log.
pub(crate) fn last_message(log: &str) -> String {
    let lines = || log.split(" | ").map(str::trim);
    let warned = lines().filter_map(|line| Some(line.split_once(" # ")?.1.trim()));
    // Lines without a log level, but not the details that `valkey-check-aof` and its like print.
    let plain = lines().filter_map(|line| match line.strip_prefix('[') {
        Some(marked) => Some(marked.strip_prefix("offset ")?.split_once("] ")?.1),
        None => Some(line),
    });
    let last = warned
        .filter(|line| !line.is_empty())
        .last()
        .or(plain.last())
        .unwrap_or(log);
    last.chars().take(SAID_CHARACTERS_MAX).collect()
}
