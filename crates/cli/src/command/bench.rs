//! `psdb bench`: runs the benchmark on a server.

use std::time::Duration;

use crate::bench::{self, Options, Workload};
use crate::connection::ServerArgs;
use crate::failure::Failure;

/// Measure a server with the YCSB workloads, or with only reads, updates, inserts, scans, transactions or new collections.
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    psdb bench --workload load --documents 1000000 --drop\n  \
    psdb bench --workload A --documents 1000000 --clients 64 --seconds 60\n  \
    psdb bench --workload read --documents 1000000 --json\n  \
    psdb bench --workload transfer --documents 100 --clients 16 --drop\n  \
    psdb bench --workload read --clients 8 --endless-queries 8\n\n\
    An empty collection is loaded first. For servers on this machine, the report includes the CPU time and peak memory \
    of their processes, which are found by their port.")]
pub(super) struct Arguments {
    #[command(flatten)]
    target: ServerArgs,
    /// The workload.
    #[arg(long, value_enum)]
    workload: Workload,
    /// Number of documents in the collection, or of accounts.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..))]
    documents: u64,
    /// Number of concurrent clients, each with its own connection.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    clients: u32,
    /// Also run this many endless aggregations, and cancel them at the end: do they delay others, and do they end at once?
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u32).range(..=1_000))]
    endless_queries: u32,
    /// Duration of the measurement in seconds.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Duration of the warm-up in seconds.
    #[arg(long, default_value_t = 5)]
    warm_up: u64,
    /// Size of a document's values, over ten fields, in bytes or with a unit.
    #[arg(long, value_name = "SIZE", default_value_t = 1000, value_parser = |text: &str| crate::size::within(text, 1, 10..=10_000_000))]
    value_bytes: u64,
    /// Number of documents in each insert of the load.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    batch: u32,
    /// DATABASE.COLLECTION.
    #[arg(long, default_value = "ycsb.usertable", value_name = "NAMESPACE")]
    namespace: String,
    /// Seed for keys and values.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// With --workload load or transfer: first delete the existing documents.
    #[arg(long)]
    drop: bool,
    /// The server's process id, if the process cannot be found by its port.
    #[arg(long)]
    pid: Option<u32>,
    /// Print one JSON document instead of tables.
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), Failure> {
    bench::run(Options {
        servers: arguments.target.options()?,
        namespace: arguments.namespace,
        workload: arguments.workload,
        documents: arguments.documents,
        clients: arguments.clients,
        endless_queries: arguments.endless_queries,
        duration: Duration::from_secs(arguments.seconds),
        warm_up: Duration::from_secs(arguments.warm_up),
        value_bytes: arguments.value_bytes as usize,
        batch: arguments.batch as usize,
        seed: arguments.seed,
        drop: arguments.drop,
        pid: arguments.pid,
        json: arguments.json,
    })
    .await
}
