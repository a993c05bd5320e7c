//! When a silent server is killed: only if it may acknowledge writes when it resumes, and has certainly been replaced.

use crate::peer_data::Position;

/// What is known about the local server while it is silent.
#[derive(Debug, Clone, Copy)]
pub struct Silent<'a> {
    /// The last position that the watcher has recorded.
    pub watched: Option<&'a Position>,
    /// Whether that record is about this process. One that has been started since only takes long to answer.
    pub is_same_process: bool,
    /// The last position that a hook has recorded.
    pub recorded: Option<&'a Position>,
    /// Whether it refused writes when it last answered: as a replica, or because of its write fence.
    pub refused_writes: bool,
}

/// Returns the epoch in which a silent server was the primary, if it may acknowledge writes when it resumes.
#[must_use]
pub fn epoch_as_primary(server: Silent<'_>) -> Option<u64> {
    let last = server.watched.filter(|last| last.primary)?;
    // After a switchover, a server that shuts down is silent while it saves its data.
    let became_replica = server
        .recorded
        .is_some_and(|since| !since.primary && since.epoch > last.epoch);
    (server.is_same_process && !server.refused_writes && !became_replica).then_some(last.epoch)
}

/// Returns the other host that a majority of all Sentinels names in a later epoch. `views` has one entry for each
/// Sentinel: the primary and the epoch that it reports, if it answers.
#[must_use]
pub fn successor<'a>(views: &[Option<(&'a str, u64)>], epoch: u64, own: &str) -> Option<&'a str> {
    let named = || {
        let later = views.iter().flatten().filter(|(_, theirs)| *theirs > epoch);
        later.map(|(host, _)| *host)
    };
    named()
        .find(|host| named().filter(|other| other == host).count() > views.len() / 2)
        .filter(|host| *host != own)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_process_that_was_the_primary_is_killed() {
        let at = |(primary, epoch)| Position {
            history: "h".to_owned(),
            offset: 1,
            epoch,
            primary,
            clean: false,
            outdated: None,
            recorded_at: 1,
        };
        for (watched, recorded, is_same_process, refused_writes, expected) in [
            (Some((true, 3)), None, true, false, Some(3)),
            (None, None, true, false, None),
            (Some((false, 3)), None, true, false, None),
            // It was started again, and is slow to answer.
            (Some((true, 3)), None, false, false, None),
            // It has become a replica, and is busy with its full sync.
            (Some((true, 3)), None, true, true, None),
            (Some((true, 3)), Some((false, 4)), true, false, None),
            // Recorded before the server was promoted.
            (Some((true, 4)), Some((false, 3)), true, false, Some(4)),
            (Some((true, 3)), Some((false, 3)), true, false, Some(3)),
            (Some((true, 3)), Some((true, 4)), true, false, Some(3)),
        ] {
            let (watched, recorded) = (watched.map(at), recorded.map(at));
            let server = Silent {
                watched: watched.as_ref(),
                is_same_process,
                recorded: recorded.as_ref(),
                refused_writes,
            };
            assert_eq!(epoch_as_primary(server), expected, "{server:?}");
        }
    }

    #[test]
    fn the_majority_is_of_all_sentinels() {
        // `-` does not answer, and `old` names `a` in the epoch of the silent server.
        for (views, expected) in [
            ("a a -", Some("a")),
            ("a - -", None),
            ("a b -", None),
            ("a a b", Some("a")),
            ("a a - -", None),
            ("a old old", None),
            ("a a b b b", Some("b")),
            ("own own own", None),
            ("-", None),
        ] {
            let view = |word| match word {
                "-" => None,
                "old" => Some(("a", 3)),
                host => Some((host, 4)),
            };
            let all: Vec<_> = views.split(' ').map(view).collect();
            assert_eq!(successor(&all, 3, "own"), expected, "{views}");
        }
    }
}
