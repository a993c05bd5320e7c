//! The line that declares a user, such as `password=… role=read-only keys=shop:*`. No message repeats a password.

use crate::unit::limits::{DECLARED_NAME_MAX, DECLARED_PASSWORD_MIN};
use planner::peer_data::DeclaredUser;
use valkey::{Password, configuration::declared_user_with_channels};

const FIELDS: [&str; 4] = ["password", "role", "keys", "channels"];

/// Returns the names and values in a line. A word without `=` has no name.
fn fields(text: &str) -> impl Iterator<Item = (String, &str)> {
    let words = input::words(input::bare(text)).filter(|word| ![",", ";"].contains(word));
    words.map(|word| match word.split_once('=') {
        Some((name, value)) => {
            // After a closing quotation mark, a comma cannot be part of the value.
            let quoted = value.trim_end_matches([',', ';']);
            let is_quoted = input::bare(quoted) != quoted;
            (
                input::keyword(name),
                if is_quoted {
                    input::bare(quoted)
                } else {
                    value
                },
            )
        }
        None => (String::new(), word),
    })
}

/// Reads a user.
pub(super) fn user_in(name: &str, text: &str) -> Result<DeclaredUser, String> {
    if ["charmed-", "relation-"]
        .iter()
        .any(|own| name.starts_with(own))
    {
        return Err("only the charm creates users with such a name".to_owned());
    }
    if name.len() > DECLARED_NAME_MAX {
        return Err(format!(
            "its name is longer than {DECLARED_NAME_MAX} characters"
        ));
    }
    let (mut passwords, mut roles, mut keys, mut channels) =
        (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for (field, value) in fields(text) {
        match field.as_str() {
            "password" => {
                let password = Password::new(value).map_err(|error| error.to_string())?;
                if value.len() < DECLARED_PASSWORD_MIN {
                    return Err(format!(
                        "its password needs at least {DECLARED_PASSWORD_MIN} random characters"
                    ));
                }
                passwords.push(password.sha256_hex());
            }
            "role" => roles.push(
                match input::keyword(value.trim_end_matches([',', ';'])).as_str() {
                    "readonly" => "read-only".to_owned(),
                    "readwrite" => "read-write".to_owned(),
                    role => role.to_owned(),
                },
            ),
            "keys" => keys.push(value),
            "channels" => channels.extend(input::list(value)),
            other => {
                let suggestion = input::suggestion(other, FIELDS);
                return Err(format!(
                    "expected `password=… role=… keys=… channels=…`, without spaces in a value{suggestion}"
                ));
            }
        }
    }
    if !(1..=2).contains(&passwords.len()) || roles.len() > 1 {
        return Err("expected one role, and one or two passwords".to_owned());
    }
    let user = DeclaredUser {
        role: roles.pop().unwrap_or_else(|| "read-write".to_owned()),
        keys: if keys.is_empty() {
            "*".to_owned()
        } else {
            keys.join(" ")
        },
        channels: channels.join(" "),
        passwords,
    };
    declared_user_with_channels(
        name,
        &user.passwords,
        &user.role,
        &user.keys,
        &user.channels,
    )
    .map_err(|it| it.to_string())?;
    Ok(user)
}

/// Says what a line means that people probably do not intend. Somebody may rely on it, so it keeps that meaning.
pub(super) fn doubt(text: &str) -> Option<&'static str> {
    fields(text).find_map(|(field, value)| match field.as_str() {
        "password" if FIELDS.iter().any(|it| value.contains(&format!("{it}="))) => {
            Some("its password includes the next field: separate fields with spaces")
        }
        "password" if value.ends_with([',', ';']) => {
            Some("its password ends with a comma or semicolon: separate fields with spaces only")
        }
        "keys" if value.contains([',', ';']) => {
            Some("a comma or semicolon is part of its pattern: repeat `keys=` for each one")
        }
        "keys" if value.starts_with(['~', '&']) => {
            Some("the first character is part of its pattern: write `keys=` without `~` or `&`")
        }
        "keys" if value.ends_with([':', '/', '.', '-', '_']) => {
            Some("its pattern matches only one key: add `*` for a prefix")
        }
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSWORD: &str = "0123456789abcdefghij";

    #[test]
    fn other_spellings_mean_the_same() {
        let read = |text: &str| user_in("shop", &text.replace("$P", PASSWORD)).unwrap();
        let clean = read("password=$P role=read-only keys=a:* channels=b:* channels=c");
        assert_eq!(clean.channels, "b:* c");
        for typed in [
            "Password=\"$P\", Role=Read-Only, keys='a:*' channels=b:*,c",
            "\u{feff}password=“$P”\n role=readonly ; keys=a:* channels=b:*;c\r\n",
        ] {
            assert_eq!(read(typed), clean, "{typed}");
            assert_eq!(doubt(typed), None, "{typed}");
        }
    }

    #[test]
    fn a_doubtful_line_keeps_its_meaning_and_gets_a_note() {
        for (more, keys, expected) in [
            (" keys=a:*,b:*", "a:*,b:*", "repeat `keys=`"),
            (" keys=shop:", "shop:", "add `*`"),
            (" keys=~shop:*", "~shop:*", "without `~`"),
            (", role=admin", "*", "ends with a comma"),
            (",keys=a:*", "*", "includes the next field"),
        ] {
            let line = format!("password={PASSWORD}{more}");
            assert_eq!(user_in("shop", &line).unwrap().keys, keys);
            assert!(
                doubt(&line).is_some_and(|it| it.contains(expected)),
                "{more}"
            );
        }
    }
}
