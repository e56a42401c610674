//! Integers with seven bits in each byte, the lowest first. The high bit is set in all bytes but the last.

#[inline]
fn encode(mut number: u32, mut push: impl FnMut(u8)) {
    while number >= 0x80 {
        push(number as u8 | 0x80);
        number >>= 7;
    }
    push(number as u8);
}

#[inline]
pub(crate) fn write(number: u32, out: &mut Vec<u8>) {
    encode(number, |byte| out.push(byte));
}

/// Room for two of them.
#[derive(Default)]
pub(crate) struct Buffer {
    bytes: [u8; 10],
    length: usize,
}

impl Buffer {
    #[inline]
    pub(crate) fn push(&mut self, number: u32) {
        encode(number, |byte| {
            self.bytes[self.length] = byte;
            self.length += 1;
        });
    }

    #[inline]
    pub(crate) fn as_slice(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

#[inline]
pub(crate) fn read(bytes: &mut &[u8]) -> Option<u32> {
    let mut number = 0;
    for shift in [0, 7, 14, 21, 28] {
        let byte = *bytes.split_off_first()?;
        number |= u32::from(byte & 0x7F) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

pub(crate) fn skip(bytes: &mut &[u8], mut count: u64) -> Option<()> {
    while count >= 8 {
        let (word, rest) = bytes.split_first_chunk()?;
        count -= u64::from((!u64::from_le_bytes(*word) & 0x8080_8080_8080_8080).count_ones());
        *bytes = rest;
    }
    while count > 0 {
        count -= u64::from(*bytes.split_off_first()? < 0x80);
    }
    Some(())
}

/// Writes bytes after their length.
pub(crate) fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    write(bytes.len() as u32, out);
    out.extend_from_slice(bytes);
}

#[inline]
pub(crate) fn read_bytes<'b>(bytes: &mut &'b [u8]) -> Option<&'b [u8]> {
    let length = read(bytes)? as usize;
    bytes.split_off(..length)
}
