//! How much a reply to a client may contain.

use base::limits::{BATCH_BYTES_MAX, FIRST_BATCH_DOCUMENTS};

/// The limits of one batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BatchSize {
    pub(crate) documents_max: usize,
    pub(crate) bytes_max: usize,
}

/// The size of a first batch.
pub(crate) fn first_batch(batch_size: Option<u64>) -> BatchSize {
    let documents = batch_size.map(|size| usize::try_from(size).unwrap_or(usize::MAX));
    BatchSize { documents_max: documents.unwrap_or(FIRST_BATCH_DOCUMENTS), bytes_max: BATCH_BYTES_MAX }
}

/// The size of a later batch. Without a `batchSize`, or with 0, it is as much as fits.
pub(crate) fn next_batch(batch_size: Option<u64>) -> BatchSize {
    let documents =
        batch_size.filter(|size| *size > 0).map(|size| usize::try_from(size).unwrap_or(usize::MAX));
    BatchSize { documents_max: documents.unwrap_or(usize::MAX), bytes_max: BATCH_BYTES_MAX }
}
