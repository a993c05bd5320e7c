//! Reads the source's data and writes as a replica does, and applies them to the primary as ordinary writes.
//!
//! `REPLICAOF` would not do: it passes on the messages of the source's Sentinels, and ours would call the primary down.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;

use futures::stream;
use redis::{Pipeline, cmd, pipe};
use tokio::time::{Instant, sleep, timeout};

use super::copy::unfit;
use super::loader::{self, Loader, expires_fields, lacks_database, needs_valkey_9};
use super::moves::{around_own_keys, emptying};
use super::staging::Staging;
use super::translate::{Refusal, Terms, is_internal, number, upper};
use super::{DataClient, ImportError, InPlace, Move, PARTIAL, Phase, Position, Reached, expiry};
use crate::connection::{list_of, text_of, word_of};
use crate::limits::{
    FOLLOW_ACK_PERIOD, FOLLOW_GATHER_PAUSE, IMPORT_ANSWER_BYTES_MAX, IMPORT_KEYS_MAX,
    RESTORE_BATCH_BYTES,
};
use crate::link::{ANY_FORMAT, Command, Link, NO_PORT};
use crate::rdb::{Reader, functions_of, key_name};

/// How far the current attempt has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Progress {
    /// The source has not agreed yet.
    #[default]
    Connecting,
    /// So many keys are copied.
    Copied(u64),
    /// The source's writes are applied up to this offset.
    Applied(u64),
}

/// Opens a link, and returns the source's answer to `PSYNC` with these arguments.
async fn request(source: &Reached, arguments: &str) -> Result<(Link, String), ImportError> {
    let link = Link::open(&source.endpoint, &source.login).await;
    let mut link = link.map_err(ImportError::Source)?;
    let mut answer = link.ask("REPLCONF capa eof capa psync2").await?;
    if answer == "+OK" {
        // Older servers refuse what they do not need.
        link.ask(ANY_FORMAT).await?;
        link.ask(NO_PORT).await?;
        answer = link.ask(&format!("PSYNC {arguments}")).await?;
    }
    Ok((link, answer))
}

fn refused(source: &Reached, answer: &str) -> ImportError {
    let (endpoint, answer) = (&source.endpoint, word_of(answer.trim_start_matches('-')));
    ImportError::Access(format!(
        "{endpoint} does not let the charm follow it ({answer}): allow PSYNC and REPLCONF there. If you cannot, as on hosted services, stop its writers and import without follow=true"
    ))
}

/// Checks that a server lets the charm follow it.
///
/// # Errors
///
/// [`ImportError::Access`] if it does not, and any other if it fails to answer.
pub async fn check_followable(source: &Reached) -> Result<(), ImportError> {
    // The offset is invalid, so that the server makes no snapshot. Old versions do all the same.
    let (_, answer) = request(source, "? none").await?;
    if answer.contains("not an integer") || answer.starts_with("+FULLRESYNC") {
        return Ok(());
    }
    Err(refused(source, &answer))
}

impl InPlace<'_> {
    /// Copies the source's data unless the record has a position from which it can go on, and then follows its writes.
    ///
    /// # Errors
    ///
    /// Only an error ends this. Unless that [is lasting](ImportError::is_lasting), the next call goes on.
    pub async fn follow(
        &self,
        source: &Reached,
        mut record: Move,
        progress: &Cell<Progress>,
    ) -> Result<Infallible, ImportError> {
        let known = match &record.phase {
            Phase::Following(position) => Some(position.clone()),
            _ => None,
        };
        let arguments = known.as_ref().map_or_else(
            || "? -1".to_owned(),
            |it| format!("{} {}", it.history, it.offset + 1),
        );
        let (mut link, answer) = request(source, &arguments).await?;
        let words: Vec<&str> = answer.split(' ').collect();
        let position = match (words.as_slice(), known) {
            (["+CONTINUE"], Some(known)) => known,
            (["+CONTINUE", history], Some(known)) => Position {
                history: word_of(history),
                ..known
            },
            (["+FULLRESYNC", history, offset], _) => Position {
                history: word_of(history),
                offset: offset.parse().map_err(|_| refused(source, &answer))?,
                database: self.copy_snapshot(&mut link, &mut record, progress).await?,
            },
            _ => return Err(refused(source, &answer)),
        };
        let mut follower = Follower::new(self.target(), record, position).await?;
        follower.run(&mut link, progress).await
    }

    /// Replaces the data with the snapshot that the source sends. Returns the database of the writes after it.
    async fn copy_snapshot(
        &self,
        link: &mut Link,
        record: &mut Move,
        progress: &Cell<Progress>,
    ) -> Result<u64, ImportError> {
        let target = self.target();
        (record.phase, record.copies) = (Phase::Copying, record.copies + 1);
        let mut commands = emptying(record);
        record.add_to(&mut commands).cmd("SET").arg(PARTIAL).arg("");
        target.write(commands.cmd("EXEC")).await?;
        progress.set(Progress::Copied(0));
        target.await_freed().await?;
        let databases: BTreeMap<u64, u64> = (0..record.databases).map(|it| (it, 0)).collect();
        let mut staging = Staging::in_place(target, &databases, "", record.memory_limit_bytes);
        staging.begin().await?;

        let end = link.begin_snapshot().await?;
        let mut snapshot = Reader::new(stream::try_unfold(
            (link, end),
            |(link, mut end)| async move {
                let chunk = link.snapshot_chunk(&mut end).await?;
                Ok(chunk.map(|it| (it, (link, end))))
            },
        ));
        snapshot.holds_expiry = true;
        let (mut loader, mut keys) = (Loader::new(&staging, false).await?, 0);
        while let Some(piece) = snapshot.next().await? {
            if !is_internal(&piece.key) {
                loader.put(&piece).await?;
                keys += u64::from(!piece.continues);
                progress.set(Progress::Copied(keys));
            }
        }
        loader.flush().await?;
        let mut functions = pipe();
        functions
            .cmd("FUNCTION")
            .arg("RESTORE")
            .arg(snapshot.summary.functions())
            .arg("FLUSH");
        target.write(&functions).await?;
        record.has_field_expiry = snapshot.summary.has_field_expiry;
        Ok(snapshot.stream_database)
    }
}

/// Gathers the source's writes into transactions.
struct Follower<'a> {
    target: &'a DataClient,
    record: Move,
    /// The position after the gathered writes.
    position: Position,
    gathered: Pipeline,
    /// Whether the source has begun a transaction and not ended it.
    is_inside: bool,
    /// The names of the primary's commands, in capitals.
    commands: BTreeSet<String>,
    expires_fields: bool,
}

impl<'a> Follower<'a> {
    async fn new(
        target: &'a DataClient,
        record: Move,
        position: Position,
    ) -> Result<Self, ImportError> {
        let names = target
            .connection
            .ask("COMMAND LIST", cmd("COMMAND").arg("LIST"))
            .await?;
        let names = list_of(&names).iter().filter_map(text_of);
        let mut follower = Self {
            target,
            record,
            position,
            gathered: pipe(),
            is_inside: false,
            commands: names.map(|it| it.to_ascii_uppercase()).collect(),
            expires_fields: expires_fields(target.state().await?.0.version),
        };
        follower.begin();
        follower.commit().await?;
        Ok(follower)
    }

    fn begin(&mut self) {
        self.gathered.clear();
        self.gathered
            .cmd("MULTI")
            .cmd("SELECT")
            .arg(self.position.database);
    }

    /// Writes what was gathered, together with the position after it.
    async fn commit(&mut self) -> Result<(), ImportError> {
        self.record.phase = Phase::Following(self.position.clone());
        self.record.add_to(&mut self.gathered).cmd("EXEC");
        self.target
            .connection
            .expect_long_answer(IMPORT_ANSWER_BYTES_MAX);
        self.target.write(&self.gathered).await?;
        self.begin();
        Ok(())
    }

    async fn run(
        &mut self,
        link: &mut Link,
        progress: &Cell<Progress>,
    ) -> Result<Infallible, ImportError> {
        let (mut applied, mut checked) = (self.position.offset, self.position.offset);
        let mut told_at: Option<Instant> = None;
        loop {
            progress.set(Progress::Applied(applied));
            if told_at.is_none_or(|it| it.elapsed() >= FOLLOW_ACK_PERIOD) {
                // This only keeps the link alive. The real offset would satisfy a `WAIT` for the source's own replicas.
                link.send("REPLCONF ACK 0").await?;
                told_at = Some(Instant::now());
            }
            let mut is_full = false;
            while !is_full && let Some((command, size)) = link.take_command()? {
                self.gather(command).await?;
                self.position.offset += size as u64;
                let bytes = self.position.offset - applied;
                if bytes > IMPORT_ANSWER_BYTES_MAX as u64 {
                    return Err(ImportError::Unfit(
                        "the source ran a transaction of more than 1 GiB".to_owned(),
                    ));
                }
                is_full = !self.is_inside
                    && (bytes >= RESTORE_BATCH_BYTES as u64
                        || self.gathered.len() as u64 >= IMPORT_KEYS_MAX);
            }
            if self.is_inside || self.position.offset == applied {
                timeout(FOLLOW_ACK_PERIOD, link.read())
                    .await
                    .unwrap_or(Ok(()))?;
                continue;
            }
            let is_trickle = self.gathered.len() as u64 * 10 < IMPORT_KEYS_MAX && !is_full;
            self.commit().await?;
            applied = self.position.offset;
            if applied - checked >= RESTORE_BATCH_BYTES as u64 {
                checked = applied;
                self.target
                    .keep_pace(self.record.memory_limit_bytes)
                    .await?;
            } else if is_trickle {
                sleep(FOLLOW_GATHER_PAUSE).await;
            }
        }
    }

    async fn gather(&mut self, command: Command) -> Result<(), ImportError> {
        let (name, database) = (upper(&command[0]), self.position.database);
        let key = command
            .get(if name == "BITOP" { 2 } else { 1 })
            .cloned()
            .unwrap_or_default();
        let unknown = || {
            ImportError::Unfit(format!(
                "the source ran {} for {}, in a form that Valkey does not have",
                name.escape_debug(),
                key_name(database, &key)
            ))
        };
        let databases = self.record.databases;
        let existing = |word: &[u8]| match number(word).and_then(|it| u64::try_from(it).ok()) {
            Some(number) if number < databases => Ok(number),
            other => Err(other.map_or_else(unknown, lacks_database)),
        };
        let terms = Terms {
            now_ms: expiry::now_ms(),
            expires_fields: self.expires_fields,
        };
        match (name.as_str(), &command[1..]) {
            ("PING" | "REPLCONF", _) => {}
            ("MULTI" | "EXEC", _) => self.is_inside = name == "MULTI",
            ("SELECT", [number]) => {
                self.position.database = existing(number)?;
                self.gathered.cmd("SELECT").arg(self.position.database);
            }
            ("FLUSHALL", _) => around_own_keys(&mut self.gathered, "empty", 0, databases - 1),
            ("FLUSHDB", _) => around_own_keys(&mut self.gathered, "empty", database, database),
            ("SWAPDB", [one, other]) => {
                around_own_keys(&mut self.gathered, "swap", existing(one)?, existing(other)?);
            }
            ("FUNCTION", [verb, dump, policy @ ..]) if upper(verb) == "RESTORE" => {
                self.gathered
                    .cmd("FUNCTION")
                    .arg("RESTORE")
                    .arg(functions_of(dump));
                self.gathered.arg(policy.first().map(AsRef::<[u8]>::as_ref));
            }
            ("RESTORE" | "RESTORE-ASKING", [key, time, dump, options @ ..])
                if !is_internal(key) =>
            {
                let from = if options.iter().any(|it| upper(it) == "ABSTTL") {
                    0
                } else {
                    terms.now_ms
                };
                let expiry = number(time)
                    .filter(|it| *it > 0)
                    .map(|it| it.saturating_add(from));
                self.restore(Reader::of_dump(database, key, expiry, dump).map_err(unfit)?)
                    .await?;
            }
            _ => {
                let commands =
                    terms
                        .translate(&name, command)
                        .map_err(|refusal| match refusal {
                            Refusal::FieldExpiry => needs_valkey_9(database, &key),
                            Refusal::Unknown => unknown(),
                        })?;
                for command in commands {
                    let name = upper(&command[0]);
                    if !self.commands.contains(&name) {
                        return Err(unknown());
                    }
                    self.record.has_field_expiry |= name.starts_with('H')
                        && command
                            .iter()
                            .take(3)
                            .any(|it| it == "HPEXPIREAT" || it == "PXAT");
                    self.gathered.cmd(&name);
                    for argument in &command[1..] {
                        self.gathered.arg(argument.as_ref());
                    }
                }
            }
        }
        Ok(())
    }

    async fn restore(&mut self, mut value: Reader<'_>) -> Result<(), ImportError> {
        value.holds_expiry = true;
        while let Some(piece) = value.next_of_dump().await.map_err(unfit)? {
            if piece.has_field_expiry && !self.expires_fields {
                return Err(needs_valkey_9(piece.database, &piece.key));
            }
            self.record.has_field_expiry |= piece.has_field_expiry;
            loader::add(&mut self.gathered, &piece, true);
        }
        Ok(())
    }
}
