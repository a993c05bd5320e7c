//! Keeps followed keys from expiring by themselves.
//!
//! The source may give a key more time just before its end, and that write arrives here later. So each expiry is moved
//! far into the future, and the source's own deletion ends the key, as on a replica. The end of the import moves it back.

use redis::{cmd, pipe};

use super::{DataClient, ImportError};
use crate::connection::{list_of, text_of};
use crate::limits::IMPORT_KEYS_MAX;

/// Times before this one, in the year 2527, are held.
const SPAN_MS: i64 = 1 << 44;

/// By how much they are moved: to the year 52,000, where Lua still counts exactly.
const SHIFT_MS: i64 = 90 * SPAN_MS;

/// Moves back the held times of some keys, and of their fields if there is a fifth argument. Returns the next cursor.
const RELEASE: &str = "#!lua flags=allow-oom
local shift, span = tonumber(ARGV[3]), tonumber(ARGV[4])
local function real(at) return at >= shift and at < shift + span and string.format('%.0f', at - shift) end
local page = redis.call('SCAN', ARGV[1], 'COUNT', ARGV[2])
for _, key in ipairs(page[2]) do
  for _, field in ipairs(ARGV[5] and redis.call('TYPE', key).ok == 'hash' and redis.call('HKEYS', key) or {}) do
    local at = real(redis.call('HPEXPIRETIME', key, 'FIELDS', 1, field)[1])
    if at then redis.call('HPEXPIREAT', key, at, 'FIELDS', 1, field) end
  end
  local at = real(redis.call('PEXPIRETIME', key))
  if at then redis.call('PEXPIREAT', key, at) end
end
return {page[1]}";

/// Returns the time that stands for an expiry while its key is followed.
pub(crate) const fn held(at_ms: i64) -> i64 {
    match at_ms {
        ..1 => SHIFT_MS + 1,
        1..SPAN_MS => SHIFT_MS + at_ms,
        // It must not be taken for a held one. Nobody can tell the difference.
        _ if at_ms >= SHIFT_MS && at_ms < SHIFT_MS + SPAN_MS => SHIFT_MS + SPAN_MS,
        _ => at_ms,
    }
}

/// Returns the time in milliseconds since 1970.
pub(super) fn now_ms() -> i64 {
    #[allow(clippy::disallowed_methods, reason = "the simulation has no imports")]
    jiff::Timestamp::now().as_millisecond()
}

impl DataClient {
    /// Gives all keys their real expiry. This can be repeated after an interruption.
    pub(super) async fn release_expiry(&self, of_fields: bool) -> Result<(), ImportError> {
        let keyspace = self
            .connection
            .ask_text("INFO", cmd("INFO").arg("keyspace"))
            .await?;
        let lines = keyspace
            .lines()
            .filter(|line| of_fields || !line.contains(",expires=0,"));
        for (database, _) in lines.filter_map(|line| line.strip_prefix("db")?.split_once(':')) {
            let mut cursor = "0".to_owned();
            loop {
                let mut step = pipe();
                step.cmd("SELECT")
                    .arg(database)
                    .cmd("EVAL")
                    .arg(RELEASE)
                    .arg(0)
                    .arg(&cursor);
                step.arg(IMPORT_KEYS_MAX)
                    .arg(SHIFT_MS)
                    .arg(SPAN_MS)
                    .arg(of_fields.then_some(1));
                let replies = self.write(&step).await?;
                let next = replies.last().and_then(|it| text_of(list_of(it).first()?));
                cursor = next.ok_or_else(|| self.connection.misfit("SCAN", "no cursor"))?;
                if cursor == "0" {
                    break;
                }
            }
        }
        Ok(())
    }
}
