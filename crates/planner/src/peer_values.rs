//! Limits for values in a databag or in a file next to the data.
//!
//! Another unit wrote them, perhaps of another version or a broken one. They end up in statuses, which are arguments of
//! programs, and in numbers that only rise.

use serde::{
    Deserialize as _, Deserializer,
    de::{Error as _, IntoDeserializer as _},
};

use crate::limits::WORD_MAX_BYTES;

/// Maximum length of a value in bytes. Everything that this charm writes is far shorter.
pub(super) const VALUE_MAX_BYTES: usize = 64 * 1024;

/// Maximum length of a plain text in bytes. The longest one that this charm writes is the latest change of the primary.
pub(super) const TEXT_MAX_BYTES: usize = 4 * 1024;

/// Highest accepted number. Numbers that only rise need room above it.
const COUNT_MAX: u64 = u64::MAX / 2;

/// Maximum length of a parser's error text in characters, because it can repeat the value.
pub(super) const PROBLEM_CHARACTERS_MAX: usize = 160;

/// Reads a short text without control characters.
pub(super) fn word<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let text = String::deserialize(deserializer)?;
    if text.len() > WORD_MAX_BYTES || text.contains(char::is_control) {
        return Err(D::Error::custom(
            "a name or id is too long or not plain text",
        ));
    }
    Ok(text)
}

/// Reads a list of patterns without control characters.
pub(super) fn patterns<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let text = String::deserialize(deserializer)?;
    if text.len() > TEXT_MAX_BYTES || text.contains(char::is_control) {
        return Err(D::Error::custom("a list is too long or not plain text"));
    }
    Ok(text)
}

/// Reads an optional short text without control characters.
pub(super) fn optional_word<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<String>, D::Error> {
    if let Some(text) = Option::<String>::deserialize(deserializer)? {
        return word(text.into_deserializer()).map(Some);
    }
    Ok(None)
}

/// Reads a number that can still rise.
pub(super) fn count<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    let number = u64::deserialize(deserializer)?;
    if number > COUNT_MAX {
        return Err(D::Error::custom(
            "a number is larger than any that is counted to",
        ));
    }
    Ok(number)
}

/// Converts a text to one line of at most `most` characters that fits into a status.
#[must_use]
pub fn one_line(text: &str, most: usize) -> String {
    let visible = |letter: char| if letter.is_control() { ' ' } else { letter };
    text.chars().take(most).map(visible).collect()
}
