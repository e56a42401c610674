//! The end of the demo: a node joins and takes over work, while a client writes and reads. In a large cluster, first a node
//! leaves, a shard is split, and a node is killed.
//!
//! It checks that the client had no errors or wrong reads, and that every acknowledged write exists exactly once.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::{Duration, Instant};

use bson::{doc, rawdoc};
use client::Client;

use super::availability::documents;
use super::cluster::Cluster;
use crate::bench::latency;
use crate::collection::Collection;
use crate::connection::connect;
use crate::failure::Failure;
use crate::output;

const DATABASE: &str = "demo";
const COLLECTION: &str = "orders";
/// Shards of the collection that the client writes.
const SHARDS: i32 = 8;
/// How long the client works before and after each step.
const PAUSE: Duration = Duration::from_secs(2);
/// How long draining a node may take.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(120);
/// How long the demo watches the balancer after a join.
const BALANCE_WAIT_MAX: Duration = Duration::from_secs(45);
const POLL: Duration = Duration::from_millis(200);

/// The results of the client.
#[derive(Default)]
struct ClientResults {
    acknowledged: Vec<i32>,
    reads: u64,
    wrong_reads: u64,
    errors: Vec<String>,
    longest: Duration,
    latencies: Vec<Duration>,
}

/// Changes the cluster while a client writes and reads, and reports the client's results. Fails when an operation
/// failed, a read was wrong, or an acknowledged write does not exist exactly once.
pub(super) async fn run(cluster: &mut Cluster, is_large: bool) -> Result<(), Failure> {
    let client = connect(&cluster.uri(DATABASE))?;
    let orders = Collection::new(&client, DATABASE, COLLECTION);
    orders.drop().await?;
    let namespace = format!("{DATABASE}.{COLLECTION}");
    let shard =
        doc! { "shardCollection": &namespace, "key": { "_id": "hashed" }, "numInitialChunks": SHARDS };
    client.run_command("admin", shard).await?;
    output::say(format!(
        "\nThe cluster, with a new collection of {SHARDS} shards\n{}",
        node_table(cluster).await?
    ))?;
    let stop = Arc::new(AtomicBool::new(false));
    let written = Arc::new(AtomicI64::new(0));
    let worker = tokio::spawn(work(orders.clone(), stop.clone(), written.clone()));
    let changed = async {
        if is_large {
            change_cluster(cluster, &client, &namespace, &written).await?;
        }
        add_node(cluster, &client).await
    }
    .await;
    stop.store(true, Ordering::Relaxed);
    let results = worker.await.map_err(Failure::refused)?;
    changed?;
    output::say(format!("\nThe cluster afterwards\n{}", node_table(cluster).await?))?;
    report(&orders, results).await
}

async fn change_cluster(
    cluster: &mut Cluster,
    client: &Client,
    namespace: &str,
    written: &AtomicI64,
) -> Result<(), Failure> {
    let so_far = || output::grouped(u64::try_from(written.load(Ordering::Relaxed)).unwrap_or_default());
    tokio::time::sleep(PAUSE).await;
    let leaving = 1;
    let name = cluster.name(leaving).to_owned();
    output::say(format!(
        "\nAfter {} writes, {name} is drained: its replicas move to the other nodes",
        so_far()
    ))?;
    let drained = drain(client, &name).await?;
    cluster.retire(leaving).await?;
    client.run_command("admin", doc! { "psdbNode": 1, "remove": &name }).await?;
    output::say(format!(
        "{} replicas moved in {:.1} s; {name} was stopped and removed",
        drained.replicas,
        drained.took.as_secs_f64()
    ))?;
    tokio::time::sleep(PAUSE).await;
    let started = Instant::now();
    client.run_command("admin", doc! { "split": namespace, "find": { "_id": 0 } }).await?;
    output::say(format!(
        "After {} writes, a shard was split in two, which took {:.1} s",
        so_far(),
        started.elapsed().as_secs_f64()
    ))?;
    tokio::time::sleep(PAUSE).await;
    let node = cluster.primary_of(namespace).await?;
    output::say(format!(
        "After {} writes, {} with some of the primaries is killed (kill -9)",
        so_far(),
        cluster.name(node)
    ))?;
    cluster.kill(node).await?;
    tokio::time::sleep(PAUSE).await;
    output::say(format!("After {} writes, it is restarted", so_far()))?;
    cluster.restart(node).await?;
    tokio::time::sleep(PAUSE).await;
    let waited = cluster.wait_until_replicated().await?;
    output::say(format!("All replicas were up to date {:.1} s later", waited.as_secs_f64()))
}

/// Starts a node, and only watches what the balancer gives it.
async fn add_node(cluster: &mut Cluster, client: &Client) -> Result<(), Failure> {
    output::say("\nGrowth: one more node is started while a client works, and no command follows")?;
    let new = cluster.add().await?;
    let (name, started) = (cluster.name(new), Instant::now());
    loop {
        tokio::time::sleep(POLL).await;
        let health = client.run_command("admin", doc! { "psdbHealth": 1 }).await?;
        let node = documents(&health, "nodes").find(|node| node.get_str("name").ok() == Some(name));
        let [replicas, primaries] =
            ["replicas", "primaries"].map(|field| node.map_or(0, |node| crate::execute::number(node, field)));
        let is_balanced = health.get_document("outlook").and_then(|outlook| outlook.get_bool("isBalanced"));
        // The outlook may still be that from before the join.
        let is_done = primaries > 0 && is_balanced.unwrap_or(false);
        if !is_done && started.elapsed() < BALANCE_WAIT_MAX {
            continue;
        }
        if replicas == 0 {
            return Err(Failure::refused(format!("the balancer has given {name} no replica")));
        }
        return output::say(format!(
            "After {:.1} s, {name} has taken over {replicas} replicas, and executes the writes of {primaries} of the {} shards{}",
            started.elapsed().as_secs_f64(),
            crate::execute::number(&health, "shardCount"),
            if is_done { "; the cluster is balanced" } else { "" },
        ));
    }
}

struct Drained {
    replicas: i64,
    took: Duration,
}

/// Drains a node and waits until it is empty.
async fn drain(client: &Client, name: &str) -> Result<Drained, Failure> {
    let started = Instant::now();
    client.run_command("admin", doc! { "psdbNode": 1, "drain": name }).await?;
    loop {
        let progress = client.run_command("admin", doc! { "psdbNode": 1, "progress": name }).await?;
        let number = |field: &str| crate::execute::number(&progress, field);
        let votes = progress.get_bool("votesInCatalog").unwrap_or(false);
        if number("replicas") == 0 && !votes {
            return Ok(Drained { replicas: number("replicasTotal"), took: started.elapsed() });
        }
        if started.elapsed() > DRAIN_TIMEOUT {
            return Err(Failure::refused(format!("{name} was not drained in time: {progress}")));
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Writes one document after the other, and reads an earlier one each time, until `stop` is set.
async fn work(orders: Collection, stop: Arc<AtomicBool>, written: Arc<AtomicI64>) -> ClientResults {
    let mut results = ClientResults::default();
    let mut number = 0;
    while !stop.load(Ordering::Relaxed) {
        let started = Instant::now();
        match orders.insert(&[rawdoc! { "_id": number, "total": number * 3 }], true).await {
            Ok(()) => results.acknowledged.push(number),
            Err(error) => results.errors.push(error.to_string()),
        }
        results.note(started);
        written.fetch_add(1, Ordering::Relaxed);
        let earlier = results.acknowledged.get(number as usize / 2).copied();
        if let Some(earlier) = earlier {
            let started = Instant::now();
            match orders.find_one(doc! { "_id": earlier }).await {
                Ok(Some(order)) if order.get_i32("total").ok() == Some(earlier * 3) => {}
                Ok(_) => results.wrong_reads += 1,
                Err(error) => results.errors.push(error.to_string()),
            }
            results.reads += 1;
            results.note(started);
        }
        number += 1;
    }
    results
}

impl ClientResults {
    fn note(&mut self, started: Instant) {
        let took = started.elapsed();
        self.longest = self.longest.max(took);
        self.latencies.push(took);
    }
}

async fn report(orders: &Collection, mut results: ClientResults) -> Result<(), Failure> {
    results.latencies.sort_unstable();
    let median = results.latencies.get(results.latencies.len() / 2).copied().unwrap_or_default();
    let acknowledged = results.acknowledged.len() as u64;
    let found = orders.count(doc! { "_id": { "$gte": 0 } }).await?;
    let distinct = orders.distinct("_id", doc! {}).await?.len() as u64;
    let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
    let row = |what: &str, figure: String| vec![what.to_owned(), figure];
    let rows = vec![
        row("writes acknowledged", output::grouped(acknowledged)),
        row("documents found", output::grouped(found)),
        row("distinct documents", output::grouped(distinct)),
        row("reads of written documents", output::grouped(results.reads)),
        row("wrong reads", output::grouped(results.wrong_reads)),
        row("errors", output::grouped(results.errors.len() as u64)),
        row("longest pause", latency(micros(results.longest))),
        row("median operation", latency(micros(median))),
    ];
    let table = crate::table::rows(&["what", "figure"], &rows, output::table_width());
    output::say(format!("\nThe client's results\n{table}"))?;
    if let Some(error) = results.errors.first() {
        return Err(Failure::refused(format!("an operation failed: {error}")));
    }
    if results.wrong_reads > 0 {
        return Err(Failure::refused(format!("{} reads were wrong", results.wrong_reads)));
    }
    match (found, distinct) == (acknowledged, acknowledged) {
        true => Ok(()),
        false => Err(Failure::refused("an acknowledged write is missing or exists twice")),
    }
}

/// The nodes with the shards whose primaries and secondaries they have.
async fn node_table(cluster: &Cluster) -> Result<String, Failure> {
    let status = cluster.status().await?;
    let rows = documents(&status, "nodes").map(|node| {
        let held = |role: &str| {
            let replicas = documents(node, "replicas");
            let of_role = replicas.filter(|replica| replica.get_str("role").is_ok_and(|found| found == role));
            let shards = of_role.filter(|replica| replica.get_str("collection").is_ok());
            let names: Vec<String> =
                shards.map(|replica| replica.get_i64("shard").unwrap_or_default().to_string()).collect();
            names.join(" ")
        };
        let text = |name: &str| node.get_str(name).unwrap_or("?").to_owned();
        vec![text("name"), text("listen"), text("health"), held("primary"), held("secondary")]
    });
    let rows: Vec<Vec<String>> = rows.collect();
    let heads = ["node", "address", "health", "primaries of shards", "secondaries of shards"];
    Ok(crate::table::rows(&heads, &rows, output::table_width()))
}
