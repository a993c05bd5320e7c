//! The values of option `pause-after-unit-refresh`.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

/// Option `pause-after-unit-refresh`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Pause {
    /// The refresh goes on by itself.
    #[default]
    None,
    /// It pauses after the first unit.
    First,
    /// It pauses after each unit.
    All,
}

impl Pause {
    /// Returns whether a unit other than the first one waits, after a person has resumed the refresh for `this_unit`,
    /// or for `any_unit`.
    pub(crate) const fn holds(self, this_unit: bool, any_unit: bool) -> bool {
        match self {
            Self::None => false,
            Self::First => !any_unit,
            Self::All => !this_unit,
        }
    }
}

impl FromStr for Pause {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let all = [Self::None, Self::First, Self::All];
        let found = all
            .into_iter()
            .find(|it| it.to_string().eq_ignore_ascii_case(text));
        found.ok_or_else(|| "expected none, first or all".to_owned())
    }
}

impl fmt::Display for Pause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::None => "none",
            Self::First => "first",
            Self::All => "all",
        })
    }
}
