//! The clients: tasks that send operations until the time is over, each with its own histograms.
//!
//! The benchmark's `run` starts them. Operations during the warm-up are not recorded.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bson::{doc, rawdoc};
use client::ClientError;
use hdrhistogram::Histogram;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::task::JoinHandle;

use super::transfer::Bank;
use super::values::{Values, key};
use super::workload::Operation;
use super::{Options, Workload};
use crate::collection::Collection;
use crate::failure::Failure;
use crate::output;

/// Longest range scan, in documents, as in YCSB.
const RANGE_DOCUMENTS_MAX: i64 = 100;
/// Largest size of the values in one insert of the load, in bytes: the size of a message is limited.
const BATCH_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Number of different error messages that the report contains.
const MESSAGES_MAX: usize = 5;

/// Longest latency that the histograms can record, in microseconds: one hour.
const LATENCY_US_MAX: u64 = 3_600_000_000;

/// An empty histogram of latencies in microseconds, with a precision of three digits.
pub(crate) fn empty_histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LATENCY_US_MAX, 3).expect("the bounds and the digits are allowed")
}

/// The combined measurements of the clients.
pub(super) struct Measurements {
    /// Latencies in microseconds.
    pub(super) latencies: BTreeMap<Operation, Histogram<u64>>,
    /// Operations that failed.
    pub(super) errors: u64,
    /// Some of the error messages.
    pub(super) messages: Vec<String>,
    /// Documents that a read did not find.
    pub(super) missing: u64,
    /// Write conflicts after which a transaction was repeated.
    pub(super) conflicts: u64,
    /// The measured time.
    pub(super) elapsed: Duration,
    /// Documents that the load inserted.
    pub(super) loaded: u64,
}

impl Measurements {
    fn new() -> Measurements {
        Measurements {
            latencies: BTreeMap::new(),
            errors: 0,
            messages: Vec::new(),
            missing: 0,
            conflicts: 0,
            elapsed: Duration::ZERO,
            loaded: 0,
        }
    }

    /// Number of successful operations.
    pub(super) fn operations(&self) -> u64 {
        self.latencies.values().map(Histogram::len).sum()
    }

    /// The number of documents or operations by which the CPU time is divided.
    pub(super) fn units(&self) -> u64 {
        if self.loaded > 0 { self.loaded } else { self.operations() }
    }

    fn record(&mut self, operation: Operation, elapsed: Duration) {
        let micros = u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX);
        let histogram = self.latencies.entry(operation).or_insert_with(empty_histogram);
        histogram.saturating_record(micros);
    }

    fn record_error(&mut self, message: String) {
        self.errors += 1;
        if self.messages.len() < MESSAGES_MAX && !self.messages.contains(&message) {
            self.messages.push(message);
        }
    }

    fn add(&mut self, other: Measurements) -> Result<(), Failure> {
        for (operation, histogram) in other.latencies {
            match self.latencies.get_mut(&operation) {
                Some(sum) => sum.add(&histogram).map_err(Failure::refused)?,
                None => {
                    self.latencies.insert(operation, histogram);
                }
            }
        }
        self.errors += other.errors;
        self.missing += other.missing;
        self.conflicts += other.conflicts;
        self.loaded += other.loaded;
        for message in other.messages {
            if self.messages.len() < MESSAGES_MAX && !self.messages.contains(&message) {
                self.messages.push(message);
            }
        }
        Ok(())
    }
}

/// The running clients.
pub(super) struct Clients {
    tasks: Vec<JoinHandle<Measurements>>,
    duration: Duration,
}

impl Clients {
    /// Waits for all clients.
    pub(super) async fn finish(self) -> Result<Measurements, Failure> {
        let mut sum = Measurements::new();
        for task in self.tasks {
            sum.add(task.await.map_err(Failure::refused)?)?;
        }
        sum.elapsed = self.duration;
        Ok(sum)
    }
}

/// Starts the clients on a collection with `documents` documents.
pub(super) fn start(options: &Options, collection: &Collection, documents: u64) -> Clients {
    let values = Arc::new(Values::new(options.value_bytes, &mut StdRng::seed_from_u64(options.seed)));
    let numbers = Arc::new(Numbers::new(documents));
    let measure_from = Instant::now() + options.warm_up;
    let tasks = (0..options.clients)
        .map(|number| {
            let collection = match options.workload {
                Workload::Collections => collection.sibling(&format!("_{number}")),
                _ => collection.clone(),
            };
            let mut client = Client {
                bank: Bank::new(&collection, options.documents),
                conflicts: 0,
                collection,
                values: values.clone(),
                numbers: numbers.clone(),
                documents: options.documents,
                workload: options.workload,
                random: client_random(options, number),
            };
            let until = measure_from + options.duration;
            tokio::spawn(async move { client.run(measure_from, until).await })
        })
        .collect();
    Clients { tasks, duration: options.duration }
}

/// Inserts all documents in batches, as fast as possible.
pub(super) async fn load(options: &Options, collection: &Collection) -> Result<Measurements, Failure> {
    let values = Arc::new(Values::new(options.value_bytes, &mut StdRng::seed_from_u64(options.seed)));
    let next_number = Arc::new(AtomicU64::new(0));
    let bar = output::progress(Some(options.documents), "{bar:40} {pos}/{len} documents, {rate}, {eta} left");
    let started = Instant::now();
    let batch_documents = options.batch.min(BATCH_BYTES_MAX / options.value_bytes).max(1) as u64;
    // Batches are large: a few concurrent ones keep the server busy, and more would only wait.
    let tasks = options.clients.min(8);
    let mut handles = Vec::new();
    for number in 0..tasks {
        let (values, next_number, bar) = (values.clone(), next_number.clone(), bar.clone());
        let (collection, options) = (collection.clone(), options.clone());
        handles.push(tokio::spawn(async move {
            let mut random = client_random(&options, number);
            let mut run = Measurements::new();
            loop {
                let first = next_number.fetch_add(batch_documents, Ordering::Relaxed);
                let end = options.documents.min(first.saturating_add(batch_documents));
                if first >= end {
                    return run;
                }
                let batch: Vec<_> = (first..end).map(|n| values.document(n, &mut random)).collect();
                let sent = Instant::now();
                match collection.insert(&batch, true).await {
                    Ok(()) => {
                        run.record(Operation::InsertBatch, sent.elapsed());
                        run.loaded += end - first;
                    }
                    Err(error) => run.record_error(Failure::from(error).message),
                }
                bar.inc(end - first);
            }
        }));
    }
    let clients = Clients { tasks: handles, duration: Duration::ZERO };
    let mut run = clients.finish().await?;
    run.elapsed = started.elapsed();
    bar.finish_and_clear();
    match run.messages.first() {
        Some(message) => Err(Failure::refused(format!("the load failed: {message}"))),
        None => Ok(run),
    }
}

fn client_random(options: &Options, number: u32) -> StdRng {
    StdRng::seed_from_u64(options.seed ^ (u64::from(number) + 1).wrapping_mul(0x9E37_79B9_7F4A_7C15))
}

/// Assigns the numbers of new documents to the clients.
struct Numbers {
    /// The next number to insert.
    next: AtomicU64,
    /// All documents with lower numbers were inserted, so reads of the latest documents find them.
    present: AtomicU64,
    /// Numbers above `present` whose documents were inserted.
    ahead: Mutex<BTreeSet<u64>>,
}

impl Numbers {
    fn new(documents: u64) -> Numbers {
        Numbers {
            next: AtomicU64::new(documents),
            present: AtomicU64::new(documents),
            ahead: Mutex::new(BTreeSet::new()),
        }
    }

    fn finished(&self, number: u64) {
        let mut ahead = self.ahead.lock().expect("no client panics with the lock");
        ahead.insert(number);
        let mut present = self.present.load(Ordering::Relaxed);
        while ahead.remove(&present) {
            present += 1;
        }
        self.present.store(present, Ordering::Relaxed);
    }
}

struct Client {
    bank: Bank,
    /// The write conflicts of the last operation.
    conflicts: u64,
    collection: Collection,
    values: Arc<Values>,
    numbers: Arc<Numbers>,
    documents: u64,
    workload: Workload,
    random: StdRng,
}

impl Client {
    async fn run(&mut self, measure_from: Instant, until: Instant) -> Measurements {
        let mut distribution = self.workload.distribution(self.documents);
        let mut run = Measurements::new();
        let mut sent = 0;
        loop {
            let started = Instant::now();
            if started >= until {
                if self.workload == Workload::Collections {
                    // The run may have ended before its last drop. The next run can do it, too.
                    let _ = self.collection.drop().await;
                }
                return run;
            }
            let operation = self.workload.operation(sent, self.random.random_range(0..100));
            sent += 1;
            let documents = match self.workload {
                Workload::D => self.numbers.present.load(Ordering::Relaxed),
                _ => self.documents,
            };
            let number = distribution.next(documents.max(1), &mut self.random);
            let outcome = self.send(operation, number, until).await;
            let ended = Instant::now();
            // An operation counts if it ended in the measured time. So each one counts once.
            if ended < measure_from || ended > until {
                continue;
            }
            match outcome {
                Ok(found) => {
                    run.record(operation, ended - started);
                    run.missing += u64::from(!found);
                    run.conflicts += self.conflicts;
                }
                Err(error) => {
                    run.record_error(Failure::from(error).message);
                    // Do not retry millions of times when the server is down.
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            }
        }
    }

    /// Sends one operation. Returns false if it did not find a document that must exist.
    async fn send(&mut self, operation: Operation, number: u64, until: Instant) -> Result<bool, ClientError> {
        match operation {
            Operation::Read => self.read(number).await,
            Operation::Update => self.update(number).await,
            Operation::ReadModifyWrite => {
                self.read(number).await?;
                self.update(number).await
            }
            Operation::Transfer => {
                self.conflicts = self.bank.transfer(&mut self.random, until).await?;
                Ok(true)
            }
            Operation::Create => self.collection.create().await.map(|()| true),
            Operation::Drop => self.collection.drop().await.map(|()| true),
            Operation::Insert | Operation::InsertBatch | Operation::FirstInsert => {
                let number = self.numbers.next.fetch_add(1, Ordering::Relaxed);
                let document = self.values.document(number, &mut self.random);
                let outcome = self.collection.insert(&[document], true).await;
                self.numbers.finished(number);
                outcome.map(|()| true)
            }
            Operation::RangeScan => {
                let length = self.random.random_range(1..=RANGE_DOCUMENTS_MAX);
                let filter = doc! { "_id": { "$gte": key(number) } };
                let options = doc! { "sort": { "_id": 1 }, "limit": length };
                Ok(self.collection.scan(filter, options).await? > 0)
            }
            Operation::FilterScan => {
                self.collection.scan(doc! { "field0": "no document has this" }, doc! {}).await?;
                Ok(true)
            }
        }
    }

    async fn read(&self, number: u64) -> Result<bool, ClientError> {
        self.collection.has(rawdoc! { "_id": key(number) }).await
    }

    async fn update(&mut self, number: u64) -> Result<bool, ClientError> {
        let change = self.values.change(&mut self.random);
        self.collection.update(rawdoc! { "_id": key(number) }, change).await
    }
}
