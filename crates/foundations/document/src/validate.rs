//! Validates BSON bytes from a client before any other code reads them.
//!
//! It is called by `wire` for every message, and by all other code that accepts documents from outside (`import`, the
//! fuzz targets). It needs no recursion and, up to the usual depth of documents, no allocation. A quick pass accepts `common`
//! documents. Only the others are read again, by code that knows all types and explains errors.
//!
//! Invariants: in valid bytes, every length is exact, every string is UTF-8 and ends with NUL, every type is known, and
//! the nesting is within the limit. `RawDoc` can read all of them.

mod common;

use base::{Code, Error, Result, limits};
use bytes::Bytes;
use smallvec::SmallVec;

use crate::value::{DocBuf, DocRef, RawDoc, Value};

/// Checks that `bytes` are exactly one document, nested at most `limits::NESTING_MAX` deep. Fails with `InvalidBSON`,
/// which says what is wrong and where, or with `Overflow` for too deep nesting.
pub fn validate(bytes: &[u8]) -> Result<()> {
    validate_nested(bytes, limits::NESTING_MAX)
}

/// As [`validate`], with another limit: a command nests deeper than the documents in it.
pub fn validate_nested(bytes: &[u8], nesting_max: usize) -> Result<()> {
    if common::accepts(bytes, nesting_max) {
        return Ok(());
    }
    Validator { bytes, position: 0, open: SmallVec::new(), nesting_max }.run()
}

/// Validates the bytes of a document that a command may contain, and returns them as a document.
pub fn into_document(bytes: Bytes) -> Result<DocBuf> {
    validate_nested(&bytes, limits::COMMAND_NESTING_MAX)?;
    Ok(DocBuf::from_validated(bytes))
}

/// Whether a valid document has more than `levels` levels of nesting, including itself. It reads only those parts that are long
/// enough for that.
#[inline]
pub fn is_deeper_than(document: RawDoc<'_>, levels: usize) -> bool {
    /// A type, the end of a name, a length, and the end of a document.
    const LEVEL_BYTES_MIN: usize = 7;
    document.bytes().len() > levels * LEVEL_BYTES_MIN && has_deeper_field(document, levels)
}

fn has_deeper_field(document: RawDoc<'_>, levels: usize) -> bool {
    let Some(below) = levels.checked_sub(1) else { return true };
    let mut fields = document.iter();
    std::iter::from_fn(|| fields.next_element()).any(|field| {
        let inner = match field.tag {
            0x03 | 0x04 => Some(field.value),
            // The scope of code follows the length of both, and the code with its own length.
            0x0F => field
                .value
                .get(4..)
                .and_then(<[u8]>::split_first_chunk)
                .and_then(|(length, rest)| rest.get(u32::from_le_bytes(*length) as usize..)),
            _ => None,
        };
        inner.is_some_and(|inner| is_deeper_than(RawDoc::new(inner), below))
    })
}

/// Fails with `Overflow` (15) if a valid document nests too deeply to be stored.
#[inline]
pub fn check_inserted_nesting(document: RawDoc<'_>) -> Result<()> {
    match is_deeper_than(document, limits::NESTING_MAX) {
        true => Err(Error::new(
            Code::OVERFLOW,
            format!("cannot insert document because it exceeds {} levels of nesting", limits::NESTING_MAX),
        )),
        false => Ok(()),
    }
}

/// A document whose end was not reached yet.
struct Open {
    /// The position where its closing NUL must be.
    last: usize,
    /// Where an enclosing code with scope must end, which is where its scope ends.
    code_end: Option<usize>,
}

struct Validator<'a> {
    bytes: &'a [u8],
    position: usize,
    open: SmallVec<[Open; 16]>,
    nesting_max: usize,
}

impl Validator<'_> {
    fn run(mut self) -> Result<()> {
        self.begin(None)?;
        if self.open.first().is_some_and(|open| open.last + 1 != self.bytes.len()) {
            return Err(self.invalid("the document's length is not the length of its bytes"));
        }
        while let Some(open) = self.open.last() {
            let (last, code_end) = (open.last, open.code_end);
            let tag = self.byte()?;
            if tag == 0 {
                if self.position != last + 1 {
                    return Err(self.invalid("a document ends before its length says"));
                }
                if code_end.is_some_and(|end| end != self.position) {
                    return Err(self.invalid("code with scope has a wrong length"));
                }
                self.open.pop();
                continue;
            }
            self.c_string()?;
            self.value(tag)?;
            if self.position > last {
                return Err(self.invalid("a value ends after its document"));
            }
        }
        Ok(())
    }

    /// Reads a document's length and enters the document.
    fn begin(&mut self, code_end: Option<usize>) -> Result<()> {
        if self.open.len() >= self.nesting_max {
            let message = format!("BSON nests deeper than {} levels", self.nesting_max);
            return Err(Error::new(Code::OVERFLOW, message));
        }
        let start = self.position;
        let len = self.length()?;
        if len < 5 || len > self.bytes.len() - start {
            return Err(self.invalid("a document's length is out of range"));
        }
        let last = start + len - 1;
        if self.open.last().is_some_and(|open| last >= open.last) {
            return Err(self.invalid("a document ends after the one around it"));
        }
        self.open.push(Open { last, code_end });
        Ok(())
    }

    fn value(&mut self, tag: u8) -> Result<()> {
        match tag {
            0x01 | 0x09 | 0x11 | 0x12 => self.skip(8),
            0x02 | 0x0D | 0x0E => self.string(),
            0x03 | 0x04 => self.begin(None),
            0x05 => self.binary(),
            0x06 | 0x0A | 0x7F | 0xFF => Ok(()),
            0x07 => self.skip(12),
            0x08 => match self.byte()? {
                0 | 1 => Ok(()),
                _ => Err(self.invalid("a boolean is neither 0 nor 1")),
            },
            0x0B => {
                self.c_string()?;
                self.c_string()
            }
            0x0C => {
                self.string()?;
                self.skip(12)
            }
            0x0F => self.code_with_scope(),
            0x10 => self.skip(4),
            0x13 => self.skip(16),
            _ => Err(self.invalid(&format!("type {tag:#04x} is unknown"))),
        }
    }

    fn code_with_scope(&mut self) -> Result<()> {
        let start = self.position;
        let len = self.length()?;
        self.string()?;
        self.begin(Some(start.saturating_add(len)))
    }

    fn binary(&mut self) -> Result<()> {
        let len = self.length()?;
        let subtype = self.byte()?;
        if subtype != 2 {
            return self.skip(len);
        }
        // The old binary subtype repeats the length in the data.
        let inner = if len >= 4 { self.length()? } else { usize::MAX };
        if inner != len.wrapping_sub(4) {
            return Err(self.invalid("binary data of subtype 2 has a wrong inner length"));
        }
        self.skip(inner)
    }

    fn string(&mut self) -> Result<()> {
        let len = self.length()?;
        let start = self.position;
        self.skip(len)?;
        let text = self.bytes.get(start..self.position).and_then(<[u8]>::split_last);
        match text {
            Some((0, text)) => self.utf8(text),
            _ => Err(self.invalid("a string does not end with NUL")),
        }
    }

    fn c_string(&mut self) -> Result<()> {
        let rest = self.bytes.get(self.position..).unwrap_or_default();
        let len = memchr::memchr(0, rest).ok_or_else(|| self.invalid("a name does not end with NUL"))?;
        self.utf8(rest.get(..len).unwrap_or_default())?;
        self.position += len + 1;
        Ok(())
    }

    fn utf8(&self, text: &[u8]) -> Result<()> {
        if text.is_ascii() {
            return Ok(());
        }
        match std::str::from_utf8(text) {
            Ok(_) => Ok(()),
            Err(_) => Err(self.invalid("text is not UTF-8")),
        }
    }

    fn length(&mut self) -> Result<usize> {
        let bytes = self.bytes.get(self.position..).and_then(<[u8]>::first_chunk);
        let bytes = *bytes.ok_or_else(|| self.invalid("the bytes end within a length"))?;
        self.position += 4;
        usize::try_from(i32::from_le_bytes(bytes)).map_err(|_| self.invalid("a length is negative"))
    }

    fn byte(&mut self) -> Result<u8> {
        let byte = *self.bytes.get(self.position).ok_or_else(|| self.invalid("the bytes end early"))?;
        self.position += 1;
        Ok(byte)
    }

    fn skip(&mut self, len: usize) -> Result<()> {
        if len > self.bytes.len() - self.position {
            return Err(self.invalid("a value is longer than the bytes"));
        }
        self.position += len;
        Ok(())
    }

    #[cold]
    fn invalid(&self, what: &str) -> Error {
        Error::new(Code::INVALID_BSON, format!("invalid BSON: {what}, near byte {}", self.position))
    }
}
/// Checks the `_id` of a document to store. Fails with `InvalidIdField` (53) for types that cannot identify a document, and with
/// `DollarPrefixedFieldName` (52) if a field in it starts with `$`, and is no part of a DBRef.
pub fn check_id(id: &Value<'_>) -> Result<()> {
    match id {
        Value::Array(_) | Value::Regex { .. } | Value::Undefined => {
            let message = format!("The '_id' value cannot be of type {}", id.kind().name());
            Err(Error::new(Code::INVALID_ID_FIELD, message))
        }
        Value::Document(document) => check_names_in_id(*document),
        _ => Ok(()),
    }
}

fn check_names_in_id(document: DocRef<'_>) -> Result<()> {
    document.iter().skip(reference_fields(document)).try_for_each(|(name, value)| match value {
        _ if name.starts_with('$') => {
            let message =
                format!("_id fields may not contain '$'-prefixed fields: {name} is not valid for storage.");
            Err(Error::new(Code::DOLLAR_PREFIXED_FIELD_NAME, message))
        }
        Value::Document(inner) => check_names_in_id(inner),
        _ => Ok(()),
    })
}

/// How many fields at the start of a document form a DBRef: `$ref`, `$id`, and perhaps `$db`.
fn reference_fields(document: DocRef<'_>) -> usize {
    let mut fields = document.iter();
    if !matches!(fields.next(), Some(("$ref", Value::String(_))))
        || !matches!(fields.next(), Some(("$id", _)))
    {
        return 0;
    }
    2 + usize::from(matches!(fields.next(), Some(("$db", Value::String(_)))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quick_pass_accepts_only_what_the_full_one_accepts() {
        let binary = bson::Binary { subtype: bson::spec::BinarySubtype::Generic, bytes: vec![7; 5] };
        let document = bson::doc! {
            "_id": bson::oid::ObjectId::from_bytes([1; 12]), "": "", "größe": "é", "a long name, groß": [1.5, { "b": true }, [], null],
            "window": "x".repeat(31), "beyond": "x".repeat(32), "data": binary, "d": bson::Decimal128::from_bytes([0; 16]), "n": 1, "z": "end",
        };
        let valid = DocBuf::encode(&document).expect("it has no NUL").bytes().to_vec();
        assert_eq!([0, 2, 3].map(|levels| common::accepts(&valid, levels)), [false, false, true]);
        for (at, byte) in (0..valid.len()).flat_map(|at| (0..=255).map(move |byte| (at, byte))) {
            let mut bytes = valid.clone();
            bytes[at] = byte;
            let full = Validator { bytes: &bytes, position: 0, open: SmallVec::new(), nesting_max: 3 };
            assert!(!common::accepts(&bytes, 3) || full.run().is_ok(), "{byte} at {at}");
        }
    }
}
