//! Capped collections: the order in which documents were inserted, and the removal of the oldest.
//!
//! A capped collection has one shard. The entry that inserts a document also removes the oldest ones if a limit is exceeded.
//!
//! A shard of a capped collection has two records for each document: one by its place in the order, which scans read, and one
//! that tells the place of a document (`encoding::order_key`). Always holds: both are in the same entry as the document. The
//! place of a new document is after those of all others, even if these were deleted, so a scan that continues after a place
//! misses no document.

use base::limits::ENTRY_BYTES_MAX;
use catalog::CappedLimits;

use super::Stop;
use super::maintain::{Maintainer, check_key_length};
use super::scratch::{Scratch, Staged};
use crate::encoding::{self, Count};

/// Maximum number of documents that one request removes, because all of them are in one entry. The bytes of their
/// keys are limited too. Later inserts remove the others.
const REMOVED_MAX: usize = 5_000;

impl Maintainer<'_> {
    /// Stages the place of a new document.
    pub(super) fn append(
        &self,
        scratch: &mut Scratch<'_>,
        staged: &mut Staged,
        document_key: &[u8],
    ) -> Result<(), Stop> {
        let place_key = encoding::place_key(document_key);
        check_key_length(place_key.len(), base::limits::KEY_BYTES_MAX)?;
        let order_key = encoding::order_key(self.commit, scratch.next_number(self.commit)?);
        staged.put(place_key, encoding::encode_record(&order_key));
        staged.put(order_key, encoding::encode_record(document_key));
        Ok(())
    }

    /// Stages the removal of a document's place.
    pub(super) fn withdraw(
        &self,
        scratch: &Scratch<'_>,
        staged: &mut Staged,
        document_key: &[u8],
    ) -> Result<(), Stop> {
        let place_key = encoding::place_key(document_key);
        if let Some(value) = scratch.get(&place_key)? {
            staged.delete(encoding::decode_record(&place_key, &value)?.to_vec());
            staged.delete(place_key);
        }
        Ok(())
    }

    /// Removes the oldest documents until the others are within the limits. The newest one always stays. `count` is that of the
    /// shard before the request.
    pub(super) fn remove_oldest(
        &self,
        scratch: &mut Scratch<'_>,
        limits: CappedLimits,
        count: Count,
    ) -> Result<(), Stop> {
        let bytes_max = scratch.changed_bytes() + ENTRY_BYTES_MAX;
        while scratch.removed_oldest() < REMOVED_MAX && scratch.changed_bytes() < bytes_max {
            let Count { documents, bytes } = count.moved(scratch.counted())?;
            let is_within =
                bytes <= limits.size_bytes && limits.documents_max.is_none_or(|max| documents <= max);
            if is_within || documents <= 1 {
                return Ok(());
            }
            let Some((order_key, value)) = scratch.take_oldest()? else { return Ok(()) };
            let document_key = encoding::decode_record(&order_key, &value)?;
            let stored = scratch.get(document_key)?.ok_or_else(|| {
                encoding::damaged(&order_key, "is the place of a document that is not there")
            })?;
            let stored = encoding::decode_document(document_key, &stored)?;
            self.remove(scratch, document_key, &stored.document)?;
            scratch.events.delete(self.state, &stored.document);
        }
        Ok(())
    }
}
