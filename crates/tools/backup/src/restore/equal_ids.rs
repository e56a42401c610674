//! Documents with equal `_id`s, which only different shards can have. A backup does not know where the shards have ended, so a restore
//! splits a shard until two such documents are apart.
//!
//! Always holds: they were in different shards, so the hashes of their shard keys differ, and each split halves the range that has both.

use std::collections::HashSet;

use bson::{Bson, Document, doc};
use document::DocBuf;

use super::target::RestoreTarget;
use crate::{Error, Result};

/// Those of the documents which were refused as duplicates that the collection really lacks. The others were sent twice.
pub(super) async fn lacking(target: &RestoreTarget<'_>, mut refused: Vec<DocBuf>) -> Result<Vec<DocBuf>> {
    if refused.is_empty() || target.shard_key_besides_id().is_none() {
        return Ok(Vec::new());
    }
    let ids =
        Vec::from_iter(refused.iter().filter_map(|document| Some(document.as_raw().get("_id")?.to_bson())));
    let find = doc! { "find": &target.temporary, "filter": { "_id": { "$in": ids } }, "$readPreference": { "mode": "primary" } };
    let (mut cursor, mut has_any) = (target.client.open_cursor(&target.name.database, find).await?, false);
    while let Some(batch) = cursor.next_batch().await? {
        let present = HashSet::<&[u8]>::from_iter(batch.iter().map(|document| &document.bytes()[..]));
        refused.retain(|document| !present.contains(&document.bytes()[..]));
        has_any |= !batch.is_empty();
    }
    let unexplained = || Error::Mismatch(format!("{} refuses an _id that it does not have", target.name));
    has_any.then_some(refused).ok_or_else(unexplained)
}

/// Splits the shard that has refused a document.
pub(super) async fn split_shard_of(target: &RestoreTarget<'_>, document: &DocBuf) -> Result<()> {
    let (document, mut values) = (document.to_document(), Document::new());
    for path in target.shard_key_besides_id().into_iter().flat_map(Document::keys) {
        copy_path(Some(&document), &mut values, path);
    }
    target.run("admin", doc! { "split": target.temporary_name(), "find": values }).await
}

/// A missing field of a shard key counts as null.
fn copy_path(from: Option<&Document>, to: &mut Document, path: &str) {
    match path.split_once('.') {
        None => drop(to.insert(path, from.and_then(|from| from.get(path)).cloned().unwrap_or(Bson::Null))),
        Some((first, rest)) => {
            if let Bson::Document(inner) = to.entry(first).or_insert_with(|| Document::new().into()) {
                copy_path(from.and_then(|from| from.get_document(first).ok()), inner, rest);
            }
        }
    }
}
