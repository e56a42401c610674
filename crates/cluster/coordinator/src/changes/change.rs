//! One change as all streams of a scope share it, before their options and pipelines.

use std::num::NonZeroU64;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use base::{CollectionId, EventPosition, Namespace};
use bson::Document;
use document::DocBuf;
use query::change_log::Event;
use query::transaction::TransactionId;
use tokio::sync::OnceCell;

use super::sieve::Signature;

/// The bytes of a change besides its documents: itself, and the event and the document that streams share.
const OVERHEAD_BYTES: usize = 704;
/// The largest document that streams share after one of them has looked it up.
pub(super) const SHARED_LOOKUP_BYTES_MAX: usize = 2 * 1024;

/// The signatures that a change has room for. Streams with further shapes make all their events.
pub(super) const SIGNATURES_MAX: usize = 8;

/// An event of a change log, with the renderings of it that streams have cached.
pub(super) struct Change {
    pub(super) position: EventPosition,
    pub(super) wall_ms: i64,
    pub(super) what: What,
    /// Its event for streams without options.
    pub(super) plain: OnceLock<DocBuf>,
    /// The current version of an updated document. The outer `None` if that is too large to keep.
    pub(super) looked_up: OnceCell<Option<Option<DocBuf>>>,
    /// By the slot that its window has given to their shape. Zero until a stream has made the event.
    signatures: [AtomicU64; SIGNATURES_MAX],
}

/// What has changed.
#[expect(
    clippy::large_enum_variant,
    reason = "nearly all changes are of documents, and a box would cost each an allocation"
)]
pub(super) enum What {
    Document {
        collection: Arc<Watched>,
        event: Event,
        transaction: Option<TransactionId>,
    },
    Definition(Box<DefinitionEvent>),
    /// A change of the catalog, as a backup gets it.
    Raw(DocBuf),
}

/// A collection, with the name that it had at the time of an event.
#[derive(Debug)]
pub struct Watched {
    /// Its id.
    pub id: CollectionId,
    pub(super) uuid: [u8; 16],
    /// Its name at that time.
    pub namespace: Namespace,
}

/// The change of a collection, a view or a database.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct DefinitionEvent {
    /// Its `operationType`.
    pub(super) operation: &'static str,
    pub(super) database: String,
    pub(super) collection: Option<String>,
    pub(super) uuid: Option<[u8; 16]>,
    /// The new name after a rename.
    pub(super) to: Option<Namespace>,
    /// Its other fields, which only expanded events have.
    pub(super) details: Document,
    pub(super) audience: Audience,
    /// Whether `invalidate` follows.
    pub(super) ends_stream: bool,
}

/// Which streams show an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Audience {
    All,
    /// Those with `showExpandedEvents`.
    Expanded,
    /// None, although it may end them.
    Nobody,
}

impl Change {
    pub(super) fn new(position: EventPosition, wall_ms: i64, what: What) -> Arc<Change> {
        let (plain, looked_up) = (OnceLock::new(), OnceCell::new());
        Arc::new(Change { position, wall_ms, what, plain, looked_up, signatures: Default::default() })
    }

    pub(super) fn signature(&self, slot: usize) -> Option<Signature> {
        NonZeroU64::new(self.signatures[slot].load(Ordering::Relaxed)).map(Signature)
    }

    pub(super) fn set_signature(&self, slot: usize, signature: Option<Signature>) {
        self.signatures[slot].store(signature.map_or(0, |signature| signature.0.get()), Ordering::Relaxed);
    }

    /// About as many bytes as it takes once streams have used it.
    pub(super) fn size_bytes(&self) -> usize {
        match &self.what {
            What::Document { event, .. } => {
                let is_update = matches!(event.change, query::change_log::Change::Update { .. });
                OVERHEAD_BYTES + 2 * event.size_bytes() + if is_update { SHARED_LOOKUP_BYTES_MAX } else { 0 }
            }
            What::Definition(_) => 4 * OVERHEAD_BYTES,
            What::Raw(record) => OVERHEAD_BYTES + record.bytes().len(),
        }
    }
}
