//! Turns the commands of a source's replication stream or append-only file into commands for the primary.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use redis::{Pipeline, cmd};

use super::expiry::{self, Times};
use super::loader::{self, expires_fields, lacks_database, needs_valkey_9};
use super::memory::too_large;
use super::moves::around_own_keys;
use super::scan::unfit;
use super::translate::{Refusal, Terms, is_internal, key_of, number, upper};
use super::{DataClient, ImportError, MARK};
use crate::commands::Command;
use crate::connection::{list_of, text_of};
use crate::rdb::{Reader, functions_of, key_name};

/// The write commands that only Redis has, apart from those with a dot, which modules add.
const OF_REDIS: [&str; 13] = [
    "ARDEL",
    "ARDELRANGE",
    "ARINSERT",
    "ARMSET",
    "ARRING",
    "ARSEEK",
    "ARSET",
    "INCREX",
    "TRIMSLOTS",
    "VADD",
    "VREM",
    "VSETATTR",
    "XNACK",
];

/// Where the commands take effect.
pub(super) enum Place {
    /// In the databases that they name. The application has so many.
    Own(u64),
    /// In the databases of a copy beside the data, each for one of the source. Functions are left out.
    Beside(BTreeMap<u64, u64>),
}

/// What is known between two commands.
pub(super) struct Replay {
    place: Place,
    times: Times,
    /// The names of the primary's commands, in capitals.
    known: BTreeSet<String>,
    expires_fields: bool,
    /// The database that the source has selected.
    pub(super) database: u64,
    /// Whether the source has begun a transaction and not ended it.
    pub(super) is_inside: bool,
    /// Whether a command has given fields an expiry.
    pub(super) has_field_expiry: bool,
}

impl Replay {
    pub(super) async fn new(
        target: &DataClient,
        place: Place,
        times: Times,
        database: u64,
    ) -> Result<Self, ImportError> {
        let names = target
            .connection
            .ask("COMMAND LIST", cmd("COMMAND").arg("LIST"))
            .await?;
        let names = list_of(&names).iter().filter_map(text_of);
        Ok(Self {
            place,
            times,
            known: names.map(|it| it.to_ascii_uppercase()).collect(),
            expires_fields: expires_fields(target.state().await?.0.version),
            database,
            is_inside: false,
            has_field_expiry: false,
        })
    }

    /// Names a command and its key in a message. A name that nobody knows may be the secret one of a renamed command.
    pub(super) fn describe(&self, command: &[Bytes], option: Option<&str>) -> String {
        let name = command.first().map(|it| upper(it)).unwrap_or_default();
        let of_module = name.split_once('.').is_some_and(|(module, verb)| {
            let is_word = |it: &str| it.bytes().all(|letter| letter.is_ascii_uppercase());
            (2..=8).contains(&module.len()) && is_word(module) && is_word(verb)
        });
        let is_public = self.known.contains(&name) || OF_REDIS.contains(&name.as_str());
        if !is_public && !of_module && option.is_none() {
            return "a command with an unknown name, perhaps one from `rename-command`".to_owned();
        }
        let key = key_of(&name, command.iter().skip(1).map(AsRef::as_ref));
        let key = key.map(|it| format!("for {}", key_name(self.database, it)));
        let parts = [Some(name), option.map(|it| format!("with {it}")), key];
        parts.into_iter().flatten().collect::<Vec<_>>().join(" ")
    }

    /// Returns the error for a command, or the transaction around it, that needs too much memory.
    pub(super) fn too_large(&self, command: &[Bytes]) -> ImportError {
        ImportError::Unfit(format!(
            "the source ran {} in {}: write less at once there",
            self.describe(command, None),
            too_large("a command or transaction")
        ))
    }

    fn refusal(&self, command: &[Bytes], refusal: &Refusal) -> ImportError {
        let option = match refusal {
            Refusal::FieldExpiry => {
                return needs_valkey_9(self.database, command.get(1).map_or(&[], AsRef::as_ref));
            }
            Refusal::Option(option) => Some(*option),
            Refusal::Unknown => None,
        };
        ImportError::Unfit(format!(
            "the source ran {}, which this Valkey cannot repeat: stop using that there, or use a snapshot or a plain import",
            self.describe(command, option)
        ))
    }

    /// Returns the database here for one of the source.
    fn here(&self, database: u64) -> Result<u64, ImportError> {
        let found = match &self.place {
            Place::Own(count) => Some(database).filter(|it| it < count),
            Place::Beside(places) => places.get(&database).copied(),
        };
        found.ok_or_else(|| lacks_database(database))
    }

    /// Adds the commands that stand for one of the source. They leave the place of [`Self::database`] selected.
    pub(super) async fn add(
        &mut self,
        out: &mut Pipeline,
        command: Command,
    ) -> Result<(), ImportError> {
        let name = upper(&command[0]);
        let mut named = Vec::new();
        for at in databases_in(&name, &command) {
            let database = number(&command[at]).and_then(|it| u64::try_from(it).ok());
            let database = database.ok_or_else(|| self.refusal(&command, &Refusal::Unknown))?;
            named.push((at, database, self.here(database)?));
        }
        match (name.as_str(), &command[1..], &self.place, &named[..]) {
            ("PING" | "REPLCONF", ..) | ("FUNCTION", _, Place::Beside(_), _) => {}
            ("MULTI" | "EXEC", ..) => self.is_inside = name == "MULTI",
            ("SELECT", _, _, &[(_, database, here)]) => {
                self.database = database;
                out.cmd("SELECT").arg(here);
            }
            ("FLUSHALL", _, Place::Own(count), _) => around_own_keys(out, "empty", 0, count - 1),
            ("FLUSHDB", _, Place::Own(_), _) => {
                around_own_keys(out, "empty", self.database, self.database);
            }
            ("SWAPDB", _, Place::Own(_), &[(_, one, _), (_, other, _)]) => {
                around_own_keys(out, "swap", one, other);
            }
            ("FLUSHALL" | "FLUSHDB", _, Place::Beside(places), _) => {
                let emptied = places
                    .iter()
                    .filter(|it| name == "FLUSHALL" || *it.0 == self.database);
                for (_, place) in emptied {
                    out.cmd("SELECT").arg(place).cmd("FLUSHDB").arg("ASYNC");
                    out.cmd("SET").arg(MARK).arg("copying");
                }
                out.cmd("SELECT").arg(self.here(self.database)?);
            }
            ("FUNCTION", [verb, dump, policy @ ..], ..) if upper(verb) == "RESTORE" => {
                out.cmd("FUNCTION").arg("RESTORE").arg(functions_of(dump));
                out.arg(policy.first().map(AsRef::<[u8]>::as_ref));
            }
            ("RESTORE" | "RESTORE-ASKING", [key, time, dump, options @ ..], ..)
                if !is_internal(key) =>
            {
                let is_absolute = options.iter().any(|it| upper(it) == "ABSTTL");
                let from = if is_absolute { 0 } else { expiry::now_ms() };
                let expiry = number(time).filter(|it| *it > 0);
                let expiry = expiry.map(|it| it.saturating_add(from));
                let value = Reader::of_dump(self.database, key, expiry, dump).map_err(unfit)?;
                self.restore(out, value).await?;
            }
            _ => {
                let mut command = command;
                for (at, _, here) in named {
                    command[at] = here.to_string().into();
                }
                self.translate(out, &name, command)?;
            }
        }
        Ok(())
    }

    fn translate(
        &mut self,
        out: &mut Pipeline,
        name: &str,
        command: Command,
    ) -> Result<(), ImportError> {
        let terms = Terms {
            now_ms: expiry::now_ms(),
            times: self.times,
            expires_fields: self.expires_fields,
        };
        // This much names the command and its key.
        let head: Command = command.iter().take(4).cloned().collect();
        let commands = terms.translate(name, command);
        for command in commands.map_err(|it| self.refusal(&head, &it))? {
            let name = upper(&command[0]);
            if !self.known.contains(&name) {
                return Err(self.refusal(&head, &Refusal::Unknown));
            }
            self.has_field_expiry |= name.starts_with('H')
                && command
                    .iter()
                    .take(3)
                    .any(|it| it == "HPEXPIREAT" || it == "PXAT");
            out.cmd(&name);
            for argument in &command[1..] {
                out.arg(argument.as_ref());
            }
        }
        Ok(())
    }

    async fn restore(
        &mut self,
        out: &mut Pipeline,
        mut value: Reader<'_>,
    ) -> Result<(), ImportError> {
        value.times = self.times;
        while let Some(piece) = value.next_of_dump().await.map_err(unfit)? {
            if piece.has_field_expiry && !self.expires_fields {
                return Err(needs_valkey_9(piece.database, &piece.key));
            }
            self.has_field_expiry |= piece.has_field_expiry;
            loader::add(out, &piece, true);
        }
        Ok(())
    }
}

/// Returns the places in a command at which it names a database.
pub(super) fn databases_in(name: &str, command: &[Bytes]) -> Vec<usize> {
    let mut places = match name {
        "SELECT" => vec![1],
        "SWAPDB" => vec![1, 2],
        "MOVE" => vec![2],
        "COPY" => (4..command.len())
            .filter(|at| upper(&command[at - 1]) == "DB")
            .collect(),
        _ => Vec::new(),
    };
    places.retain(|at| *at < command.len());
    places
}
