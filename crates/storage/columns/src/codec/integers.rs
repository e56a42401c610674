//! Sequences of 64-bit integers, as a cascade of four encodings. The first byte names one:
//!
//! | encoding | has | suits |
//! |---|---|---|
//! | packed | a base, and each distance from it in equally many bits (frame of reference) | small ranges, constants |
//! | deltas | the first value, and the sequence of differences | counters, walks; twice for times that drift |
//! | scaled | an offset, a factor, and the sequence of multiples | whole seconds or days, 32-bit floats |
//! | patched | a sequence, and the positions and values of its exceptions | outliers, gaps, runs |
//!
//! Invariant: all arithmetic wraps, so any values come back. The encoder's choices are no part of the format.

use super::{bits, varint};
use crate::damage::{Damage, Result, ensure};

/// Up to this, the first byte is the width of packed values.
const WIDTH_MAX: u8 = 64;
const DELTAS: u8 = 65;
const SCALED: u8 = 66;
const PATCHED: u8 = 67;
/// The most encodings within each other.
const CASCADE_MAX: u32 = 8;
/// Estimates of what a level of deltas and a list of exceptions take besides their values.
const DELTAS_BITS: usize = 24;
const PATCHES_BITS: usize = 56;

/// Appends the values, without their number.
pub fn encode(values: &[i64], out: &mut Vec<u8>) {
    let (min, max) = extremes(values);
    if min == max {
        return Frame::around(min, max, values.len()).write(values, out);
    }
    let distance = |value: &i64| value.wrapping_sub(min).cast_unsigned();
    let factor = common_factor(values.iter().map(distance));
    if bits::width(factor - 1) as usize * values.len() <= DELTAS_BITS {
        return encode_differences(values, Frame::best(values), 2, out);
    }
    out.push(SCALED);
    varint::put_signed(min, out);
    varint::put(factor, out);
    let multiples: Vec<i64> = values.iter().map(|value| (distance(value) / factor).cast_signed()).collect();
    encode_differences(&multiples, Frame::best(&multiples), 2, out);
}

/// Reads `count` values. The caller must bound that number: a constant takes two bytes however often it repeats.
pub fn decode(input: &mut &[u8], count: usize) -> Result<Vec<i64>> {
    let mut values = vec![0; count];
    decode_into(input, CASCADE_MAX, &mut values)?;
    Ok(values)
}

/// Reads `count` values that must be in `0..end`.
pub(crate) fn decode_below(input: &mut &[u8], count: usize, end: usize) -> Result<Vec<i64>> {
    let (values, last) = (decode(input, count)?, end as i64 - 1);
    let signs = values.iter().fold(0, |signs, value| signs | value | last.wrapping_sub(*value));
    ensure(signs >= 0, "a code or a length is out of range").map(|()| values)
}

/// The least and the greatest value. Zeros if there is none.
pub(crate) fn extremes(values: &[i64]) -> (i64, i64) {
    let first = values.first().copied().unwrap_or(0);
    values.iter().fold((first, first), |(min, max), value| (min.min(*value), max.max(*value)))
}

fn common_factor(numbers: impl Iterator<Item = u64>) -> u64 {
    let mut factor = 0;
    for mut number in numbers {
        while factor != 0 {
            (number, factor) = (factor, number % factor);
        }
        factor = number;
        if factor == 1 {
            break;
        }
    }
    factor
}

/// Writes the values in their frame, or up to `levels` levels of their differences if these are smaller.
fn encode_differences(values: &[i64], frame: Frame, levels: u32, out: &mut Vec<u8>) {
    if levels > 0 && frame.bits > DELTAS_BITS {
        let deltas: Vec<i64> = values.windows(2).map(|pair| pair[1].wrapping_sub(pair[0])).collect();
        let of_deltas = Frame::best(&deltas);
        if of_deltas.bits + of_deltas.bits / 32 + DELTAS_BITS < frame.bits {
            out.push(DELTAS);
            varint::put_signed(values[0], out);
            return encode_differences(&deltas, of_deltas, levels - 1, out);
        }
    }
    frame.write(values, out);
}

/// A range of values that are packed. Those outside are exceptions.
#[derive(Clone, Copy)]
struct Frame {
    base: i64,
    width: u32,
    has_exceptions: bool,
    /// The estimated size of the values.
    bits: usize,
}

impl Frame {
    fn around(min: i64, max: i64, count: usize) -> Frame {
        let width = bits::width(max.wrapping_sub(min).cast_unsigned());
        Frame { base: min, width, has_exceptions: false, bits: count * width as usize }
    }

    fn of_all(values: &[i64]) -> Frame {
        let (min, max) = extremes(values);
        Frame::around(min, max, values.len())
    }

    /// The smallest of the frame of all values, and those that are centred on a typical one.
    fn best(values: &[i64]) -> Frame {
        let (all, count) = (Frame::of_all(values), values.len());
        if all.bits <= 2 * PATCHES_BITS {
            return all;
        }
        let mut sample: [i64; 11] = std::array::from_fn(|nth| values[nth * count / 11]);
        sample.sort_unstable();
        let (median, mut by_width) = (sample[5], [0; 65]);
        for value in values {
            by_width[bits::width(varint::zigzag(value.wrapping_sub(median))) as usize] += 1;
        }
        let (mut best, mut exceptions) = (all, count);
        for width in 0..all.width {
            exceptions -= by_width[width as usize];
            let position_bits = bits::width(count as u64) + 3 - bits::width(exceptions as u64);
            let bits =
                count * width as usize + exceptions * (all.width + position_bits) as usize + PATCHES_BITS;
            // Exceptions are slower to read, so they must save more than a little.
            if bits + bits / 16 < best.bits {
                let base = median.wrapping_sub(((1u64 << width) / 2).cast_signed());
                best = Frame { base, width, has_exceptions: true, bits };
            }
        }
        best
    }

    fn write(self, values: &[i64], out: &mut Vec<u8>) {
        out.extend(self.has_exceptions.then_some(PATCHED));
        out.push(self.width as u8);
        varint::put_signed(self.base, out);
        bits::pack(values, self.base, self.width, out);
        if self.has_exceptions {
            let mask = bits::mask(self.width);
            let outside =
                (0..).zip(values).filter(|(_, value)| value.wrapping_sub(self.base).cast_unsigned() > mask);
            write_exceptions(outside.map(|(position, value)| (position, *value)), out);
        }
    }
}

/// Appends values with their ascending positions.
pub(super) fn write_exceptions(exceptions: impl Iterator<Item = (i64, i64)>, out: &mut Vec<u8>) {
    let mut previous = 0;
    let gap = |(position, value)| (position - std::mem::replace(&mut previous, position), value);
    let (gaps, values): (Vec<i64>, Vec<i64>) = exceptions.map(gap).unzip();
    varint::put_size(gaps.len(), out);
    for list in [gaps, values].iter().filter(|list| !list.is_empty()) {
        Frame::of_all(list).write(list, out);
    }
}

/// Reads what [`write_exceptions`] has written, and puts each value in its place.
pub(super) fn patch(input: &mut &[u8], out: &mut [i64]) -> Result<()> {
    let count = varint::get_size(input, out.len())?;
    if count == 0 {
        return Ok(());
    }
    let (mut lists, mut position) = (vec![0; 2 * count], 0usize);
    let (gaps, values) = lists.split_at_mut(count);
    decode_into(input, 1, gaps)?;
    decode_into(input, 1, values)?;
    for (gap, value) in gaps.iter().zip(values) {
        position = position.saturating_add(*gap as usize);
        *out.get_mut(position).ok_or_else(|| Damage::new("an exception has no place"))? = *value;
    }
    Ok(())
}

fn decode_into(input: &mut &[u8], levels: u32, out: &mut [i64]) -> Result<()> {
    ensure(levels > 0, "encodings are nested too deeply")?;
    match (varint::byte(input)?, out) {
        (width @ ..=WIDTH_MAX, out) => {
            let base = varint::get_signed(input)?;
            bits::unpack(input, base, usize::from(width), out)?;
        }
        (DELTAS, [first, others @ ..]) => {
            *first = varint::get_signed(input)?;
            decode_into(input, levels - 1, others)?;
            others.iter_mut().fold(*first, |previous, value| {
                *value = previous.wrapping_add(*value);
                *value
            });
        }
        (SCALED, out) => {
            let (offset, factor) = (varint::get_signed(input)?, varint::get(input)?.cast_signed());
            decode_into(input, levels - 1, out)?;
            out.iter_mut().for_each(|value| *value = value.wrapping_mul(factor).wrapping_add(offset));
        }
        (PATCHED, out) => {
            decode_into(input, levels - 1, out)?;
            patch(input, out)?;
        }
        _ => return Err(Damage::new("integers have an unknown encoding")),
    }
    Ok(())
}
