//! Reads the source's data and writes as a replica does, and applies them to the primary as ordinary writes.
//!
//! `REPLICAOF` would not do: it passes on the messages of the source's Sentinels, and ours would call the primary down.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;

use futures::stream;
use redis::{Pipeline, pipe};
use tokio::time::{Instant, sleep, timeout};

use super::expiry::{self, Times, has_import_mode};
use super::loader::load;
use super::memory::value_bytes_max;
use super::moves::emptying;
use super::replay::{Place, Replay};
use super::staging::Staging;
use super::translate::is_internal;
use super::{DataClient, ImportError, InPlace, Move, PARTIAL, Phase, Position, Reached};
use crate::commands::{Command, Unreadable};
use crate::connection::word_of;
use crate::limits::{
    ARGUMENT_OVERHEAD_BYTES, FOLLOW_ACK_PERIOD, FOLLOW_GATHER_PAUSE, IMPORT_ANSWER_BYTES_MAX,
    IMPORT_KEYS_MAX, RESTORE_BATCH_BYTES,
};
use crate::link::{ANY_FORMAT, Link, NO_PORT};
use crate::rdb::{Piece, Reader};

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
    /// [`ImportError::CopyNeeded`] comes before a complete copy would be replaced that [is not preserved](Move::preserved).
    pub async fn follow(
        &self,
        source: &Reached,
        mut record: Move,
        progress: &Cell<Progress>,
    ) -> Result<Infallible, ImportError> {
        let is_whole = self.stop_expiry(&mut record).await?;
        let known = record.position().filter(|_| is_whole).cloned();
        if known.is_none() && record.needs_preserving() {
            return Err(ImportError::CopyNeeded);
        }
        let arguments = known.as_ref().map_or_else(
            || "? -1".to_owned(),
            |it| format!("{} {}", it.history, it.offset + 1),
        );
        let asked_at_ms = expiry::now_ms();
        let (mut link, answer) = request(source, &arguments).await?;
        let words: Vec<&str> = answer.split(' ').collect();
        let position = match (words.as_slice(), known) {
            (["+CONTINUE"], Some(known)) => known,
            (["+CONTINUE", history], Some(known)) => Position {
                history: word_of(history),
                ..known
            },
            (["+FULLRESYNC", ..], _) if record.needs_preserving() => {
                return Err(ImportError::CopyNeeded);
            }
            (["+FULLRESYNC", history, offset], _) => {
                record.current_at_ms = Some(asked_at_ms);
                Position {
                    history: word_of(history),
                    offset: offset.parse().map_err(|_| refused(source, &answer))?,
                    database: self.copy_snapshot(&mut link, &mut record, progress).await?,
                }
            }
            _ => return Err(refused(source, &answer)),
        };
        let mut follower = Follower::new(self.target(), source, record, position).await?;
        follower.run(&mut link, progress).await
    }

    /// Makes sure that no key expires here from now on. Returns whether none has so far.
    async fn stop_expiry(&self, record: &mut Move) -> Result<bool, ImportError> {
        let (target, Some(expired)) = (self.target(), &mut record.import_mode) else {
            return Ok(true);
        };
        if !has_import_mode(target.state().await?.0.version) {
            record.import_mode = None;
            return Ok(false);
        }
        if !target.see_expired().await? {
            return Err(ImportError::Access(
                "the watcher has not set `import-mode` on the primary yet".to_owned(),
            ));
        }
        // A server that restarts is without the setting for a moment.
        let (run_id, now) = target.expired().await?;
        Ok(expired.insert(run_id, now).unwrap_or(0) == now)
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
        snapshot.times = record.times();
        let mut keys = 0;
        let count = async |piece: &Piece| {
            let is_data = !is_internal(&piece.key);
            keys += u64::from(is_data && !piece.continues);
            progress.set(Progress::Copied(keys));
            is_data
        };
        load(&staging, &mut snapshot, false, count).await?;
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

impl Move {
    const fn times(&self) -> Times {
        match self.import_mode {
            Some(_) => Times::True,
            None => Times::Held,
        }
    }
}

/// Gathers the source's writes into transactions.
struct Follower<'a> {
    target: &'a DataClient,
    source: &'a Reached,
    record: Move,
    /// The position after the gathered writes.
    position: Position,
    gathered: Pipeline,
    /// The memory that they take.
    gathered_bytes: usize,
    replay: Replay,
}

impl<'a> Follower<'a> {
    async fn new(
        target: &'a DataClient,
        source: &'a Reached,
        record: Move,
        position: Position,
    ) -> Result<Self, ImportError> {
        let place = Place::Own(record.databases);
        let mut follower = Self {
            target,
            source,
            replay: Replay::new(target, place, record.times(), position.database).await?,
            record,
            position,
            gathered: pipe(),
            gathered_bytes: 0,
        };
        follower.begin();
        follower.commit().await?;
        Ok(follower)
    }

    fn begin(&mut self) {
        // A new one frees the memory of a large transaction.
        (self.gathered, self.gathered_bytes) = (pipe(), 0);
        self.gathered
            .cmd("MULTI")
            .cmd("SELECT")
            .arg(self.position.database);
    }

    /// Writes what was gathered, together with the position after it.
    async fn commit(&mut self) -> Result<(), ImportError> {
        self.position.database = self.replay.database;
        self.record.has_field_expiry |= self.replay.has_field_expiry;
        self.record.phase = Phase::Following(self.position.clone());
        if let Some(at_ms) = self.source.time_at(&self.position) {
            self.record.current_at_ms = Some(at_ms);
        }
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
            while !is_full && let Some((command, size)) = self.take(link)? {
                self.gathered_bytes += size + command.len() * ARGUMENT_OVERHEAD_BYTES;
                self.replay.add(&mut self.gathered, command).await?;
                self.position.offset += size as u64;
                is_full = !self.replay.is_inside
                    && (self.position.offset - applied >= RESTORE_BATCH_BYTES as u64
                        || self.gathered.len() as u64 >= IMPORT_KEYS_MAX);
            }
            if self.replay.is_inside || self.position.offset == applied {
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

    /// Returns the next command and its size, if all of it has arrived.
    fn take(&self, link: &mut Link) -> Result<Option<(Command, usize)>, ImportError> {
        let room = value_bytes_max().saturating_sub(self.gathered_bytes);
        link.commands.take(room).map_err(|why| match why {
            Unreadable::TooLarge(command) => self.replay.too_large(&command),
            Unreadable::NoCommand => {
                io::Error::other("the server sent something that is no command").into()
            }
        })
    }
}
