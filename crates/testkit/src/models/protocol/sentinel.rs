//! What a Sentinel replies.

use redis::Value;
use valkey::hello::{HELLO_CHANNEL, Hello};
use valkey::limits::{MONITOR_NAME, SENTINEL_PORT, SERVER_PORT};

use super::super::api::{Millis, SentinelCommand};
use super::super::cluster::Cluster;
use super::super::commands::SLOW_WRITE_MAX;
use super::super::data::hex;
use super::super::knowledge::Heard;
use super::super::sentinel::{Group, Instance, Line, Peer, Reconf, State};
use super::super::server::Host;
use super::server::{acl, info_clients};
use super::text::{Pairs, Text, bulk, error};
use super::{Outcome, number, refusal, text_in, unknown};

/// What the monitored primary is called in commands.
const NAME: &[u8] = MONITOR_NAME.as_bytes();

impl Cluster {
    /// Runs a command on a Sentinel that works.
    pub(super) fn ask_sentinel(&mut self, host: Host, words: &[&[u8]]) -> Outcome {
        let now = self.now;
        if let [b"ACL", rest @ ..] = words {
            let sentinel = self.hosts[host].sentinel.as_deref_mut();
            return Outcome::Reply(sentinel.map_or(Value::Nil, |it| acl(&mut it.users, rest)));
        }
        let Some(sentinel) = self.hosts[host].sentinel.as_deref() else {
            return Outcome::Reply(Value::Nil);
        };
        let group = sentinel.group.as_ref();
        let value = match words {
            [b"SENTINEL", b"MASTER", NAME] => match group {
                Some(group) => self.primary_view(group, now),
                None => nothing_monitored(),
            },
            [b"SENTINEL", b"REPLICAS", NAME] => match group {
                Some(group) => {
                    let replicas = group.replicas.iter();
                    Value::Array(
                        replicas
                            .map(|it| self.replica_view(group, it, now))
                            .collect(),
                    )
                }
                None => nothing_monitored(),
            },
            [b"SENTINEL", b"SENTINELS", NAME] => match group {
                Some(group) => {
                    let others = group.others.iter();
                    Value::Array(others.map(|it| self.peer_view(it, now)).collect())
                }
                None => nothing_monitored(),
            },
            [b"SENTINEL", b"MYID"] => bulk(&self.id_text(sentinel.id)),
            [b"SENTINEL", b"GET-MASTER-ADDR-BY-NAME", NAME] => match group {
                Some(group) => {
                    let host = bulk(&self.names[group.named()]);
                    Value::Array(vec![host, bulk(&SERVER_PORT.to_string())])
                }
                None => Value::Nil,
            },
            [b"INFO", b"clients"] => {
                let mut text = Text::new();
                info_clients(None, &mut text);
                text.reply()
            }
            [b"INFO", b"server"] => {
                let mut text = Text::new();
                text.add("valkey_version:").version(sentinel.version).end();
                text.reply()
            }
            [b"INFO", b"sentinel"] => {
                let tilted = sentinel.tilt_since.is_some();
                bulk(if tilted {
                    "sentinel_tilt:1\r\n"
                } else {
                    "sentinel_tilt:0\r\n"
                })
            }
            [b"PING"] => Value::SimpleString("PONG".to_owned()),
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
            _ => return self.change(host, words),
        };
        Outcome::Reply(value)
    }

    /// Runs a command that changes something.
    fn change(&mut self, host: Host, words: &[&[u8]]) -> Outcome {
        let slow = self.hosts[host].slow_disk;
        let mut after = 0;
        let value = match words {
            [
                b"SENTINEL",
                b"IS-MASTER-DOWN-BY-ADDR",
                primary,
                _,
                epoch,
                candidate,
            ] => {
                let (primary, candidate) =
                    (self.addr(text_in(primary)), self.id_in(text_in(candidate)));
                let epoch = number(epoch);
                if slow && epoch > 0 {
                    after = self.random.u64(50..SLOW_WRITE_MAX);
                }
                let vote = self.judge_and_vote(host, primary, epoch, Some(candidate));
                let (down, leader, epoch) = vote.unwrap_or_default();
                let leader = leader.map_or_else(|| "*".to_owned(), |id| self.id_text(id));
                let epoch = epoch.try_into().unwrap_or(i64::MAX);
                Value::Array(vec![
                    Value::Int(down.into()),
                    bulk(&leader),
                    Value::Int(epoch),
                ])
            }
            [b"PUBLISH", channel, hello] if *channel == HELLO_CHANNEL.as_bytes() => {
                if slow {
                    after = self.random.u64(50..SLOW_WRITE_MAX);
                }
                let hello: Hello = text_in(hello).parse().expect("the charm's hellos are some");
                let heard = Heard {
                    addr: self.addr(hello.sentinel.host()),
                    id: self.id_in(&hello.sentinel_id),
                    current_epoch: hello.current_epoch,
                    primary: self.addr(hello.primary.host()),
                    config_epoch: hello.config_epoch,
                };
                self.hear(host, heard);
                Value::Int(1)
            }
            [b"SENTINEL", b"DEBUG", name, period] => {
                self.set_period(host, name, number(period));
                Value::Okay
            }
            [b"SENTINEL", b"SET", NAME, pairs @ ..] => self.set_options(host, pairs),
            [b"SENTINEL", b"RESET", NAME] => self.command(host, &SentinelCommand::Reset, 1),
            [b"SENTINEL", b"MONITOR", NAME, primary, _, quorum] => {
                let monitor = SentinelCommand::Monitor {
                    primary: text_in(primary).to_owned(),
                    quorum: number(quorum),
                };
                self.command(host, &monitor, 0)
            }
            [b"SENTINEL", b"REMOVE", NAME] => self.command(host, &SentinelCommand::Remove, 0),
            [b"SENTINEL", b"FAILOVER", NAME] => self.command(host, &SentinelCommand::Failover, 0),
            [b"SENTINEL", b"CONFIG", b"GET", b"announce-port"] => {
                let mut pairs = Pairs::new();
                pairs.count("announce-port", SENTINEL_PORT.into());
                pairs.reply()
            }
            [b"SENTINEL", b"CONFIG", b"SET", b"sentinel-pass", password] => {
                self.change_logins(host, |it| it.peers = Some(text_in(password).to_owned()));
                Value::Okay
            }
            [b"SENTINEL", b"CKQUORUM", NAME] => self.check_quorum(host),
            [b"SHUTDOWN"] => {
                self.disturb(|all| all.end_sentinel(host));
                return Outcome::Ends(0);
            }
            _ => unknown(words),
        };
        let soon = self.now + self.random.u64(1..100);
        if let Some(sentinel) = &mut self.hosts[host].sentinel {
            sentinel.wake_by(soon);
        }
        Outcome::Late(after, value)
    }

    /// Runs one of the models' own commands; RESET says how many primaries it was about.
    fn command(&mut self, host: Host, command: &SentinelCommand, count: i64) -> Value {
        match self.do_sentinel(host, command) {
            Ok(_) if count > 0 => Value::Int(count),
            Ok(_) => Value::Okay,
            Err(failure) => refusal(&failure),
        }
    }

    fn set_period(&mut self, host: Host, name: &[u8], period: Millis) {
        let Some(sentinel) = self.hosts[host].sentinel.as_deref_mut() else {
            return;
        };
        match name {
            b"info-period" => sentinel.info_period = period,
            b"publish-period" => sentinel.hello_period = period,
            b"ping-period" => sentinel.ping_period = period,
            b"tilt-period" => sentinel.tilt_period = period,
            name => unknown(&[b"SENTINEL DEBUG", name]),
        }
    }

    fn set_options(&mut self, host: Host, pairs: &[&[u8]]) -> Value {
        for pair in pairs.chunks_exact(2) {
            let [name, value] = [pair[0], pair[1]];
            let command = match name {
                b"quorum" => SentinelCommand::SetQuorum(number(value)),
                b"down-after-milliseconds" => SentinelCommand::SetDownAfter(number(value)),
                // Everybody has the same, always.
                b"failover-timeout" => {
                    assert_eq!(number::<Millis>(value), self.timings.failover_timeout);
                    continue;
                }
                b"parallel-syncs" => {
                    assert_eq!(number::<usize>(value), self.timings.parallel_syncs);
                    continue;
                }
                b"auth-user" => continue,
                b"auth-pass" => {
                    self.change_logins(host, |it| it.servers = Some(text_in(value).to_owned()));
                    continue;
                }
                name => unknown(&[b"SENTINEL SET", name]),
            };
            if let Err(failure) = self.do_sentinel(host, &command) {
                return refusal(&failure);
            }
        }
        Value::Okay
    }

    fn check_quorum(&self, host: Host) -> Value {
        let sentinel = self.hosts[host].sentinel.as_deref();
        let Some(group) = sentinel.and_then(|sentinel| sentinel.group.as_ref()) else {
            return nothing_monitored();
        };
        let usable = 1 + group.others.iter().filter(|peer| !peer.down).count();
        let majority = group.others.len().div_ceil(2) + 1;
        if usable < group.quorum.max(majority) {
            return error(&format!("NOQUORUM {usable} usable Sentinels."));
        }
        bulk(&format!("OK {usable} usable Sentinels."))
    }

    fn primary_view(&self, group: &Group, now: Millis) -> Value {
        let primary = &group.primary;
        let mut pairs = Pairs::new();
        pairs.text("ip", &self.names[primary.addr]);
        pairs.count("port", SERVER_PORT.into());
        pairs.text("runid", &primary.run_id.map(hex).unwrap_or_default());
        let mut flags = String::new();
        for (flag, set) in [
            ("s_down,", primary.down),
            ("o_down,", group.agreed_down),
            ("master", true),
            (",disconnected", !primary.line.connected),
            (",failover_in_progress", group.state != State::None),
        ] {
            if set {
                flags.push_str(flag);
            }
        }
        pairs.text("flags", &flags);
        if let Some(state) = state_name(group.state) {
            pairs.text("failover-state", state);
        }
        add_ages(&mut pairs, primary, now);
        let role = if primary.says_primary {
            "master"
        } else {
            "slave"
        };
        pairs.text("role-reported", role);
        pairs.count("role-reported-time", now - primary.role_since);
        pairs.count("down-after-milliseconds", group.down_after);
        pairs.count("config-epoch", group.config_epoch);
        pairs.count("num-slaves", len(&group.replicas));
        pairs.count("num-other-sentinels", len(&group.others));
        pairs.count("quorum", u64::try_from(group.quorum).unwrap_or(u64::MAX));
        pairs.count("failover-timeout", self.timings.failover_timeout);
        let parallel = u64::try_from(self.timings.parallel_syncs);
        pairs.count("parallel-syncs", parallel.unwrap_or(u64::MAX));
        pairs.reply()
    }

    fn replica_view(&self, group: &Group, replica: &Instance, now: Millis) -> Value {
        let mut pairs = Pairs::new();
        pairs.text("ip", &self.names[replica.addr]);
        pairs.count("port", SERVER_PORT.into());
        pairs.text("runid", &replica.run_id.map(hex).unwrap_or_default());
        let mut flags = String::new();
        for (flag, set) in [
            ("s_down,", replica.down),
            ("slave", true),
            (",disconnected", !replica.line.connected),
            (",promoted", group.promoted == Some(replica.addr)),
            (",reconf_sent", replica.reconf == Reconf::Sent),
            (",reconf_inprog", replica.reconf == Reconf::Under),
            (",reconf_done", replica.reconf == Reconf::Done),
        ] {
            if set {
                flags.push_str(flag);
            }
        }
        pairs.text("flags", &flags);
        add_ages(&mut pairs, replica, now);
        let link = if replica.link_up { "ok" } else { "err" };
        pairs.text("master-link-status", link);
        match replica.follows {
            Some(of) => pairs.text("master-host", &self.names[of]),
            None => pairs.text("master-host", "?"),
        };
        let port = replica.follows.map_or(0, |_| SERVER_PORT);
        pairs.count("master-port", port.into());
        pairs.count("slave-priority", replica.priority);
        pairs.count("slave-repl-offset", replica.offset);
        pairs.reply()
    }

    fn peer_view(&self, peer: &Peer, now: Millis) -> Value {
        let mut pairs = Pairs::new();
        pairs.text("ip", &self.names[peer.addr]);
        pairs.count("port", SENTINEL_PORT.into());
        pairs.text("runid", &self.id_text(peer.id));
        let flags = match (peer.down, peer.line.connected) {
            (false, true) => "sentinel",
            (false, false) => "sentinel,disconnected",
            (true, true) => "s_down,sentinel",
            (true, false) => "s_down,sentinel,disconnected",
        };
        pairs.text("flags", flags);
        add_pings(&mut pairs, &peer.line, now);
        pairs.count("last-hello-message", now - peer.heard);
        pairs.count("voted-leader-epoch", peer.leader_epoch);
        pairs.reply()
    }
}

fn add_ages(pairs: &mut Pairs, instance: &Instance, now: Millis) {
    if instance.down {
        pairs.count("s-down-time", now - instance.down_since);
    }
    add_pings(pairs, &instance.line, now);
    pairs.count("info-refresh", now - instance.info_at.min(now));
}

fn add_pings(pairs: &mut Pairs, line: &Line, now: Millis) {
    if let Some(since) = line.unanswered {
        pairs.count("last-ping-sent", now - since);
    }
    pairs.count("last-ok-ping-reply", now - line.available);
}

fn len<T>(list: &[T]) -> u64 {
    u64::try_from(list.len()).unwrap_or(u64::MAX)
}

/// Returns how Sentinel calls the phase of a failover; it names none while there is none.
const fn state_name(state: State) -> Option<&'static str> {
    Some(match state {
        State::None => return None,
        State::WaitStart => "wait_start",
        State::SelectReplica => "select_slave",
        State::SendNoOne => "send_slaveof_noone",
        State::WaitPromotion => "wait_promotion",
        State::Reconfigure => "reconf_slaves",
        State::UpdateConfig => "update_config",
    })
}

fn nothing_monitored() -> Value {
    error("ERR No such master with that name")
}
