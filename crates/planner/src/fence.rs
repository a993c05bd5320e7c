//! The write fence: keeps a primary from accepting writes until the Sentinels confirm that it is still the primary.
//!
//! The server itself refuses writes while too few replicas are connected (`min-replicas-to-write`), and accepts them as
//! soon as enough are back. That is too early for a primary that was cut off or frozen until the moment in which
//! another one is promoted: with a replica that still follows it, it could accept writes that are lost. So the watcher
//! engages the fence: it sets `min-replicas-to-write` higher than any number of replicas, and lifts it when the
//! Sentinels confirm the primary.
//!
//! The server also needs up to four seconds to miss its replicas. The watcher engages the fence as soon as it has lost
//! [`crate::detection::Contact`] with the other units.
//!
//! The fence does not block a healthy primary for long. It matters only once the replicas are back. Then it is lifted
//! at once if all Sentinels confirm the primary, after a moment if a majority does, and after a time limit in any case,
//! unless a majority reports another primary. With one or two units there is no fence.

use std::time::Duration;

use super::observation::{Monitor, Observation, Server};
use crate::limits::{
    FENCE_CLOSED_FOR, FENCE_CONFIRMED_FOR, FENCE_ENGAGED, FENCE_ENGAGED_MAX, FREEZE_NOTICED,
    REPLICAS_MAX,
};

/// One observation of the local server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sample {
    /// Whether it is a primary.
    pub primary: bool,
    /// Its `min-replicas-to-write`.
    pub setting: u64,
    /// Number of replicas that count for that.
    pub good: u64,
}

/// What one Sentinel reports about the local server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Opinion {
    /// The Sentinel does not answer, or monitors no primary.
    Silent,
    /// The server is the primary and healthy.
    Confirms,
    /// As [`Opinion::Confirms`], but a watcher may be replacing the server: the Sentinel has voted since the primary
    /// was elected, or does not hear its machine.
    Hesitates,
    /// The server is the primary, but is unreachable or being replaced.
    Doubts,
    /// Another server is the primary.
    Denies,
}

impl Opinion {
    /// Returns the opinion of a Sentinel.
    ///
    /// `here`: it reports the local server as primary; `down`: it cannot reach the primary; `failing_over`: it is
    /// replacing it.
    #[must_use]
    pub const fn of(here: bool, down: bool, failing_over: bool) -> Self {
        match (here, down || failing_over) {
            (false, _) => Self::Denies,
            (true, true) => Self::Doubts,
            (true, false) => Self::Confirms,
        }
    }
}

/// Summary of all Sentinels' opinions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Summary {
    /// All confirm. No failover is running, because the Sentinel that runs it would report that.
    All,
    /// More than half confirm, and none doubts or denies.
    Majority,
    /// More than half report another primary.
    Replaced,
    /// None of the above.
    Open,
}

/// Summarizes the opinions, one for each member's Sentinel.
#[must_use]
pub fn summarize(opinions: &[Opinion]) -> Summary {
    let count = |wanted| {
        opinions
            .iter()
            .filter(|opinion| **opinion == wanted)
            .count()
    };
    let more_than_half = |number: usize| number > opinions.len() / 2;
    let confirm = count(Opinion::Confirms) + count(Opinion::Hesitates);
    if more_than_half(count(Opinion::Denies)) {
        Summary::Replaced
    } else if count(Opinion::Confirms) == opinions.len() && confirm > 0 {
        Summary::All
    } else if more_than_half(confirm) && confirm + count(Opinion::Silent) == opinions.len() {
        Summary::Majority
    } else {
        Summary::Open
    }
}

/// What the caller does after an observation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Next {
    /// Observe the server again after a pause.
    Continue,
    /// Ask the Sentinels, then call [`Guard::heard`].
    Ask,
}

/// Decides when to engage and lift the write fence of the local server. All times are from one monotonic clock.
///
/// The caller reports what the server and the Sentinels answer, and sets the value that [`Guard::order`] returns. The
/// order stays until an observation shows the new value, so that a refused or lost command is repeated.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Guard {
    /// Last regular `min-replicas-to-write` of a primary that has a fence.
    fence: Option<u64>,
    /// Whether a Sentinel announced a failover and the server has not answered since.
    replaced: bool,
    phase: Phase,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Phase {
    /// The server decides by itself. `closed_since` is the time since when it has too few replicas.
    Free { closed_since: Option<Duration> },
    /// The fence has to be engaged.
    Engaging,
    /// The fence is engaged.
    Engaged(Engaged),
    /// The fence has to be lifted, by setting this number of replicas.
    Lifting(u64),
}

impl Default for Phase {
    fn default() -> Self {
        Self::Free { closed_since: None }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Engaged {
    fence: u64,
    met_since: Option<Duration>,
    confirmed_since: Option<Duration>,
}

impl Guard {
    /// Returns the `min-replicas-to-write` to set on the server, until an observation shows that it has the value.
    #[must_use]
    pub const fn order(&self) -> Option<u64> {
        match self.phase {
            Phase::Free { .. } | Phase::Engaged(_) => None,
            Phase::Engaging => Some(FENCE_ENGAGED),
            Phase::Lifting(fence) => Some(fence),
        }
    }

    /// Decides after an observation of the server; `usual` is the regular value for a server whose fence is already
    /// engaged.
    pub fn observe(&mut self, now: Duration, sample: Sample, usual: u64) -> Next {
        let replaced = std::mem::take(&mut self.replaced);
        let is_engaged_here = sample.setting == FENCE_ENGAGED;
        if !sample.primary {
            let fence = match self.phase {
                Phase::Engaged(engaged) => engaged.fence,
                Phase::Lifting(fence) => fence,
                Phase::Free { .. } | Phase::Engaging => self.fence.unwrap_or(usual),
            };
            *self = Self::default();
            if is_engaged_here {
                self.phase = Phase::Lifting(fence);
            }
            return Next::Continue;
        }
        if is_engaged_here {
            let mut engaged = match self.phase {
                Phase::Engaged(engaged) => engaged,
                Phase::Lifting(fence) => Engaged::new(fence),
                Phase::Free { .. } | Phase::Engaging => Engaged::new(self.fence.unwrap_or(usual)),
            };
            let met = sample.good >= engaged.fence;
            if met {
                engaged.met_since.get_or_insert(now);
            } else {
                engaged = Engaged::new(engaged.fence);
            }
            self.phase = Phase::Engaged(engaged);
            return if met { Next::Ask } else { Next::Continue };
        }
        // Someone else has disabled writes for another reason.
        let closed_for_good =
            usize::try_from(sample.setting).map_or(true, |fence| fence >= REPLICAS_MAX);
        if sample.setting == 0 || closed_for_good {
            *self = Self::default();
            return Next::Continue;
        }
        self.fence = Some(sample.setting);
        let closed_since = match self.phase {
            // The server has not applied the order yet.
            Phase::Engaging => return Next::Continue,
            Phase::Free { closed_since } => closed_since,
            Phase::Engaged(_) | Phase::Lifting(_) => None,
        };
        let missing = sample.good < sample.setting;
        let closed_since = missing.then(|| closed_since.unwrap_or(now));
        let closed_for = closed_since.map_or(Duration::ZERO, |since| now.saturating_sub(since));
        self.phase = if replaced || closed_for >= FENCE_CLOSED_FOR {
            Phase::Engaging
        } else {
            Phase::Free { closed_since }
        };
        Next::Continue
    }

    /// Decides when the server has not answered for `silent_for`, or the machine was frozen for that time.
    ///
    /// An error reply to a command does not count as an answer: when the server resumes, another one may be the
    /// primary.
    pub fn lost_touch(&mut self, silent_for: Duration) {
        let open = matches!(self.phase, Phase::Free { .. } | Phase::Lifting(_));
        if open && self.fence.is_some() && (self.replaced || silent_for >= FREEZE_NOTICED) {
            self.phase = Phase::Engaging;
        }
    }

    /// Returns how many other units have to hear the local server; 0 unless it is a primary with a write fence.
    #[must_use]
    pub fn needed(&self) -> u64 {
        match self.phase {
            Phase::Engaged(engaged) => engaged.fence,
            Phase::Free { .. } | Phase::Engaging | Phase::Lifting(_) => self.fence.unwrap_or(0),
        }
    }

    /// Decides when too few other units have heard this one. What the Sentinels said before no longer counts.
    pub const fn lost_contact(&mut self) {
        if let Phase::Engaged(engaged) = &mut self.phase {
            *engaged = Engaged::new(engaged.fence);
        } else if self.fence.is_some() {
            self.phase = Phase::Engaging;
        }
    }

    /// Records that a Sentinel announced a failover of the local server.
    ///
    /// The next answer of the server, or its absence, decides. In a planned switchover it is a replica by then.
    pub const fn announced(&mut self) {
        self.replaced = true;
    }

    /// Resets the state after the server has stopped: the next one starts with the value in its configuration file.
    pub fn ended(&mut self) {
        *self = Self::default();
    }

    /// Decides after the Sentinels were asked.
    pub fn heard(&mut self, now: Duration, opinions: &[Opinion]) {
        let Phase::Engaged(engaged) = &mut self.phase else {
            return;
        };
        let summary = summarize(opinions);
        let since = |start: Option<Duration>| {
            start.map_or(Duration::ZERO, |start| now.saturating_sub(start))
        };
        if summary == Summary::Majority {
            engaged.confirmed_since.get_or_insert(now);
        } else {
            engaged.confirmed_since = None;
        }
        let release = match summary {
            Summary::All => true,
            Summary::Replaced => false,
            Summary::Majority | Summary::Open => {
                since(engaged.confirmed_since) >= FENCE_CONFIRMED_FOR
                    || since(engaged.met_since) >= FENCE_ENGAGED_MAX
            }
        };
        if release {
            self.fence = Some(engaged.fence).filter(|fence| *fence > 0);
            self.phase = Phase::Lifting(engaged.fence);
        }
    }
}

impl Engaged {
    const fn new(fence: u64) -> Self {
        Self {
            fence,
            met_since: None,
            confirmed_since: None,
        }
    }
}

/// Returns how many replicas of a primary count for `min-replicas-to-write`.
pub(super) fn good_replicas(server: &Server) -> usize {
    server
        .replicas
        .iter()
        .filter(|replica| replica.is_current())
        .count()
}

/// Returns whether the write fence of the local server is engaged for a good reason, so that nothing else sets it to
/// `fence`.
#[must_use]
pub(super) fn is_engaged(seen: &Observation, server: &Server, fence: usize) -> bool {
    let primary = server.role == super::observation::Role::Primary;
    if !primary || seen.settings.unfenced || server.min_replicas != Some(FENCE_ENGAGED) {
        return false;
    }
    let good = good_replicas(server);
    let opinion = |monitor: Option<&Monitor>| {
        monitor.map_or(Opinion::Silent, |monitor| {
            Opinion::of(
                monitor.primary == seen.local.address,
                monitor.down || monitor.agreed_down,
                monitor.failing_over,
            )
        })
    };
    let opinions: Vec<Opinion> = seen
        .members()
        .iter()
        .map(|unit| opinion(seen.monitor(unit)))
        .collect();
    good < fence || summarize(&opinions) != Summary::All
}

#[cfg(test)]
mod tests {
    use super::*;

    fn opinions(text: &str) -> Vec<Opinion> {
        text.chars()
            .map(|letter| match letter {
                'c' => Opinion::Confirms,
                'd' => Opinion::Doubts,
                'h' => Opinion::Hesitates,
                'n' => Opinion::Denies,
                _ => Opinion::Silent,
            })
            .collect()
    }

    #[test]
    fn the_opinions_of_the_sentinels_are_summarized() {
        for (said, expected) in [
            ("c", Summary::All),
            ("", Summary::Open),
            ("ccc", Summary::All),
            ("cc-", Summary::Majority),
            ("chh", Summary::Majority),
            // A Sentinel that doubts may be about to replace the primary; one that denies has done so.
            ("ccd", Summary::Open),
            ("ccn", Summary::Open),
            ("c--", Summary::Open),
            ("cc--", Summary::Open),
            ("ccc--", Summary::Majority),
            ("cnn", Summary::Replaced),
            ("nn-", Summary::Replaced),
            ("nnd-", Summary::Open),
            ("ddd", Summary::Open),
        ] {
            assert_eq!(summarize(&opinions(said)), expected, "{said:?}");
        }
        assert_eq!(Opinion::of(true, false, false), Opinion::Confirms);
        assert_eq!(Opinion::of(true, true, false), Opinion::Doubts);
        assert_eq!(Opinion::of(true, false, true), Opinion::Doubts);
        assert_eq!(Opinion::of(false, false, false), Opinion::Denies);
    }

    /// Plays a story and returns the order after each line.
    ///
    /// Each line is a quarter of a second: what the server answers and, if they are asked, the Sentinels' opinions. `.`
    /// is a server that does not answer, `!` a Sentinel that announces a failover, `x` the end of the server. `p1/2` is
    /// a primary with 1 good replica and `min-replicas-to-write` 2, `H` stands for the engaged fence, `r` for a
    /// replica.
    fn play(story: &[&str]) -> Vec<String> {
        let mut guard = Guard::default();
        let mut answered = Duration::ZERO;
        let mut now = Duration::ZERO;
        let mut done = Vec::new();
        for line in story {
            now += Duration::from_millis(250);
            let (server, said) = line.split_once(' ').unwrap_or((line, ""));
            match server {
                "." => guard.lost_touch(now.saturating_sub(answered)),
                "!" => guard.announced(),
                "x" => guard.ended(),
                _ => {
                    answered = now;
                    let (good, setting) = server[1..].split_once('/').unwrap();
                    let sample = Sample {
                        primary: server.starts_with('p'),
                        setting: if setting == "H" {
                            FENCE_ENGAGED
                        } else {
                            setting.parse().unwrap()
                        },
                        good: good.parse().unwrap(),
                    };
                    if guard.observe(now, sample, 1) == Next::Ask {
                        guard.heard(now, &opinions(said));
                    }
                }
            }
            done.push(match guard.order() {
                None => String::new(),
                Some(FENCE_ENGAGED) => "Hold".to_owned(),
                Some(fence) => format!("Release({fence})"),
            });
        }
        done
    }

    /// Returns the first line, counted from 1, after which there is an order, and the order.
    fn first(story: &[&str]) -> Option<(usize, String)> {
        play(story)
            .into_iter()
            .enumerate()
            .find(|(_, act)| !act.is_empty())
            .map(|(line, act)| (line + 1, act))
    }

    fn story(parts: &[(&'static str, usize)]) -> Vec<&'static str> {
        parts
            .iter()
            .flat_map(|(line, times)| std::iter::repeat_n(*line, *times))
            .collect()
    }

    #[test]
    fn the_fence_engages_only_if_another_unit_could_take_over() {
        for (parts, expected) in [
            (&[("p2/1", 50)][..], None),
            // The server itself refuses writes, for a second and longer.
            (&[("p2/1", 2), ("p0/1", 9)], Some(7)),
            (&[("p0/1", 4), ("p1/1", 1), ("p0/1", 4)], None),
            (&[("p1/2", 9)], Some(5)),
            // One and two units have no fence, and a replica accepts no writes.
            (&[("p0/0", 50)], None),
            (&[("r0/1", 50)], None),
            // Someone else has disabled writes.
            (&[("p0/256", 50)], None),
            // A primary with a fence does not answer for three seconds.
            (&[("p2/1", 1), (".", 11), ("p2/1", 1)], None),
            (&[("p2/1", 1), (".", 13)], Some(13)),
            // A Sentinel announces a failover: the fence engages regardless of the next answer, except for a replica.
            (&[("p2/1", 1), ("!", 1), ("p2/1", 1)], Some(3)),
            (&[("p2/1", 1), ("!", 1), (".", 1)], Some(3)),
            (&[("p2/1", 1), ("!", 1), ("r0/1", 1), ("p2/1", 9)], None),
            (&[("p0/0", 1), ("!", 1), ("p0/0", 9)], None),
            (&[("r0/1", 1), (".", 50)], None),
            (&[(".", 50)], None),
        ] {
            let seen = first(&story(parts));
            let expected = expected.map(|line| (line, "Hold".to_owned()));
            assert_eq!(seen, expected, "{parts:?}");
        }
    }

    #[test]
    fn the_fence_is_lifted_when_the_sentinels_confirm_or_after_a_limit() {
        let cut = ("p0/1", 5);
        for (parts, expected) in [
            // While replicas are missing, the fence stays.
            (&[cut, ("p0/H ccc", 80)][..], None),
            (&[cut, ("p0/H", 8), ("p1/H ccc", 1)], Some(14)),
            // A majority has to confirm for some time, without interruption.
            (&[cut, ("p1/H cc-", 20)], Some(5 + 13)),
            (
                &[cut, ("p1/H cc-", 9), ("p1/H ccd", 1), ("p1/H cc-", 20)],
                Some(15 + 13),
            ),
            // No Sentinel answers: the time limit applies.
            (&[cut, ("p1/H ---", 80)], Some(5 + 41)),
            (&[cut, ("p1/H ccd", 80)], Some(5 + 41)),
            // The time limit starts again when replicas are lost again.
            (
                &[cut, ("p1/H ---", 30), ("p0/H ---", 1), ("p1/H ---", 50)],
                Some(36 + 41),
            ),
            // Another server is the primary: the fence stays until this one is a replica.
            (&[cut, ("p1/H cnn", 200)], None),
            (&[cut, ("p1/H cnn", 8), ("r0/H", 1)], Some(14)),
        ] {
            let done = play(&story(parts));
            let released = done
                .iter()
                .position(|act| act == "Release(1)")
                .map(|at| at + 1);
            assert_eq!(released, expected, "{parts:?}: {done:?}");
            assert_eq!(done[4], "Hold");
        }
    }

    #[test]
    fn a_restarted_watcher_takes_over_an_engaged_fence() {
        for (parts, expected) in [
            (&[("p1/H ccc", 1)][..], Some(1)),
            (&[("p0/H ccc", 9), ("p1/H ccc", 1)], Some(10)),
            (&[("r0/H", 1)], Some(1)),
            (&[("p1/H ---", 80)], Some(41)),
        ] {
            let seen = first(&story(parts));
            let expected = expected.map(|line| (line, "Release(1)".to_owned()));
            assert_eq!(seen, expected, "{parts:?}");
        }
    }

    #[test]
    fn an_order_stays_until_the_server_has_applied_it() {
        for (parts, expected) in [
            // The command was refused or lost, and the server looks healthy again.
            (&[("p0/1", 5), ("p2/1", 3)][..], "Hold"),
            (&[("p2/1", 1), (".", 13), ("p2/1", 9)], "Hold"),
            (&[("p2/1", 1), (".", 13), ("p0/H", 1)], ""),
            (&[("p2/1", 1), (".", 13), ("p2/H ccc", 1)], "Release(1)"),
            (&[("p2/1", 1), (".", 13), ("p2/H ccc", 3)], "Release(1)"),
            (&[("p2/1", 1), (".", 13), ("p2/H ccc", 1), ("p2/1", 1)], ""),
            // The server stops answering before the fence is lifted.
            (
                &[("p2/1", 1), (".", 13), ("p2/H ccc", 1), (".", 13)],
                "Hold",
            ),
            // The server became a replica, or stopped.
            (&[("p2/1", 1), (".", 13), ("r0/1", 1)], ""),
            (&[("p2/1", 1), (".", 13), ("r0/H", 2)], "Release(1)"),
            (&[("p2/1", 1), (".", 13), ("x", 1)], ""),
            (&[("p2/1", 1), (".", 13), ("x", 1), (".", 50)], ""),
        ] {
            assert_eq!(play(&story(parts)).last().unwrap(), expected, "{parts:?}");
        }
    }
}
