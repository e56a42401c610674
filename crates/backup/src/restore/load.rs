//! Inserts the documents of a replay, several batches at a time.
//!
//! Always holds: the journal counts a document only when it and all before it are in the cluster.

use std::collections::VecDeque;
use std::time::Duration;

use base::Code;
use bson::RawDocumentBuf;
use client::{Client, ClientError};
use document::{DocBuf, Value};
use job::Progress;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::Tally;
use super::journal::Journal;
use super::target::Target;
use crate::patience::Patience;
use crate::replay::Replay;
use crate::{Error, Result};

const LOADING: &str = "loading";
const BATCH_BYTES: usize = 1 << 20;
const BATCH_DOCUMENTS: usize = 5_000;
const BATCHES_AT_A_TIME: usize = 4;
const JOURNAL_INTERVAL: Duration = Duration::from_secs(2);

/// A batch that was sent.
struct Sent {
    collection: usize,
    documents: u64,
    bytes: u64,
    task: JoinHandle<Result<()>>,
}

impl Drop for Sent {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// `loaded` are the documents of each collection that the cluster has already. Returns those that the backup has.
pub(super) async fn load(
    mut replay: Replay<'_>,
    targets: &[Target<'_>],
    mut loaded: Vec<u64>,
    journal: &Journal<'_>,
    progress: &Progress,
) -> Result<Vec<Tally>> {
    progress.begin(LOADING, replay.expected.saturating_sub(loaded.iter().sum()), "documents");
    let (skipped, mut tallies) = (loaded.clone(), vec![Tally::default(); targets.len()]);
    let (mut sent, mut noted) = (VecDeque::<Sent>::new(), (Instant::now(), loaded.clone()));
    let mut settle = async |sent: &mut VecDeque<Sent>, kept: usize| -> Result<()> {
        while sent.len() > kept
            && let Some(mut batch) = sent.pop_front()
        {
            (&mut batch.task).await.expect("an insert does not panic")?;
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
        Ok(())
    };
    while let Some((collection, documents)) = replay.next().await? {
        let (target, tally) = (&targets[collection], &mut tallies[collection]);
        let known =
            usize::try_from(skipped[collection].saturating_sub(tally.documents)).unwrap_or(usize::MAX);
        tally.add(&documents, target.is_ordered());
        let mut left = documents.get(known..).unwrap_or_default();
        while !left.is_empty() {
            let (batch, bytes) = take_batch(&mut left);
            settle(&mut sent, if target.is_ordered() { 0 } else { BATCHES_AT_A_TIME - 1 }).await?;
            let body = bson::doc! {
                "insert": &target.temporary, "ordered": target.is_ordered(), "bypassDocumentValidation": true, "bypassEmptyTsReplacement": true,
            };
            let insert = insert(
                target.client.clone(),
                target.name.clone(),
                body,
                batch.to_vec(),
                target.has_unique_ids(),
            );
            sent.push_back(Sent {
                collection,
                documents: batch.len() as u64,
                bytes,
                task: tokio::spawn(insert),
            });
        }
    }
    settle(&mut sent, 0).await.map(|()| tallies)
}

fn take_batch<'d>(left: &mut &'d [DocBuf]) -> (&'d [DocBuf], u64) {
    let mut bytes = 0;
    let fits = |document: &&DocBuf| {
        let fits = bytes == 0 || bytes + document.bytes().len() <= BATCH_BYTES;
        bytes += if fits { document.bytes().len() } else { 0 };
        fits
    };
    let count = left.iter().take(BATCH_DOCUMENTS).take_while(fits).count();
    (left.split_off(..count).unwrap_or_default(), bytes as u64)
}

/// With `has_unique_ids`, a document that is there already is refused, so the batch can be sent again.
async fn insert(
    client: Client,
    name: base::Namespace,
    body: bson::Document,
    documents: Vec<DocBuf>,
    has_unique_ids: bool,
) -> Result<()> {
    let raw = |document: &DocBuf| {
        RawDocumentBuf::from_bytes(document.bytes().to_vec())
            .map_err(|error| Error::Mismatch(error.to_string()))
    };
    let body = raw(&DocBuf::encode(&body).map_err(|error| Error::Refused(error.message))?)?;
    let (documents, silent) = (
        documents.into_iter().map(|document| raw(&document)).collect::<Result<Vec<_>>>()?,
        Progress::default(),
    );
    let mut patience = Patience::new(&silent, false);
    loop {
        let error = match client.run_raw(&name.database, &body, &documents).await {
            Ok(_) => return Ok(()),
            Err(error) => error,
        };
        match other_than_duplicates(&error) {
            _ if has_unique_ids && error.is_resumable() => patience.bear(error.into()).await?,
            None if has_unique_ids => return Ok(()),
            message => {
                return Err(Error::Refused(format!(
                    "{name} cannot be loaded: {}",
                    message.unwrap_or_else(|| error.to_string())
                )));
            }
        }
    }
}

/// The message of the first error that is not about a document which is there already.
fn other_than_duplicates(error: &ClientError) -> Option<String> {
    let ClientError::Refused(refusal) = error else { return Some(error.to_string()) };
    let Some(Value::Array(errors)) = refusal.reply.as_raw().get("writeErrors") else {
        return Some(error.to_string());
    };
    let mut errors = errors.iter().filter_map(|error| error.as_document());
    let other = errors.find(
        |error| !matches!(error.get("code"), Some(Value::Int32(code)) if Code(code) == Code::DUPLICATE_KEY),
    )?;
    Some(other.get("errmsg").and_then(|message| message.as_str()).unwrap_or_default().to_owned())
}
