//! Runs commands that reshard a collection, and shows their progress.
//!
//! `shard` and `reshard` use it. Invariant: the progress bar goes to standard error, and is only drawn on a terminal.

use std::time::Duration;

use bson::{Bson, Document, doc};
use client::{Client, ClientError};
use indicatif::ProgressBar;

use super::status::{documents, primary_of, text};
use crate::execute;
use crate::failure::Failure;
use crate::output;

/// Interval for reading the progress.
const POLL: Duration = Duration::from_millis(500);
const TEMPLATE: &str = "{bar:30} {human_pos} of {human_len} documents, {rate}, {eta} left  {msg}";

/// The progress of a reshard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Progress {
    /// Documents and bytes in the target shards.
    pub(super) documents: i64,
    pub(super) bytes: i64,
    /// Documents and bytes in the source shards.
    pub(super) documents_total: i64,
    pub(super) bytes_total: i64,
}

/// Runs an administrative command, and shows the progress of the reshard until it returns.
pub(super) async fn run(
    client: &Client,
    namespace: &str,
    command: Document,
) -> Result<Document, ClientError> {
    let bar = output::progress(Some(0), TEMPLATE);
    let mut running = client.run_command("admin", command);
    loop {
        tokio::select! {
            answer = &mut running => {
                bar.finish_and_clear();
                return answer;
            }
            () = tokio::time::sleep(POLL) => show(client, namespace, &bar).await,
        }
    }
}

/// Updates the bar. Ignores errors, because the next attempt may succeed.
async fn show(client: &Client, namespace: &str, bar: &ProgressBar) {
    let Ok(status) = status(client).await else { return };
    let Some(reshard) = find_reshard(&status, namespace) else { return };
    let progress = progress(&status, reshard);
    let total = u64::try_from(progress.documents_total).unwrap_or(0);
    bar.set_length(total);
    // A target reports nothing between its build and its first primary.
    bar.set_position(u64::try_from(progress.documents).unwrap_or(0).max(bar.position()).min(total));
    bar.set_message(phase(reshard));
}

/// The reply to `psdbStatus`.
pub(super) async fn status(client: &Client) -> Result<Document, Failure> {
    Ok(client.run_command("admin", doc! { "psdbStatus": 1 }).await?)
}

/// The current reshard of a collection.
pub(super) fn find_reshard<'s>(status: &'s Document, namespace: &str) -> Option<&'s Document> {
    documents(status, "reshards").find(|reshard| text(reshard, "collection") == namespace)
}

/// A short description of the current phase.
pub(super) fn phase(reshard: &Document) -> String {
    match reshard.get_bool("paused") {
        Ok(true) => "paused".to_owned(),
        _ => text(reshard, "phase"),
    }
}

/// The progress according to the primaries, and to the nodes that build targets.
pub(super) fn progress(status: &Document, reshard: &Document) -> Progress {
    let sum = |list: &str, field: &str| -> i64 {
        let shards = reshard.get_array(list).into_iter().flatten().filter_map(Bson::as_i64);
        shards
            .filter_map(|shard| primary_of(status, shard))
            .map(|(_, primary)| execute::number(primary, field))
            .sum()
    };
    let (bytes, documents_total, bytes_total) =
        (sum("targets", "bytes"), sum("sources", "documents"), sum("sources", "bytes"));
    // A builder reports only bytes, which include those of keys and index entries.
    let copies = documents(status, "nodes").flat_map(|node| documents(node, "receiving"));
    let builds = copies.filter(|copy| {
        is_target(reshard, copy) && primary_of(status, execute::number(copy, "shard")).is_none()
    });
    let built =
        builds.map(|build| execute::number(build, "bytes")).sum::<i64>().min(bytes_total - bytes).max(0);
    let built_documents = (built as f64 * documents_total as f64 / bytes_total.max(1) as f64) as i64;
    // The targets may still have documents that the sources have deleted.
    Progress {
        documents: (sum("targets", "documents") + built_documents).min(documents_total),
        bytes: (bytes + built).min(bytes_total),
        documents_total,
        bytes_total,
    }
}

/// Whether a copy that a node is `receiving` belongs to a target of the reshard.
pub(super) fn is_target(reshard: &Document, copy: &Document) -> bool {
    reshard.get_array("targets").is_ok_and(|targets| targets.contains(&execute::number(copy, "shard").into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_the_sum_over_the_primaries_and_the_builders() {
        let replica = |shard: i64, role: &str, documents: i64| {
            doc! { "shard": shard, "role": role, "term": 1, "documents": documents, "bytes": documents * 10 }
        };
        let status = doc! {
            "nodes": [
                { "replicas": [replica(2, "primary", 100), replica(3, "secondary", 7), replica(4, "primary", 5)] },
                { "replicas": [replica(2, "secondary", 90), replica(3, "primary", 30)] },
                { "receiving": [{ "shard": 4_i64, "bytes": 40 }, { "shard": 5_i64, "bytes": 200 }, { "shard": 9_i64, "bytes": 7 }] },
            ],
            "reshards": [{ "collection": "a.b", "phase": "copying", "sources": [2_i64], "targets": [3_i64, 4_i64, 5_i64] }],
        };
        let reshard = find_reshard(&status, "a.b").expect("the collection is being resharded");
        let wanted = Progress { documents: 55, bytes: 550, documents_total: 100, bytes_total: 1000 };
        assert_eq!((progress(&status, reshard), phase(reshard).as_str()), (wanted, "copying"));
        assert!(find_reshard(&status, "a.c").is_none());
        let ahead = progress(&status, &doc! { "sources": [3_i64], "targets": [2_i64, 5_i64] });
        assert_eq!(ahead, Progress { documents: 30, bytes: 300, documents_total: 30, bytes_total: 300 });
    }
}
