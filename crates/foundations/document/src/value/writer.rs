//! Writes the bytes of a document from borrowed values, without a tree in between.
//!
//! Invariant: a finished document is valid BSON. A value that cannot be written from its borrowed form spoils the whole document,
//! and the caller then builds a tree.

use super::{ArrayRef, DocBuf, DocRef, RawElement, Value};

const DOCUMENT: u8 = 0x03;
const ARRAY: u8 = 0x04;

/// A document that is being written.
#[derive(Debug)]
pub struct DocWriter {
    bytes: Vec<u8>,
    is_spoiled: bool,
}

impl DocBuf {
    /// The document with this one field. An encoded value is not decoded for that.
    pub fn of_field(name: &str, value: Value<'_>) -> base::Result<DocBuf> {
        let by_tree = || DocBuf::encode(&[(name.to_owned(), value.to_bson())].into_iter().collect());
        DocWriter::of([(name, value)]).map_or_else(by_tree, Ok)
    }
}

impl DocWriter {
    /// An empty document with room for this many bytes.
    #[inline]
    pub fn with_capacity(bytes: usize) -> DocWriter {
        let mut bytes = Vec::with_capacity(bytes);
        bytes.extend_from_slice(&[0; 4]);
        DocWriter { bytes, is_spoiled: false }
    }

    /// The document with these fields. `None` like [`DocWriter::finish`].
    pub fn of<'a>(fields: impl IntoIterator<Item = (&'a str, Value<'a>)>) -> Option<DocBuf> {
        let mut writer = DocWriter::with_capacity(128);
        fields.into_iter().for_each(|(name, value)| writer.field(name, &value));
        writer.finish()
    }

    /// Appends the document whose fields `write` adds. Returns false, and appends nothing, where [`DocWriter::finish`] has no result.
    pub(crate) fn append(bytes: &mut Vec<u8>, write: impl FnOnce(&mut DocWriter)) -> bool {
        let start = bytes.len();
        let mut writer = DocWriter { bytes: std::mem::take(bytes), is_spoiled: false };
        writer.bytes.extend_from_slice(&[0; 4]);
        write(&mut writer);
        writer.end(start);
        *bytes = writer.bytes;
        if writer.is_spoiled {
            bytes.truncate(start);
        }
        !writer.is_spoiled
    }

    /// The bytes that were written.
    #[inline]
    pub fn size_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Adds a field of another document as it is.
    #[inline]
    pub fn element(&mut self, element: &RawElement<'_>) {
        self.head(element.tag, element.name);
        self.bytes.extend_from_slice(element.value);
    }

    /// Adds consecutive fields of another document as they are.
    #[inline]
    pub(crate) fn elements(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// Adds a field.
    pub fn field(&mut self, name: &str, value: &Value<'_>) {
        self.is_spoiled |= name.as_bytes().contains(&0);
        self.value(name.as_bytes(), value);
    }

    /// Adds a document, or an array, whose fields `write` adds. The name must be that of another element, or a [`ElementNames`].
    #[inline]
    pub fn nested(&mut self, name: &[u8], is_array: bool, write: impl FnOnce(&mut DocWriter)) {
        self.head(if is_array { ARRAY } else { DOCUMENT }, name);
        let start = self.bytes.len();
        self.bytes.extend_from_slice(&[0; 4]);
        write(self);
        self.end(start);
    }

    /// Adds an array.
    pub fn array<'a>(&mut self, name: &[u8], elements: impl Iterator<Item = Value<'a>>) {
        self.nested(name, true, |writer| {
            let mut position = ElementNames::default();
            elements.for_each(|element| writer.value(position.next_name(), &element));
        });
    }

    /// The document. `None` if it is larger than BSON allows, has a NUL in a name, or has a value of a rare type.
    #[inline]
    pub fn finish(mut self) -> Option<DocBuf> {
        self.end(0);
        (!self.is_spoiled).then(|| DocBuf(self.bytes.into()))
    }

    pub(crate) fn value(&mut self, name: &[u8], value: &Value<'_>) {
        let mut put = |tag: u8, bytes: &[u8]| self.element(&RawElement { tag, name, value: bytes });
        match *value {
            Value::Double(number) => put(0x01, &number.to_le_bytes()),
            Value::Document(DocRef::Raw(raw)) => put(DOCUMENT, raw.bytes()),
            Value::Array(ArrayRef::Raw(raw)) => put(ARRAY, raw.bytes()),
            Value::Undefined => put(0x06, &[]),
            Value::ObjectId(id) => put(0x07, &id),
            Value::Boolean(flag) => put(0x08, &[u8::from(flag)]),
            Value::DateTime(millis) => put(0x09, &millis.to_le_bytes()),
            Value::Null => put(0x0A, &[]),
            Value::Int32(number) => put(0x10, &number.to_le_bytes()),
            Value::Timestamp(time) => put(0x11, &time.to_u64().to_le_bytes()),
            Value::Int64(number) => put(0x12, &number.to_le_bytes()),
            Value::Decimal128(number) => put(0x13, &number.bytes()),
            Value::MinKey => put(0xFF, &[]),
            Value::MaxKey => put(0x7F, &[]),
            Value::String(text) => {
                self.head(0x02, name);
                self.length(text.len() + 1);
                self.bytes.extend_from_slice(text.as_bytes());
                self.bytes.push(0);
            }
            // The old subtype 2 has its length twice.
            Value::Binary { subtype, bytes } if subtype != 2 => {
                self.head(0x05, name);
                self.length(bytes.len());
                self.bytes.push(subtype);
                self.bytes.extend_from_slice(bytes);
            }
            Value::Document(DocRef::Tree(tree)) => {
                self.nested(name, false, |writer| {
                    tree.iter().for_each(|(name, value)| writer.field(name, &Value::from(value)))
                });
            }
            Value::Array(ArrayRef::Tree(tree)) => self.array(name, tree.iter().map(Value::from)),
            Value::Binary { .. }
            | Value::Regex { .. }
            | Value::DbPointer(_)
            | Value::JavaScript(_)
            | Value::Symbol(_)
            | Value::JavaScriptWithScope { .. } => self.is_spoiled = true,
        }
    }

    #[inline]
    fn head(&mut self, tag: u8, name: &[u8]) {
        self.bytes.push(tag);
        self.bytes.extend_from_slice(name);
        self.bytes.push(0);
    }

    fn length(&mut self, length: usize) {
        let length = i32::try_from(length).inspect_err(|_| self.is_spoiled = true);
        self.bytes.extend_from_slice(&length.unwrap_or_default().to_le_bytes());
    }

    /// Ends the document that begins at `start`.
    #[inline]
    fn end(&mut self, start: usize) {
        self.bytes.push(0);
        match (i32::try_from(self.bytes.len() - start), self.bytes.get_mut(start..start + 4)) {
            (Ok(length), Some(slot)) => slot.copy_from_slice(&length.to_le_bytes()),
            _ => self.is_spoiled = true,
        }
    }
}

/// Counts the elements of an array, whose names are their positions.
#[derive(Clone, Debug, Default)]
pub struct ElementNames {
    next: u64,
    digits: [u8; 20],
}

impl ElementNames {
    /// The name of the next element.
    #[inline]
    pub fn next_name(&mut self) -> &[u8] {
        let (mut rest, mut start) = (self.next, self.digits.len());
        self.next += 1;
        loop {
            start -= 1;
            self.digits[start] = b'0' + (rest % 10) as u8;
            rest /= 10;
            if rest == 0 {
                return &self.digits[start..];
            }
        }
    }
}
