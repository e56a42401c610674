//! Kills a real `psdb` process (SIGKILL) repeatedly at random times under load, always on the same data directory, and
//! then checks all acknowledged writes.
//!
//! `PSDB_CRASH_ROUNDS` is the number of kills (default 5), and `PSDB_CRASH_SEED` repeats the times of an earlier run.
//! After every restart:
//!
//! - every acknowledged insert exists unless a requested delete may have been applied
//! - every acknowledged delete holds
//! - every batch is complete or absent
//! - no other documents exist
//! - the value of a counter is between the acknowledged and the requested increments
//! - `validate` finds every index consistent with its documents.

#![expect(clippy::print_stdout, reason = "the seed is needed to repeat a run")]

#[allow(dead_code, reason = "other tests use the other functions")]
mod process;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bson::{Document, RawDocumentBuf, doc, rawdoc};
use cli::collection::Collection;
use cli::request;
use client::{Client, ClientError, ConnectionString};
use process::{NodeFiles, NodeProcess};
use rand::{Rng, SeedableRng, rngs::StdRng};

const WRITERS: usize = 4;
const BATCH: usize = 20;

/// The requested and acknowledged writes of one writer.
#[derive(Default)]
struct Ledger {
    /// Single inserts that were requested.
    insert_requested: BTreeSet<String>,
    /// Single inserts that were acknowledged.
    inserted: BTreeSet<String>,
    /// Documents whose delete was requested.
    delete_requested: BTreeSet<String>,
    /// Documents whose delete was acknowledged.
    deleted: BTreeSet<String>,
    /// Requested batches, and whether they were acknowledged.
    batches: BTreeMap<String, bool>,
    /// The number of acknowledged increments, and of all requested ones.
    increments: (i64, i64),
}

impl Ledger {
    fn documents_acknowledged(&self) -> usize {
        let batches = self.batches.values().filter(|acknowledged| **acknowledged).count();
        self.inserted.len() + batches * BATCH
    }
}

fn client(node: &NodeProcess) -> Client {
    let uri = format!("{}/?directConnection=true", node.uri());
    let mut options = ConnectionString::parse(&uri).expect("a valid URI");
    // Do not retry: a write whose reply was lost must count as requested and not as acknowledged.
    options.retry_writes = false;
    options.server_selection_timeout = Duration::from_secs(10);
    Client::new(options)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_acknowledged_write_is_lost_when_the_process_is_killed() {
    let rounds: u32 = setting("PSDB_CRASH_ROUNDS").unwrap_or(5);
    let seed: u64 = setting("PSDB_CRASH_SEED").unwrap_or_else(rand::random);
    println!("PSDB_CRASH_SEED={seed} PSDB_CRASH_ROUNDS={rounds}");
    let files = NodeFiles::new();
    let mut random = StdRng::seed_from_u64(seed);
    let mut ledgers: Vec<Ledger> = (0..WRITERS).map(|_| Ledger::default()).collect();
    prepare(&files).await;
    for round in 0..rounds {
        let node = NodeProcess::start_in(&files, &[]);
        let (stop, written) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
        let mut tasks = Vec::new();
        for (writer, ledger) in std::mem::take(&mut ledgers).into_iter().enumerate() {
            let things = collection(&client(&node));
            tasks.push(tokio::spawn(write(
                things,
                writer,
                round,
                random.random(),
                ledger,
                Arc::clone(&stop),
                Arc::clone(&written),
            )));
        }
        // Make sure that the first round acknowledges a write. Later rounds may end before that.
        while round == 0 && !written.load(Ordering::Relaxed) {
            assert!(!tasks.iter().all(|writer| writer.is_finished()), "no writer can write");
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        tokio::time::sleep(Duration::from_millis(random.random_range(5..700))).await;
        node.kill();
        stop.store(true, Ordering::Relaxed);
        for task in tasks {
            ledgers.push(task.await.expect("a writer does not panic"));
        }
        let node = NodeProcess::start_in(&files, &[]);
        check(&client(&node), &ledgers).await;
        // Kill the recovered node as well: recovery must be repeatable.
        node.kill();
    }
    let acknowledged: usize = ledgers.iter().map(Ledger::documents_acknowledged).sum();
    println!("{rounds} kills, {acknowledged} documents acknowledged, none lost");
    assert!(acknowledged > 0, "the load must have written something");
}

async fn prepare(files: &NodeFiles) {
    let node = NodeProcess::start_in(files, &[]);
    let client = client(&node);
    let indexes = [
        doc! { "key": { "serial": 1 }, "name": "serial_1", "unique": true },
        doc! { "key": { "group": 1, "tags": -1 }, "name": "group_1_tags_-1" },
    ];
    let create = doc! { "createIndexes": "things", "indexes": indexes.to_vec() };
    client.run_command("crash", create).await.expect("indexes on an empty collection");
    let counters = (0..WRITERS).map(|writer| {
        let id = format!("counter-{writer}");
        rawdoc! { "_id": id.as_str(), "serial": id.as_str(), "n": 0_i64, "group": -1 }
    });
    let counters: Vec<RawDocumentBuf> = counters.collect();
    collection(&client).insert(&counters, true).await.expect("the counters are new");
    node.kill();
}

/// Writes until the node is down.
async fn write(
    things: Collection,
    writer: usize,
    round: u32,
    seed: u64,
    mut ledger: Ledger,
    stop: Arc<AtomicBool>,
    written: Arc<AtomicBool>,
) -> Ledger {
    let mut random = StdRng::seed_from_u64(seed);
    for number in 0.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let id = format!("{writer}-{round}-{number}");
        let done = match random.random_range(0..10) {
            0..4 => insert(&things, id, &mut ledger).await,
            4 => insert_batch(&things, id, &mut ledger).await,
            5..8 => increment(&things, writer, &mut ledger).await,
            _ => delete(&things, &mut random, &mut ledger).await,
        };
        if let Err(error) = done {
            // Only the kill may end the load. A refused write must not go unnoticed.
            assert!(!matches!(error, ClientError::Refused(_)), "the node refused a write: {error}");
            break;
        }
        if ledger.documents_acknowledged() > 0 {
            written.store(true, Ordering::Relaxed);
        }
    }
    ledger
}

async fn insert(things: &Collection, id: String, ledger: &mut Ledger) -> Result<(), ClientError> {
    ledger.insert_requested.insert(id.clone());
    things.insert(&[raw(&id)], true).await?;
    ledger.inserted.insert(id);
    Ok(())
}

async fn insert_batch(things: &Collection, id: String, ledger: &mut Ledger) -> Result<(), ClientError> {
    ledger.batches.insert(id.clone(), false);
    let batch: Vec<RawDocumentBuf> = (0..BATCH).map(|part| raw(&format!("{id}/{part}"))).collect();
    things.insert(&batch, true).await?;
    ledger.batches.insert(id, true);
    Ok(())
}

async fn increment(things: &Collection, writer: usize, ledger: &mut Ledger) -> Result<(), ClientError> {
    ledger.increments.1 += 1;
    let counter = format!("counter-{writer}");
    things.update(rawdoc! { "_id": counter }, rawdoc! { "$inc": { "n": 1_i64 } }).await?;
    ledger.increments.0 += 1;
    Ok(())
}

async fn delete(things: &Collection, random: &mut StdRng, ledger: &mut Ledger) -> Result<(), ClientError> {
    let living: Vec<_> = ledger.inserted.difference(&ledger.delete_requested).cloned().collect();
    if living.is_empty() {
        return Ok(());
    }
    let id = living[random.random_range(0..living.len())].clone();
    ledger.delete_requested.insert(id.clone());
    things.run(request::delete("things", doc! { "_id": &id }, false, Document::new())).await?;
    ledger.deleted.insert(id);
    Ok(())
}

fn document(id: &str) -> Document {
    let group = id.len() as i32 % 5;
    doc! { "_id": id, "serial": format!("serial of {id}"), "group": group, "tags": [group, "x", id], "pad": "p".repeat(200) }
}

fn raw(id: &str) -> RawDocumentBuf {
    RawDocumentBuf::try_from(&document(id)).expect("no name holds a NUL")
}

async fn check(client: &Client, ledgers: &[Ledger]) {
    let all = client.open_cursor("crash", doc! { "find": "things" }).await.expect("the node answers");
    let all: Vec<Document> = all.collect().await.expect("the cursor can be read");
    let found: BTreeMap<&str, &Document> = all
        .iter()
        .map(|document| (document.get_str("_id").expect("all ids are strings"), document))
        .collect();
    for (writer, ledger) in ledgers.iter().enumerate() {
        for id in ledger.inserted.difference(&ledger.delete_requested) {
            assert_eq!(found.get(id.as_str()), Some(&&document(id)), "an acknowledged insert is lost: {id}");
        }
        for id in &ledger.deleted {
            assert!(!found.contains_key(id.as_str()), "an acknowledged delete is undone: {id}");
        }
        for (id, acknowledged) in &ledger.batches {
            let present = (0..BATCH).filter(|part| exists(&found, &format!("{id}/{part}"))).count();
            let whole = present == BATCH || (present == 0 && !acknowledged);
            assert!(whole, "batch {id} (acknowledged: {acknowledged}) has {present} of {BATCH} documents");
        }
        let counter = found.get(format!("counter-{writer}").as_str()).expect("counters are never deleted");
        let n = counter.get_i64("n").expect("a counter counts");
        let (acknowledged, asked) = ledger.increments;
        assert!(
            (acknowledged..=asked).contains(&n),
            "counter {writer} is {n}, acknowledged {acknowledged}, requested {asked}"
        );
    }
    for (id, found) in &found {
        let batch = id.split_once('/').map_or(*id, |(batch, _)| batch);
        let asked =
            |ledger: &Ledger| ledger.insert_requested.contains(*id) || ledger.batches.contains_key(batch);
        assert!(id.starts_with("counter-") || ledgers.iter().any(asked), "no writer requested {found}");
    }
    let report = client.run_command("crash", doc! { "validate": "things", "full": true }).await;
    let report = report.expect("validate answers");
    assert_eq!(report.get_bool("valid").ok(), Some(true), "{report}");
    let by_index = doc! { "count": "things", "query": { "serial": { "$gte": "" } }, "hint": "serial_1" };
    let counted = client.run_command("crash", by_index).await.expect("counts");
    let entries = counted.get_i32("n").ok().and_then(|entries| usize::try_from(entries).ok());
    assert_eq!(entries, Some(all.len()), "the unique index has an entry for every document");
}

/// Whether a document exists. Fails if it was changed.
fn exists(found: &BTreeMap<&str, &Document>, id: &str) -> bool {
    let present = found.get(id);
    assert!(present.is_none_or(|present| **present == document(id)), "{id} has changed: {present:?}");
    present.is_some()
}

fn collection(client: &Client) -> Collection {
    Collection::new(client, "crash", "things")
}

fn setting<T: std::str::FromStr>(name: &str) -> Option<T> {
    std::env::var(name).ok()?.parse().ok()
}
