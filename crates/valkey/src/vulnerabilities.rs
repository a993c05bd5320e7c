//! Known vulnerabilities of Valkey that let an authenticated client execute code on the server.
//!
//! Vulnerabilities of cluster mode and RDMA are not listed, because the charm uses neither. The list ends on
//! [`LIST_DATE`], and says nothing about what became known later.
//!
//! Source: Valkey's advisories and release notes.

use std::fmt;

use crate::Version;

/// A vulnerability and the releases that fix it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Vulnerability {
    /// CVE number.
    pub id: &'static str,
    /// The first fixed release of each release line, oldest line first. Later lines began with the fix.
    fixed: &'static [Version],
}

/// The day of the newest releases whose advisories are in the list. Whoever reads the list is told this date.
pub const LIST_DATE: &str = "2026-07-21";

/// The newest release of each release line on [`LIST_DATE`], oldest line first.
const NEWEST: &[Version] = &[
    Version::new(7, 2, 14),
    Version::new(8, 0, 10),
    Version::new(8, 1, 9),
    Version::new(9, 0, 5),
    Version::new(9, 1, 1),
];

/// Returns whether a version came after [`LIST_DATE`], so that the list cannot tell whether it has vulnerabilities.
#[must_use]
pub fn is_newer_than_list(version: Version) -> bool {
    let line = |of: Version| (of.major, of.minor);
    let newest = NEWEST.iter().find(|newest| line(**newest) >= line(version));
    newest.is_none_or(|newest| version > *newest)
}

/// All listed vulnerabilities, oldest first.
const KNOWN: [Vulnerability; 4] = [
    // Code execution by Lua scripts.
    Vulnerability {
        id: "CVE-2025-49844",
        fixed: &[
            Version::new(7, 2, 11),
            Version::new(8, 0, 6),
            Version::new(8, 1, 4),
        ],
    },
    // Code execution by clients that are unblocked and evicted. Release 8.0.8 was withdrawn.
    Vulnerability {
        id: "CVE-2026-23479",
        fixed: &[
            Version::new(7, 2, 13),
            Version::new(8, 0, 9),
            Version::new(8, 1, 7),
            Version::new(9, 0, 4),
        ],
    },
    // Code execution by `CLIENT KILL` on connections with TLS, which an option switches on at any time.
    Vulnerability {
        id: "CVE-2026-56684",
        fixed: &[
            Version::new(7, 2, 14),
            Version::new(8, 0, 10),
            Version::new(8, 1, 9),
            Version::new(9, 0, 5),
            Version::new(9, 1, 1),
        ],
    },
    // Code execution by `RESTORE`.
    Vulnerability {
        id: "CVE-2026-63639",
        fixed: &[
            Version::new(7, 2, 14),
            Version::new(8, 0, 10),
            Version::new(8, 1, 9),
            Version::new(9, 0, 5),
            Version::new(9, 1, 1),
        ],
    },
];

impl Vulnerability {
    /// Returns the first fixed release to which a server of `version` can be updated, or `None` if `version` is not
    /// affected.
    fn fixed_release(&self, version: Version) -> Option<Version> {
        // Versions that are older than every fixed line have to move to the next line.
        let line = |of: Version| (of.major, of.minor);
        self.fixed
            .iter()
            .find(|fixed| line(**fixed) >= line(version))
            .filter(|fixed| version < **fixed)
            .copied()
    }
}

/// The known vulnerabilities of a version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Warning {
    /// The first release that fixes all of them.
    fixed_release: Version,
    version: Version,
    ids: Vec<&'static str>,
}

impl Warning {
    /// Returns the known vulnerabilities of a version, or `None` if the list has none.
    ///
    /// `changes` is the changelog of the distribution's package. It names vulnerabilities that the distribution fixed
    /// without changing the version.
    #[must_use]
    pub fn of(version: Version, changes: &str) -> Option<Self> {
        let open: Vec<(&str, Version)> = KNOWN
            .iter()
            .filter(|vulnerability| !mentions(changes, vulnerability.id))
            .filter_map(|vulnerability| {
                Some((vulnerability.id, vulnerability.fixed_release(version)?))
            })
            .collect();
        Some(Self {
            fixed_release: open.iter().map(|(_, fixed_release)| *fixed_release).max()?,
            version,
            ids: open.iter().map(|(id, _)| *id).collect(),
        })
    }

    /// Returns a short text for a status message.
    #[must_use]
    pub fn short(&self) -> String {
        let Self {
            fixed_release,
            version,
            ..
        } = self;
        format!("Valkey {version} has known vulnerabilities: update it to {fixed_release}")
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids = self.ids.join(", ");
        let short = self.short();
        write!(f, "{short} or later, or to a patched package ({ids})")
    }
}

/// Returns whether a text mentions a vulnerability, as opposed to one whose number has the same prefix.
fn mentions(text: &str, id: &str) -> bool {
    text.match_indices(id).any(|(at, _)| {
        let next = text[at + id.len()..].chars().next();
        !next.is_some_and(|next| next.is_ascii_digit())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warning(version: &str, changes: &str) -> Option<String> {
        Warning::of(version.parse().unwrap(), changes).map(|it| it.to_string())
    }

    #[test]
    fn each_release_line_has_a_first_release_without_known_vulnerabilities() {
        for (version, expected) in [
            ("7.0.0", Some(Version::new(7, 2, 14))),
            ("7.2.13", Some(Version::new(7, 2, 14))),
            ("7.2.14", None),
            ("8.0.1", Some(Version::new(8, 0, 10))),
            ("8.0.10", None),
            ("8.1.8", Some(Version::new(8, 1, 9))),
            ("8.1.9", None),
            ("9.0.0", Some(Version::new(9, 0, 5))),
            ("9.0.5", None),
            ("9.1.0", Some(Version::new(9, 1, 1))),
            ("9.1.1", None),
        ] {
            let found = Warning::of(version.parse().unwrap(), "").map(|it| it.fixed_release);
            assert_eq!(found, expected, "{version}");
        }
    }

    #[test]
    fn the_list_knows_no_version_after_its_date() {
        for (versions, expected) in [
            ("7.0.15 7.2.14 8.0.1 8.0.10 9.1.0 9.1.1", false),
            ("7.2.15 8.0.11 8.1.10 9.1.2 9.2.0 10.0.0", true),
        ] {
            for version in versions.split(' ') {
                let found = is_newer_than_list(version.parse().unwrap());
                assert_eq!(found, expected, "{version}");
            }
        }
        // Whoever adds a vulnerability has to move the end of the list, too.
        let mut fixed = KNOWN.iter().flat_map(|it| it.fixed);
        assert_eq!(fixed.find(|it| is_newer_than_list(**it)), None);
    }

    #[test]
    fn vulnerabilities_are_reported_unless_the_package_fixes_them() {
        for (version, changes, expected) in [
            (
                "9.0.3",
                "",
                Some(
                    "update it to 9.0.5 or later, or to a patched package (CVE-2026-23479, CVE-2026-56684, CVE-2026-63639)",
                ),
            ),
            (
                "8.0.1",
                "  * CVE-2025-49844: Lua\n  * fix CVE-2026-63639 (Closes: #1)\n  * CVE-2026-234790, CVE-2026-56684",
                Some("update it to 8.0.9 or later, or to a patched package (CVE-2026-23479)"),
            ),
            (
                "8.0.1",
                "CVE-2025-49844, CVE-2026-23479; CVE-2026-63639 CVE-2026-56684",
                None,
            ),
        ] {
            let found = warning(version, changes);
            let rest = found.as_deref().and_then(|it| it.split_once(": "));
            assert_eq!(rest.map(|(_, rest)| rest), expected, "{version} {changes}");
        }
    }
}
