//! A document in a pipeline.

use std::sync::Arc;

use base::{Code, Error, Result, limits};
use bson::{Bson, Document};
use bytes::Bytes;

use crate::context::EvalContext;
use crate::memory::memory_bytes;
use crate::metadata::Metadata;
use crate::value::{DocBuf, DocRef, DocWriter, RawDoc, Value};

/// A document, as it was stored or as a stage created it.
#[derive(Clone, Debug, PartialEq)]
pub enum Row {
    /// Validated bytes.
    Raw(DocBuf),
    /// A tree.
    Tree(Document),
    /// A document with metadata. [`Row::with_metadata`] creates it.
    Annotated(Box<AnnotatedRow>),
}

/// A document with metadata.
#[derive(Clone, Debug, PartialEq)]
pub struct AnnotatedRow {
    /// The document. Never annotated itself.
    row: Row,
    metadata: Arc<Metadata>,
}

impl Row {
    /// The document for reading.
    #[inline]
    pub fn as_doc(&self) -> DocRef<'_> {
        match self {
            Row::Raw(bytes) => bytes.as_doc(),
            Row::Tree(tree) => DocRef::Tree(tree),
            Row::Annotated(annotated) => annotated.row.as_doc(),
        }
    }

    /// What is known about the document besides its fields.
    #[inline]
    pub fn metadata(&self) -> Option<&Arc<Metadata>> {
        match self {
            Row::Annotated(annotated) => Some(&annotated.metadata),
            _ => None,
        }
    }

    /// The document with this metadata, or without any.
    #[must_use]
    #[inline]
    pub fn with_metadata(self, metadata: Option<&Arc<Metadata>>) -> Row {
        let row = match self {
            Row::Annotated(annotated) => annotated.row,
            row => row,
        };
        match metadata {
            Some(metadata) => Row::Annotated(Box::new(AnnotatedRow { row, metadata: metadata.clone() })),
            None => row,
        }
    }

    /// See [`DocBuf::unshare`].
    pub(crate) fn unshare(&mut self) {
        match self {
            Row::Raw(bytes) => bytes.unshare(),
            Row::Tree(_) => {}
            Row::Annotated(annotated) => annotated.row.unshare(),
        }
    }

    /// The document's bytes, for a reply. They have no metadata.
    ///
    /// Errors: `BSONObjectTooLarge` (10334) past the size of an internal document.
    pub fn into_docbuf(self) -> Result<DocBuf> {
        let bytes = match self {
            Row::Raw(bytes) => bytes,
            Row::Tree(tree) => DocBuf::encode(&tree)?,
            Row::Annotated(annotated) => return annotated.row.into_docbuf(),
        };
        let (size, limit) = (bytes.bytes().len(), limits::DOCUMENT_INTERNAL_BYTES_MAX);
        if size > limit {
            let message = format!(
                "BSONObj size: {size} (0x{size:X}) is invalid. Size must be between 0 and {limit}({}MB)",
                limit / 1024 / 1024
            );
            return Err(Error::new(Code::BSON_OBJECT_TOO_LARGE, message));
        }
        Ok(bytes)
    }

    /// Appends the document's bytes to a record for a temporary file, and then its metadata if it has any.
    pub(crate) fn append_to(&self, record: &mut Vec<u8>) -> Result<()> {
        match self.as_doc() {
            DocRef::Raw(raw) => record.extend_from_slice(raw.bytes()),
            DocRef::Tree(tree) => record.extend_from_slice(DocBuf::encode(tree)?.bytes()),
        }
        if let Some(metadata) = self.metadata() {
            record.extend_from_slice(DocBuf::encode(&metadata.to_document())?.bytes());
        }
        Ok(())
    }

    /// The row of bytes from [`Row::append_to`].
    pub(crate) fn from_record(bytes: &[u8]) -> Row {
        let length = bytes.first_chunk().map_or(0, |length| u32::from_le_bytes(*length) as usize);
        let (document, rest) = bytes.split_at(length.min(bytes.len()));
        let metadata =
            (!rest.is_empty()).then(|| Arc::new(Metadata::from_document(DocRef::Raw(RawDoc::new(rest)))));
        Row::Raw(DocBuf::from_validated(Bytes::copy_from_slice(document))).with_metadata(metadata.as_ref())
    }

    /// A row with these fields.
    pub(crate) fn of_fields<'n>(fields: impl IntoIterator<Item = (&'n str, Bson)>) -> Row {
        let fields: smallvec::SmallVec<[(&str, Bson); 4]> = fields.into_iter().collect();
        match DocWriter::of(fields.iter().map(|(name, value)| (*name, Value::from(value)))) {
            Some(written) => Row::Raw(written),
            None => Row::Tree(fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()),
        }
    }

    /// The bytes of the row with another value of a field, which `write` adds with the name that it gets. The field stays in its
    /// place, or becomes the last one. `None` unless the row is bytes, and has documents along the path.
    pub(crate) fn with_field(
        &self,
        path: &[crate::path::Part],
        write: &dyn Fn(&mut DocWriter, &[u8]),
    ) -> Option<Row> {
        fn copy(
            writer: &mut DocWriter,
            raw: RawDoc<'_>,
            path: &[crate::path::Part],
            write: &dyn Fn(&mut DocWriter, &[u8]),
        ) -> Option<()> {
            let (first, rest) = path.split_first()?;
            let (mut elements, mut outcome) = (raw.iter(), None);
            while let Some(element) = elements.next_element() {
                match element.name == first.name.as_bytes() {
                    false => writer.element(&element),
                    true if outcome.is_some() => {}
                    true if rest.is_empty() => {
                        write(writer, element.name);
                        outcome = Some(Some(()));
                    }
                    true if element.is_document() => writer.nested(element.name, false, |writer| {
                        outcome = Some(copy(writer, RawDoc::new(element.value), rest, write));
                    }),
                    true => return None,
                }
            }
            outcome.unwrap_or_else(|| rest.is_empty().then(|| write(writer, first.name.as_bytes())))
        }
        let DocRef::Raw(raw) = self.as_doc() else { return None };
        let mut writer = DocWriter::with_capacity(raw.bytes().len().min(1024) + 64);
        copy(&mut writer, raw, path, write)?;
        writer.finish().map(Row::Raw)
    }

    /// The document as an owned tree. Fails with `ExceededMemoryLimit` (146) before it decodes too much.
    #[inline]
    pub fn decode(self, cx: &EvalContext) -> Result<Document> {
        cx.check_room(self.as_doc()).map(|()| self.into_tree())
    }

    /// The same for a row that is small, or a tree already.
    pub fn into_tree(self) -> Document {
        match self {
            Row::Raw(bytes) => bytes.to_document(),
            Row::Tree(tree) => tree,
            Row::Annotated(annotated) => annotated.row.into_tree(),
        }
    }

    /// Approximate memory that the row takes, in bytes.
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        size_of::<Row>()
            + self
                .metadata()
                .map_or(0, |metadata| metadata.iter().map(|(_, value)| memory_bytes(value)).sum())
            + match self.as_doc() {
                DocRef::Raw(raw) => raw.bytes().len(),
                DocRef::Tree(tree) => {
                    tree.iter().map(|(name, value)| 2 * name.len() + 40 + memory_bytes(value)).sum()
                }
            }
    }
}

impl From<DocBuf> for Row {
    fn from(bytes: DocBuf) -> Row {
        Row::Raw(bytes)
    }
}

impl From<Document> for Row {
    fn from(tree: Document) -> Row {
        Row::Tree(tree)
    }
}

/// Sets `value` at a dotted path. Creates the documents along the path, in place of any other values.
pub(crate) fn set_path(document: &mut Document, parts: &[crate::path::Part], value: Bson) {
    let Some((first, rest)) = parts.split_first() else {
        return;
    };
    if rest.is_empty() {
        document.insert(first.name.clone(), value);
        return;
    }
    if !matches!(document.get(&first.name), Some(Bson::Document(_))) {
        document.insert(first.name.clone(), Document::new());
    }
    if let Some(Bson::Document(inner)) = document.get_mut(&first.name) {
        set_path(inner, rest, value);
    }
}

/// Removes the value at a dotted path.
pub(crate) fn remove_path(document: &mut Document, parts: &[crate::path::Part]) {
    let Some((first, rest)) = parts.split_first() else {
        return;
    };
    if rest.is_empty() {
        document.remove(&first.name);
    } else if let Some(Bson::Document(inner)) = document.get_mut(&first.name) {
        remove_path(inner, rest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::MetadataField;

    #[test]
    fn a_spilled_row_keeps_its_metadata() {
        let metadata = Arc::new(Metadata::default().with(MetadataField::SearchScore, 1.5));
        for metadata in [None, Some(&metadata)] {
            let (row, mut record) =
                (Row::of_fields([("a", Bson::Int32(1))]).with_metadata(metadata), Vec::new());
            row.append_to(&mut record).expect("encodes");
            assert_eq!(Row::from_record(&record), row);
        }
    }
}
