//! Single numbers (LEB128, zigzag if signed) and byte strings, and reads that check the end of their input.

use crate::damage::{Damage, Result, ensure};

#[inline]
pub(crate) fn put(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

#[inline]
pub(crate) fn put_size(size: usize, out: &mut Vec<u8>) {
    put(size as u64, out);
}

#[inline]
pub(crate) fn put_signed(number: i64, out: &mut Vec<u8>) {
    put(zigzag(number), out);
}

pub(crate) fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    put_size(bytes.len(), out);
    out.extend_from_slice(bytes);
}

/// Maps 0, -1, 1, -2 to 0, 1, 2, 3.
#[inline]
pub(super) fn zigzag(number: i64) -> u64 {
    ((number << 1) ^ (number >> 63)).cast_unsigned()
}

#[inline]
pub(crate) fn byte(input: &mut &[u8]) -> Result<u8> {
    input.split_off_first().copied().ok_or_else(|| Damage::new("it ends early"))
}

#[inline]
pub(crate) fn take<'a>(input: &mut &'a [u8], bytes: usize) -> Result<&'a [u8]> {
    input.split_off(..bytes).ok_or_else(|| Damage::new("it ends early"))
}

#[inline(always)]
pub(crate) fn get(input: &mut &[u8]) -> Result<u64> {
    let (mut number, mut shift) = (0, 0);
    loop {
        let byte = byte(input)?;
        number |= u64::from(byte & 0x7F) << shift;
        if byte < 0x80 {
            return Ok(number);
        }
        shift += 7;
        ensure(shift < u64::BITS, "a number is too long")?;
    }
}

#[inline(always)]
pub(crate) fn get_size(input: &mut &[u8], max: usize) -> Result<usize> {
    let size = get(input)?;
    ensure(size <= max as u64, "a size is out of range").map(|()| size as usize)
}

#[inline]
pub(crate) fn get_signed(input: &mut &[u8]) -> Result<i64> {
    get(input).map(|number| (number >> 1).cast_signed() ^ -(number & 1).cast_signed())
}

#[inline]
pub(crate) fn get_bytes<'a>(input: &mut &'a [u8]) -> Result<&'a [u8]> {
    let size = get_size(input, input.len())?;
    take(input, size)
}
