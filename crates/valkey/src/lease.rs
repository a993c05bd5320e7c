//! The membership lease: a key in Valkey that holds the unit that may change the set of members.
//!
//! `docs/development/lock.md` explains how the charm uses it.
//!
//! The key has a time to live, so a holder that died does not block the others forever. Only the holder's token
//! renews or deletes it. Scripts make each change atomic. They also run when the memory is full, because removing a
//! unit must still work then.
//!
//! Any client with write access to all keys can write this key, so the charm does not trust its value. A value that
//! is not a unit name, or that has no time to live or one above [`LEASE_TTL_MAX`], is ignored and replaced. The
//! caller has to check whether the unit exists.

use std::time::Duration;

use redis::cmd;
use serde::Serialize;

use crate::connection::{list_of, number_of, text_of};
use crate::limits::{LEASE_HOLDER_BYTES_MAX, LEASE_KEY, LEASE_TTL_MAX};
use crate::server::millis;
use crate::{ServerClient, ValkeyError};

/// The holder of the lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct LeaseHolder {
    /// Token of the holder: a unit name. The unit may not exist.
    pub token: String,
    /// Milliseconds until the lease expires.
    pub ttl_ms: u64,
}

/// Result of an attempt to acquire or renew the lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum LeaseOutcome {
    /// The lease was free, and the caller holds it now. After a renewal, this means that the lease had been lost.
    Taken,
    /// The caller already held the lease. Its time to live starts again.
    Renewed,
    /// Another unit holds the lease; nothing changed.
    HeldBy(LeaseHolder),
}

impl LeaseOutcome {
    /// Returns whether the caller holds the lease now.
    #[must_use]
    pub const fn is_mine(&self) -> bool {
        matches!(self, Self::Taken | Self::Renewed)
    }
}

/// Builds a script from a function that reads the lease and a body.
///
/// The function returns the holder and the remaining milliseconds, or `false`.
///
/// The limits are the last two arguments. The function neither reads nor copies large values.
macro_rules! script {
    ($flags:literal, $body:literal) => {
        concat!(
            "#!lua flags=",
            $flags,
            "
local function holder()
  if redis.call('TYPE', KEYS[1])['ok'] ~= 'string' then return false end
  if redis.call('STRLEN', KEYS[1]) > tonumber(ARGV[#ARGV]) then return false end
  local left = redis.call('PTTL', KEYS[1])
  if left < 0 or left > tonumber(ARGV[#ARGV - 1]) then return false end
  local held = redis.call('GET', KEYS[1])
  if not string.match(held, '^[%w-]+/%d+$') then return false end
  return held, left
end
local held, left = holder()
",
            $body
        )
    };
}

// `UNLINK` frees a large value that somebody else wrote without blocking the server.
const TAKE: &str = script!(
    "allow-oom",
    "if held and held ~= ARGV[1] then return {0, held, left} end
if not held then redis.call('UNLINK', KEYS[1]) end
redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])
return {held and 2 or 1, '', 0}"
);

const RELEASE: &str = script!(
    "allow-oom",
    "if held == ARGV[1] then return redis.call('DEL', KEYS[1]) end
return 0"
);

const HOLDER: &str = script!(
    "no-writes",
    "if held then return {held, left} end
return {}"
);

/// Returns the command that runs one of the scripts.
fn call(script: &str, arguments: &[&str]) -> redis::Cmd {
    let mut eval = cmd("EVAL");
    eval.arg(script).arg(1).arg(LEASE_KEY).arg(arguments);
    eval.arg(millis(LEASE_TTL_MAX)).arg(LEASE_HOLDER_BYTES_MAX);
    eval
}

fn holder_of(held: &redis::Value, left: &redis::Value) -> LeaseHolder {
    let left = number_of(left).and_then(|ms| u64::try_from(ms).ok());
    LeaseHolder {
        token: text_of(held).unwrap_or_default(),
        ttl_ms: left.unwrap_or_default(),
    }
}

impl ServerClient {
    /// Acquires the lease if it is free, or renews it if `token` holds it.
    ///
    /// # Errors
    ///
    /// [`ValkeyError::ReadOnly`] on a replica, [`ValkeyError::NoReplicas`] on a primary with the write fence engaged.
    pub async fn lease_take(
        &self,
        token: &str,
        ttl: Duration,
    ) -> Result<LeaseOutcome, ValkeyError> {
        let eval = call(TAKE, &[token, &millis(ttl).to_string()]);
        let value = self.connection().ask("EVAL (lease)", &eval).await?;
        match (list_of(&value), list_of(&value).first().and_then(number_of)) {
            (_, Some(1)) => Ok(LeaseOutcome::Taken),
            (_, Some(2)) => Ok(LeaseOutcome::Renewed),
            ([_, held, left], Some(0)) => Ok(LeaseOutcome::HeldBy(holder_of(held, left))),
            _ => Err(self.connection().misfit("EVAL (lease)", "no outcome")),
        }
    }

    /// Renews the lease. [`LeaseOutcome::Taken`] means that the lease had been lost and was acquired again.
    ///
    /// # Errors
    ///
    /// As [`ServerClient::lease_take`].
    pub async fn lease_renew(
        &self,
        token: &str,
        ttl: Duration,
    ) -> Result<LeaseOutcome, ValkeyError> {
        self.lease_take(token, ttl).await
    }

    /// Renews the lease and waits until `replicas` of the server's replicas have received it.
    ///
    /// With `replicas` = ⌊n/2⌋ of n servers, the lease is on a majority of them. Returns whether the caller holds the
    /// lease and enough replicas acknowledged it.
    ///
    /// # Errors
    ///
    /// As [`ServerClient::lease_take`].
    pub async fn lease_confirm(
        &self,
        token: &str,
        ttl: Duration,
        replicas: u64,
        within: Duration,
    ) -> Result<bool, ValkeyError> {
        let mine = self.lease_take(token, ttl).await?.is_mine();
        Ok(mine && (replicas == 0 || self.wait_replicas(replicas, within).await? >= replicas))
    }

    /// Releases the lease. Returns whether the caller held it.
    ///
    /// # Errors
    ///
    /// As [`ServerClient::lease_take`].
    pub async fn lease_release(&self, token: &str) -> Result<bool, ValkeyError> {
        let eval = call(RELEASE, &[token]);
        let value = self.connection().ask("EVAL (release)", &eval).await?;
        Ok(number_of(&value) == Some(1))
    }

    /// Returns the holder of the lease. This works on replicas too, but they may lag.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn lease_holder(&self) -> Result<Option<LeaseHolder>, ValkeyError> {
        let eval = call(HOLDER, &[]);
        let value = self.connection().ask("EVAL (holder)", &eval).await?;
        match list_of(&value) {
            [] => Ok(None),
            [held, left, ..] => Ok(Some(holder_of(held, left))),
            [_] => Err(self
                .connection()
                .misfit("EVAL (holder)", "a token without a time to live")),
        }
    }
}
