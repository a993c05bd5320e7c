//! What a valkey-server replies.

use redis::Value;
use valkey::limits::{BARRIER_CHANNEL, HEARTBEAT_CHANNEL, SERVER_PORT};

use super::super::api::{FailoverState, Failure, Reply, ServerCommand};
use super::super::cluster::Cluster;
use super::super::data::Event;
use super::super::server::{Follow, Host, Link, Server};
use super::super::settings::Users;
use super::super::waiting::Wait;
use super::text::{Pairs, Text, bulk, error};
use super::{Outcome, number, refusal, text_in, unknown};

/// Bytes that a heartbeat and the request to acknowledge it add to the stream.
const HEARTBEAT_BYTES: u64 = 98;

impl Cluster {
    /// Runs a command on a server that works.
    pub(super) fn ask_server(&mut self, host: Host, words: &[&[u8]], wait: &mut Wait) -> Outcome {
        let server = &self.hosts[host].server;
        let value = match words {
            [b"INFO", sections @ ..] => self.info(host, sections),
            [b"CONFIG", b"GET", names @ ..] => self.config_get(host, names),
            [b"CONFIG", b"SET", pairs @ ..] => self.config_set(host, pairs),
            [b"ACL", rest @ ..] => {
                return Outcome::Reply(acl(&mut self.hosts[host].server.users, rest));
            }
            [
                b"CLIENT",
                b"KILL",
                b"TYPE",
                b"normal",
                b"USER",
                b"default",
                b"MAXAGE",
                _,
            ] => Value::Int(0),
            [b"CLIENT", b"KILL", b"TYPE", b"master"] => Value::Int(self.reconnect(host).into()),
            [b"CLIENT", b"LIST", ..] => bulk(""),
            [b"CLIENT", b"PAUSE", limit, b"WRITE"] => {
                return self.order(host, &ServerCommand::PauseWrites(number(limit)));
            }
            [b"CLIENT", b"UNPAUSE"] => return self.order(host, &ServerCommand::Unpause),
            [b"REPLCONF", b"GETACK", b"*"] => {
                let _ = self.order(host, &ServerCommand::GetAck);
                Value::Nil
            }
            [b"ROLE"] => self.role(host),
            [b"SHUTDOWN", how] => return self.end(host, *how == b"SAVE"),
            _ if server.is_loading() => refusal(&Failure::Loading),
            [b"PING"] => return self.order(host, &ServerCommand::Ping),
            // The watcher looks for the keys of a restore or an import, which the models do not have.
            [b"MEMORY", b"USAGE", _] => Value::Nil,
            // A script without flags may write, so a pause holds it back.
            [b"EVAL", _, b"0"] if server.paused_until > self.now => return Outcome::Waits,
            [b"EVAL", _, b"0"] => Value::Int(0),
            [b"WAITAOF", b"1", b"0", _] if server.append_only => {
                let is_whole = server.log_busy_until <= self.now;
                Value::Array(vec![Value::Int(is_whole.into()), Value::Int(0)])
            }
            [b"WAITAOF", ..] => {
                error("ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.")
            }
            [b"EVAL", script, b"1", _, arguments @ ..] => {
                return self.lease_script(host, script, arguments);
            }
            [b"PUBLISH", channel, text] if *channel == HEARTBEAT_CHANNEL.as_bytes() => {
                return self.publish_message(host, Some(text_in(text)));
            }
            [b"SPUBLISH", channel, _] if *channel == BARRIER_CHANNEL.as_bytes() => {
                return self.publish_message(host, None);
            }
            [b"WAIT", replicas, limit] => {
                return self.wait_for_replicas(host, number(replicas), number(limit), wait);
            }
            [b"REPLICAOF", b"NO", b"ONE"] => {
                return self.order(host, &ServerCommand::ReplicaOf(None));
            }
            [b"REPLICAOF", of, _] => {
                let of = text_in(of).to_owned();
                return self.order(host, &ServerCommand::ReplicaOf(Some(of)));
            }
            [b"FAILOVER", b"TO", target, _, b"TIMEOUT", limit] => {
                let failover = ServerCommand::FailoverTo {
                    target: text_in(target).to_owned(),
                    timeout: number(limit),
                };
                return self.order(host, &failover);
            }
            [b"FAILOVER", b"ABORT"] => return self.order(host, &ServerCommand::FailoverAbort),
            [b"BGSAVE", b"SCHEDULE"] => {
                // That it does not work, a full disk tells later.
                let _ = self.order(host, &ServerCommand::Save);
                Value::SimpleString("Background saving started".to_owned())
            }
            [b"BGREWRITEAOF"] => self.rewrite_log(host),
            _ => unknown(words),
        };
        Outcome::Reply(value)
    }

    fn rewrite_log(&mut self, host: Host) -> Value {
        let (server, fails) = (&self.hosts[host].server, self.hosts[host].full_disk);
        if server.log_busy_until.max(server.rewrite.0) > self.now {
            return error("ERR Background append only file rewriting already in progress");
        }
        let takes = super::super::replication::LOG_REWRITE + self.load_time(server.data);
        self.hosts[host].server.rewrite = (self.now + takes, fails);
        if !fails {
            self.replace_files(host);
        }
        Value::SimpleString("Background append only file rewriting started".to_owned())
    }

    /// Runs one of the models' own commands whose reply is `OK`.
    fn order(&mut self, host: Host, command: &ServerCommand) -> Outcome {
        match self.do_server(host, command) {
            Ok(_) => Outcome::Reply(Value::Okay),
            Err(Failure::Paused) => Outcome::Waits,
            Err(failure) => Outcome::Reply(refusal(&failure)),
        }
    }

    fn end(&mut self, host: Host, save: bool) -> Outcome {
        let server = &self.hosts[host].server;
        // What it has not read yet it cannot save.
        let save = save && !server.is_loading();
        if server.log_busy_until > self.now {
            return Outcome::Reply(error("ERR Errors trying to SHUTDOWN. Check logs."));
        }
        match self.do_server(host, &ServerCommand::Shutdown { save }) {
            Ok(_) => Outcome::Ends(self.took),
            Err(failure) => Outcome::Reply(refusal(&failure)),
        }
    }

    /// Runs one of the scripts about the membership lease, told apart by what they may do and are given.
    fn lease_script(&mut self, host: Host, script: &[u8], arguments: &[&[u8]]) -> Outcome {
        let reads = script.starts_with(b"#!lua flags=no-writes\n");
        let now = self.now;
        let holder = |all: &Self| {
            let held = all.histories.lease(all.hosts[host].server.data, now);
            held.map(|(token, until)| {
                let left = i64::try_from(until - now).unwrap_or(i64::MAX);
                [bulk(token), Value::Int(left)]
            })
        };
        let command = match arguments {
            [_, _] if reads => {
                return Outcome::Reply(Value::Array(holder(self).map_or_else(Vec::new, Vec::from)));
            }
            [token, _, _] if !reads => ServerCommand::LeaseRelease {
                token: text_in(token).to_owned(),
            },
            [token, ttl, _, _] if !reads => ServerCommand::LeaseTake {
                token: text_in(token).to_owned(),
                ttl: number(ttl),
            },
            _ => unknown(&[b"EVAL", script]),
        };
        let before = holder(self);
        let value = match self.do_server(host, &command) {
            Ok(Reply::Bool(mine)) => Value::Int(mine.into()),
            Ok(Reply::Lease(super::super::api::LeaseReply::HeldBy(_))) => {
                let held = before.into_iter().flatten();
                Value::Array([Value::Int(0)].into_iter().chain(held).collect())
            }
            Ok(Reply::Lease(outcome)) => {
                let outcome = match outcome {
                    super::super::api::LeaseReply::Taken => 1,
                    _ => 2,
                };
                Value::Array(vec![Value::Int(outcome), bulk(""), Value::Int(0)])
            }
            Ok(other) => panic!("{other:?} is no reply of a script"),
            Err(Failure::Paused) => return Outcome::Waits,
            Err(failure) => refusal(&failure),
        };
        Outcome::Reply(value)
    }

    /// Writes `ROLE`, as far as the gateway reads it.
    fn role(&self, host: Host) -> Value {
        let server = &self.hosts[host].server;
        let offset = Value::Int(server.data.offset.try_into().unwrap_or(i64::MAX));
        Value::Array(match &server.follow {
            None => vec![bulk("master"), offset, Value::Array(Vec::new())],
            Some(follow) => vec![
                bulk("slave"),
                bulk(&self.names[follow.of]),
                Value::Int(SERVER_PORT.into()),
                bulk("connected"),
                offset,
            ],
        })
    }

    /// Publishes a marker, or a heartbeat with its text. Only replicas that are in touch hear that, and they do at once.
    fn publish_message(&mut self, host: Host, heartbeat: Option<&str>) -> Outcome {
        let server = &self.hosts[host].server;
        if server.paused_until > self.now || server.failover.is_some() {
            return Outcome::Waits;
        }
        if server.is_primary() && server.backlog_from.is_some() {
            self.append(host, HEARTBEAT_BYTES, Event::Filler);
            for index in 0..self.hosts[host].server.attached.len() {
                let replica = &self.hosts[host].server.attached[index];
                if let Some(text) = heartbeat
                    && replica.online
                    && replica.flows
                    && replica.stream_from <= self.now
                {
                    let to = replica.host;
                    let (count, last) = &mut self.hosts[to].server.heartbeat;
                    *count += 1;
                    text.clone_into(last);
                }
            }
        }
        Outcome::Reply(Value::Int(0))
    }

    fn wait_for_replicas(
        &mut self,
        host: Host,
        replicas: u64,
        limit: u64,
        wait: &mut Wait,
    ) -> Outcome {
        if !self.hosts[host].server.is_primary() {
            let why = if wait.begun.is_some() {
                "UNBLOCKED force unblock from blocking operation, instance state changed"
            } else {
                "ERR WAIT cannot be used with replica instances."
            };
            return Outcome::Reply(error(why));
        }
        let written = self.hosts[host].server.data.offset;
        let (until, offset) = *wait.begun.get_or_insert((self.now + limit, written));
        let have = self.count_having(host, offset);
        if have < replicas && self.now < until {
            return Outcome::Waits;
        }
        Outcome::Reply(Value::Int(have.try_into().unwrap_or(i64::MAX)))
    }

    fn config_get(&self, host: Host, names: &[&[u8]]) -> Value {
        let mut pairs = Pairs::new();
        let server = &self.hosts[host].server;
        for name in names {
            match *name {
                b"min-replicas-to-write" => {
                    pairs.count("min-replicas-to-write", server.min_replicas);
                }
                b"min-replicas-max-lag" => {
                    pairs.count("min-replicas-max-lag", server.max_lag / 1_000);
                }
                b"replica-priority" => {
                    pairs.count("replica-priority", server.priority);
                }
                b"appendonly" => {
                    pairs.text("appendonly", yes(server.append_only));
                }
                b"*" => {
                    pairs.count("min-replicas-to-write", server.min_replicas);
                    pairs.count("min-replicas-max-lag", server.max_lag / 1_000);
                    pairs.count("replica-priority", server.priority);
                    pairs.text("appendonly", yes(server.append_only));
                    for (name, value) in server.settings.all() {
                        pairs.text(name, value);
                    }
                }
                name => match server.settings.get(text_in(name)) {
                    Some(value) => {
                        pairs.text(text_in(name), value);
                    }
                    None => unknown(&[b"CONFIG GET", name]),
                },
            }
        }
        pairs.reply()
    }

    fn config_set(&mut self, host: Host, pairs: &[&[u8]]) -> Value {
        let now = self.now;
        for pair in pairs.chunks_exact(2) {
            let [name, value] = [pair[0], pair[1]];
            let load = self.load_time(self.hosts[host].server.data);
            let server = &mut self.hosts[host].server;
            match name {
                b"min-replicas-to-write" => server.min_replicas = number(value),
                b"min-replicas-max-lag" => server.max_lag = number::<u64>(value) * 1_000,
                b"replica-priority" => server.priority = number(value),
                b"appendonly" => {
                    let wanted = value == b"yes";
                    let begins = wanted && !server.append_only;
                    server.append_only = wanted;
                    if !wanted {
                        server.log_busy_until = 0;
                    }
                    if begins {
                        server.log_busy_until = now + super::super::replication::LOG_REWRITE + load;
                        let data = server.data;
                        // An older log stays until the new one is complete.
                        self.hosts[host].disk.log.get_or_insert(data);
                        self.replace_files(host);
                    }
                }
                name => {
                    if !server.settings.set(text_in(name), text_in(value)) {
                        unknown(&[b"CONFIG SET", name]);
                    }
                }
            }
        }
        Value::Okay
    }

    /// Writes `INFO`, as far as the charm reads it.
    fn info(&self, host: Host, sections: &[&[u8]]) -> Value {
        let mut text = Text::new();
        let server = &self.hosts[host].server;
        for section in sections {
            match *section {
                b"replication" => self.info_replication(host, &mut text),
                b"server" => {
                    text.add("valkey_version:").version(server.version).end();
                    text.add("run_id:").id(server.run_id).end();
                    let up = self.now.saturating_sub(server.up_from);
                    text.add("uptime_in_seconds:").count(up / 1_000).end();
                }
                b"clients" => info_clients(server.settings.get("maxclients"), &mut text),
                b"memory" => {
                    let used = self.data_bytes(server.data);
                    text.add("used_memory:").count(used).end();
                    let limit = server.settings.get("maxmemory").unwrap_or("0");
                    text.add("maxmemory:").add(limit).end();
                }
                b"stats" => {
                    text.add("latest_fork_usec:")
                        .count(self.fork_took * 1_000)
                        .end();
                }
                b"keyspace" => {
                    text.add("db0:keys=").count(self.keys_of(host)).end();
                }
                b"persistence" => self.info_persistence(host, &mut text),
                _ => unknown(&[b"INFO", section]),
            }
        }
        text.reply()
    }

    fn info_persistence(&self, host: Host, text: &mut Text) {
        let server = &self.hosts[host].server;
        if server.is_loading() {
            let total = self.data_bytes(server.data);
            text.add("loading:1\r\nloading_total_bytes:")
                .count(total)
                .end();
        }
        let fails = self.hosts[host].full_disk;
        if server.append_only {
            text.add("aof_enabled:1\r\n");
            if fails {
                text.add("aof_last_write_status:err\r\n");
            }
        } else if fails {
            text.add("rdb_last_bgsave_status:err\r\n");
        }
        if server.fsync_until > self.now {
            text.add("aof_pending_bio_fsync:1\r\n");
        }
        if server.log_busy_until.max(server.rewrite.0) > self.now {
            text.add("aof_rewrite_in_progress:1\r\n");
        } else if server.rewrite.1 {
            text.add("aof_last_bgrewrite_status:err\r\n");
        } else if server.rewrite.0 > 0 {
            text.add("aof_last_bgrewrite_status:ok\r\n");
        }
    }

    fn info_replication(&self, host: Host, text: &mut Text) {
        let server = &self.hosts[host].server;
        match &server.follow {
            None => {
                text.add("role:master\r\n");
            }
            Some(follow) => self.info_link(server, follow, text),
        }
        for index in 0..server.attached.len() {
            let replica = &server.attached[index];
            let (at, acked) = self.acknowledged_by(host, index);
            let streams = replica.online && replica.stream_from <= self.now;
            text.add("slave").count(u64::try_from(index).unwrap_or(0));
            text.add(":ip=").add(&self.names[replica.addr]);
            text.add(",port=").count(SERVER_PORT.into());
            text.add(if replica.online {
                ",state=online,offset="
            } else {
                ",state=send_bulk,offset="
            });
            text.count(if streams { acked } else { 0 });
            let lag = self.now / 1_000 - (at / 1_000).min(self.now / 1_000);
            text.add(",lag=").count(lag).end();
        }
        if server.min_replicas > 0 {
            let phase = |replica: Host| self.hosts[replica].server.phase;
            let good = server.good_replicas(self.now, phase);
            text.add("min_slaves_good_slaves:").count(good).end();
        }
        match server.failover.as_ref().map(|failover| failover.state) {
            None | Some(FailoverState::None) => {}
            Some(FailoverState::WaitingForSync) => {
                text.add("master_failover_state:waiting-for-sync\r\n");
            }
            Some(FailoverState::InProgress) => {
                text.add("master_failover_state:failover-in-progress\r\n");
            }
        }
        let id = self.histories.number(server.data.branch);
        text.add("master_replid:").id(id).end();
        if let Some((branch, first)) = server.earlier {
            let id = self.histories.number(branch);
            text.add("master_replid2:").id(id);
            text.add("\r\nsecond_repl_offset:").count(first).end();
        }
        text.add("master_repl_offset:")
            .count(server.data.offset)
            .end();
    }

    fn info_link(&self, server: &Server, follow: &Follow, text: &mut Text) {
        text.add("role:slave\r\nmaster_host:")
            .add(&self.names[follow.of]);
        text.add("\r\nmaster_port:").count(SERVER_PORT.into()).end();
        if server.link_up() {
            text.add("master_link_status:up\r\n");
        } else {
            text.add("master_link_status:down\r\n");
            if let Some(since) = follow.down_since {
                let down = self.now.saturating_sub(since) / 1_000;
                text.add("master_link_down_since_seconds:")
                    .count(down)
                    .end();
            }
        }
        if let Link::Transfer { copy, .. } | Link::Loading { copy, .. } = &follow.link {
            text.add("master_sync_in_progress:1\r\nmaster_sync_total_bytes:");
            text.count(self.data_bytes(*copy)).end();
        }
        // Until it was linked once, a replica shows another offset than the one of its data.
        let offset = if server.link_up() || follow.resumable {
            server.data.offset
        } else {
            1
        };
        text.add("slave_repl_offset:").count(offset);
        text.add("\r\nslave_priority:").count(server.priority).end();
    }
}

const fn yes(is: bool) -> &'static str {
    if is { "yes" } else { "no" }
}

/// Writes how many connections there are: a few, always.
pub(super) fn info_clients(max: Option<&str>, text: &mut Text) {
    text.add("connected_clients:10\r\nmaxclients:");
    text.add(max.unwrap_or("10000")).end();
}

/// Does what concerns the users of a server or a Sentinel.
pub(super) fn acl(users: &mut Users, words: &[&[u8]]) -> Value {
    match words {
        // Nobody who has not logged in may do anything: so the charm's own files have it.
        [b"GETUSER", b"default"] => {
            Value::Array(vec![bulk("flags"), Value::Array(vec![bulk("off")])])
        }
        [b"LIST"] => {
            let line = |(name, rules)| bulk(&format!("user {name} {rules}"));
            Value::Array(users.all().map(line).collect())
        }
        [b"USERS"] => Value::Array(users.all().map(|(name, _)| bulk(name)).collect()),
        [b"SETUSER", name, b"reset", rules @ ..] => {
            let rules: Vec<&str> = rules.iter().map(|rule| text_in(rule)).collect();
            users.set(text_in(name), rules.join(" "));
            Value::Okay
        }
        [b"DELUSER", name] => Value::Int(users.delete(text_in(name)).into()),
        [b"DRYRUN", ..] => Value::Okay,
        _ => unknown(&[&[b"ACL".as_slice()], words].concat()),
    }
}
