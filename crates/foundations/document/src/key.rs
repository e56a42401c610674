//! Order-preserving encoding of values: encoded bytes compare as the values do.
//!
//! It is used by `query` (document keys and index entries), `sort` (sort keys) and for routing documents to shards (the
//! key hash). The encoding is stored on disk, so it never changes. `docs/internals/formats/KEYS.md` describes it byte by byte.
//!
//! Invariants: `encode(a) < encode(b)` exactly when `compare(a, b)` is less. Equal values have equal bytes, whatever
//! their types (1, 1.0 and a decimal 1.00). No encoding is a prefix of another, so encoded fields can be concatenated.

use crate::collation::Collation;
use crate::number::{Decimal, Scaled, truncate_to_double};
use crate::order::{rank, type_rank};
use crate::value::{ArrayRef, DocRef, Kind, Value};

/// The terminator of strings, documents and arrays. It sorts below every byte that can take its place.
const END: u8 = 0x00;
/// Escapes 0x00 and 0x01 in a string: this byte, followed by another.
const ESCAPE: u8 = 0x01;
/// Follows the double that a number truncates to, and says whether the number equals it.
const EXACT: u8 = 0x00;
const INEXACT: u8 = 0x01;
/// Added to decimal exponents, so that they are positive.
const EXPONENT_BIAS: i32 = 0x8000;
/// Integers up to this magnitude can be represented exactly as doubles.
const EXACT_INTEGER_MAX: u64 = 1 << 53;

/// Appends the ascending encoding of a value. Where a command's or an index's collation matters, `Collation::encode` takes
/// the place of this function.
pub fn encode(value: &Value<'_>, out: &mut Vec<u8>) {
    encode_by(value, Collation::simple(), out);
}

/// Appends the descending encoding: the ascending one with every bit inverted.
pub fn encode_descending(value: &Value<'_>, out: &mut Vec<u8>) {
    encode_descending_by(value, Collation::simple(), out);
}

impl Collation {
    /// Appends the ascending key of a value: as `key::encode`, but keys compare by this collation.
    #[inline]
    pub fn encode(&self, value: &Value<'_>, out: &mut Vec<u8>) {
        encode_by(value, self, out);
    }

    /// Appends the descending key of a value.
    pub fn encode_descending(&self, value: &Value<'_>, out: &mut Vec<u8>) {
        encode_descending_by(value, self, out);
    }
}

/// Appends the ascending encoding of a value, with sort keys in place of its strings.
fn encode_by(value: &Value<'_>, collation: &Collation, out: &mut Vec<u8>) {
    out.push(type_rank(value));
    encode_payload(value, collation, out);
}

/// Appends the descending encoding, with sort keys in place of strings.
fn encode_descending_by(value: &Value<'_>, collation: &Collation, out: &mut Vec<u8>) {
    let start = out.len();
    encode_by(value, collation, out);
    invert(out, start);
}

/// The key hash of an encoded key: xxh3, 64 bits, seed 0. Stable across versions and machines.
pub fn hash(encoded: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(encoded)
}

/// A hash of 128 bits, which stands for bytes that are too long for a key. It is stable too.
pub fn wide_hash(encoded: &[u8]) -> [u8; 16] {
    xxhash_rust::xxh3::xxh3_128(encoded).to_be_bytes()
}

/// Whether [`decode`] gives back exactly this value.
#[inline]
pub fn can_decode(value: &Value<'_>) -> bool {
    match *value {
        Value::Int64(number) => number.unsigned_abs() <= EXACT_INTEGER_MAX,
        Value::Double(number) => !number.is_nan() && number.to_bits() != (-0.0_f64).to_bits(),
        Value::Binary { subtype, .. } => subtype != 2,
        Value::Null
        | Value::Int32(_)
        | Value::String(_)
        | Value::ObjectId(_)
        | Value::Boolean(_)
        | Value::DateTime(_) => true,
        _ => false,
    }
}

/// The value of a known type that has this encoding. `None` if there is none.
pub fn decode<'b>(bytes: &[u8], descending: bool, kind: Kind, buffer: &'b mut Vec<u8>) -> Option<Value<'b>> {
    let mask = if descending { 0xFF } else { 0x00 };
    let payload = bytes.get(1..)?;
    let word = || Some(u64::from_be_bytes(payload.first_chunk::<8>()?.map(|byte| byte ^ mask)));
    let double = || word().map(|bits| f64::from_bits(if bits >> 63 == 1 { bits ^ 1 << 63 } else { !bits }));
    Some(match kind {
        Kind::NULL => Value::Null,
        Kind::INT32 => Value::Int32(double()? as i32),
        Kind::INT64 => Value::Int64(double()? as i64),
        Kind::DOUBLE => Value::Double(double()?),
        Kind::STRING => Value::String(decode_text(bytes, descending, buffer)?),
        Kind::OBJECT_ID => Value::ObjectId(payload.first_chunk::<12>()?.map(|byte| byte ^ mask)),
        Kind::BOOLEAN => Value::Boolean(payload.first()? ^ mask == 1),
        Kind::DATE => Value::DateTime((word()? ^ 1 << 63).cast_signed()),
        Kind::BINARY => {
            buffer.clear();
            buffer.extend(payload.get(4..)?.iter().map(|byte| byte ^ mask));
            let (subtype, bytes) = buffer.split_first()?;
            Value::Binary { subtype: *subtype, bytes }
        }
        _ => return None,
    })
}

/// The integer that has this ascending encoding, also if no double equals it. `None` if there is none, or if it is negative.
pub fn decode_natural(bytes: &[u8]) -> Option<i64> {
    let (double, rest) = bytes.strip_prefix(&[rank::NUMBER])?.split_first_chunk::<8>()?;
    let double = f64::from_bits(u64::from_be_bytes(*double).checked_sub(1 << 63)?);
    let [INEXACT, high, low, pairs @ .., END] = rest else {
        return (rest == [EXACT] && (double as i64) as f64 == double).then_some(double as i64);
    };
    let digits = i32::from(u16::from_be_bytes([*high, *low])) - EXPONENT_BIAS + 1;
    let number = pairs.iter().try_fold(0_u128, |number, pair| {
        number.checked_mul(100)?.checked_add(u128::from(pair.checked_sub(1)?))
    })?;
    // The last pair may be padded with a zero, and pairs of zeros are left out.
    let number = match digits - 2 * i32::try_from(pairs.len()).ok()? {
        -1 if number % 10 == 0 => number / 10,
        zeros => number.checked_mul(10_u128.checked_pow(u32::try_from(zeros).ok()?)?)?,
    };
    i64::try_from(number).ok()
}

/// The length of the first of several encoded values, in bytes. `descending` says how it was encoded. `None` when the
/// bytes are not a valid encoding.
pub fn encoded_len(bytes: &[u8], descending: bool) -> Option<usize> {
    let mask = if descending { 0xFF } else { 0x00 };
    let (first, payload) = bytes.split_first()?;
    Some(1 + payload_len(first ^ mask, payload, mask)?)
}

/// The text of an encoded string or symbol, which is written to `buffer`. `None` for other values.
pub fn decode_text<'b>(bytes: &[u8], descending: bool, buffer: &'b mut Vec<u8>) -> Option<&'b str> {
    let mask = if descending { 0xFF } else { 0x00 };
    let [first, text @ .., _] = bytes else { return None };
    if first ^ mask != rank::STRING {
        return None;
    }
    buffer.clear();
    buffer.extend(text.iter().map(|byte| byte ^ mask));
    if buffer.contains(&ESCAPE) {
        let mut is_escaped = false;
        buffer.retain_mut(|byte| {
            let was_escaped = is_escaped;
            is_escaped = !was_escaped && *byte == ESCAPE;
            *byte = byte.wrapping_sub(u8::from(was_escaped));
            !is_escaped
        });
    }
    std::str::from_utf8(buffer).ok()
}

/// Every byte is inverted with `mask`.
fn payload_len(rank: u8, bytes: &[u8], mask: u8) -> Option<usize> {
    let text_len = |bytes: &[u8]| Some(memchr::memchr(END ^ mask, bytes)? + 1);
    let prefixed_len = |bytes: &[u8]| {
        let length: [u8; 4] = *bytes.first_chunk()?;
        Some(u32::from_be_bytes(length.map(|byte| byte ^ mask)) as usize)
    };
    let length = match rank {
        rank::MIN_KEY | rank::UNDEFINED | rank::NULL | rank::MAX_KEY => 0,
        rank::NUMBER => number_len(bytes, mask)?,
        rank::STRING | rank::JAVASCRIPT => text_len(bytes)?,
        rank::OBJECT => fields_len(bytes, mask)?,
        rank::ARRAY => {
            let mut length = 0;
            while bytes.get(length)? ^ mask != END {
                length += 1 + payload_len(bytes.get(length)? ^ mask, bytes.get(length + 1..)?, mask)?;
            }
            length + 1
        }
        rank::BINARY => 5 + prefixed_len(bytes)?,
        rank::OBJECT_ID => 12,
        rank::BOOLEAN => 1,
        rank::DATE | rank::TIMESTAMP => 8,
        rank::REGEX => {
            let pattern = text_len(bytes)?;
            pattern + text_len(bytes.get(pattern..)?)?
        }
        rank::DB_POINTER => 4 + prefixed_len(bytes)?,
        rank::JAVASCRIPT_WITH_SCOPE => {
            let code = text_len(bytes)?;
            code + fields_len(bytes.get(code..)?, mask)?
        }
        _ => return None,
    };
    (length <= bytes.len()).then_some(length)
}

fn number_len(bytes: &[u8], mask: u8) -> Option<usize> {
    const DOUBLE_BYTES: usize = 8;
    let is_nan = bytes.get(..DOUBLE_BYTES)?.iter().all(|byte| byte ^ mask == 0);
    let negative = (bytes.first()? ^ mask) & 0x80 == 0;
    let mask = if negative { !mask } else { mask };
    if is_nan || bytes.get(DOUBLE_BYTES)? ^ mask == EXACT {
        return Some(DOUBLE_BYTES + 1);
    }
    let digits = DOUBLE_BYTES + 3;
    Some(digits + memchr::memchr(END ^ mask, bytes.get(digits..)?)? + 1)
}

fn fields_len(bytes: &[u8], mask: u8) -> Option<usize> {
    let mut length = 0;
    while bytes.get(length)? ^ mask != END {
        let name = length + 1;
        let value = name + memchr::memchr(END ^ mask, bytes.get(name..)?)? + 1;
        length = value + payload_len(bytes.get(length)? ^ mask, bytes.get(value..)?, mask)?;
    }
    Some(length + 1)
}

fn encode_payload(value: &Value<'_>, collation: &Collation, out: &mut Vec<u8>) {
    match *value {
        Value::MinKey | Value::Undefined | Value::Null | Value::MaxKey => {}
        Value::Int32(number) => encode_int(i64::from(number), out),
        Value::Int64(number) => encode_int(number, out),
        Value::Double(number) => encode_double(number, out),
        Value::Decimal128(number) => encode_decimal(Decimal::new(number), out),
        Value::String(text) | Value::Symbol(text) => match collation.sort_text(text) {
            None => encode_text(text, out),
            Some(sort_text) => encode_text(&sort_text, out),
        },
        Value::JavaScript(text) => encode_text(text, out),
        Value::Document(document) => encode_document(document, collation, out),
        Value::Array(array) => encode_array(array, collation, out),
        Value::Binary { subtype, bytes } => {
            encode_len(bytes.len(), out);
            out.push(subtype);
            out.extend_from_slice(bytes);
        }
        Value::ObjectId(id) => out.extend_from_slice(&id),
        Value::Boolean(flag) => out.push(u8::from(flag)),
        Value::DateTime(millis) => out.extend_from_slice(&(millis as u64 ^ 1 << 63).to_be_bytes()),
        Value::Timestamp(time) => out.extend_from_slice(&time.to_u64().to_be_bytes()),
        Value::Regex { pattern, options } => {
            encode_text(pattern, out);
            encode_text(options, out);
        }
        Value::DbPointer(bytes) => {
            encode_len(bytes.len(), out);
            out.extend_from_slice(bytes);
        }
        Value::JavaScriptWithScope { code, scope } => {
            encode_text(code, out);
            encode_document(scope, Collation::simple(), out);
        }
    }
}

/// Encodes the type, name and value of each field: the order in which documents compare.
fn encode_document(document: DocRef<'_>, collation: &Collation, out: &mut Vec<u8>) {
    for (name, value) in document.iter() {
        out.push(type_rank(&value));
        encode_text(name, out);
        encode_payload(&value, collation, out);
    }
    out.push(END);
}

fn encode_array(array: ArrayRef<'_>, collation: &Collation, out: &mut Vec<u8>) {
    for element in array.iter() {
        encode_by(&element, collation, out);
    }
    out.push(END);
}

fn encode_text(text: &str, out: &mut Vec<u8>) {
    let mut rest = text.as_bytes();
    while let Some(position) = memchr::memchr2(0x00, 0x01, rest) {
        let (plain, special) = rest.split_at(position);
        out.extend_from_slice(plain);
        let (byte, after) = special.split_first().expect("memchr2 found it");
        out.extend_from_slice(&[ESCAPE, byte + 1]);
        rest = after;
    }
    out.extend_from_slice(rest);
    out.push(END);
}

fn encode_len(len: usize, out: &mut Vec<u8>) {
    let len = u32::try_from(len).expect("a value is shorter than 4 GiB");
    out.extend_from_slice(&len.to_be_bytes());
}

fn encode_int(number: i64, out: &mut Vec<u8>) {
    if number.unsigned_abs() <= EXACT_INTEGER_MAX {
        return encode_exact(number as f64, out);
    }
    encode_finite(number < 0, u128::from(number.unsigned_abs()), 0, out);
}

fn encode_double(number: f64, out: &mut Vec<u8>) {
    match number {
        // Sorts below minus infinity, which is encoded as 0x000F_FFFF_FFFF_FFFF.
        _ if number.is_nan() => out.extend_from_slice(&[0; 9]),
        0.0 => encode_exact(0.0, out),
        _ => encode_exact(number, out),
    }
}

fn encode_decimal(decimal: Decimal, out: &mut Vec<u8>) {
    match decimal {
        Decimal::NaN { .. } => encode_double(f64::NAN, out),
        Decimal::Infinity { negative: true } => encode_exact(f64::NEG_INFINITY, out),
        Decimal::Infinity { negative: false } => encode_exact(f64::INFINITY, out),
        Decimal::Finite { coefficient: 0, .. } => encode_exact(0.0, out),
        Decimal::Finite { negative, coefficient, exponent } => {
            encode_finite(negative, coefficient, exponent, out);
        }
    }
}

/// `coefficient` is not zero.
fn encode_finite(negative: bool, coefficient: u128, exponent: i32, out: &mut Vec<u8>) {
    let (magnitude, exact) = truncate_to_double(coefficient, exponent);
    let double = if negative { -magnitude } else { magnitude };
    if exact {
        return encode_exact(double, out);
    }
    out.extend_from_slice(&sortable(double).to_be_bytes());
    let start = out.len();
    out.push(INEXACT);
    encode_digits(Scaled::new(coefficient, exponent), out);
    if negative {
        invert(out, start);
    }
}

fn encode_exact(double: f64, out: &mut Vec<u8>) {
    out.extend_from_slice(&sortable(double).to_be_bytes());
    // An inexact number is farther from zero than its double.
    out.push(if double.is_sign_negative() { !EXACT } else { EXACT });
}

/// Encodes the decimal exponent, and then pairs of digits without trailing zeros, each plus one.
fn encode_digits(scaled: Scaled, out: &mut Vec<u8>) {
    let exponent = u16::try_from(scaled.adjusted + EXPONENT_BIAS).expect("within decimal128's range");
    out.extend_from_slice(&exponent.to_be_bytes());
    let mut rest = scaled.digits;
    let mut unit = 10_u128.pow(32);
    while rest != 0 {
        out.push((rest / unit) as u8 + 1);
        rest %= unit;
        unit /= 100;
    }
    out.push(END);
}

/// Converts a double to bits whose unsigned order is the order of doubles.
fn sortable(double: f64) -> u64 {
    let bits = double.to_bits();
    if bits >> 63 == 1 { !bits } else { bits | 1 << 63 }
}

fn invert(out: &mut [u8], start: usize) {
    for byte in out.iter_mut().skip(start) {
        *byte = !*byte;
    }
}
