//! Gives an empty collection the shards and the placement key of its original, so that no reshard has to copy what a restore loads.
//!
//! Always holds: an older cluster gets as much of that as it knows, and the operator is told what it does not get. A placement key is pinned
//! during the load, because PSDB would give it up for a collection that only gets inserts.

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
        let has_shards = shards == 1 || !target.stored.definition.shard_key.is_empty();
        if !(reshard(target, options).await?
            || has_shards
            || reshard(target, doc! { "shards": shards }).await?)
        {
            progress.say(format!(
                "{} begins with one shard instead of {shards}, because the cluster runs an older release",
                target.name
            ));
        }
    }
    if let Some(key) =
        layout.and_then(|layout| layout.placement_key.as_deref().or(layout.pinned.then_some("_id")))
        && !reshard(target, doc! { "placementKey": key }).await?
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
        while let Err(error) = reshard(target, doc! { "automaticKey": true }).await {
            if !error.has_code(Code::CONFLICTING_OPERATION_IN_PROGRESS) {
                return Err(error);
            }
            tokio::time::sleep(RESHARD_PAUSE).await;
        }
    }
    Ok(())
}

/// Runs `psdbReshard`. Returns false if the cluster does not support these options.
async fn reshard(target: &RestoreTarget<'_>, options: Document) -> Result<bool> {
    let mut command = doc! { "psdbReshard": target.temporary_name() };
    command.extend(options);
    match target.run("admin", command).await {
        Err(error) if error.has_code(Code::UNKNOWN_FIELD) || error.has_code(Code::ILLEGAL_OPERATION) => {
            Ok(false)
        }
        done => done.map(|()| true),
    }
}
