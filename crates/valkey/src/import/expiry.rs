//! Keeps followed keys from expiring by themselves.
//!
//! The source may give a key more time just before its end, and that write arrives here later. So only the source's own
//! deletion may end a key, as on a replica. From Valkey 8.1 on, the setting `import-mode` sees to that. On older servers,
//! and for the commands of a file, each expiry is held: it is moved far into the future, and back at the end.

use std::cell::Cell;

use redis::{Value, cmd, pipe};

use super::{DataClient, ImportError, scan::bytes_of};
use crate::connection::{list_of, text_of};
use crate::fields::Fields;
use crate::limits::{IMPORT_ANSWER_BYTES_MAX, IMPORT_KEYS_MAX, RDB_PIECE_ELEMENTS};
use crate::{ValkeyError, Version};

/// Times before this one, in the year 2527, are held.
const SPAN_MS: i64 = 1 << 44;

/// By how much they are moved: to the year 52,000, where Lua still counts exactly.
const SHIFT_MS: i64 = 90 * SPAN_MS;

/// Moves back the held times of one page: of the fields of the key, if there is one, and otherwise of keys. It does the
/// same for as many of their fields as the last argument says. Returns the next cursor, and the hashes that were too large.
const RELEASE: &str = "#!lua flags=allow-oom
local shift, span, budget, large = tonumber(ARGV[3]), tonumber(ARGV[4]), tonumber(ARGV[5]), {}
local function real(at) return at >= shift and at < shift + span and string.format('%.0f', at - shift) end
local function release(key, fields)
  for i = 1, #fields do
    local at = real(redis.call('HPEXPIRETIME', key, 'FIELDS', 1, fields[i])[1])
    if at then redis.call('HPEXPIREAT', key, at, 'FIELDS', 1, fields[i]) end
  end
end
if KEYS[1] then
  local page = redis.call('HSCAN', KEYS[1], ARGV[1], 'COUNT', ARGV[2], 'NOVALUES')
  release(KEYS[1], page[2])
  return {page[1], large}
end
local page = redis.call('SCAN', ARGV[1], 'COUNT', ARGV[2])
for _, key in ipairs(page[2]) do
  if ARGV[5] ~= '0' and redis.call('TYPE', key).ok == 'hash' then
    local size = redis.call('HLEN', key)
    if size > budget then
      large[#large + 1] = key
    else
      budget = budget - size
      release(key, redis.call('HKEYS', key))
    end
  end
  local at = real(redis.call('PEXPIRETIME', key))
  if at then redis.call('PEXPIREAT', key, at) end
end
return {page[1], large}";

/// What happens to times of expiry on their way to the primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Times {
    /// They stay as they are.
    #[default]
    True,
    /// They are moved far into the future.
    Held,
    /// Those that are held are moved back.
    Released,
}

impl Times {
    /// Returns the time that stands for an expiry.
    pub(crate) const fn of(self, at_ms: i64) -> i64 {
        let is_held = at_ms >= SHIFT_MS && at_ms < SHIFT_MS + SPAN_MS;
        match (self, at_ms) {
            (Self::Held, ..1) => SHIFT_MS + 1,
            (Self::Held, 1..SPAN_MS) => SHIFT_MS + at_ms,
            // It must not be taken for a held one. Nobody can tell the difference.
            (Self::Held, _) if is_held => SHIFT_MS + SPAN_MS,
            (Self::Released, _) if is_held => at_ms - SHIFT_MS,
            // Commands take 0 for no expiry, or refuse it.
            (_, ..1) => 1,
            _ => at_ms,
        }
    }
}

/// Returns whether a server of this version has the setting `import-mode`.
#[must_use]
pub fn has_import_mode(version: Option<Version>) -> bool {
    version >= Some(Version::new(8, 1, 0))
}

/// Returns the time in milliseconds since 1970.
pub(super) fn now_ms() -> i64 {
    #[allow(clippy::disallowed_methods, reason = "the simulation has no imports")]
    jiff::Timestamp::now().as_millisecond()
}

#[allow(
    clippy::missing_errors_doc,
    reason = "each command can fail with any `ValkeyError`"
)]
impl DataClient {
    /// Returns the server's run id, and how many keys and fields it has let expire since its start.
    pub async fn expired(&self) -> Result<(String, u64), ValkeyError> {
        let text = self.info().await?;
        let fields = Fields::of_lines(&text);
        let counts = [
            "expired_keys",
            "expired_fields",
            "rdb_last_load_keys_expired",
        ]
        .into_iter()
        .filter_map(|name| fields.get(name)?.parse().ok());
        let run_id = fields.get("run_id").unwrap_or_default();
        Ok((run_id.to_owned(), counts.fold(0, u64::saturating_add)))
    }

    /// Lets this connection see the keys whose time is over. Returns whether it does, which needs `import-mode`.
    pub async fn see_expired(&self) -> Result<bool, ValkeyError> {
        let request = cmd("CLIENT").arg("IMPORT-SOURCE").arg("ON").to_owned();
        match self.connection.ask("CLIENT IMPORT-SOURCE", &request).await {
            Err(error) if error.refusal().is_some_and(|it| it.starts_with("ERR")) => Ok(false),
            other => other.map(|_| true),
        }
    }

    /// Gives the keys of the `chosen` databases their real expiry, and counts the keys in `done`. This can be repeated
    /// after an interruption. No step takes longer for a larger key.
    pub(super) async fn release_expiry(
        &self,
        of_fields: bool,
        chosen: impl Fn(u64) -> bool,
        done: &Cell<u64>,
    ) -> Result<(), ImportError> {
        let keyspace = self
            .connection
            .ask_text("INFO", cmd("INFO").arg("keyspace"))
            .await?;
        let lines = keyspace
            .lines()
            .filter(|line| of_fields || !line.contains(",expires=0,"));
        let databases =
            lines.filter_map(|line| line.strip_prefix("db")?.split_once(':')?.0.parse().ok());
        let fields = if of_fields { RDB_PIECE_ELEMENTS } else { 0 };
        for database in databases.filter(|it| chosen(*it)) {
            let mut cursor = Some("0".to_owned());
            while let Some(at) = cursor {
                let (next, large) = self.release_page(database, None, &at, fields).await?;
                for key in large.iter().filter_map(bytes_of) {
                    let mut cursor = Some("0".to_owned());
                    while let Some(at) = cursor {
                        cursor = self.release_page(database, Some(key), &at, 0).await?.0;
                    }
                }
                done.set(done.get() + IMPORT_KEYS_MAX);
                cursor = next;
            }
        }
        Ok(())
    }

    /// Runs [`RELEASE`]. There is no next cursor after the last page.
    async fn release_page(
        &self,
        database: u64,
        hash: Option<&[u8]>,
        cursor: &str,
        fields: u32,
    ) -> Result<(Option<String>, Vec<Value>), ImportError> {
        let mut step = pipe();
        step.cmd("SELECT").arg(database);
        step.cmd("EVAL").arg(RELEASE).arg(hash.is_some()).arg(hash);
        step.arg(cursor).arg(IMPORT_KEYS_MAX);
        step.arg(SHIFT_MS).arg(SPAN_MS).arg(fields);
        self.connection.expect_long_answer(IMPORT_ANSWER_BYTES_MAX);
        let replies = self.write(&step).await?;
        let Some([next, large]) = replies.last().map(list_of) else {
            return Err(self.connection.misfit("SCAN", "no cursor").into());
        };
        Ok((
            text_of(next).filter(|it| it != "0"),
            list_of(large).to_vec(),
        ))
    }
}
