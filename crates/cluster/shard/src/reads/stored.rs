//! Reads a shard's documents as they are stored, page by page, for the merge of an undo. The shard may be that of a kept collection.
//!
//! Always holds: a page is in the order of the documents' keys, and is empty only at the end. Pages share no snapshot.

use base::{Code, Error, Result};
use cluster::resolve::ShardRef;
use cluster::{Cluster, OperationContext};
use document::DocBuf;
use query::{Failure, encoding};
use storage::{Direction, View};

/// A page ends with the document that reaches one of these limits.
const PAGE_DOCUMENTS: usize = 4_000;
const PAGE_BYTES: usize = 2 * 1024 * 1024;

/// The documents after a key. If the page must be `settled`, fails as stale while a transaction may still add to it.
pub(crate) async fn read_stored(
    cluster: &Cluster,
    cx: &OperationContext,
    shard_ref: &ShardRef,
    (after, settled): (&[u8], bool),
) -> Result<Vec<DocBuf>> {
    cluster.threads.offload(cx).await;
    let (view, state) = cluster.replicas.shard_of(shard_ref)?.read_internal().await?;
    // An empty page would tell an undo that it has seen all documents.
    if state.is_vacated {
        return Err(Error::new(Code::STALE_CONFIG, "a reshard has replaced the shard"));
    }
    // The records of an anchor do not count: their writes are stored, and a dropped shard keeps them.
    let is_pending = !state.prepared.is_empty() || state.staged.iter().any(|area| area.committed().is_some());
    if settled && is_pending {
        return Err(Error::new(Code::STALE_CONFIG, "the shard is completing a transaction"));
    }
    cluster.replicas.step(shard_ref.shard, page(view.as_ref(), after).map_err(Failure::from))
}

fn page(view: &dyn View, after: &[u8]) -> storage::Result<Vec<DocBuf>> {
    let (mut range, mut documents, mut bytes) = (encoding::document_range(), Vec::new(), 0);
    if after.first() == Some(&encoding::TAG_DOCUMENT) {
        range.start = [after, &[0]].concat().into();
    }
    for pair in view.scan(range, Direction::Forward).take(PAGE_DOCUMENTS) {
        let (key, value) = pair?;
        documents.push(encoding::decode_document(&key, &value)?.document);
        bytes += value.len();
        if bytes >= PAGE_BYTES {
            break;
        }
    }
    Ok(documents)
}
