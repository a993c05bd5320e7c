//! Text on a terminal that is replaced in place.
//!
//! It switches no mode of the terminal and never clears the screen, so an interrupt leaves nothing to restore, and
//! earlier output stays.

use std::os::fd::AsFd;

/// The rows above the cursor that the next text replaces.
#[derive(Default)]
pub struct Live {
    rows: usize,
}

/// The size of a terminal, in characters.
#[derive(Clone, Copy)]
pub struct Size {
    columns: usize,
    rows: usize,
}

impl Size {
    /// Returns the size; `None` unless the stream is a terminal that has one and can move its cursor.
    pub fn of(stream: impl AsFd) -> Option<Self> {
        let size = rustix::termios::tcgetwinsize(stream).ok()?;
        let is_dumb = std::env::var_os("TERM").is_some_and(|name| name == "dumb");
        (!is_dumb && size.ws_col > 0 && size.ws_row > 1).then(|| Self {
            columns: size.ws_col.into(),
            rows: size.ws_row.into(),
        })
    }
}

impl Live {
    /// Returns the output that replaces the previous text with `text`.
    pub fn replace(&mut self, text: &str, size: Size) -> String {
        let mut rows: Vec<&str> = text
            .lines()
            .flat_map(|line| wrap(line, size.columns))
            .collect();
        // The cursor needs a row, and cannot return to rows that have left the screen.
        if rows.len() >= size.rows {
            rows.truncate(size.rows - 2);
            rows.extend(wrap("\u{1b}[0m(enlarge the window to see more)", size.columns).first());
        }
        let mut output = match std::mem::replace(&mut self.rows, rows.len()) {
            0 => String::new(),
            up => format!("\r\u{1b}[{up}A"),
        };
        // Row by row: some terminals copy the screen into the scrollback when all of it is erased.
        for row in rows {
            output.extend(["\u{1b}[K", row, "\n"]);
        }
        output + "\u{1b}[J"
    }
}

/// Splits a line into rows. Colour codes take no room.
fn wrap(line: &str, columns: usize) -> Vec<&str> {
    let mut rows = Vec::new();
    let (mut begin, mut width, mut in_code) = (0, 0, false);
    for (at, letter) in line.char_indices() {
        if in_code || letter == '\u{1b}' {
            in_code = letter != 'm';
            continue;
        }
        if width == columns {
            rows.push(&line[begin..at]);
            (begin, width) = (at, 0);
        }
        width += 1;
    }
    rows.push(&line[begin..]);
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cursor_returns_over_the_rows_that_were_written_and_stays_on_the_screen() {
        let size = Size {
            columns: 4,
            rows: 5,
        };
        for (text, rows) in [
            ("abcd\n", 1),
            ("\u{1b}[32mabcd\u{1b}[0m\n", 1),
            ("äbcde\n\n", 3),
            ("1\n2\n3\n4\n5\n", 4),
        ] {
            let mut live = Live::default();
            assert_eq!(
                live.replace(text, size).matches('\n').count(),
                rows,
                "{text:?}"
            );
            assert_eq!(live.replace("", size), format!("\r\u{1b}[{rows}A\u{1b}[J"));
        }
    }
}
