//! Decodes a listpack, in which a server keeps the entries of a small collection.

use bytes::Buf as _;

/// Size of the total length and the number of entries.
const HEADER_BYTES: usize = 6;

const END: u8 = 0xff;

/// Returns the entries, with numbers as their text; `None` if the bytes are no listpack.
pub(super) fn entries(bytes: &[u8]) -> Option<Vec<Vec<u8>>> {
    let (mut rest, mut entries) = (bytes.get(HEADER_BYTES..)?, Vec::new());
    while rest != [END] {
        let before = rest.len();
        entries.push(entry(&mut rest)?);
        // Each entry ends with its own size, in groups of seven bits.
        let (size, mut stated) = (before - rest.len(), 0_usize);
        while stated != size {
            stated = stated.checked_mul(128)? | usize::from(rest.try_get_u8().ok()? & 0x7f);
        }
    }
    Some(entries)
}

fn entry(rest: &mut &[u8]) -> Option<Vec<u8>> {
    let number = |number: i64| Some(number.to_string().into_bytes());
    let first = rest.try_get_u8().ok()?;
    let length = match first {
        0..0x80 => return number(first.into()),
        0x80..0xc0 => usize::from(first & 0x3f),
        0xc0..0xe0 => {
            // The shifts extend the sign of 13 bits.
            let bits = i16::from_be_bytes([first, rest.try_get_u8().ok()?]);
            return number((bits << 3 >> 3).into());
        }
        0xe0..0xf0 => u16::from_be_bytes([first & 0x0f, rest.try_get_u8().ok()?]).into(),
        0xf0 => rest.try_get_u32_le().ok()? as usize,
        0xf1..=0xf4 => {
            let size = [2, 3, 4, 8][usize::from(first - 0xf1)];
            let unused = 64 - 8 * size;
            return number(rest.try_get_uint_le(size).ok()?.cast_signed() << unused >> unused);
        }
        _ => return None,
    };
    Some(rest.split_off(..length)?.to_vec())
}
