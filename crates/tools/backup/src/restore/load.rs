//! Inserts the documents of a replay, several batches at a time.
//!
//! Always holds: the journal counts a document only when it and all before it are in the cluster.

use std::collections::VecDeque;
use std::iter::Peekable;
use std::time::Duration;

use base::Code;
use client::{Client, ClientError};
use document::{DocBuf, Value};
use job::Progress;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::journal::Journal;
use super::target::RestoreTarget;
use super::{Tally, equal_ids};
use crate::patience::Patience;
use crate::replay::Replay;
use crate::{Error, Result};

const LOADING: &str = "loading";
const BATCH_BYTES: usize = 2 << 20;
const BATCH_DOCUMENTS: usize = 5_000;
/// A shard commits so many documents of a command at a time. Further ones would wait for another fsync, behind later batches.
const SHARD_DOCUMENTS: usize = 1_000;
const BATCHES_AT_A_TIME: usize = 6;
const DISTANCE_MAX: Duration = Duration::from_millis(15);
const JOURNAL_INTERVAL: Duration = Duration::from_secs(2);

/// A batch that was sent.
struct Sent {
    collection: usize,
    documents: u64,
    bytes: u64,
    at: Instant,
    task: JoinHandle<Result<Vec<DocBuf>>>,
}

impl Drop for Sent {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// `loaded` are the documents of each collection that the cluster has already. Returns those that the backup has.
pub(super) async fn load(
    mut replay: Replay<'_>,
    targets: &[RestoreTarget<'_>],
    mut loaded: Vec<u64>,
    journal: &Journal<'_>,
    progress: &Progress,
) -> Result<Vec<Tally>> {
    progress.begin(LOADING, replay.expected_documents().saturating_sub(loaded.iter().sum()), "documents");
    let (skipped, mut tallies) = (loaded.clone(), vec![Tally::default(); targets.len()]);
    let (mut sent, mut noted) = (VecDeque::<Sent>::new(), (Instant::now(), loaded.clone()));
    // Returns how long the last batch that it has waited for was under way.
    let mut settle = async |sent: &mut VecDeque<Sent>, kept: usize| -> Result<Duration> {
        let mut took = Duration::ZERO;
        while sent.len() > kept
            && let Some(mut batch) = sent.pop_front()
        {
            let (target, mut refused) =
                (&targets[batch.collection], (&mut batch.task).await.expect("an insert does not panic")?);
            while let lacking @ [_, ..] = &equal_ids::lacking(target, refused).await?[..] {
                // A split for an earlier batch may have made room.
                refused = insert(target, lacking.to_vec()).await?;
                if let Some(first) = refused.first() {
                    equal_ids::split_shard_of(target, first).await?;
                }
            }
            took = batch.at.elapsed();
            loaded[batch.collection] += batch.documents;
            progress.add(LOADING, batch.documents, batch.bytes);
        }
        if noted.0.elapsed() >= JOURNAL_INTERVAL {
            for ((target, now), _) in
                targets.iter().zip(&loaded).zip(&noted.1).filter(|((_, now), before)| now != before)
            {
                journal.note_loaded(target, *now).await?;
            }
            noted = (Instant::now(), loaded.clone());
        }
        Ok(took)
    };
    let mut next = replay.next().await?;
    while let Some((collection, documents)) = next {
        let (target, tally) = (&targets[collection], &mut tallies[collection]);
        let known =
            usize::try_from(skipped[collection].saturating_sub(tally.documents)).unwrap_or(usize::MAX);
        tally.add(&documents[..known.min(documents.len())], target.is_ordered());
        let mut left = documents.into_iter().skip(known).peekable();
        let sending = async {
            while left.peek().is_some() {
                let (batch, bytes) = take_batch(&mut left, documents_max(target));
                tally.add(&batch, target.is_ordered());
                let took =
                    settle(&mut sent, if target.is_ordered() { 0 } else { BATCHES_AT_A_TIME - 1 }).await?;
                if let Some(last) = sent.back().filter(|last| last.collection == collection) {
                    keep_distance(last.at, took).await;
                }
                sent.push_back(Sent {
                    collection,
                    documents: batch.len() as u64,
                    bytes,
                    at: Instant::now(),
                    task: tokio::spawn(insert(target, batch)),
                });
            }
            Ok(())
        };
        // The cluster would otherwise be idle while the next file is read and decompressed.
        ((), next) = futures::future::try_join(sending, replay.next()).await?;
    }
    settle(&mut sent, 0).await.map(|_| tallies)
}

/// Batches that are acknowledged together would be followed by a burst. The cluster would then evaluate all of it before it writes any,
/// and in any order. Its tables would overlap, and it would have to merge them. `took` is the time of a recent batch.
async fn keep_distance(last: Instant, took: Duration) {
    let due = last + DISTANCE_MAX.min(took / (2 * BATCHES_AT_A_TIME as u32));
    if due > Instant::now() {
        tokio::time::sleep_until(due).await;
    }
}

fn documents_max(target: &RestoreTarget<'_>) -> usize {
    match target.stored.shards().and_then(|shards| usize::try_from(shards).ok()) {
        // Nothing overtakes the batches of a capped collection, and a time series has an order of its own.
        _ if !target.has_unique_ids() => BATCH_DOCUMENTS,
        // Hashes divide a batch only roughly.
        Some(shards @ 2..) => shards.saturating_mul(SHARD_DOCUMENTS * 9 / 10).min(BATCH_DOCUMENTS),
        _ => SHARD_DOCUMENTS,
    }
}

fn take_batch(left: &mut Peekable<impl Iterator<Item = DocBuf>>, documents_max: usize) -> (Vec<DocBuf>, u64) {
    let (mut batch, mut bytes) = (Vec::new(), 0);
    while batch.len() < documents_max
        && let Some(document) = left.next_if(|next| bytes == 0 || bytes + next.bytes().len() <= BATCH_BYTES)
    {
        bytes += document.bytes().len();
        batch.push(document);
    }
    (batch, bytes as u64)
}

/// Returns the documents whose `_id`s their shards have already.
fn insert(
    target: &RestoreTarget<'_>,
    documents: Vec<DocBuf>,
) -> impl Future<Output = Result<Vec<DocBuf>>> + use<> {
    let mut body = bson::doc! {
        "insert": &target.temporary, "ordered": target.is_ordered(), "bypassDocumentValidation": true, "bypassEmptyTsReplacement": true,
    };
    if target.is_series() {
        body.insert("psdbSortedSources", false);
    }
    send(target.client.clone(), target.name.clone(), body, documents, target.has_unique_ids())
}

/// With `has_unique_ids`, a document that is there already is refused, so the batch can be sent again.
async fn send(
    client: Client,
    name: base::Namespace,
    body: bson::Document,
    documents: Vec<DocBuf>,
    has_unique_ids: bool,
) -> Result<Vec<DocBuf>> {
    let body = DocBuf::encode(&body).map_err(|error| Error::Refused(error.message))?;
    let silent = Progress::default();
    let mut patience = Patience::new(&silent, false);
    loop {
        let borrowed = documents.iter().map(DocBuf::as_raw).collect();
        let error = match client.run_borrowed(&name.database, body.as_raw(), borrowed).await {
            Ok(_) => return Ok(Vec::new()),
            Err(error) => error,
        };
        match duplicates(&error) {
            _ if has_unique_ids && error.is_resumable() => patience.bear(error.into()).await?,
            Ok(positions) if has_unique_ids => {
                let refused = positions.into_iter().filter_map(|position| documents.get(position));
                return Ok(refused.cloned().collect());
            }
            message => {
                return Err(Error::Refused(format!(
                    "{name} cannot be loaded: {}",
                    message.err().unwrap_or_else(|| error.to_string())
                )));
            }
        }
    }
}

/// The positions of the documents whose `_id`s are there already, or the message of the first other error.
fn duplicates(error: &ClientError) -> std::result::Result<Vec<usize>, String> {
    let ClientError::Refused(refusal) = error else { return Err(error.to_string()) };
    let Some(Value::Array(errors)) = refusal.reply.as_raw().get("writeErrors") else {
        return Err(error.to_string());
    };
    let positions = errors.iter().filter_map(|error| error.as_document()).map(|error| {
        match (error.get("code"), error.get("index")) {
            (Some(Value::Int32(code)), Some(Value::Int32(position))) if Code(code) == Code::DUPLICATE_KEY => {
                usize::try_from(position).map_err(|error| error.to_string())
            }
            _ => Err(error.get("errmsg").and_then(|message| message.as_str()).unwrap_or_default().to_owned()),
        }
    });
    positions.collect()
}
