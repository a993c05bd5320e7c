//! Fills the gap that a full disk leaves in an append-only file.
//!
//! A server takes a short write back by truncating the file, but keeps its position in it (7.2 to 9.1). Once the disk has
//! room, the write is repeated behind a run of zeros, and no server can load the file any more. No command is missing.
//!
//! After that, the server takes the file for shorter than it is, so another short write cuts off commands. Such a file
//! has two gaps, or one that is longer than a block. It is damaged, and stays as it is.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use super::{Layout, WorkloadError, beneath, data};

/// One short write ends within the file's last block, unless the disk had other free blocks.
const GAP_BYTES_MAX: u64 = 4096;

/// Longest line outside of an argument that is accepted.
const LINE_BYTES_MAX: u64 = 1024;

/// Usual size of the annotations that fill a gap.
const ANNOTATION_BYTES: usize = 32;

/// Zeros between two commands.
#[derive(Debug, PartialEq, Eq)]
struct Gap {
    start: u64,
    bytes: usize,
    /// The first byte of the line that follows.
    next: u8,
}

/// Fills the gap in each part of the append-only file that has one. Returns these parts.
pub(super) fn fill(layout: &Layout) -> Result<Vec<PathBuf>, WorkloadError> {
    let mut filled = Vec::new();
    for (path, _) in data::append_only_parts(layout)? {
        let repair = || -> io::Result<bool> {
            let Some(gap) = only_gap(beneath::open(&path)?)? else {
                return Ok(false);
            };
            let file = beneath::open_to_change(&path)?;
            file.write_all_at(&filling(&gap), gap.start)?;
            file.sync_data().map(|()| true)
        };
        if path.to_string_lossy().ends_with(".incr.aof")
            && repair().map_err(WorkloadError::file("repair", &path))?
        {
            filled.push(path);
        }
    }
    Ok(filled)
}

/// Returns the gap of a file that has one short gap and no other damage, but perhaps an incomplete last command.
fn only_gap(file: File) -> io::Result<Option<Gap>> {
    let (mut log, mut line) = (BufReader::with_capacity(1 << 16, file), Vec::new());
    let (mut gap, mut arguments) = (None, 0_u64);
    loop {
        if arguments == 0 && gap.is_none() && log.fill_buf()?.first() == Some(&0) {
            let start = log.stream_position()?;
            line.clear();
            (&mut log).take(GAP_BYTES_MAX + 1).read_to_end(&mut line)?;
            let Some(bytes) = line.iter().position(|byte| *byte != 0) else {
                return Ok(None);
            };
            let next = line[bytes];
            log.seek(io::SeekFrom::Start(start + bytes as u64))?;
            gap = Some(Gap { start, bytes, next });
        }
        line.clear();
        (&mut log)
            .take(LINE_BYTES_MAX)
            .read_until(b'\n', &mut line)?;
        let number = || {
            str::from_utf8(&line[1..])
                .ok()?
                .trim_end()
                .parse::<u32>()
                .ok()
        };
        let is_cut = !line.ends_with(b"\n") && log.fill_buf()?.is_empty();
        match (line.first(), arguments) {
            (None, _) => return Ok(gap),
            (Some(b'#' | b'*'), 0) | (Some(b'$'), 1..) if is_cut => return Ok(gap),
            (Some(b'#'), 0) => {}
            (Some(b'*'), 0) => match number() {
                Some(count) => arguments = count.into(),
                None => return Ok(None),
            },
            (Some(b'$'), 1..) => {
                let Some(bytes) = number() else {
                    return Ok(None);
                };
                log.seek_relative(bytes.into())?;
                line.clear();
                (&mut log).take(2).read_to_end(&mut line)?;
                if !b"\r\n".starts_with(&line) {
                    return Ok(None);
                }
                arguments -= 1;
            }
            _ => return Ok(None),
        }
    }
}

/// Returns what to write at the start of a gap, so that every reader passes over it.
fn filling(gap: &Gap) -> Vec<u8> {
    // No annotation is that short, so the next line grows instead: `*3` becomes `*03`.
    if gap.bytes < b"#\r\n".len() {
        let padding = if gap.next == b'*' { b'0' } else { b'#' };
        return [vec![gap.next], vec![padding; gap.bytes]].concat();
    }
    let lines = (gap.bytes / ANNOTATION_BYTES).max(1);
    let first = gap.bytes - (lines - 1) * ANNOTATION_BYTES;
    let sizes = std::iter::once(first).chain(std::iter::repeat_n(ANNOTATION_BYTES, lines - 1));
    sizes
        .flat_map(|bytes| [vec![b'#'; bytes - 2], b"\r\n".to_vec()].concat())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SET: &[u8] = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$3\r\n\0\0*\r\n";

    /// Returns the file after the repair, if that has changed it.
    fn repaired(parts: &[&[u8]]) -> Option<Vec<u8>> {
        let place = tempfile::tempdir().unwrap();
        let layout = Layout::new(place.path().join("storage"), place.path().join("run"));
        std::fs::create_dir_all(layout.append_only_dir()).unwrap();
        let path = layout.append_only_dir().join("a.1.incr.aof");
        std::fs::write(&path, parts.concat()).unwrap();
        let filled = fill(&layout).unwrap();
        let after = std::fs::read(&path).unwrap();
        assert_eq!(filled.is_empty(), after == parts.concat());
        assert!(fill(&layout).unwrap().is_empty());
        (!filled.is_empty()).then_some(after)
    }

    #[test]
    fn a_gap_between_commands_becomes_annotations() {
        let after = repaired(&[SET, &[0; 5], SET]).unwrap();
        assert_eq!(after, [SET, b"###\r\n", SET].concat());
        let after = repaired(&[&[0; 2], SET, &SET[..9]]).unwrap();
        assert_eq!(after, [b"*00", &SET[1..], &SET[..9]].concat());
        let after = repaired(&[SET, &[0], b"#TS:5\r\n", SET]).unwrap();
        assert_eq!(after, [SET, b"##TS:5\r\n", SET].concat());
        for bytes in [3, 31, 32, 63, 64, 65, 4096] {
            let after = repaired(&[SET, &vec![0; bytes], SET]).unwrap();
            let (gap, rest) = after[SET.len()..].split_at(bytes);
            assert_eq!(rest, SET);
            for line in gap.split_inclusive(|it| *it == b'\n') {
                assert!(line.starts_with(b"#") && line.ends_with(b"\r\n") && line.len() < 64);
            }
        }
    }

    #[test]
    fn a_file_that_may_lack_commands_stays_as_it_is() {
        let gap = [0; 100].as_slice();
        for parts in [
            [SET, SET].as_slice(),
            &[SET, gap],
            &[SET, &[0; 4097], SET],
            &[SET, gap, SET, gap, SET],
            &[SET, gap, SET, gap],
            &[SET, gap, &SET[4..], SET],
            &[&SET[..4], gap, SET],
            &[SET, gap, &SET[..10], gap, SET],
        ] {
            assert_eq!(repaired(parts), None, "{parts:?}");
        }
    }
}
