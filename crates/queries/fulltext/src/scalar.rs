//! Values that are indexed whole, as terms: a tag for the type, and the value.
//!
//! Unlike in `document::key`, strings are not escaped, so that patterns can match them.
//!
//! Invariant: terms compare as their values do in MongoDB, and equal numbers of different types have one term.

use std::ops::Range;

use document::Value;

pub(crate) const NULL: u8 = 1;
pub(crate) const NUMBER: u8 = 2;
pub(crate) const STRING: u8 = 3;
const UUID: u8 = 4;
const OBJECT_ID: u8 = 5;
const BOOLEAN: u8 = 6;
pub(crate) const DATE: u8 = 7;

/// Longer strings are cut, as in MongoDB.
const STRING_CHARS_MAX: usize = 8181;
const SIGN: u64 = 1 << 63;

/// Terms from the first bound, and before the second.
pub(crate) type TermRange = Range<Vec<u8>>;

/// `None` for NaN, and for types that no search index has.
pub(crate) fn term(value: &Value<'_>) -> Option<Vec<u8>> {
    let tagged = |tag: u8, bytes: &[u8]| [&[tag], bytes].concat();
    Some(match *value {
        Value::Null => vec![NULL],
        Value::Int32(integer) => number_term(integer.into(), 0),
        Value::Int64(integer) => {
            number_term(integer as f64, (i128::from(integer) - integer as f64 as i128) as i16)
        }
        Value::Double(double) if !double.is_nan() => number_term(double, 0),
        Value::String(text) => {
            let end = text.char_indices().nth(STRING_CHARS_MAX).map_or(text.len(), |(end, _)| end);
            tagged(STRING, &text.as_bytes()[..end])
        }
        Value::Binary { subtype: 4, bytes } if bytes.len() == 16 => tagged(UUID, bytes),
        Value::ObjectId(id) => tagged(OBJECT_ID, &id),
        Value::Boolean(flag) => vec![BOOLEAN, flag.into()],
        Value::DateTime(millis) => tagged(DATE, &ordered(millis)),
        _ => return None,
    })
}

pub(crate) fn ordered(integer: i64) -> [u8; 8] {
    (integer.cast_unsigned() ^ SIGN).to_be_bytes()
}

/// `error` is what a large integer has lost by its conversion.
fn number_term(nearest: f64, error: i16) -> Vec<u8> {
    let bits = if nearest < 0.0 { !nearest.to_bits() } else { nearest.to_bits() | SIGN };
    [&[NUMBER][..], &bits.to_be_bytes(), &(error.cast_unsigned() ^ 0x8000).to_be_bytes()].concat()
}

/// The number or the milliseconds in a term, if it has this tag.
pub(crate) fn magnitude(term: &[u8], tag: u8) -> Option<f64> {
    let bits = u64::from_be_bytes(*term.strip_prefix(&[tag])?.first_chunk()?);
    Some(match tag {
        DATE => (bits ^ SIGN).cast_signed() as f64,
        _ => f64::from_bits(if bits & SIGN == 0 { !bits } else { bits ^ SIGN }),
    })
}

/// The least term after this one.
pub(crate) fn successor(term: &[u8]) -> Vec<u8> {
    [term, &[0]].concat()
}

/// Appends a term in a form that keeps the order, and is no prefix of another.
pub(crate) fn append_delimited(term: &[u8], out: &mut Vec<u8>) {
    if term.first() != Some(&STRING) {
        return out.extend_from_slice(term);
    }
    // UTF-8 has no byte 255.
    out.push(STRING);
    out.extend(term[1..].iter().map(|byte| byte.saturating_add(1)));
    out.push(0);
}
