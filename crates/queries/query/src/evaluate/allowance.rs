//! The limit on the bytes of one document's index entries.
//!
//! A small document can have large entries: a compound index repeats a long text for each element of an array. All of them are in
//! one Raft entry with the document. The limit is checked while the keys are generated, so a refused document costs little.
//!
//! Earlier releases had no limit. Always holds: a stored document can be removed and copied whatever the size of its entries, and
//! be updated unless they grow much.

use base::{Code, Error, Result};
use catalog::{IndexSpec, IndexState};
use document::DocBuf;

use super::Stop;
use super::scratch::Scratch;
use crate::encoding;
use crate::index::{self, IndexKeys};
use crate::state::ShardIndex;

/// Most bytes of the keys of one document in all indexes. Each key counts with that of the document, and as often as it occurs.
const KEYS_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Keys that are above the limit already may grow by an eighth with each update, up to this size.
const GROWN_BYTES_MAX: usize = 8 * KEYS_BYTES_MAX;

/// The bytes that the keys of a document may still take.
pub(super) struct Allowance {
    left: usize,
    document_key_bytes: usize,
}

impl Allowance {
    /// For a new document.
    pub(super) fn new(document_key: &[u8]) -> Allowance {
        Allowance::replacing(document_key, 0)
    }

    /// For a new version of a document whose keys have `old_bytes`.
    pub(super) fn replacing(document_key: &[u8], old_bytes: usize) -> Allowance {
        let left = match old_bytes <= KEYS_BYTES_MAX {
            true => KEYS_BYTES_MAX,
            false => old_bytes.saturating_add(old_bytes / 8).min(GROWN_BYTES_MAX).max(old_bytes),
        };
        Allowance { left, document_key_bytes: document_key.len() }
    }

    /// Whether keys of this size are too small to matter, even if every index has such keys.
    pub(super) fn is_negligible(bytes: usize) -> bool {
        bytes <= KEYS_BYTES_MAX / base::limits::INDEXES_MAX
    }

    /// The keys of the document in an index. Fails like [`index::keys`], and with `CannotBuildIndexKeys` (201) if they are too large.
    pub(super) fn keys(&mut self, spec: &IndexSpec, document: &DocBuf) -> Result<IndexKeys> {
        index::admitted_keys(spec, document.as_doc(), &mut |fields| {
            let left = self.left.checked_sub(fields.len() + self.document_key_bytes);
            self.left = left.ok_or_else(|| too_large(spec))?;
            Ok(())
        })
    }
}

/// The bytes that keys count towards the limit.
pub(super) fn counted_bytes(keys: &IndexKeys, document_key: &[u8]) -> usize {
    keys.generated_bytes + keys.generated * document_key.len()
}

/// The keys under which a stored document may have entries. A document that is older than the index may have no valid keys in it,
/// and then it has no entries.
pub(super) fn stored_keys(
    scratch: &Scratch<'_>,
    index: &ShardIndex,
    document_key: &[u8],
    document: &DocBuf,
) -> std::result::Result<Option<IndexKeys>, Stop> {
    let spec = &index.spec;
    if index.state == IndexState::Building {
        if let Ok(keys) = Allowance::new(document_key).keys(spec, document) {
            return Ok(Some(keys));
        }
        // Its keys may take gigabytes. It has entries only if an earlier release has begun the build.
        let first = index::first_key(spec, document.as_doc());
        let first = first.map(|fields| encoding::index_entry_key(spec.id, &fields, document_key));
        let Some(first) = first.filter(|key| key.len() <= storage::KEY_BYTES_MAX) else {
            return Ok(None);
        };
        if scratch.get(&first)?.is_none() {
            return Ok(None);
        }
    }
    Ok(index::keys(spec, document.as_doc()).ok())
}

#[cold]
fn too_large(spec: &IndexSpec) -> Error {
    let message = format!(
        "The index keys of one document are larger than {} MiB, at index {}. An index has a key for each element of an array, \
         with all of its other fields: shorten the array or these fields",
        KEYS_BYTES_MAX >> 20,
        spec.name
    );
    Error::new(Code::CANNOT_BUILD_INDEX_KEYS, message)
}
