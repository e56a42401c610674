//! Loads documents of all import formats into a collection, for `import`, `insert` and `demo`.
//!
//! One thread reads and parses the input, and several tasks send batches. Every record that the parser or the server
//! refuses is reported on standard error with its number and the reason. The memory is bounded, because the reader
//! waits for the senders.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bson::{Bson, Document, RawDocumentBuf};
use client::ClientError;
use indicatif::ProgressBar;
use interchange::{Problem, Reader, Record, Source};
use tokio::sync::mpsc;

use super::file_options::explain;
use crate::collection::Collection;
use crate::execute;
use crate::failure::Failure;
use crate::output;

/// Number of batches that wait for a sender, and of those being sent.
const BATCHES_WAITING: usize = 4;
const SENDERS: usize = 4;
/// Largest size of the documents in a batch, in bytes.
const BATCH_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The settings of a load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LoadOptions {
    /// Number of documents in a batch.
    pub(crate) batch: usize,
    /// Whether to stop at the first refused record.
    pub(crate) stop_on_error: bool,
}

impl Default for LoadOptions {
    fn default() -> LoadOptions {
        LoadOptions { batch: 1000, stop_on_error: false }
    }
}

/// The result of a load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Loaded {
    /// Number of documents that the server acknowledged.
    pub(crate) documents: u64,
    /// Number of refused records.
    pub(crate) rejected: u64,
    /// Time from the first byte to the last acknowledgement.
    pub(crate) elapsed: Duration,
}

impl Loaded {
    /// Acknowledged documents per second.
    pub(crate) fn rate(&self) -> u64 {
        (self.documents as f64 / self.elapsed.as_secs_f64().max(0.001)) as u64
    }
}

#[derive(Default)]
struct Batch {
    numbers: Vec<u64>,
    documents: Vec<RawDocumentBuf>,
    bytes: usize,
}

#[derive(Default)]
struct Counters {
    documents: AtomicU64,
    rejected: AtomicU64,
}

/// Loads all records and prints the result. Fails if a record was refused.
pub(crate) async fn load(input: Reader, collection: Collection, options: LoadOptions) -> Result<(), Failure> {
    let loaded = load_records(input, collection, options).await?;
    let sentence = format!(
        "{} in {:.1} s ({}/s), {} rejected",
        output::documents(loaded.documents),
        loaded.elapsed.as_secs_f64(),
        output::grouped(loaded.rate()),
        output::grouped(loaded.rejected),
    );
    conclude(sentence, loaded.rejected)
}

/// Prints the last sentence of a load, which is a failure if a record was refused.
pub(super) fn conclude(sentence: String, rejected: u64) -> Result<(), Failure> {
    if rejected > 0 {
        return Err(Failure::refused(sentence));
    }
    output::warn(sentence);
    Ok(())
}

/// Loads all records.
pub(crate) async fn load_records(
    mut input: Reader,
    collection: Collection,
    options: LoadOptions,
) -> Result<Loaded, Failure> {
    let started = Instant::now();
    let bar = progress(input.source());
    let counters = Arc::new(Counters::default());
    let (sender, receiver) = mpsc::channel(BATCHES_WAITING);
    let reader = {
        let (counters, bar) = (counters.clone(), bar.clone());
        tokio::task::spawn_blocking(move || read(input, options, &counters, &bar, &sender))
    };
    let receiver = Arc::new(tokio::sync::Mutex::new(receiver));
    // To stop at the first error, no later batch may be in progress.
    let senders = if options.stop_on_error { 1 } else { SENDERS };
    let tasks: Vec<_> = (0..senders)
        .map(|_| {
            let (receiver, collection) = (receiver.clone(), collection.clone());
            let (counters, bar, stop) = (counters.clone(), bar.clone(), options.stop_on_error);
            tokio::spawn(async move { send_all(&receiver, &collection, &counters, &bar, stop).await })
        })
        .collect();
    drop(receiver);
    let mut outcome = Ok(());
    for task in tasks {
        let sent = task.await.map_err(Failure::refused)?;
        outcome = outcome.and(sent);
    }
    let read = reader.await.map_err(Failure::refused)?;
    bar.finish_and_clear();
    let documents = counters.documents.load(Ordering::Relaxed);
    // A batch without a reply may have been inserted too.
    let doubt = if outcome.is_err() { " at least" } else { "" };
    outcome.and(read).map_err(|failure| Failure {
        message: format!(
            "{}\nInserted{doubt} {} before that.",
            failure.message,
            output::documents(documents)
        ),
        ..failure
    })?;
    Ok(Loaded { documents, rejected: counters.rejected.load(Ordering::Relaxed), elapsed: started.elapsed() })
}

/// A progress bar that follows the position in `source`.
pub(super) fn progress(source: &mut Source) -> ProgressBar {
    let template = match source.length() {
        Some(_) => "{bar:40} {percent:>3}%  {msg}  {eta} left",
        None => "{spinner} {bytes}  {msg}",
    };
    let bar = output::progress(source.length(), template);
    let observer = bar.clone();
    source.observe(Box::new(move |position| observer.set_position(position)));
    bar
}

/// Prints the doubts about an input.
pub(super) fn warn(warnings: &[Problem]) {
    warnings.iter().for_each(|warning| output::warn(format!("warning: {}", explain(warning))));
}

/// Reads and parses the input on its own thread, until its end or until the senders have stopped.
fn read(
    input: Reader,
    options: LoadOptions,
    counters: &Counters,
    bar: &ProgressBar,
    sender: &mpsc::Sender<Batch>,
) -> Result<(), Failure> {
    let mut batch = Batch::default();
    let warnings = input.read(&mut |Record { number, document }| match document {
        Ok(document) => {
            batch.bytes += document.as_bytes().len();
            batch.documents.push(document);
            batch.numbers.push(number);
            let is_full = batch.documents.len() >= options.batch || batch.bytes >= BATCH_BYTES_MAX;
            !is_full || sender.blocking_send(std::mem::take(&mut batch)).is_ok()
        }
        Err(problem) => {
            reject(counters, bar, number, &explain(&problem));
            !options.stop_on_error
        }
    })?;
    if !batch.documents.is_empty() {
        // The channel is closed if a sender failed, which reports the error.
        let _ = sender.blocking_send(batch);
    }
    bar.suspend(|| warn(&warnings));
    Ok(())
}

async fn send_all(
    receiver: &tokio::sync::Mutex<mpsc::Receiver<Batch>>,
    collection: &Collection,
    counters: &Counters,
    bar: &ProgressBar,
    stop_on_error: bool,
) -> Result<(), Failure> {
    let started = Instant::now();
    loop {
        let Some(batch) = receiver.lock().await.recv().await else {
            return Ok(());
        };
        let rejected = send(&batch.documents, &batch.numbers, collection, counters, bar, stop_on_error).await;
        if rejected.is_err() || (stop_on_error && rejected.as_ref().is_ok_and(|rejected| *rejected)) {
            receiver.lock().await.close();
            return rejected.map(|_| ());
        }
        let documents = counters.documents.load(Ordering::Relaxed);
        let rate = documents as f64 / started.elapsed().as_secs_f64().max(0.001);
        let message = format!("{} documents, {}/s", output::grouped(documents), output::grouped(rate as u64));
        bar.set_message(message);
    }
}

/// Sends one batch. Returns true if the server refused part of it.
async fn send(
    documents: &[RawDocumentBuf],
    numbers: &[u64],
    collection: &Collection,
    counters: &Counters,
    bar: &ProgressBar,
    ordered: bool,
) -> Result<bool, Failure> {
    let Err(error) = collection.insert(documents, ordered).await else {
        counters.documents.fetch_add(documents.len() as u64, Ordering::Relaxed);
        return Ok(false);
    };
    let reply = match &error {
        ClientError::Refused(error) => error.reply.to_document(),
        _ => Document::new(),
    };
    let refused = reply.get_array("writeErrors").map_or(&[][..], Vec::as_slice);
    if refused.is_empty() || reply.contains_key("writeConcernError") {
        return Err(error.into());
    }
    for refused in refused.iter().filter_map(Bson::as_document) {
        let index = usize::try_from(execute::number(refused, "index")).ok();
        let number = index.and_then(|index| numbers.get(index)).copied().unwrap_or_default();
        let reason = refused.get_str("errmsg").unwrap_or_default();
        reject(counters, bar, number, &format!("{reason} ({})", execute::number(refused, "code")));
    }
    let inserted = u64::try_from(execute::number(&reply, "n")).unwrap_or_default();
    counters.documents.fetch_add(inserted, Ordering::Relaxed);
    Ok(true)
}

fn reject(counters: &Counters, bar: &ProgressBar, number: u64, reason: &str) {
    counters.rejected.fetch_add(1, Ordering::Relaxed);
    bar.suspend(|| output::warn(format!("record {number}: {reason}")));
}
