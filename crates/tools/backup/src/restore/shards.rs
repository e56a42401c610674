//! Gives an empty collection the shards and the placement key of its original, so that no reshard has to copy what a restore loads.
//!
//! Always holds: a placement key is pinned during the load, because PSDB would give it up for a collection that only gets inserts. The operator
//! is told if the cluster refuses the key.

use std::time::Duration;

use base::Code;
use bson::{Document, doc};
use job::Progress;

use super::target::RestoreTarget;
use crate::Result;

/// No cluster splits a shard of half its smallest limit.
const UNSPLIT_BYTES_MAX: u64 = 512 << 10;
/// The pause while the balancer reshards the collection.
const RESHARD_PAUSE: Duration = Duration::from_secs(1);

/// `bytes` is about the size of the documents that will be loaded.
pub(super) async fn prepare(target: &RestoreTarget<'_>, bytes: u64, progress: &Progress) -> Result<()> {
    let (layout, shards) = (target.stored.layout.as_ref(), target.stored.shards().unwrap_or(1));
    if target.is_ordered() {
        return Ok(());
    }
    if shards > 1 || bytes > UNSPLIT_BYTES_MAX {
        let mut options =
            doc! { "shards": shards, "expectedBytes": i64::try_from(bytes).unwrap_or(i64::MAX) };
        options.extend(layout.map(|layout| ("shardsMin".to_owned(), layout.shards_min.min(shards).into())));
        reshard(target, options).await?;
    }
    if let Some(key) =
        layout.and_then(|layout| layout.placement_key.as_deref().or(layout.pinned.then_some("_id")))
        && !choose_key(target, doc! { "placementKey": key }).await?
    {
        progress.say(format!(
            "{} does not get the placement key {key}, which this cluster cannot give it",
            target.name
        ));
    }
    Ok(())
}

/// Leaves the placement key to PSDB again, if PSDB had chosen it.
pub(super) async fn unpin(target: &RestoreTarget<'_>) -> Result<()> {
    if target.stored.layout.as_ref().is_some_and(|layout| layout.placement_key.is_some() && !layout.pinned) {
        while let Err(error) = choose_key(target, doc! { "automaticKey": true }).await {
            if !error.has_code(Code::CONFLICTING_OPERATION_IN_PROGRESS) {
                return Err(error);
            }
            tokio::time::sleep(RESHARD_PAUSE).await;
        }
    }
    Ok(())
}

async fn reshard(target: &RestoreTarget<'_>, options: Document) -> Result<()> {
    let mut command = doc! { "psdbReshard": target.temporary_name() };
    command.extend(options);
    target.run("admin", command).await
}

/// Returns false if the cluster refuses that choice for the collection.
async fn choose_key(target: &RestoreTarget<'_>, choice: Document) -> Result<bool> {
    match reshard(target, choice).await {
        Err(error) if error.has_code(Code::ILLEGAL_OPERATION) => Ok(false),
        done => done.map(|()| true),
    }
}
