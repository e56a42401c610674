//! Draws documents of a collection: random ones, or those at its ends.

use base::{Namespace, Result};
use bson::{Document, doc};
use document::DocRef;
use router::command::{AggregateCommand, CursorReply, GetMoreCommand, ReadSpec};
use router::{Backend, OperationContext};

use super::DOCUMENTS_MIN;

/// The size of the sample. One of large documents is smaller.
const SAMPLED_MAX: u64 = 1_000;
const SAMPLED_BYTES: u64 = 16 << 20;

/// Shows these fields of random documents to `observe`.
pub async fn sample(
    backend: &dyn Backend,
    cx: &OperationContext,
    (namespace, projection): (Namespace, Document),
    observe: &mut (dyn FnMut(DocRef<'_>) + Send),
) -> Result<()> {
    let stats = backend.collection_stats(cx, namespace.clone()).await?;
    let mean_bytes = stats.data_bytes.checked_div(stats.documents).unwrap_or(0).max(1);
    let size = (SAMPLED_BYTES / mean_bytes).clamp(DOCUMENTS_MIN, SAMPLED_MAX).cast_signed();
    read(
        backend,
        cx,
        namespace,
        vec![doc! { "$sample": { "size": size } }, doc! { "$project": projection }],
        observe,
    )
    .await
}

/// The same for the documents with the lowest and the highest `_id`. It reads no others.
pub(crate) async fn sample_ends(
    backend: &dyn Backend,
    cx: &OperationContext,
    (namespace, projection): (Namespace, Document),
    observe: &mut (dyn FnMut(DocRef<'_>) + Send),
) -> Result<()> {
    for direction in [1, -1] {
        let limit = doc! { "$limit": (SAMPLED_MAX / 2).cast_signed() };
        let stages =
            vec![doc! { "$sort": { "_id": direction } }, limit, doc! { "$project": projection.clone() }];
        read(backend, cx, namespace.clone(), stages, observe).await?;
    }
    Ok(())
}

async fn read(
    backend: &dyn Backend,
    cx: &OperationContext,
    namespace: Namespace,
    stages: Vec<Document>,
    observe: &mut (dyn FnMut(DocRef<'_>) + Send),
) -> Result<()> {
    let pipeline = stages.into_iter().map(Into::into).collect();
    let command = AggregateCommand {
        namespace,
        pipeline,
        read: ReadSpec::default(),
        batch_size: Some(SAMPLED_MAX + 1),
    };
    let mut reply = backend.aggregate(cx, command).await?;
    loop {
        let CursorReply { batch, cursor, namespace, .. } = reply;
        batch.iter().for_each(|document| observe(document.as_doc()));
        let Some(cursor) = cursor else { return Ok(()) };
        reply = backend.get_more(cx, GetMoreCommand { cursor, namespace, batch_size: None }).await?;
    }
}
