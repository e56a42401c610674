//! The values of a compressed column as numbers, to which `column` adds deltas.
//!
//! - Integers, booleans and decimals are their bits. Strings and binary data of up to 16 bytes are read as one number.
//! - Dates, timestamps and object ids usually grow evenly, so a delta is added to the previous delta.
//! - A double is multiplied by a power of ten that makes it an integer, or else is its bits.
//! - Values of all other types can only be repeated, by a delta of zero.

use document::value::RawElement;

/// The positions of an object id's bytes in its number, lowest first. The five random bytes in the middle never change.
const OBJECT_ID_POSITIONS: [usize; 7] = [11, 3, 10, 2, 9, 1, 0];
/// The length and the subtype of binary data.
pub(super) const BINARY_HEADER_BYTES: usize = 5;

const DOUBLE: u8 = 0x01;
const STRING: u8 = 0x02;
const BINARY: u8 = 0x05;
const OBJECT_ID: u8 = 0x07;
const BOOLEAN: u8 = 0x08;
const DATE: u8 = 0x09;
const CODE: u8 = 0x0D;
const INT32: u8 = 0x10;
const TIMESTAMP: u8 = 0x11;
const INT64: u8 = 0x12;
const DECIMAL: u8 = 0x13;

/// The latest value of a column.
pub(super) struct Latest {
    /// Its BSON type.
    pub(super) tag: u8,
    /// Its BSON encoding.
    pub(super) bytes: Vec<u8>,
    /// It as a number. Narrower types use the low bits, so all sums wrap.
    number: u128,
    /// The previous delta, for the types that add to it.
    delta: u128,
    /// The factor of a double. `None` if its bits are the number.
    scale: Option<f64>,
}

impl Latest {
    /// A value that the column has in full.
    pub(super) fn literal(element: RawElement<'_>) -> Latest {
        let RawElement { tag, value, .. } = element;
        let number = match tag {
            STRING | CODE => {
                let text = value.get(4..value.len().saturating_sub(1)).unwrap_or_default();
                // A number cannot show leading zeros.
                if text.first() == Some(&0) { None } else { number_of(text.iter()) }
            }
            BINARY => number_of(value.iter().skip(BINARY_HEADER_BYTES).rev()),
            OBJECT_ID => number_of(OBJECT_ID_POSITIONS.iter().rev().filter_map(|at| value.get(*at))),
            _ => number_of(value.iter().rev()),
        };
        Latest { tag, bytes: value.to_vec(), number: number.unwrap_or(0), delta: 0, scale: None }
    }

    /// Sets the factor for the following deltas, if the value is a double.
    pub(super) fn rescale(&mut self, scale: Option<f64>) {
        if let (DOUBLE, Some(bytes)) = (self.tag, self.bytes.first_chunk()) {
            let value = f64::from_le_bytes(*bytes);
            self.number = scale.map_or(value.to_bits(), |scale| (value * scale).round() as i64 as u64).into();
            self.scale = scale;
        }
    }

    /// Adds a delta whose lowest bit is its sign (zigzag encoding). `None` if the value cannot change by a delta.
    pub(super) fn add(&mut self, zigzag: u128) -> Option<()> {
        let mut delta = (zigzag >> 1) ^ (zigzag & 1).wrapping_neg();
        if matches!(self.tag, DATE | TIMESTAMP | OBJECT_ID) {
            self.delta = self.delta.wrapping_add(delta);
            delta = self.delta;
        }
        if delta == 0 {
            return Some(());
        }
        self.number = self.number.wrapping_add(delta);
        self.encode()
    }

    fn encode(&mut self) -> Option<()> {
        let low_first = self.number.to_le_bytes();
        match (self.tag, self.scale) {
            (DOUBLE, Some(scale)) => {
                fill(&mut self.bytes, &(self.number as i64 as f64 / scale).to_le_bytes())?;
            }
            (DOUBLE | BOOLEAN | DATE | INT32 | TIMESTAMP | INT64 | DECIMAL, _) => {
                fill(&mut self.bytes, &low_first)?
            }
            (BINARY, _) => fill(self.bytes.get_mut(BINARY_HEADER_BYTES..)?, &low_first)?,
            (OBJECT_ID, _) => {
                for (at, byte) in OBJECT_ID_POSITIONS.into_iter().zip(low_first) {
                    *self.bytes.get_mut(at)? = byte;
                }
            }
            (STRING | CODE, _) => {
                let text_len = 16 - self.number.leading_zeros() / 8;
                self.bytes.clear();
                self.bytes.extend((text_len + 1).to_le_bytes());
                self.bytes.extend(low_first.iter().take(text_len as usize).rev());
                self.bytes.push(0);
            }
            _ => return None,
        }
        Some(())
    }
}

/// The number with these bytes, highest first. `None` if there are more than 16.
fn number_of<'a>(bytes: impl Iterator<Item = &'a u8>) -> Option<u128> {
    bytes.enumerate().try_fold(0, |number, (at, byte)| (at < 16).then(|| number << 8 | u128::from(*byte)))
}

/// Fills `target` with the first bytes of `source`. `None` if there are too few.
fn fill(target: &mut [u8], source: &[u8]) -> Option<()> {
    target.copy_from_slice(source.get(..target.len())?);
    Some(())
}
