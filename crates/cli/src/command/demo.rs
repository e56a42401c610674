//! `psdb demo`: shows a database with real data, with one command.
//!
//! It starts `psdb start` as child processes, as a user would, and loads the cities of the GeoNames gazetteer, which
//! are part of the binary. It runs some queries in the shell's language, undoes a mistake, measures the performance, kills the node of a
//! primary while a client writes (`chaos`), adds a node (`growth`), and stops.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bson::{Bson, Document, RawBson, doc, rawdoc};
use client::{Client, ClientError, DRIVER_OPTIONS};
use futures::future::BoxFuture;
use hdrhistogram::Histogram;
use interchange::{FileName, ReadOptions, Reader, Source};
use tempfile::TempDir;
use tokio::runtime::Handle;
use tokio::task::block_in_place;

use super::chaos;
use super::cluster::Cluster;
use super::growth;
use super::history::undo;
use super::load::{LoadOptions, load_records};
use super::regions::{self, REGIONS, ROUND_TRIP};
use super::running::stop_signal;
use super::status::{documents, nodes_table};
use crate::bench::{empty_histogram, latency};
use crate::collection::Collection;
use crate::connection::connect;
use crate::execute;
use crate::failure::Failure;
use crate::output;
use crate::request;
use crate::shell::Dialect;
use crate::shell::session::{Origin, Session, on_own_thread};

/// GeoNames cities with more than 15,000 people (geonames.org, CC BY 4.0), one JSON document a line.
const CITIES: &[u8] = include_bytes!("../../data/cities.jsonl");
const DATABASE: &str = "demo";
const COLLECTION: &str = "cities";

/// The number of clients and the duration of the measured point reads, and the number of inserts that one client sends.
const READ_CLIENTS: usize = 16;
const READ_TIME: Duration = Duration::from_secs(2);
const DURABLE_INSERTS: i32 = 200;

/// Number of nodes from which the demo uses several shards.
const SHARDED_FROM: u8 = 5;
/// Number of shards of the cities in that case.
const CITY_SHARDS: i32 = 12;

/// Start a cluster, load 34,006 cities, run queries, measure, kill a node while a client writes, add a node, and stop.
#[derive(clap::Args)]
#[command(
    after_help = "Examples:\n  psdb demo --nodes 3\n  psdb demo --nodes 5\n  psdb demo --witness\n  psdb demo --regions\n  psdb demo --nodes 3 --keep --no-chaos\n  \
    psdb demo --keep --data ./demo-data"
)]
pub(super) struct Arguments {
    /// Number of nodes. With three or more, data is replicated, the node of a primary is killed and restarted, and one
    /// more node joins. With five or more, the cities have several shards, and a node also leaves while a client works.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=9))]
    nodes: u8,
    /// Start a node in each of three regions, with simulated distances. Give a database a home, and let that region fail.
    #[arg(long, conflicts_with = "nodes")]
    regions: bool,
    /// Start two nodes with copies and one that is only a witness. Kill the node of a primary, and let the other copy take over.
    #[arg(long, conflicts_with_all = ["nodes", "regions"])]
    witness: bool,
    /// The data directory [default: a temporary directory that is deleted at the end].
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Keep the cluster running until Ctrl-C.
    #[arg(long)]
    keep: bool,
    /// Neither kill nor add a node.
    #[arg(long)]
    no_chaos: bool,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), Failure> {
    // Signals do not reach the nodes, so this process must survive a signal to stop them.
    let mut stop = stop_signal()?;
    let temporary = match arguments.data {
        Some(_) => None,
        None => Some(TempDir::with_prefix("psdb-demo-")?),
    };
    let directory = match (&arguments.data, &temporary) {
        (Some(directory), _) => directory.clone(),
        (None, Some(temporary)) => temporary.path().join("data"),
        (None, None) => return Err(Failure::refused("there is no directory for the data")),
    };
    let mut cluster = unless_stopped(&mut stop, start(&arguments, &directory)).await?;
    let mut outcome = unless_stopped(&mut stop, present(&arguments, &mut cluster)).await;
    if outcome.is_ok() && arguments.keep {
        outcome = tokio::select! {
            () = stop => Ok(()),
            outcome = keep_running(&mut cluster) => outcome,
        };
    }
    // Ctrl-C also ends the reader of a pipe.
    let said = output::say("Stopping the database");
    let stopped = cluster.stop().await;
    outcome.and(stopped).and(said)
}

async fn unless_stopped<T>(
    stop: &mut BoxFuture<'_, ()>,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    tokio::select! {
        biased;
        () = stop => Err(Failure::interrupted("the demo was stopped")),
        outcome = work => outcome,
    }
}

async fn start(arguments: &Arguments, directory: &Path) -> Result<Cluster, Failure> {
    match arguments.regions {
        true => Cluster::start_in_regions(directory, &REGIONS, ROUND_TRIP).await,
        false if arguments.witness => Cluster::start_with_witness(directory).await,
        false => Cluster::start(directory, arguments.nodes).await,
    }
}

async fn present(arguments: &Arguments, cluster: &mut Cluster) -> Result<(), Failure> {
    if arguments.regions {
        regions::run(cluster, !arguments.no_chaos).await?;
    } else {
        tour(cluster).await?;
    }
    if !arguments.no_chaos {
        change_nodes(cluster, arguments.nodes).await?;
    }
    if arguments.regions { Ok(()) } else { output::say(what_next(&cluster.uri(DATABASE), arguments.keep)) }
}

async fn change_nodes(cluster: &mut Cluster, nodes: u8) -> Result<(), Failure> {
    match nodes {
        _ if cluster.has_witness() => chaos::run(cluster).await,
        0..=2 => Ok(()),
        // An earlier demo in this directory has added its node.
        3..SHARDED_FROM if cluster.len() > usize::from(nodes) => chaos::run(cluster).await,
        3..SHARDED_FROM => {
            chaos::run(cluster).await?;
            growth::run(cluster, false).await
        }
        _ => growth::run(cluster, true).await,
    }
}

/// Prints the address of a node's console, and waits as long as the cluster runs.
async fn keep_running(cluster: &mut Cluster) -> Result<(), Failure> {
    let status = cluster.status().await?;
    if let Some(admin) = documents(&status, "nodes").find_map(|node| node.get_str("admin").ok()) {
        output::say(format!("\nOpen the console in a browser: http://{admin}"))?;
    }
    cluster.watch().await
}

async fn tour(cluster: &Cluster) -> Result<(), Failure> {
    let client = connect(&cluster.uri(DATABASE))?;
    let uri = for_drivers(&cluster.uri(DATABASE));
    let cities = Collection::new(&client, DATABASE, COLLECTION);
    cities.drop().await?;
    if cluster.len() >= usize::from(SHARDED_FROM) {
        let namespace = format!("{DATABASE}.{COLLECTION}");
        let shard = doc! { "shardCollection": namespace, "key": { "_id": "hashed" }, "numInitialChunks": CITY_SHARDS };
        client.run_command("admin", shard).await?;
        output::say(format!("Split {DATABASE}.{COLLECTION} into {CITY_SHARDS} shards by the hash of _id"))?;
    }
    let reader =
        Reader::open(Source::from_bytes(CITIES.to_vec()), FileName::default(), &ReadOptions::default())?;
    let loaded = load_records(reader, cities, LoadOptions::default()).await?;
    let copies = match cluster.len() {
        ..=2 => "",
        _ if cluster.has_witness() => ", with two copies each",
        _ => ", with three replicas each",
    };
    output::say(format!(
        "Loaded {} cities in {:.1} s{copies} (data: GeoNames, CC BY 4.0)\nConnection string: {uri}",
        output::grouped(loaded.documents),
        loaded.elapsed.as_secs_f64()
    ))?;
    if cluster.has_witness() {
        output::say(format!(
            "\nThe witness votes and keeps the recent log, so either copy can take over. It stores no documents.\n{}",
            nodes_table(&cluster.status().await?)
        ))?;
    }
    questions(&client).await?;
    mistake(&client).await?;
    if base::IS_DEBUG_BUILD {
        return output::say(
            "\nThis is a debug build. A release build (`cargo install --path . --locked`) is many times faster, and measures itself here.",
        );
    }
    let measured = measure(&client, loaded.rate()).await?;
    output::say(format!("\nMeasurements\n{measured}"))
}

/// Runs queries and prints their results, as in `psdb shell`.
async fn questions(client: &Client) -> Result<(), Failure> {
    let steps = [
        (
            "The largest cities",
            "db.cities.find({}, {_id: 0, name: 1, country: 1, population: 1}).sort({population: -1}).limit(5).table()",
        ),
        (
            "The countries with the most cities",
            "db.cities.aggregate([{$group: {_id: \"$country\", cities: {$sum: 1}, people: {$sum: \"$population\"}}}, \
             {$sort: {cities: -1}}, {$limit: 5}]).table()",
        ),
        ("An index", "db.cities.createIndex({name: 1})"),
        (
            "Large cities whose name begins with \"San \"",
            "db.cities.find({name: /^San /, population: {$gt: 600000}}, {_id: 0, name: 1, country: 1, \
             population: 1}).sort({name: 1}).limit(5).table()",
        ),
        ("A search index", "db.cities.createSearchIndex({mappings: {fields: {name: {type: \"string\"}}}})"),
        (
            "A search with a typing error",
            "db.cities.aggregate([{$search: {text: {query: \"Amsterdan\", path: \"name\", fuzzy: {maxEdits: 1}}}}, \
             {$limit: 3}, {$project: {_id: 0, name: 1, country: 1, score: {$round: [{$meta: \"searchScore\"}, 2]}}}]).table()",
        ),
        (
            "An update of one city",
            "db.cities.updateOne({name: \"Reykjavík\"}, {$set: {visited: true}, $inc: {population: 1}})",
        ),
        ("One city by its id", "db.cities.findOne({_id: 3413829}, {alternateNames: 0})"),
    ];
    for (title, statement) in steps {
        show(client, title, statement).await?;
        if title.starts_with("Large cities") {
            output::say(explained(client).await?)?;
        }
    }
    Ok(())
}

async fn show(client: &Client, title: &str, statement: &'static str) -> Result<(), Failure> {
    output::say(format!("\n{title}\n> {statement}"))?;
    let own = client.clone();
    let run = on_own_thread(move || Session::new(Some(own), Dialect::Psdb)?.run(statement, Origin::Typed));
    // A signal must wait for the statement, whose thread would otherwise outlive the runtime that it uses.
    block_in_place(|| Handle::current().block_on(run))?;
    Ok(())
}

/// Makes a mistake, writes something else, and takes only the mistake back.
async fn mistake(client: &Client) -> Result<(), Failure> {
    let wrong = "db.cities.updateMany({country: \"FR\"}, {$set: {population: 0}})";
    show(client, "A mistake: this was meant for one city", wrong).await?;
    show(client, "A good write after it", "db.cities.updateOne({_id: 2988507}, {$set: {visited: true}})")
        .await?;
    undo::of_largest(client, &format!("{DATABASE}.{COLLECTION}")).await?;
    let cities = Collection::new(client, DATABASE, COLLECTION);
    if !cities.has(rawdoc! { "_id": 2_988_507, "visited": true, "population": { "$gt": 0 } }).await? {
        return Err(Failure::refused("the undo has not restored Paris"));
    }
    let paris = "db.cities.findOne({_id: 2988507}, {_id: 0, name: 1, population: 1, visited: 1})";
    show(client, "The population is back, and the good write has stayed", paris).await
}

/// The execution plan of the query that filters by name.
async fn explained(client: &Client) -> Result<String, Failure> {
    let filter = doc! { "name": Bson::RegularExpression(bson::Regex {
        pattern: "^San ".to_owned().try_into().map_err(Failure::refused)?,
        options: String::new().try_into().map_err(Failure::refused)?,
    }) };
    let request = request::find(COLLECTION, filter, Document::new()).explained("executionStats");
    let plan = client.run_command(DATABASE, request.command).await?;
    let stats = plan.get_document("executionStats").cloned().unwrap_or_default();
    let number = |name| u64::try_from(execute::number(&stats, name)).unwrap_or(0);
    Ok(format!(
        "explain: {}, {} index keys and {} documents examined of {} cities",
        index_name(&plan.into()).map_or("no index".to_owned(), |name| format!("index {name}")),
        output::grouped(number("totalKeysExamined")),
        output::grouped(number("totalDocsExamined")),
        output::grouped(CITIES.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()).count() as u64),
    ))
}

/// The first index name in a plan.
fn index_name(plan: &Bson) -> Option<String> {
    match plan {
        Bson::Document(stage) => match stage.get_str("indexName") {
            Ok(name) => Some(name.to_owned()),
            Err(_) => stage.values().find_map(index_name),
        },
        Bson::Array(stages) => stages.iter().find_map(index_name),
        _ => None,
    }
}

async fn measure(client: &Client, load_rate: u64) -> Result<String, Failure> {
    let cities = Collection::new(client, DATABASE, COLLECTION);
    let ids = cities.distinct("_id", doc! { "country": "FR" }).await?;
    if ids.is_empty() {
        return Err(Failure::refused("there are no cities in France"));
    }
    let ids: Result<Vec<RawBson>, _> = ids.into_iter().map(RawBson::try_from).collect();
    let reads = point_reads(&cities, &ids.map_err(Failure::refused)?).await?;
    let inserts = durable_inserts(client).await?;
    let rows = vec![
        vec!["documents loaded per second".to_owned(), output::grouped(load_rate)],
        vec![format!("point reads per second, {READ_CLIENTS} clients"), output::grouped(reads)],
        vec!["one durable insert, p50".to_owned(), latency(inserts.value_at_quantile(0.5))],
        vec!["one durable insert, p99".to_owned(), latency(inserts.value_at_quantile(0.99))],
    ];
    Ok(crate::table::rows(&["what", "figure"], &rows, output::table_width()))
}

/// The number of reads by `_id` per second with many concurrent clients.
async fn point_reads(cities: &Collection, ids: &[RawBson]) -> Result<u64, Failure> {
    let started = Instant::now();
    let clients = (0..READ_CLIENTS).map(|client| {
        let (cities, ids) = (cities.clone(), ids.to_vec());
        tokio::spawn(async move {
            let mut done = 0u64;
            for id in ids.iter().cycle().skip(client * 7) {
                if started.elapsed() > READ_TIME {
                    break;
                }
                cities.has(rawdoc! { "_id": id.clone() }).await?;
                done += 1;
            }
            Ok::<u64, ClientError>(done)
        })
    });
    let mut reads = 0;
    for client in clients.collect::<Vec<_>>() {
        reads += client.await.map_err(Failure::refused)??;
    }
    Ok((reads as f64 / started.elapsed().as_secs_f64()) as u64)
}

/// Latencies of inserts in microseconds. One client waits for each insert, which is acknowledged when it is durable.
async fn durable_inserts(client: &Client) -> Result<Histogram<u64>, Failure> {
    let visits = Collection::new(client, DATABASE, "visits");
    visits.drop().await?;
    let mut latencies = empty_histogram();
    for number in 0..DURABLE_INSERTS {
        let started = Instant::now();
        let visit = rawdoc! { "_id": number, "city": "Reykjavík", "when": bson::DateTime::now() };
        visits.insert(&[visit], true).await?;
        latencies.saturating_record(u64::try_from(started.elapsed().as_micros()).unwrap_or(u64::MAX));
    }
    Ok(latencies)
}

/// Adds the options that drivers need if there are several nodes. The commands of `psdb` get none, and so need no quotes in a shell.
fn for_drivers(uri: &str) -> String {
    if uri.contains(',') { format!("{uri}?{DRIVER_OPTIONS}") } else { uri.to_owned() }
}

fn what_next(uri: &str, keep: bool) -> String {
    if keep {
        return format!(
            "\nThe database keeps running until Ctrl-C. In another terminal:\n  \
             psdb shell {uri}\n  \
             psdb find demo.cities '{{country: \"IS\"}}' --uri {uri}\n  \
             psdb bench --workload A --seconds 10 --uri {uri}\n\
             or any MongoDB driver with the connection string {}",
            for_drivers(uri)
        );
    }
    "\nWhat to try next\n  \
     psdb demo --nodes 3 --keep           the same, but keep the database running\n  \
     psdb start --data d1                 start your own database\n  \
     psdb shell                           use it; \"help\" shows examples\n  \
     psdb import geo.cities --file data/cities.jsonl"
        .to_owned()
}
