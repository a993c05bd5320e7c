//! When a certificate from another application is used, renewed and given up. Nothing here reads a clock or a file.
//!
//! All times are seconds since 1970.

use crate::unit::limits::CERTIFICATE_RENEWAL_DAYS;

use super::certificate::{Certificate, certificates_in};

/// Longest time before the end of a certificate at which the charm's own one takes over, in seconds.
///
/// It covers clients whose clocks are fast, and a controller that is away for a while. It is no longer, because clients
/// that trust only the issuer cannot connect from then on.
const MARGIN: i64 = 60 * 60;

/// Seconds of a day.
const DAY: i64 = 24 * 60 * 60;

/// Time until the next request after an answer that has expired already, in seconds. Public authorities limit requests.
const PAUSE_AFTER_EXPIRED: i64 = 10 * 60;

/// Begins the line of a server's file that says when its certificate was asked for. Readers of PEM skip it.
const ASKED: &str = "Requested at ";

/// The life of a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Term {
    /// From when clients accept it.
    pub begins: i64,
    /// From when clients refuse it, because it or the certificate of its authority has expired.
    pub ends: i64,
    /// When the unit asked for it, if that is known.
    asked_at: Option<i64>,
}

/// Returns the first line of a server's file for a certificate that was asked for `at` that time.
pub fn heading(at: Option<i64>) -> String {
    at.map(|at| format!("{ASKED}{at}\n")).unwrap_or_default()
}

impl Term {
    /// Reads a server's file; `None` if it has no certificate.
    pub fn read(text: &str) -> Option<Self> {
        let own = Certificate::read(text)?;
        let authority = certificates_in(text).into_iter().nth(1);
        let authority = authority.and_then(|text| Certificate::read(&text));
        let asked_at = text.lines().next().and_then(|it| it.strip_prefix(ASKED));
        Some(Self {
            begins: own.begins,
            ends: authority.map_or(own.ends, |it| it.ends.min(own.ends)),
            asked_at: asked_at.and_then(|at| at.parse().ok()),
        })
    }

    /// Returns when the unit asks for the next certificate: a third of the validity is left, but at most some weeks.
    ///
    /// An issuer whose own certificate ends soon answers with certificates that are due at once. The unit pauses then.
    pub fn renews_at(self) -> i64 {
        let due = self.ends - ((self.ends - self.begins) / 3).min(CERTIFICATE_RENEWAL_DAYS * DAY);
        let earliest = self.asked_at.map(|at| match self.ends.saturating_sub(at) {
            ..=0 => at.saturating_add(PAUSE_AFTER_EXPIRED),
            left => at + (left / 2).min(DAY),
        });
        earliest.map_or(due, |earliest| earliest.max(due))
    }

    /// Returns when the server gives the certificate up, even if the issuer has sent no other.
    ///
    /// A certificate that had little time from the start serves for most of it.
    pub fn retires_at(self) -> i64 {
        let had = self.asked_at.map(|at| self.ends.saturating_sub(at) / 4);
        let margin = ((self.ends - self.begins) / 10).min(MARGIN);
        self.ends - margin.min(had.unwrap_or(MARGIN)).max(0)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use jiff::Timestamp;

    use super::*;
    use crate::tls::certificate::Authority;

    #[test]
    fn a_certificate_is_renewed_and_then_given_up_before_it_ends() {
        // All times are seconds before the end.
        for (validity, asked, renewed, retired) in [
            (90 * DAY, Some(90 * DAY), 30 * DAY, MARGIN),
            (90 * DAY, None, 30 * DAY, MARGIN),
            (900 * DAY, Some(910 * DAY), 30 * DAY, MARGIN),
            (600, Some(600), 200, 60),
            (600, None, 200, 60),
            (90 * DAY, Some(5 * DAY), 4 * DAY, MARGIN),
            (90 * DAY, Some(40), 20, 10),
            (90 * DAY, Some(-5), -605, 0),
        ] {
            let ends = 1_800_000_000;
            let term = Term {
                begins: ends - validity,
                ends,
                asked_at: asked.map(|asked| ends - asked),
            };
            let found = (ends - term.renews_at(), ends - term.retires_at());
            assert_eq!(found, (renewed, retired), "{validity} {asked:?}");
        }
    }

    #[test]
    fn a_certificate_ends_with_its_authority() {
        let at = |day| Timestamp::from_second(1_800_000_000 + day * DAY).unwrap();
        let authority = Authority::create("a", None, at(0)).unwrap();
        let text = authority.issue("b", &BTreeSet::new(), at(3_600)).unwrap();
        let term = Term::read(&(heading(Some(7)) + &text)).unwrap();
        let ends = Certificate::read(&authority.certificate).unwrap().ends;
        assert!(ends < Certificate::read(&text).unwrap().ends);
        assert_eq!((term.ends, term.asked_at), (ends, Some(7)));
        assert_eq!(Term::read(&text).unwrap().asked_at, None);
    }
}
