//! What a concern has to say after a reconcile. The status and the next wake-up are both made from one list of notes.

use juju::hook_tools::{Status, StatusKind};

/// Where a note stands in the status, most urgent first. Juju's table shows only the first 120 characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    /// There is no server that could run, so it is the whole status.
    NoServer {
        /// Whether a person has to act.
        blocked: bool,
    },
    /// An option cannot be used. It is the status, unless the planner waits for something.
    Rejected,
    /// The same for a change that is under way.
    Progress,
    /// A person has to act, although the unit works.
    Blocking,
    /// It explains whatever else is wrong, so every status has it.
    Cause,
    /// Work that a person has asked for.
    Work,
    /// Something does not work, although the unit is active.
    Problem,
    /// It stays until somebody changes the deployment.
    Permanent,
    /// It only concerns the next wake-up.
    Unshown,
}

/// When the charm has to look again by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Recheck {
    /// An event announces the next change.
    Never,
    /// No event announces the end, so the charm looks with growing pauses.
    Later,
    /// The next hook can go on immediately.
    AtOnce,
    /// At this time, in seconds since 1970.
    At(u64),
}

/// Something that a concern has to say.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Note {
    /// Where it stands in the status.
    pub urgency: Urgency,
    /// What it says.
    pub text: String,
    /// When to look again.
    pub recheck: Recheck,
}

impl Note {
    fn new(urgency: Urgency, text: impl Into<String>) -> Self {
        Self {
            urgency,
            text: text.into(),
            recheck: Recheck::Never,
        }
    }

    pub(crate) fn no_server(status: Status) -> Self {
        let blocked = status.kind == StatusKind::Blocked;
        Self::new(Urgency::NoServer { blocked }, status.message).until_solved()
    }

    /// Juju sends no event when somebody resets an option or grants a secret, so the charm looks again.
    pub(crate) fn rejected(text: impl Into<String>) -> Self {
        Self::new(Urgency::Rejected, text).until_solved()
    }

    pub(crate) fn progress(text: impl Into<String>) -> Self {
        Self::new(Urgency::Progress, text).until_solved()
    }

    pub(crate) fn blocking(text: impl Into<String>) -> Self {
        Self::new(Urgency::Blocking, text)
    }

    pub(crate) fn cause(text: impl Into<String>) -> Self {
        Self::new(Urgency::Cause, text)
    }

    pub(crate) fn work(text: impl Into<String>) -> Self {
        Self::new(Urgency::Work, text)
    }

    pub(crate) fn problem(text: impl Into<String>) -> Self {
        Self::new(Urgency::Problem, text)
    }

    pub(crate) fn permanent(text: impl Into<String>) -> Self {
        Self::new(Urgency::Permanent, text)
    }

    pub(crate) fn unshown(text: impl Into<String>, recheck: Recheck) -> Self {
        Self {
            recheck,
            ..Self::new(Urgency::Unshown, text)
        }
    }

    pub(crate) fn until_solved(self) -> Self {
        Self {
            recheck: Recheck::Later,
            ..self
        }
    }
}
