//! `$listSearchIndexes`: the definitions of the catalog, and how far the shards have built them.
//!
//! Always holds: an index is called ready only if every shard has said so. The definitions are listed even if no shard answers.

use std::sync::Arc;
use std::time::Duration;

use base::{Namespace, Result};
use bson::{Document, doc};
use catalog::{CollectionRecord, SearchIndexKind, SearchIndexRecord};
use cluster::OperationContext;
use cluster::command::buckets::check_not_buckets;
use cluster::omissions::ShownOmissions;
use cluster::peer::{BuildProgress, SearchReply, SearchWork};
use fulltext::Omissions;
use futures::future::join_all;
use shard::client::unexpected;

use super::Reads;
use super::hits::IndexShards;
use crate::route::Kind;

const PROGRESS_WAIT: Duration = Duration::from_secs(5);

/// Nothing if the collection does not exist.
pub(super) async fn search_index_rows(
    reads: &Reads,
    cx: &OperationContext,
    namespace: &Namespace,
    wanted: Option<&(String, String)>,
    wants_details: bool,
) -> Result<Vec<Document>> {
    check_not_buckets(namespace)?;
    let catalog = &reads.cluster.catalog.now().await?;
    let Some(record) = catalog.find(namespace) else { return Ok(Vec::new()) };
    let is_wanted = |index: &&SearchIndexRecord| {
        wanted.is_none_or(|(option, value)| value == if option == "id" { &index.id } else { &index.name })
    };
    let mut rows = Vec::new();
    for index in record.search_indexes.iter().filter(is_wanted) {
        rows.push(async move {
            let is_text = index.kind == SearchIndexKind::Text;
            let mut row = doc! {
                "id": &index.id,
                "name": &index.name,
                "type": index.kind.name(),
                "status": "READY",
                "queryable": true,
                "latestVersion": index.version,
                "latestDefinition": index.definition.clone(),
            };
            row.extend(match tokio::time::timeout(PROGRESS_WAIT, progress(reads, cx, record, index)).await {
                Ok(Ok(shards)) => {
                    match omissions(&shards).map(|all| ShownOmissions::new(all, catalog, cx, namespace)) {
                        // Clients compare the whole row of a ready index with MongoDB's.
                        None if is_built(&shards) && !wants_details => Document::new(),
                        omissions => described(&shards, catalog.settings().is_approximate(index), omissions),
                    }
                }
                Ok(Err(error)) => doc! { "status": "PENDING", "message": error.message },
                Err(_) => {
                    doc! { "status": "PENDING", "message": "a shard has not said how far it is" }
                }
            });
            // A scan serves a vector search meanwhile.
            row.insert("queryable", !is_text || row.get_str("status").is_ok_and(|status| status == "READY"));
            row
        });
    }
    let rows = join_all(rows).await;
    cx.check(reads.cluster.clock.monotonic()).map(|()| rows)
}

async fn progress(
    reads: &Reads,
    cx: &OperationContext,
    record: &Arc<CollectionRecord>,
    index: &SearchIndexRecord,
) -> Result<Vec<BuildProgress>> {
    let replies =
        IndexShards::new(record, index).ask(reads, cx, Kind::SearchStatus, &|_| SearchWork::Progress).await?;
    let of_shard = |reply| match reply {
        SearchReply::Progress(progress) => Ok(progress),
        other => Err(unexpected(&other)),
    };
    Ok(replies.into_iter().map(of_shard).collect::<Result<Vec<_>>>()?.concat())
}

fn is_built(shards: &[BuildProgress]) -> bool {
    shards.iter().all(|shard| shard.passed.is_none())
}

fn omissions(shards: &[BuildProgress]) -> Option<Omissions> {
    let mut all = Omissions::default();
    shards.iter().flat_map(|shard| &shard.omissions).for_each(|own| all.merge(own));
    (all.documents > 0).then_some(all)
}

fn described(shards: &[BuildProgress], is_approximate: bool, omissions: Option<ShownOmissions>) -> Document {
    let sum = |of: fn(&BuildProgress) -> u64| {
        i64::try_from(shards.iter().map(of).fold(0, u64::saturating_add)).unwrap_or(i64::MAX)
    };
    let indexed = sum(|shard| shard.passed.unwrap_or(shard.documents));
    let failure = shards.iter().find_map(|shard| shard.failure.as_deref());
    let (status, progress) = match is_built(shards) {
        true => ("READY", 1.0),
        // The last segment is written after its last document.
        false => (
            if failure.is_some() { "FAILED" } else { "BUILDING" },
            (indexed as f64 / sum(|shard| shard.documents).max(1) as f64).min(0.99),
        ),
    };
    let mut own = doc! { "progress": progress, "bytes": sum(|shard| shard.bytes), "segments": sum(|shard| shard.segments), "approximate": is_approximate };
    let outdated = Some(sum(|shard| shard.outdated_segments.unwrap_or(0))).filter(|outdated| *outdated > 0);
    own.extend(outdated.map(|outdated| ("outdatedSegments".to_owned(), outdated.into())));
    own.extend(omissions.iter().map(|omissions| ("incomplete".to_owned(), omissions.describe().into())));
    let mut described = doc! { "status": status, "numDocs": indexed, "psdb": own };
    let incomplete = omissions.map(|omissions| format!("The index has {}", omissions.summary()));
    described.extend(
        failure.map(str::to_owned).or(incomplete).map(|message| ("message".to_owned(), message.into())),
    );
    described
}
