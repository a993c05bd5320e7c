//! The memory limit of a server while option `maxmemory` is empty: the budget's share, but never less than the data needs.

/// A server that has all of its data. All numbers are bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Usage {
    /// The share of the unit's memory that leaves room for everything else.
    pub share: u64,
    /// What the unit could give the server at most.
    pub most: u64,
    /// The limit so far; 0 for none.
    pub limit: u64,
    /// What the server uses.
    pub used: u64,
    /// On a replica: the limit of its primary; 0 for none.
    pub of_primary: Option<u64>,
}

/// Decides the limit. A server that has reached its limit does not get more, or there would be none.
#[must_use]
pub fn choose(usage: Usage) -> u64 {
    let with_margin = |bytes: u64| bytes.saturating_add(bytes / 4);
    let needed = with_margin(usage.used);
    let kept = usage.limit.max(usage.share);
    // A replica takes all data whatever its limit, and would evict the rest when it is promoted.
    let outgrown = usage.of_primary.is_some() && usage.used > kept;
    let chosen = if usage.limit == 0 || outgrown {
        let of_primary = usage.of_primary.filter(|limit| *limit > 0);
        needed.min(of_primary.unwrap_or(u64::MAX))
    } else if needed <= usage.share || kept > with_margin(needed) {
        needed
    } else {
        kept
    };
    chosen.min(usage.most.max(usage.used)).max(usage.share)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_is_the_share_unless_the_data_needs_more() {
        for (limit, used, of_primary, expected) in [
            (0, 10, None, 600),
            (600, 10, None, 600),
            // A full server stays at its limit.
            (600, 610, None, 600),
            (600, 610, Some(600), 600),
            // The application had no limit so far.
            (0, 560, None, 700),
            (0, 900, None, 1000),
            (0, 1200, None, 1200),
            (700, 690, None, 700),
            (700, 500, None, 700),
            (700, 400, None, 600),
            // A new replica of such an application.
            (600, 650, Some(700), 700),
            (600, 640, Some(0), 800),
            // The unit has less memory than before, or more.
            (4000, 560, None, 700),
            (300, 300, None, 600),
        ] {
            let usage = Usage {
                share: 600,
                most: 1000,
                limit,
                used,
                of_primary,
            };
            assert_eq!(choose(usage), expected, "{usage:?}");
            assert_eq!(
                choose(Usage {
                    limit: expected,
                    ..usage
                }),
                expected,
                "{usage:?} again"
            );
        }
    }
}
