//! Bit packing: numbers of equal width, without gaps, from the lowest bit of the first byte on.
//!
//! The `bitpacking` crate has only 32-bit numbers in blocks of 128, and a bucket of ten dates needs neither limit.

use super::varint;
use crate::damage::Result;

/// So many numbers end at the end of a byte, whatever their width.
const GROUP: usize = 8;
/// What the loads of the widest group may touch.
const WINDOW: usize = 72;

/// The bits that a number needs.
#[inline]
pub(super) fn width(number: u64) -> u32 {
    u64::BITS - number.leading_zeros()
}

/// The greatest number of this width.
#[inline]
pub(super) fn mask(width: u32) -> u64 {
    u64::MAX.checked_shr(u64::BITS - width).unwrap_or(0)
}

/// Appends the low `width` bits of each value's distance from `base`.
pub(super) fn pack(values: &[i64], base: i64, width: u32, out: &mut Vec<u8>) {
    if width == 0 {
        return;
    }
    let (mut pending, mut bits, mask) = (0, 0, mask(width));
    for value in values {
        let number = value.wrapping_sub(base).cast_unsigned() & mask;
        pending |= number << bits;
        bits += width;
        if bits >= u64::BITS {
            out.extend_from_slice(&pending.to_le_bytes());
            bits -= u64::BITS;
            pending = number.checked_shr(width - bits).unwrap_or(0);
        }
    }
    out.extend_from_slice(&pending.to_le_bytes()[..bits.div_ceil(8) as usize]);
}

/// The reverse of [`pack`], for a width of at most 64.
pub(super) fn unpack(input: &mut &[u8], base: i64, width: usize, out: &mut [i64]) -> Result<()> {
    let packed = varint::take(input, (out.len() * width).div_ceil(8))?;
    // With a constant width, all offsets and shifts are constants.
    macro_rules! specialized {
        ($($constant:literal)*) => {
            match width {
                0 => out.fill(base),
                $($constant => unpack_groups(packed, base, $constant, out),)*
                _ => unpack_groups(packed, base, width, out),
            }
        };
    }
    specialized!(1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21 22 23 24 25 26);
    Ok(())
}

#[inline(always)]
fn unpack_groups(mut packed: &[u8], base: i64, width: usize, out: &mut [i64]) {
    let (mask, mut padded) = (mask(width as u32), [0; 2 * WINDOW]);
    let (groups, last) = out.as_chunks_mut::<GROUP>();
    let (mut partial, mut padded_start) = ([0; GROUP], None);
    for group in groups.iter_mut().chain([&mut partial]) {
        let window = match packed.get(..WINDOW) {
            Some(window) => {
                packed = &packed[width..];
                window
            }
            None => {
                let start = *padded_start.get_or_insert_with(|| {
                    padded[..packed.len()].copy_from_slice(packed);
                    0
                });
                padded_start = Some(start + width);
                &padded[start..start + WINDOW]
            }
        };
        for (position, value) in group.iter_mut().enumerate() {
            let (start, shift) = (position * width / 8, position * width % 8);
            let mut number =
                window[start..].first_chunk().map_or(0, |word| u64::from_le_bytes(*word)) >> shift;
            if shift + width > 64 {
                number |= u64::from(window[start + 8]) << (64 - shift);
            }
            *value = base.wrapping_add((number & mask).cast_signed());
        }
    }
    last.copy_from_slice(&partial[..last.len()]);
}
