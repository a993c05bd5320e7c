//! Imports from other servers and from their snapshots.

mod access;
mod follow;
mod last_copy;
mod logs;
mod snapshots;
mod versions;

use serde_json::Value;
use testkit::{
    foreign::{info, run},
    hooks::says,
    model::{A_UNIT, Model},
    oracles,
    stores::act,
    wire::Wire,
};

fn primary(model: &Model) -> String {
    model.wait_until(
        "there is one primary",
        A_UNIT,
        || match &oracles::primaries(model)[..] {
            [one] => Ok(one.name.clone()),
            others => Err(format!("{} primaries", others.len())),
        },
    )
}

fn here(model: &Model) -> Wire {
    model.server(model.unit(&primary(model)).address).unwrap()
}

#[track_caller]
fn done(model: &Model, action: &str) -> Value {
    act(model, &primary(model), action)
        .unwrap_or_else(|why| panic!("{action}: {why}{}", model.describe()))
}

#[track_caller]
fn refused(model: &Model, action: &str, why: &str) {
    let ended = act(model, &primary(model), action);
    assert!(
        ended.as_ref().is_err_and(|it| it.contains(why)),
        "{action}: expected {why:?}, got {ended:?}"
    );
}

/// Waits until a new write of the source has arrived, and the status says that the import is in sync.
fn in_sync(model: &Model, source: &mut Wire) {
    let round = run(source, "SELECT 0; INCR round").to_string();
    model.wait_until("a new write has arrived", A_UNIT, || {
        let found = here(model)
            .call(&["GET", "round"])
            .map_err(|it| it.to_string())?;
        (found.to_string() == round)
            .then_some(())
            .ok_or(found.to_string())
    });
    says(model, &primary(model), &["importing from", "in sync"]);
}

/// Writes values that the writers lack: each type in its large encoding, which is read in pieces.
fn write_large_values(wire: &mut Wire) {
    let script = "for i = 1, 12000 do \
        redis.call('RPUSH', 'large:list', 'element' .. i) redis.call('SADD', 'large:set', 'member' .. i) \
        redis.call('HSET', 'large:hash', 'field' .. i, i) redis.call('ZADD', 'large:zset', i / 7, 'member' .. i) \
        redis.call('XADD', 'large:stream', i .. '-1', 'a', i) end";
    assert_eq!(wire.call(&["EVAL", script, "0"]).unwrap().refusal(), None);
    run(
        wire,
        "EXPIRE large:set 90000; SETRANGE large:text 2000000 end; SADD numbers 1 2 70000",
    );
}

/// Has a server rewrite its append-only file, and waits for that.
fn rewrite_log(model: &Model, server: &mut Wire) {
    // A server that has just switched its log on is at it already.
    if info(server, "aof_rewrite_in_progress") == "0" {
        run(server, "BGREWRITEAOF");
    }
    model.wait_until("the log is rewritten", A_UNIT, || {
        let states =
            ["aof_rewrite_scheduled", "aof_rewrite_in_progress"].map(|it| info(server, it));
        (states == ["0"; 2]).then_some(()).ok_or(states.join(" "))
    });
}
