//! Accepts valid documents of the usual types and depth. It reads names and text in words, because the branch at the end of a loop over
//! bytes is mostly mispredicted.
//!
//! Invariant: it accepts nothing that the full validator refuses.

const LEVELS_MAX: usize = 16;
const LOW_BITS: u64 = u64::from_ne_bytes([0x01; 8]);
const HIGH_BITS: u64 = u64::from_ne_bytes([0x80; 8]);
/// Text up to this length is checked without a loop.
const WINDOW_BYTES: usize = 32;
/// The window that begins `n` bytes before the middle selects the high bits of `n` bytes.
static MASKS: [[u8; WINDOW_BYTES]; 2] = [[0x80; WINDOW_BYTES], [0; WINDOW_BYTES]];

/// False says nothing about the bytes.
#[inline]
pub(super) fn accepts(bytes: &[u8], nesting_max: usize) -> bool {
    walk(bytes, nesting_max.min(LEVELS_MAX)).is_some()
}

/// A value that reaches beyond its document is noticed when that document does not end at its place.
fn walk(bytes: &[u8], levels: usize) -> Option<()> {
    let (_, mut rest) = split_length(bytes).filter(|(length, _)| *length == bytes.len())?;
    // The number of bytes after each open document.
    let (mut ends, mut level) = ([0; LEVELS_MAX], 0);
    let ends = ends.get_mut(..levels)?;
    loop {
        let (&tag, named) = rest.split_first()?;
        if tag == 0 {
            rest = (named.len() == *ends.get(level)?).then_some(named)?;
            let Some(outer) = level.checked_sub(1) else { return Some(()) };
            level = outer;
            continue;
        }
        let value = skip_name(named)?;
        rest = match tag {
            0x01 | 0x09 | 0x11 | 0x12 => value.get(8..)?,
            0x02 => skip_string(value)?,
            0x03 | 0x04 => {
                let (length, fields) = split_length(value)?;
                level += 1;
                *ends.get_mut(level)? = value.len().checked_sub(length)?;
                fields
            }
            0x05 => match split_length(value)? {
                (length, [subtype, data @ ..]) if *subtype != 2 => data.get(length..)?,
                _ => return None,
            },
            0x07 => value.get(12..)?,
            0x08 => value.split_first().filter(|(flag, _)| **flag <= 1)?.1,
            0x0A => value,
            0x10 => value.get(4..)?,
            0x13 => value.get(16..)?,
            _ => return None,
        };
    }
}

#[inline]
fn split_length(bytes: &[u8]) -> Option<(usize, &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    Some((usize::try_from(i32::from_le_bytes(*length)).ok()?, rest))
}

#[inline]
fn skip_name(mut bytes: &[u8]) -> Option<&[u8]> {
    while let Some((word, rest)) = bytes.split_first_chunk() {
        let word = u64::from_le_bytes(*word);
        // The lowest of these bits is in the first byte that is NUL or not ASCII.
        let stops = (word.wrapping_sub(LOW_BITS) | word) & HIGH_BITS;
        if stops != 0 {
            match bytes.get(stops.trailing_zeros() as usize / 8..)? {
                [0, rest @ ..] => return Some(rest),
                _ => break,
            }
        }
        bytes = rest;
    }
    let (name, rest) = bytes.split_at_checked(bytes.iter().position(|byte| *byte == 0)?)?;
    rest.get(1..).filter(|_| is_utf8(name))
}

#[inline]
fn skip_string(value: &[u8]) -> Option<&[u8]> {
    let (length, bytes) = split_length(value)?;
    let (text @ [.., 0], rest) = bytes.split_at_checked(length)? else { return None };
    (high_bits(bytes, length) == Some(0) || is_utf8(text)).then_some(rest)
}

/// Those of the first `length` bytes. `None` unless a window has these, and fits into `bytes`.
#[inline]
fn high_bits(bytes: &[u8], length: usize) -> Option<u64> {
    let window = bytes.first_chunk::<WINDOW_BYTES>()?;
    let mask =
        MASKS.as_flattened().get(WINDOW_BYTES.checked_sub(length)?..)?.first_chunk::<WINDOW_BYTES>()?;
    let words = window.as_chunks().0.iter().zip(mask.as_chunks().0);
    Some(words.fold(0, |bits, (word, mask)| bits | (u64::from_ne_bytes(*word) & u64::from_ne_bytes(*mask))))
}

fn is_utf8(text: &[u8]) -> bool {
    text.is_ascii() || std::str::from_utf8(text).is_ok()
}
