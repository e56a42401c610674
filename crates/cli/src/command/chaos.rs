//! The demo's failover: kills the node of a primary while a client writes, and restarts it.
//!
//! It reports the longest pause, failed writes, and whether every acknowledged write is found.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::{Duration, Instant};

use bson::{doc, rawdoc};

use super::cluster::Cluster;
use crate::bench::latency;
use crate::collection::Collection;
use crate::connection::connect;
use crate::failure::Failure;
use crate::output;

const DATABASE: &str = "demo";
const COLLECTION: &str = "heartbeats";
/// How long the client writes before the kill, while the node is down, and after its restart.
const BEFORE: Duration = Duration::from_secs(2);
const AWAY: Duration = Duration::from_secs(3);
const AFTER: Duration = Duration::from_secs(2);

/// The results of the client.
#[derive(Default)]
struct ClientResults {
    acknowledged: Vec<i32>,
    errors: Vec<String>,
    longest: Duration,
    latencies: Vec<Duration>,
}

/// Kills and restarts the primary's node while a client writes, and reports the client's results. Fails when a write
/// failed or an acknowledged write is lost.
pub(super) async fn run(cluster: &mut Cluster) -> Result<(), Failure> {
    let records = Collection::new(&connect(&cluster.uri(DATABASE))?, DATABASE, COLLECTION);
    records.drop().await?;
    records.insert(&[rawdoc! { "_id": -1 }], true).await?;
    let stop = Arc::new(AtomicBool::new(false));
    let written = Arc::new(AtomicI64::new(0));
    let writer = tokio::spawn(write(records.clone(), stop.clone(), written.clone()));
    tokio::time::sleep(BEFORE).await;
    let node = cluster.primary_of(&format!("{DATABASE}.{COLLECTION}")).await?;
    let before = written.load(Ordering::Relaxed);
    output::say(format!(
        "\nFailover: after {before} writes of a client, node {} with the primary is killed (kill -9)",
        cluster.name(node)
    ))?;
    cluster.kill(node).await?;
    tokio::time::sleep(AWAY).await;
    let away = written.load(Ordering::Relaxed) - before;
    output::say(format!("The node is restarted after {away} more writes"))?;
    cluster.restart(node).await?;
    tokio::time::sleep(AFTER).await;
    stop.store(true, Ordering::Relaxed);
    let results = writer.await.map_err(Failure::refused)?;
    let waited = cluster.wait_until_replicated().await?;
    output::say(format!("All replicas were up to date {:.1} s after the last write", waited.as_secs_f64()))?;
    report(&records, results).await
}

/// Writes one document after the other until `stop` is set.
async fn write(records: Collection, stop: Arc<AtomicBool>, written: Arc<AtomicI64>) -> ClientResults {
    let mut results = ClientResults::default();
    let mut number = 0;
    while !stop.load(Ordering::Relaxed) {
        let started = Instant::now();
        let record = rawdoc! { "_id": number, "at": bson::DateTime::now() };
        match records.insert(&[record], true).await {
            Ok(()) => results.acknowledged.push(number),
            Err(error) => results.errors.push(error.to_string()),
        }
        let took = started.elapsed();
        results.longest = results.longest.max(took);
        results.latencies.push(took);
        written.fetch_add(1, Ordering::Relaxed);
        number += 1;
    }
    results
}

async fn report(records: &Collection, mut results: ClientResults) -> Result<(), Failure> {
    results.latencies.sort_unstable();
    let median = results.latencies.get(results.latencies.len() / 2).copied().unwrap_or_default();
    let found = records.count(doc! { "_id": { "$in": &results.acknowledged } }).await?;
    let acknowledged = results.acknowledged.len() as u64;
    let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
    let rows = vec![
        vec!["writes acknowledged".to_owned(), output::grouped(acknowledged)],
        vec!["acknowledged writes found".to_owned(), output::grouped(found)],
        vec!["errors".to_owned(), output::grouped(results.errors.len() as u64)],
        vec!["longest pause".to_owned(), latency(micros(results.longest))],
        vec!["median write".to_owned(), latency(micros(median))],
    ];
    output::say(format!(
        "\nThe client's results\n{}",
        crate::table::rows(&["what", "figure"], &rows, output::table_width())
    ))?;
    match results.errors.first() {
        Some(error) => Err(Failure::refused(format!("a write failed: {error}"))),
        None if found != acknowledged => Err(Failure::refused(format!(
            "{} acknowledged writes were lost",
            acknowledged.saturating_sub(found)
        ))),
        None => Ok(()),
    }
}
