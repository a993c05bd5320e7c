//! Imports a file that a server has written: a snapshot, an append-only file, or the parts of one in a row.

use std::cell::Cell;

use bytes::Bytes;

use super::expiry::Times;
use super::replay::{Place, Replay, databases_in};
use super::translate::{number, upper};
use super::{Import, ImportError, PARTIAL, restore};
use crate::limits::RDB_DATABASES_MAX;
use crate::rdb::{Libraries, RdbError, Reader, Summary, libraries_in, library_name};

/// What a file contains.
#[derive(Debug, Clone)]
pub struct FileContent {
    /// Its functions at the end, and the keys of its snapshot. A database that only commands use counts with one key.
    pub summary: Summary,
    /// Number of its commands.
    pub commands: u64,
    /// The summary of the snapshot alone.
    snapshot: Summary,
}

impl FileContent {
    /// Reads a file to its end, and checks its structure.
    ///
    /// # Errors
    ///
    /// Any [`RdbError`].
    pub async fn check(file: &mut Reader<'_>) -> Result<Self, RdbError> {
        file.accept_log();
        file.check().await?;
        let mut content = Self {
            summary: file.summary.clone(),
            commands: 0,
            snapshot: file.summary.clone(),
        };
        let mut libraries = libraries_in(&content.summary.functions()).await?;
        let mut is_inside = false;
        while let Some((command, _)) = file.next_command().await? {
            let name = upper(&command[0]);
            content.note(&name, &command)?;
            match name.as_str() {
                "MULTI" | "EXEC" => is_inside = name == "MULTI",
                "FUNCTION" => change(&mut libraries, &command[1..]).await?,
                _ => {}
            }
        }
        if is_inside {
            return Err(RdbError::Damaged("it ends within a transaction"));
        }
        content.summary.set_libraries(&libraries);
        Ok(content)
    }

    fn note(&mut self, name: &str, command: &[Bytes]) -> Result<(), RdbError> {
        let summary = &mut self.summary;
        let named = databases_in(name, command).into_iter();
        let named = named.filter_map(|at| u64::try_from(number(&command[at])?).ok());
        // Commands go to database 0 until one selects another.
        for database in named.chain((self.commands == 0 && name != "SELECT").then_some(0)) {
            if database >= RDB_DATABASES_MAX {
                return Err(RdbError::Unsupported(format!("the database {database}")));
            }
            summary.keys.entry(database).or_insert(1);
        }
        if command.iter().any(|it| it == PARTIAL) {
            summary.is_partial = !matches!(name, "DEL" | "UNLINK");
        }
        // The commands may have begun another copy, and have held times of their own.
        summary.is_imported_copy = false;
        self.commands += 1;
        Ok(())
    }
}

/// Does to the libraries what these arguments of `FUNCTION` did.
async fn change(libraries: &mut Libraries, arguments: &[Bytes]) -> Result<(), RdbError> {
    let Some((verb, arguments)) = arguments.split_first() else {
        return Ok(());
    };
    match (upper(verb).as_str(), arguments) {
        ("LOAD", [.., code]) => _ = libraries.insert(library_name(code), code.to_vec()),
        ("DELETE", [name]) => _ = libraries.remove(name.as_ref()),
        ("FLUSH", _) => libraries.clear(),
        ("RESTORE", [dump, policy @ ..]) => {
            if policy.iter().any(|it| upper(it) == "FLUSH") {
                libraries.clear();
            }
            libraries.append(&mut libraries_in(dump).await?);
        }
        _ => return Err(RdbError::Damaged("a command for functions is invalid")),
    }
    Ok(())
}

impl Import<'_, Summary> {
    /// Copies the data of a file that has been checked, and returns how many keys the copy has.
    ///
    /// # Errors
    ///
    /// Any [`ImportError`]. The application's data set has not changed then.
    pub async fn copy_file(
        &self,
        content: &FileContent,
        mut file: Reader<'_>,
    ) -> Result<u64, ImportError> {
        file.accept_log();
        file.times = match content.commands {
            0 if content.snapshot.is_imported_copy => Times::Released,
            0 => Times::True,
            // A later command may give more time to a key that would have expired by now.
            _ => Times::Held,
        };
        restore::copy(&self.staging, &content.snapshot, &mut file).await?;
        if content.commands > 0 {
            Box::pin(self.replay(content, &mut file)).await?;
        }
        self.staging.keys().await
    }

    async fn replay(
        &self,
        content: &FileContent,
        file: &mut Reader<'_>,
    ) -> Result<(), ImportError> {
        let (staging, target) = (&self.staging, self.target());
        let place = Place::Beside(staging.places.clone());
        let mut replay = Replay::new(target, place, Times::Held, 0).await?;
        let (mut batch, mut commands) = (staging.batch(), 0);
        while let Some((command, size)) = file.next_command().await? {
            let out = staging.add(&mut batch, replay.database, size, size as u64);
            replay.add(out, command).await?;
            commands += 1;
            if staging.is_full(&batch) {
                staging
                    .send(std::mem::replace(&mut batch, staging.batch()))
                    .await?;
            }
        }
        staging.send(batch).await?;
        if commands != content.commands {
            return Err(ImportError::Disturbed("the file was replaced"));
        }
        let of_fields = replay.has_field_expiry || content.snapshot.has_field_expiry;
        let is_place = |database| staging.places.values().any(|it| *it == database);
        target
            .release_expiry(of_fields, is_place, &Cell::default())
            .await?;
        staging.check(0).await.map(drop)
    }
}
