//! What a unit asks an issuer for, and what it asks for after a refusal. Nothing here reads a clock or a file.

use std::{collections::BTreeSet, net::IpAddr};

use serde::Deserialize;

use super::certificate::KeyKind;

/// Code with which an issuer refuses a request because it contains addresses. Public authorities do.
const NO_ADDRESSES: u64 = 101;

/// Longest common name that X.509 allows.
const COMMON_NAME_MAX: usize = 64;

/// The content of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wish {
    /// Names and addresses of the server.
    pub hosts: BTreeSet<String>,
    /// The kind of key to create; `None` if a person has chosen the key.
    pub key: Option<KeyKind>,
}

/// Why an issuer refuses a request.
#[derive(Debug, Deserialize)]
pub struct Objection {
    code: u64,
    #[serde(default)]
    message: Option<String>,
    #[serde(default)]
    reason: Option<String>,
}

impl Objection {
    /// Returns the most telling text. The message often only repeats the code.
    pub fn text(&self) -> &str {
        let texts = [&self.reason, &self.message].into_iter().flatten();
        let mut texts = texts.map(|text| text.trim());
        let found = texts.find(|text| !text.is_empty());
        found.unwrap_or("no reason given")
    }
}

/// Returns the hosts that are no addresses.
pub fn names(hosts: &BTreeSet<String>) -> BTreeSet<String> {
    let is_name = |host: &&String| host.parse::<IpAddr>().is_err();
    hosts.iter().filter(is_name).cloned().collect()
}

impl Wish {
    /// Returns the common name. Vault and ACME treat it as one more name to check, so it is one of the hosts.
    ///
    /// Names that a person has `chosen` come first, and then those with a domain.
    pub fn common_name(&self, chosen: &BTreeSet<String>) -> Option<&str> {
        let fitting = self.hosts.iter().filter(|it| it.len() <= COMMON_NAME_MAX);
        let best = fitting.min_by_key(|host| {
            (
                host.parse::<IpAddr>().is_ok(),
                !chosen.contains(*host),
                host.starts_with('*'),
                !host.contains('.'),
            )
        });
        best.map(String::as_str)
    }

    /// Returns a request that meets an objection to this one; `None` if a person has to act.
    pub fn after(&self, objection: &Objection) -> Option<Self> {
        let mut next = self.clone();
        if objection.code == NO_ADDRESSES {
            next.hosts = names(&self.hosts);
        }
        // A role of Vault takes one kind of key, and has no code for that.
        for (name, kind) in [("rsa", KeyKind::Rsa), ("ec", KeyKind::P256)] {
            let demand = format!("requires keys of type {name}");
            if objection.text().contains(&demand) {
                next.key = self.key.map(|_| kind);
            }
        }
        (next != *self && !next.hosts.is_empty()).then_some(next)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn wish(hosts: &str, key: Option<KeyKind>) -> Wish {
        let hosts = hosts.split_whitespace().map(str::to_owned).collect();
        Wish { hosts, key }
    }

    #[test]
    fn the_common_name_is_one_of_the_hosts() {
        let long = format!("{}.example.com", "a".repeat(60));
        for (hosts, chosen, expected) in [
            ("10.0.0.1 box", "", Some("box")),
            ("10.0.0.1 box v.m.svc", "", Some("v.m.svc")),
            ("10.0.0.1 a.m *.z.org z.org", "*.z.org z.org", Some("z.org")),
            ("10.0.0.1 a.m *.z.org", "10.0.0.1 *.z.org", Some("*.z.org")),
            (&format!("{long} box"), &long, Some("box")),
            (&long, "", None),
            ("10.0.0.1", "", Some("10.0.0.1")),
        ] {
            let (wish, chosen) = (wish(hosts, None), wish(chosen, None).hosts);
            assert_eq!(wish.common_name(&chosen), expected, "{hosts}");
        }
    }

    #[test]
    fn a_refused_request_changes_only_if_that_can_help() {
        let (rsa, curve) = (Some(KeyKind::Rsa), Some(KeyKind::P256));
        let wants_rsa = "role requires keys of type rsa, on post";
        let wants_curve = "role requires keys of type ec";
        for (before, code, reason, expected) in [
            (wish("::1 a", rsa), 101, "", Some(wish("a", rsa))),
            (wish("a", rsa), 101, "", None),
            (wish("::1", rsa), 101, "", None),
            (wish("::1 a", rsa), 102, "a is not allowed", None),
            (wish("a", curve), 999, wants_rsa, Some(wish("a", rsa))),
            (wish("a", rsa), 999, wants_curve, Some(wish("a", curve))),
            (wish("a", rsa), 999, wants_rsa, None),
            (wish("a", None), 999, wants_rsa, None),
        ] {
            let objection = json!({ "code": code, "message": "refused", "reason": reason });
            let objection: Objection = serde_json::from_value(objection).unwrap();
            assert_eq!(before.after(&objection), expected, "{before:?} {reason}");
            let shown = if reason.is_empty() { "refused" } else { reason };
            assert_eq!(objection.text(), shown);
        }
    }
}
