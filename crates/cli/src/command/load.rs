//! Loads documents of all import formats into a collection, for `import`, `insert` and `demo`.
//!
//! One thread reads and parses the input, and several tasks send batches. Every record that the parser or the server
//! refuses is reported on standard error with its number and the reason. The memory is bounded, because the reader
//! waits for the senders. Records with the same key take effect in the order of the input (`load_order`),
//! and new ids ascend in that order (`load_ids`).

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bson::{Bson, Document};
use client::ClientError;
use indicatif::ProgressBar;
use interchange::{Problem, Reader, Record, Source};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::file_options::explain;
use super::load_check::KeyCheck;
use super::load_ids::RecordIds;
use super::load_mode::{LoadMode, RecordKey};
use super::load_order::{RecordBatch, RecordWrites, UniqueKeys, fields_of};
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
#[derive(Clone, Debug)]
pub(crate) struct LoadOptions {
    /// Number of documents in a batch.
    pub(crate) batch: usize,
    /// Whether to stop at the first refused record.
    pub(crate) stop_on_error: bool,
    pub(crate) mode: LoadMode,
    /// By which a record finds its document.
    pub(crate) key: RecordKey,
}

impl LoadOptions {
    /// Whether only the server knows which records become new documents, and so makes their ids.
    fn has_upsert_ids(&self) -> bool {
        self.mode != LoadMode::Insert && !self.key.0.iter().any(|path| path == "_id")
    }
}

impl Default for LoadOptions {
    fn default() -> LoadOptions {
        LoadOptions { batch: 1000, stop_on_error: false, mode: LoadMode::Insert, key: RecordKey::id() }
    }
}

/// The result of a load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Loaded {
    /// Number of documents that the server acknowledged.
    pub(crate) documents: u64,
    /// Those of them that existed, and those of these that have changed.
    matched: u64,
    modified: u64,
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
struct Counters {
    documents: AtomicU64,
    matched: AtomicU64,
    modified: AtomicU64,
    rejected: AtomicU64,
}

/// What the reader and the senders share.
struct Load {
    collection: Collection,
    options: LoadOptions,
    counters: Counters,
    bar: ProgressBar,
    started: Instant,
}

/// Loads all records and prints the result. Fails if a record was refused.
pub(crate) async fn load(input: Reader, collection: Collection, options: LoadOptions) -> Result<(), Failure> {
    let mode = options.mode;
    let loaded = load_records(input, collection, options).await?;
    let mut sentence = format!(
        "{} in {:.1} s ({}/s), {} rejected",
        output::documents(loaded.documents),
        loaded.elapsed.as_secs_f64(),
        output::grouped(loaded.rate()),
        output::grouped(loaded.rejected),
    );
    if mode != LoadMode::Insert {
        let counts = [
            loaded.documents - loaded.matched,
            loaded.modified,
            loaded.matched.saturating_sub(loaded.modified),
        ];
        let [new, changed, same] = counts.map(output::grouped);
        sentence += &format!("; {new} new, {changed} changed, {same} unchanged");
    }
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
    let keys = unique_keys(&collection, &options).await?;
    let bar = progress(input.source());
    let load = Arc::new(Load { collection, options, counters: Counters::default(), bar, started });
    let (sender, receiver) = mpsc::channel(BATCHES_WAITING);
    let reader = {
        let load = load.clone();
        tokio::task::spawn_blocking(move || load.read(input, &keys, &sender))
    };
    let outcome = load.send_all(receiver).await;
    let read = reader.await.map_err(Failure::refused)?;
    load.bar.finish_and_clear();
    let Counters { documents, matched, modified, rejected } = &load.counters;
    let [documents, matched, modified, rejected] =
        [documents, matched, modified, rejected].map(|counter| counter.load(Ordering::Relaxed));
    let verb = if load.options.mode == LoadMode::Insert { "Inserted" } else { "Wrote" };
    // A batch without a reply may have been inserted too.
    let doubt = if outcome.is_err() { " at least" } else { "" };
    outcome.and(read).map_err(|failure| Failure {
        message: format!("{}\n{verb}{doubt} {} before that.", failure.message, output::documents(documents)),
        ..failure
    })?;
    Ok(Loaded { documents, matched, modified, rejected, elapsed: started.elapsed() })
}

/// Also warns if no index finds the documents of records.
async fn unique_keys(collection: &Collection, options: &LoadOptions) -> Result<UniqueKeys, Failure> {
    if options.stop_on_error && options.mode == LoadMode::Insert {
        return Ok(UniqueKeys::default());
    }
    let indexes = match collection.indexes().await {
        Err(error) if error.code() == Some(base::Code::NAMESPACE_NOT_FOUND) => Vec::new(),
        // A load needs only the privilege to write.
        Err(ClientError::Refused(_)) => return Ok(UniqueKeys::new(&[], &options.key)),
        listed => listed?,
    };
    let is_indexed =
        |path: &String| path == "_id" || indexes.iter().any(|index| fields_of(index).next() == Some(path));
    if !options.key.0.iter().any(is_indexed) {
        let paths = options.key.0.join(" or ");
        output::warn(format!(
            "warning: no index begins with {paths}, so each record may read the whole collection"
        ));
    }
    Ok(UniqueKeys::new(&indexes, &options.key))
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

/// Prints the warnings about an input.
pub(super) fn warn(warnings: &[Problem]) {
    warnings.iter().for_each(|warning| output::warn(format!("warning: {}", explain(warning))));
}

impl Load {
    /// Reads and parses the input on its own thread, until its end or until the senders have stopped.
    fn read(
        &self,
        input: Reader,
        keys: &UniqueKeys,
        sender: &mpsc::Sender<RecordBatch>,
    ) -> Result<(), Failure> {
        let options = &self.options;
        let (mut batch, mut encoded, mut hashes) = (RecordBatch::default(), Vec::new(), Vec::new());
        let mut check = KeyCheck::new(options.mode, &options.key);
        let mut admit = |record| check.admit(record);
        let mut ids = RecordIds::new();
        let mut warnings =
            input.read(&mut |Record { number, document }| match document.and_then(&mut admit) {
                Ok(document) => {
                    hashes.clear();
                    keys.hash(&document, &mut encoded, &mut hashes);
                    let statement = options.mode.statement(&options.key, &document);
                    let is_update = statement.is_some();
                    batch.add(
                        number,
                        match statement {
                            Some(statement) => statement,
                            None if options.has_upsert_ids() => document,
                            None => ids.complete(document),
                        },
                        is_update,
                        (!options.stop_on_error).then_some(&hashes),
                    );
                    let is_full = batch.records >= options.batch || batch.bytes >= BATCH_BYTES_MAX;
                    !is_full || sender.blocking_send(std::mem::take(&mut batch)).is_ok()
                }
                Err(problem) => {
                    self.reject(number, &explain(&problem));
                    !options.stop_on_error
                }
            })?;
        if batch.records > 0 {
            // The channel is closed if a sender failed, which reports the error.
            let _ = sender.blocking_send(batch);
        }
        warnings.extend(check.warnings());
        self.bar.suspend(|| warn(&warnings));
        Ok(())
    }

    async fn send_all(self: &Arc<Load>, mut receiver: mpsc::Receiver<RecordBatch>) -> Result<(), Failure> {
        // To stop at the first error, no later batch may be in progress. Nor may it be for the server's ids to ascend.
        let senders = if self.options.stop_on_error || self.options.has_upsert_ids() { 1 } else { SENDERS };
        let mut running = Running { batches: VecDeque::new(), outcome: Ok(true) };
        while running.finish(running.batches.len() / senders).await
            && let Some(batch) = receiver.recv().await.map(Arc::new)
        {
            let rival = running.batches.iter().rposition(|(earlier, _)| batch.shares_a_key(earlier));
            if running.finish(rival.map_or(0, |position| position + 1)).await {
                let load = self.clone();
                running
                    .batches
                    .push_back((batch.clone(), tokio::spawn(async move { load.send_batch(&batch).await })));
            }
        }
        running.finish(running.batches.len()).await;
        running.outcome.map(drop)
    }

    async fn send_batch(&self, batch: &RecordBatch) -> Continues {
        for command in batch.commands.values() {
            if !self.send(command).await? {
                return Ok(false);
            }
        }
        let documents = self.counters.documents.load(Ordering::Relaxed);
        let rate = documents as f64 / self.started.elapsed().as_secs_f64().max(0.001);
        self.bar.set_message(format!(
            "{} documents, {}/s",
            output::grouped(documents),
            output::grouped(rate as u64)
        ));
        Ok(true)
    }

    async fn send(&self, command: &RecordWrites) -> Continues {
        let (entries, ordered) = (&command.entries, self.options.stop_on_error);
        let sent = match command.is_update {
            true => self.collection.update_each(entries, ordered).await,
            false => self
                .collection
                .insert(entries, ordered)
                .await
                .map(|()| bson::doc! { "n": entries.len() as i64 }),
        };
        let reply = match &sent {
            Ok(reply) => reply,
            Err(ClientError::Refused(error)) => &error.reply.to_document(),
            Err(_) => &Document::new(),
        };
        let refused = reply.get_array("writeErrors").map_or(&[][..], Vec::as_slice);
        if sent.is_err() && (refused.is_empty() || reply.contains_key("writeConcernError")) {
            return Ok(sent.map(|_| false)?);
        }
        for refused in refused.iter().filter_map(Bson::as_document) {
            let index = usize::try_from(execute::number(refused, "index")).ok();
            let number = index.and_then(|index| command.numbers.get(index)).copied().unwrap_or_default();
            let reason = refused.get_str("errmsg").unwrap_or_default();
            self.reject(number, &format!("{reason} ({})", execute::number(refused, "code")));
        }
        let count = |name| u64::try_from(execute::number(reply, name)).unwrap_or_default();
        self.counters.documents.fetch_add(count("n"), Ordering::Relaxed);
        if command.is_update {
            let upserted = reply.get_array("upserted").map_or(0, Vec::len) as u64;
            self.counters.matched.fetch_add(count("n").saturating_sub(upserted), Ordering::Relaxed);
            self.counters.modified.fetch_add(count("nModified"), Ordering::Relaxed);
        }
        Ok(refused.is_empty() || !ordered)
    }

    fn reject(&self, number: u64, reason: &str) {
        self.counters.rejected.fetch_add(1, Ordering::Relaxed);
        self.bar.suspend(|| output::warn(format!("record {number}: {reason}")));
    }
}

/// Whether the load continues after a write.
type Continues = Result<bool, Failure>;

/// The batches that are being sent, the oldest first.
struct Running {
    batches: VecDeque<(Arc<RecordBatch>, JoinHandle<Continues>)>,
    outcome: Continues,
}

impl Running {
    /// Waits for the oldest batches, and returns whether the load continues.
    async fn finish(&mut self, count: usize) -> bool {
        for (_, task) in self.batches.drain(..count) {
            let sent = task.await.unwrap_or_else(|error| Err(Failure::refused(error)));
            if matches!(self.outcome, Ok(true)) {
                self.outcome = sent;
            }
        }
        matches!(self.outcome, Ok(true))
    }
}
