//! Reads sizes, times, durations, lists and files as people write them. Each kind has one parser, so that a form that
//! works in one option, secret or parameter works in all.

use std::time::Duration;

use jiff::{Span, SpanRelativeTo, Timestamp};

/// Quotation marks of keyboards and word processors, each with the one that closes it.
const QUOTES: [(char, char); 4] = [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’')];

/// Returns whether a character is white space, or one that comes along unseen when people copy a text.
fn is_blank(letter: char) -> bool {
    letter.is_whitespace() || matches!(letter, '\u{feff}' | '\u{200b}')
}

/// Returns a text without white space and without one pair of quotation marks around it.
#[must_use]
pub fn bare(text: &str) -> &str {
    let text = text.trim_matches(is_blank);
    let inside = |&(open, close): &(char, char)| {
        let inside = text.strip_prefix(open)?.strip_suffix(close)?;
        (!inside.contains(close)).then_some(inside)
    };
    QUOTES
        .iter()
        .find_map(inside)
        .map_or(text, |it| it.trim_matches(is_blank))
}

/// Returns the words of a text.
pub fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(is_blank).filter(|word| !word.is_empty())
}

/// Returns the items of a list. Commas, semicolons and white space separate them, and brackets may enclose them.
pub fn list(text: &str) -> impl Iterator<Item = &str> {
    let text = bare(text);
    let inside = text.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
    let items = inside.unwrap_or(text).split([',', ';']).flat_map(words);
    items.map(bare).filter(|item| !item.is_empty())
}

/// Returns a keyword in lower case and with hyphens.
#[must_use]
pub fn keyword(text: &str) -> String {
    bare(text).to_lowercase().replace('_', "-")
}

/// Parses `yes`, `true` or `on`, and their opposites.
#[must_use]
pub fn switch(text: &str) -> Option<bool> {
    match keyword(text).as_str() {
        "yes" | "true" | "on" => Some(true),
        "no" | "false" | "off" => Some(false),
        _ => None,
    }
}

/// Multiplies a decimal number such as `1.5` by `factor`, and rounds down.
fn scaled(number: &str, factor: u64) -> Option<u64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits = [whole, fraction].concat();
    if !digits.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let product = digits.parse::<u128>().ok()?.checked_mul(factor.into())?;
    let divisor = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    (product / divisor).try_into().ok()
}

/// Parses a size in bytes, such as `512mb`, `1.5 GB` or `4Gi`.
///
/// As in Valkey's configuration file, `k`, `m` and `g` are powers of 1000, and `kb`, `mb` and `gb` powers of 1024. So
/// are Kubernetes' `Ki`, `Mi` and `Gi`. A comma is refused: it may separate decimals or thousands.
#[must_use]
pub fn size(text: &str) -> Option<u64> {
    let text = bare(text);
    let unit = text.trim_start_matches(|it: char| it.is_ascii_digit() || it == '.');
    let number = text.strip_suffix(unit)?;
    let factor: u64 = match keyword(unit).as_str() {
        "" | "b" if !number.contains('.') => 1,
        "k" => 1000,
        "m" => 1_000_000,
        "g" => 1_000_000_000,
        "t" => 1_000_000_000_000,
        "kb" | "ki" | "kib" => 1 << 10,
        "mb" | "mi" | "mib" => 1 << 20,
        "gb" | "gi" | "gib" => 1 << 30,
        "tb" | "ti" | "tib" => 1 << 40,
        _ => return None,
    };
    scaled(number, factor).filter(|bytes| i64::try_from(*bytes).is_ok())
}

/// Parses a percentage such as `12.5%`, and returns thousandths.
#[must_use]
pub fn permille(text: &str) -> Option<u64> {
    scaled(bare(bare(text).strip_suffix('%')?), 10)
}

/// Parses a duration such as `90s`, `1h30m`, `1.5 hours` or `2d`. Months and years have no fixed length.
#[must_use]
pub fn duration(text: &str) -> Option<Duration> {
    let text = bare(text);
    // A capital M may mean months.
    let lower = || (!text.ends_with('M')).then(|| text.to_lowercase());
    let span: Span = text.parse().ok().or_else(|| lower()?.parse().ok())?;
    let signed = span.to_duration(SpanRelativeTo::days_are_24_hours());
    signed.ok()?.try_into().ok()
}

/// Parses a time with its zone, such as `2026-12-17T10:15:00Z`, `2026-12-17 10:15 UTC` or `2026-12-17 11:15:00 +0100`.
#[must_use]
pub fn time(text: &str) -> Option<Timestamp> {
    let text = bare(text);
    if let Ok(time) = text.parse() {
        return Some(time);
    }
    let text = text.to_uppercase();
    let mut words: Vec<&str> = words(&text).collect();
    let is_offset = |word: &str| word.starts_with(['+', '-']);
    // Go and Juju print the zone's name after the offset.
    if matches!(words[..], [.., offset, name] if is_offset(offset) && name.chars().all(char::is_alphabetic))
    {
        words.pop();
    }
    let zone = match words.pop()? {
        "UTC" | "GMT" | "Z" => "Z",
        offset if is_offset(offset) => offset,
        _ => return None,
    };
    (words.join("T") + zone).parse().ok()
}

/// Returns the `known` name that was probably meant.
pub fn nearest<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let name = keyword(name);
    let similar = known
        .into_iter()
        .map(|it| (strsim::normalized_damerau_levenshtein(&name, it), it));
    let best = similar.max_by(|one, other| one.0.total_cmp(&other.0))?;
    (best.0 >= 0.6).then_some(best.1)
}

/// Returns `; did you mean …?` for a name that is not `known`, or nothing.
pub fn suggestion<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    nearest(name, known).map_or_else(String::new, |it| format!("; did you mean `{it}`?"))
}

/// Decodes a file in UTF-8, or in UTF-16 as Windows writes it, without its byte order mark.
#[must_use]
pub fn text(bytes: Vec<u8>) -> Option<String> {
    let wide = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        let pairs = rest.chunks(2).map(|pair| pair.try_into().ok().map(unit));
        String::from_utf16(&pairs.collect::<Option<Vec<u16>>>()?).ok()
    };
    match &bytes[..] {
        [0xff, 0xfe, rest @ ..] => wide(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => wide(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] => String::from_utf8(rest.to_vec()).ok(),
        _ => String::from_utf8(bytes).ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_the_units_of_valkey_and_kubernetes() {
        for text in [
            "1536mb",
            "1.5gb",
            "1.5 GB",
            "1.5Gi",
            "\"1.5GiB\"",
            "\u{a0}1610612736\n",
        ] {
            assert_eq!(size(text), Some(1536 << 20), "{text}");
        }
        assert_eq!(size("4G"), Some(4_000_000_000));
        for text in [
            "",
            "gb",
            "1,5gb",
            "1.5",
            "1.2.3gb",
            "-1gb",
            "4 gigs",
            "9999999tb",
            ".",
        ] {
            assert_eq!(size(text), None, "{text}");
        }
        assert_eq!(
            [permille("12.5%"), permille("75 %"), permille("75")],
            [Some(125), Some(750), None]
        );
    }

    #[test]
    fn durations_have_a_fixed_length() {
        for text in [
            "90m",
            "1h30m",
            "1.5h",
            "1H 30min",
            "90 minutes",
            "PT90M",
            "01:30:00",
        ] {
            assert_eq!(duration(text), Some(Duration::from_secs(5400)), "{text}");
        }
        for text in ["", "90", "-1h", "1 month", "1M", "soon"] {
            assert_eq!(duration(text), None, "{text}");
        }
    }

    #[test]
    fn times_need_a_zone() {
        let expected = "2026-12-17T10:15:00Z".parse().ok();
        for text in [
            "2026-12-17 10:15:00 UTC",
            "2026-12-17T10:15 utc",
            "2026-12-17 11:15:00 +0100",
            "2026-12-17 11:15:00 +0100 CET",
            "'2026-12-17 05:15:00-05:00'",
        ] {
            assert_eq!(time(text), expected, "{text}");
        }
        for text in [
            "",
            "UTC",
            "2026-12-17 10:15:00",
            "2026-12-17 10:15:00 CET",
            "2026-12-17 UTC",
        ] {
            assert_eq!(time(text), None, "{text}");
        }
    }

    #[test]
    fn lists_have_any_separator() {
        for text in [
            "a,b,c",
            "a b\nc",
            " a; b, c, ",
            "[\"a\", 'b', c]",
            "“a,b c”",
        ] {
            assert_eq!(list(text).collect::<Vec<_>>(), ["a", "b", "c"], "{text}");
        }
    }

    #[test]
    fn only_near_misses_get_a_suggestion() {
        let known = ["endpoint", "access-key", "secret-key"];
        assert_eq!(nearest("Access_Key", known), Some("access-key"));
        assert_eq!(nearest("endpiont", known), Some("endpoint"));
        assert_eq!(nearest("colour", known), None);
    }

    #[test]
    fn files_of_windows_are_decoded() {
        let wide = "\u{feff}é: 1".encode_utf16().flat_map(u16::to_le_bytes);
        for bytes in [wide.collect(), "\u{feff}é: 1".into(), "é: 1".into()] {
            assert_eq!(text(bytes).as_deref(), Some("é: 1"));
        }
        assert_eq!([text(vec![0xff, 0xfe, 0]), text(vec![0xc3])], [None, None]);
    }
}
