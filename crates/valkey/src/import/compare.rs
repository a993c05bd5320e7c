//! Compares a sample of keys on two servers by their content. Their encodings differ between versions.

use std::collections::BTreeSet;

use redis::{Pipeline, Value, cmd, pipe};

use super::{DataClient, ImportError, scan::bytes_of, translate::is_internal};
use crate::ValkeyError;
use crate::connection::{list_of, number_of, text_of};
use crate::limits::{FOLLOW_SAMPLE_KEYS, IMPORT_ANSWER_BYTES_MAX, IMPORT_CALL_LIMIT};
use crate::rdb::key_name;

/// Number of elements that are compared, and the size up to which that is done for a collection without an order.
const ELEMENTS: i64 = 64;

/// Number of a string's bytes that are compared.
const BYTES: i64 = 4096;

/// What a server has under a key.
#[derive(Debug, PartialEq)]
struct Content {
    kind: String,
    expires: bool,
    size: i64,
    elements: Vec<Vec<u8>>,
}

#[allow(
    clippy::missing_errors_doc,
    reason = "each command can fail with any `ImportError`"
)]
impl DataClient {
    /// Returns random keys of a database.
    pub async fn sample(&self, database: u64) -> Result<BTreeSet<Vec<u8>>, ImportError> {
        let mut commands = pipe();
        commands.cmd("SELECT").arg(database);
        for _ in 0..FOLLOW_SAMPLE_KEYS {
            commands.cmd("RANDOMKEY");
        }
        let keys = self.read_all(&commands).await?;
        let keys = keys
            .iter()
            .filter_map(bytes_of)
            .filter(|it| !is_internal(it));
        Ok(keys.map(<[u8]>::to_vec).collect())
    }

    /// Names those of the keys that differ on the `source`. A key that expires meanwhile differs for a moment.
    pub async fn differing(
        &self,
        source: &Self,
        database: u64,
        keys: &BTreeSet<Vec<u8>>,
    ) -> Result<BTreeSet<String>, ImportError> {
        let ours = self.contents(database, keys).await?;
        let theirs = source
            .contents(database, keys)
            .await
            .map_err(ImportError::Source)?;
        let all = keys.iter().zip(ours.into_iter().zip(theirs));
        let differing = all.filter(|(_, (ours, theirs))| ours != theirs);
        Ok(differing.map(|(key, _)| key_name(database, key)).collect())
    }

    async fn read_all(&self, commands: &Pipeline) -> Result<Vec<Value>, ValkeyError> {
        self.connection.expect_long_answer(IMPORT_ANSWER_BYTES_MAX);
        self.connection
            .ask_all("a comparison", commands, IMPORT_CALL_LIMIT)
            .await
    }

    /// Sends one command for each item. `None` stands for one whose answer does not matter.
    async fn read_each(
        &self,
        commands: impl Iterator<Item = Option<redis::Cmd>>,
    ) -> Result<Vec<Value>, ValkeyError> {
        let mut all = pipe();
        for command in commands {
            all.add_command(command.unwrap_or_else(|| cmd("PING")));
        }
        self.read_all(&all).await
    }

    async fn contents(
        &self,
        database: u64,
        keys: &BTreeSet<Vec<u8>>,
    ) -> Result<Vec<Content>, ValkeyError> {
        self.select(database).await?;
        let ask = |name: &str, key: &[u8]| cmd(name).arg(key).to_owned();
        let kinds = self
            .read_each(keys.iter().map(|key| Some(ask("TYPE", key))))
            .await?;
        let kinds: Vec<String> = kinds
            .iter()
            .map(|it| text_of(it).unwrap_or_default())
            .collect();
        let times = self
            .read_each(keys.iter().map(|key| Some(ask("PTTL", key))))
            .await?;
        let size = |(key, kind): (&Vec<u8>, &String)| Some(ask(commands_for(kind)?.0, key));
        let sizes = self.read_each(keys.iter().zip(&kinds).map(size)).await?;
        let sizes: Vec<i64> = sizes.iter().map(|it| number_of(it).unwrap_or(0)).collect();
        let read = |((key, kind), size): ((&Vec<u8>, &String), &i64)| {
            let mut read = ask(commands_for(kind)?.1, key);
            match kind.as_str() {
                "string" => read.arg(0).arg(BYTES),
                "stream" => read.arg(&["+", "-", "COUNT"]).arg(ELEMENTS),
                "set" | "hash" => return (*size <= ELEMENTS).then_some(read),
                _ => read.arg(0).arg(ELEMENTS),
            };
            Some(read)
        };
        let values = self
            .read_each(keys.iter().zip(&kinds).zip(&sizes).map(read))
            .await?;
        let all = kinds
            .into_iter()
            .zip(times)
            .zip(sizes.into_iter().zip(values));
        Ok(all
            .map(|((kind, time), (size, value))| {
                Content::new(kind, number_of(&time) >= Some(0), size, &value)
            })
            .collect())
    }
}

/// Returns the commands that read the size and the elements of a type.
fn commands_for(kind: &str) -> Option<(&'static str, &'static str)> {
    Some(match kind {
        "string" => ("STRLEN", "GETRANGE"),
        "list" => ("LLEN", "LRANGE"),
        "set" => ("SCARD", "SMEMBERS"),
        "hash" => ("HLEN", "HGETALL"),
        "zset" => ("ZCARD", "ZRANGE"),
        "stream" => ("XLEN", "XREVRANGE"),
        _ => return None,
    })
}

impl Content {
    fn new(kind: String, expires: bool, mut size: i64, value: &Value) -> Self {
        let mut elements = Vec::new();
        flatten(value, &mut elements);
        match kind.as_str() {
            "set" => elements.sort(),
            "hash" => {
                let mut pairs: Vec<&[Vec<u8>]> = elements.chunks(2).collect();
                pairs.sort();
                elements = pairs.concat();
            }
            // Each server chooses the encoding of a HyperLogLog by its own settings.
            "string" if elements.first().is_some_and(|it| it.starts_with(b"HYLL")) => {
                (size, elements) = (0, Vec::new());
            }
            _ => {}
        }
        Self {
            kind,
            expires,
            size,
            elements,
        }
    }
}

fn flatten(value: &Value, elements: &mut Vec<Vec<u8>>) {
    elements.extend(bytes_of(value).map(<[u8]>::to_vec));
    for element in list_of(value) {
        flatten(element, elements);
    }
}
