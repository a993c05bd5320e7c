//! Errors of hook tools.

use std::io;
use std::process::ExitStatus;
use std::time::Duration;

use crate::limits::{HOOK_TOOL_ARGUMENT_BYTES_MAX, HOOK_TOOL_OUTPUT_BYTES_MAX};

/// An error of a hook tool. The texts contain neither its arguments nor its output, which can be secret.
#[derive(Debug, thiserror::Error)]
pub enum ToolError {
    /// The tool is missing or cannot be run. Hook tools exist only within a hook.
    #[error("cannot start hook tool `{tool}`: is this a hook?")]
    Start {
        /// The tool.
        tool: &'static str,
        /// The system's error.
        source: io::Error,
    },
    /// The tool took too long and was killed.
    #[error("hook tool `{tool}` did not answer within {} s", .timeout.as_secs_f64())]
    Timeout {
        /// The tool.
        tool: &'static str,
        /// The time limit.
        timeout: Duration,
    },
    /// The tool failed or refused the request.
    #[error("hook tool `{tool}` failed ({status}): {stderr}")]
    Failed {
        /// The tool.
        tool: &'static str,
        /// Its exit status: 2 for invalid arguments, 1 for any other failure.
        status: ExitStatus,
        /// Its stderr, truncated and without the prefix `ERROR`.
        stderr: String,
    },
    /// The output is not JSON of the expected form. The text does not repeat any values.
    #[error(
        "cannot parse the output of hook tool `{tool}`: {fault} at line {line} column {column}; \
         the charm may not support this version of Juju"
    )]
    Shape {
        /// The tool.
        tool: &'static str,
        /// The kind of error.
        fault: &'static str,
        /// Line of the output, starting with 1.
        line: usize,
        /// Column of the output, starting with 1.
        column: usize,
    },
    /// The output is not valid UTF-8.
    #[error("cannot parse the output of hook tool `{tool}`: it is not valid UTF-8")]
    NotText {
        /// The tool.
        tool: &'static str,
    },
    /// The output is not the id of a secret.
    #[error("cannot parse the output of hook tool `{tool}`: it is not the id of a secret")]
    NotASecret {
        /// The tool.
        tool: &'static str,
    },
    /// The output exceeds its bound.
    #[error(
        "cannot read the output of hook tool `{tool}`: it is longer than {HOOK_TOOL_OUTPUT_BYTES_MAX} bytes"
    )]
    TooMuch {
        /// The tool.
        tool: &'static str,
    },
    /// An argument is longer than the system allows.
    #[error(
        "cannot pass {length} bytes to hook tool `{tool}`: an argument has at most {HOOK_TOOL_ARGUMENT_BYTES_MAX}"
    )]
    ArgumentTooLong {
        /// The tool.
        tool: &'static str,
        /// Length of the argument in bytes.
        length: usize,
    },
    /// An argument contains a NUL byte, which no program can receive.
    #[error("cannot pass a NUL byte to hook tool `{tool}`")]
    ArgumentNul {
        /// The tool.
        tool: &'static str,
    },
    /// Writing the tool's input or reading its output failed.
    #[error("cannot exchange data with hook tool `{tool}`")]
    Exchange {
        /// The tool.
        tool: &'static str,
        /// The system's error.
        source: io::Error,
    },
    /// Creating a temporary file with the tool's input failed.
    #[error(
        "cannot write a temporary file for hook tool `{tool}`: is there free space in the temporary directory?"
    )]
    PrivateFile {
        /// The tool.
        tool: &'static str,
        /// The system's error.
        source: io::Error,
    },
}

impl ToolError {
    /// Converts a JSON error without its text, which would repeat values that can be secret.
    pub(super) fn shape(tool: &'static str, error: &serde_json::Error) -> Self {
        use serde_json::error::Category;
        let fault = match error.classify() {
            Category::Io | Category::Eof => "the JSON is truncated",
            Category::Syntax => "it is not JSON",
            Category::Data => "the JSON has an unexpected form",
        };
        Self::Shape {
            tool,
            fault,
            line: error.line(),
            column: error.column(),
        }
    }

    /// Returns whether the relation, unit, secret or key does not exist.
    #[must_use]
    pub fn not_found(&self) -> bool {
        self.stderr_contains(&["not found"])
    }

    /// Returns whether the relation that a tool was asked about does not exist any more.
    ///
    /// Juju often reports that as a lack of permission. So this is only for questions that every unit may ask, and not,
    /// for instance, for the databag of the own application in a relation with another one.
    #[must_use]
    pub fn relation_gone(&self) -> bool {
        let Self::Failed { stderr, .. } = self else {
            return false;
        };
        let names_relation = |part: &str| {
            let subject = part.split_once(" not found").map(|(subject, _)| subject);
            let name = subject.and_then(|subject| subject.strip_prefix("relation"));
            // Nothing, a number or a quoted key follows. Other words name a part of the relation.
            name.is_some_and(|name| !name.trim_start().starts_with(char::is_alphabetic))
        };
        self.permission_denied() || stderr.split(": ").any(names_relation)
    }

    /// Returns whether Juju denies access, for instance to a secret that was not granted.
    #[must_use]
    pub fn permission_denied(&self) -> bool {
        self.stderr_contains(&["permission denied"])
    }

    /// Returns whether only the leader may do this, and this unit is not the leader (any longer).
    #[must_use]
    pub fn leadership_lost(&self) -> bool {
        self.denies_secret_change()
            || self.stderr_contains(&[
                "not the leader",
                "cannot write relation settings",
                "cannot write leadership settings",
                "leadership status unknown",
                "leadership failure",
                "lost leadership",
            ])
    }

    /// Returns whether Juju refused to change a secret. A charm only changes
    /// secrets of its own application, so this unit is no longer the leader.
    fn denies_secret_change(&self) -> bool {
        const TOOLS: [&str; 5] = [
            "secret-add",
            "secret-set",
            "secret-remove",
            "secret-grant",
            "secret-revoke",
        ];
        matches!(self, Self::Failed { tool, .. } if TOOLS.contains(tool))
            && self.permission_denied()
    }

    fn stderr_contains(&self, texts: &[&str]) -> bool {
        match self {
            Self::Failed { stderr, .. } => {
                let stderr = stderr.to_lowercase();
                texts.iter().any(|text| stderr.contains(text))
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_relation_that_is_gone_differs_from_one_that_cannot_be_read_now() {
        for (stderr, gone) in [
            ("getting regular relation by key: relation not found", true),
            (
                "invalid value \"db:7\" for flag -r: relation not found",
                true,
            ),
            ("relation 7 not found (not found)", true),
            ("relation \"a:db b:db\" not found", true),
            ("permission denied (unauthorized access)", true),
            ("relation unit not found", false),
            ("settings for unit \"a/0\" in relation 7 not found", false),
            ("subnet not found", false),
            ("connection is shut down", false),
        ] {
            let error = ToolError::Failed {
                tool: "relation-get",
                status: ExitStatus::default(),
                stderr: stderr.to_owned(),
            };
            assert_eq!(error.relation_gone(), gone, "{stderr}");
        }
    }
}
