//! The documents that a shard has sent for a read, and that the router has not passed on yet.
//!
//! The partial groups of a shard count only once all of them have arrived, and may not fit into memory. The buffer then moves them
//! to a temporary file. Always holds: documents leave in the order in which they arrived.

use std::collections::VecDeque;

use base::{Result, SpillArea, SpillFile};
use bytes::Bytes;
use document::DocBuf;

/// Documents with the keys by which they are merged.
#[derive(Default)]
pub(super) struct Buffer {
    documents: VecDeque<(Bytes, DocBuf)>,
    /// The size of these keys and documents.
    bytes: usize,
    /// While documents arrive, it has the earlier ones. After [`Buffer::finish`], it has all but the first.
    file: Option<Box<dyn SpillFile>>,
}

impl Buffer {
    /// The number of documents in memory.
    pub(super) fn len(&self) -> usize {
        self.documents.len()
    }

    /// Whether no document can be taken.
    pub(super) fn is_empty(&self) -> bool {
        self.documents.is_empty()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn extend(&mut self, documents: impl Iterator<Item = (Bytes, DocBuf)>) {
        self.documents
            .extend(documents.inspect(|(key, document)| self.bytes += key.len() + document.bytes().len()));
    }

    /// Moves the documents to a file, without their keys. Must not be called after [`Buffer::finish`].
    pub(super) fn spill(&mut self, area: &dyn SpillArea) -> Result<()> {
        if self.file.is_none() && !self.is_empty() {
            self.file = Some(area.create()?);
        }
        self.append_to_file()
    }

    /// Called after the last document has arrived.
    pub(super) fn finish(&mut self) -> Result<()> {
        self.append_to_file()?;
        self.refill()
    }

    fn append_to_file(&mut self) -> Result<()> {
        let Some(file) = &mut self.file else { return Ok(()) };
        self.bytes = 0;
        self.documents.drain(..).try_for_each(|(_, document)| file.append(document.bytes()))
    }

    /// The first document, with its key.
    #[inline]
    pub(super) fn front(&self) -> Option<&(Bytes, DocBuf)> {
        self.documents.front()
    }

    /// Takes the first document.
    #[inline]
    pub(super) fn pop(&mut self) -> Result<Option<DocBuf>> {
        let Some((key, document)) = self.documents.pop_front() else { return Ok(None) };
        self.bytes -= key.len() + document.bytes().len();
        self.refill().map(|()| Some(document))
    }

    /// Takes all documents, if none is in a file, and returns their size.
    pub(super) fn take_all(&mut self, out: &mut Vec<DocBuf>) -> Option<usize> {
        if self.file.is_some() {
            return None;
        }
        let bytes = self.documents.iter().map(|(_, document)| document.bytes().len()).sum();
        out.extend(self.documents.drain(..).map(|(_, document)| document));
        self.bytes = 0;
        Some(bytes)
    }

    #[inline]
    fn refill(&mut self) -> Result<()> {
        let Some(file) = &mut self.file else { return Ok(()) };
        match file.next_record()? {
            Some(record) => self.extend([(Bytes::new(), DocBuf::from_validated(record.into()))].into_iter()),
            None => self.file = None,
        }
        Ok(())
    }
}
