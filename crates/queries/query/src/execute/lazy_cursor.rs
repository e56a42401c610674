//! The cursor by which an operator reads its view and fetches documents.
//!
//! After a fetch has waited for the disk, the operator names its next documents, whose reads then overlap. Always holds: what was
//! fetched ahead is from the cursor's view, and a fault of a document that nobody asks for fails no read.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use document::DocBuf;
use storage::{Cursor, misses};

use super::context::ShardContext;
use crate::{Failure, encoding};

/// Most documents that are fetched ahead, and their bytes.
const AHEAD_MAX: usize = 32;
const AHEAD_BYTES_MAX: usize = 1 << 20;

/// It is opened at its first use.
#[derive(Default)]
pub(super) struct LazyCursor {
    cursor: Option<Box<dyn Cursor>>,
    /// The keys that were fetched ahead, with their values.
    ahead: Vec<(Bytes, Option<Bytes>)>,
    /// How many documents are worth fetching ahead. Zero unless the last fetch has waited.
    pub(super) wants_ahead: usize,
}

impl LazyCursor {
    #[inline]
    pub(super) fn open(&mut self, cx: &ShardContext) -> &mut dyn Cursor {
        self.cursor.get_or_insert_with(|| Arc::clone(cx.view()).cursor()).as_mut()
    }

    pub(super) fn close(&mut self) {
        *self = LazyCursor::default();
    }

    /// The document with a key.
    pub(super) fn document(&mut self, key: &[u8], cx: &ShardContext) -> Result<Option<DocBuf>, Failure> {
        let (waits, known) = (misses::waits(), self.ahead.iter().position(|(known, _)| known == key));
        let value = match known {
            Some(position) => self.ahead.swap_remove(position).1,
            None => self.open(cx).get(key)?,
        };
        self.wants_ahead = match misses::waits() == waits {
            true => 0,
            false => AHEAD_MAX.min(AHEAD_BYTES_MAX / (1 + value.as_ref().map_or(0, Bytes::len))),
        };
        let Some(mut value) = value else { return Ok(None) };
        let header =
            value.len() - encoding::document_bytes(key, &value, self.open(cx).checks_values())?.len();
        value.advance(header);
        Ok(Some(DocBuf::from_validated(value)))
    }

    /// Fetches the first of these documents together, if the last fetch has waited.
    #[inline]
    pub(super) fn fetch_ahead<'a>(&mut self, keys: impl Iterator<Item = &'a [u8]>, cx: &ShardContext) {
        if self.wants_ahead > 0 {
            self.fetch_all(&Vec::from_iter(keys.take(self.wants_ahead).map(Bytes::copy_from_slice)), cx);
        }
    }

    #[cold]
    pub(super) fn fetch_all(&mut self, keys: &[Bytes], cx: &ShardContext) {
        self.ahead.clear();
        let mut bytes = 0;
        misses::get_ahead(cx.view().as_ref(), keys, &mut |position, value| {
            bytes += value.as_ref().map_or(0, Bytes::len);
            if bytes <= AHEAD_BYTES_MAX {
                self.ahead.push((keys[position].clone(), value));
            }
        });
    }
}
