//! The benchmark: YCSB's workloads, and workloads with a single type of operation, for any server that speaks the wire
//! protocol.
//!
//! `psdb bench` calls [`run`]. Clients are tasks with one connection each. They share generated values and send raw
//! documents, because on a small machine the server needs the client's CPU time. After a warm-up, the benchmark
//! measures latencies by operation in HDR histograms, errors, and the CPU time and memory of the server processes on
//! this machine.

mod clients;
mod distribution;
mod endless;
mod process;
mod report;
mod transfer;
mod values;
mod workload;

use std::time::Duration;

use bson::{Document, doc};
use client::{Client, ConnectionString};
use clients::Measurements;
pub(crate) use clients::empty_histogram;
use endless::EndlessQueries;
use process::{Process, Usage};
pub(crate) use report::latency;
use report::{FsyncReport, ProcessReport, Report};
use transfer::Bank;
pub(crate) use workload::Workload;

use crate::collection::Collection;
use crate::connection::split_namespace;
use crate::failure::Failure;
use crate::output;

/// The settings of a benchmark.
#[derive(Clone, Debug)]
pub(crate) struct Options {
    /// The servers and the user.
    pub(crate) servers: ConnectionString,
    /// The collection, `DATABASE.COLLECTION`.
    pub(crate) namespace: String,
    /// The workload.
    pub(crate) workload: Workload,
    /// Number of documents in the collection.
    pub(crate) documents: u64,
    /// Number of clients, each a task with its own connection.
    pub(crate) clients: u32,
    /// Number of endless queries that run beside the workload.
    pub(crate) endless_queries: u32,
    /// Duration of the measurement.
    pub(crate) duration: Duration,
    /// Duration of the warm-up before the measurement.
    pub(crate) warm_up: Duration,
    /// Size of a document's values, over ten fields, in bytes.
    pub(crate) value_bytes: usize,
    /// Number of documents in each insert of the load.
    pub(crate) batch: usize,
    /// Seed for keys and values.
    pub(crate) seed: u64,
    /// Whether `load` and `transfer` may delete the existing documents of the collection.
    pub(crate) drop: bool,
    /// The server's process id, if the process cannot be found by its port.
    pub(crate) pid: Option<u32>,
    /// Whether to print JSON.
    pub(crate) json: bool,
}

/// Runs the workload and prints the report.
pub(crate) async fn run(options: Options) -> Result<(), Failure> {
    let (database, collection_name) = split_namespace(&options.namespace)?;
    let mut servers = options.servers.clone();
    servers.pool_size = (options.clients + options.endless_queries) as usize + 1;
    let client = Client::new(servers);
    let build = client.run_command("admin", bson::doc! { "buildInfo": 1 }).await;
    if build.is_ok_and(|build| build.get_bool("debug").is_ok_and(|is_debug| is_debug)) {
        output::warn("the server is a debug build, so these figures say nothing about its speed");
    }
    let collection = Collection::new(&client, database, collection_name);
    let mut present = collection.count(Document::new()).await?;
    let bank = (options.workload == Workload::Transfer).then(|| Bank::new(&collection, options.documents));
    if let Some(bank) = &bank {
        bank.load(&options).await?;
    } else if options.workload == Workload::Load {
        make_room(&options, &collection, present).await?;
    } else if present == 0 && options.workload.needs_documents() {
        output::warn(format!("loading {} documents first", output::grouped(options.documents)));
        clients::load(&options, &collection).await?;
        present = options.documents;
    } else if present < options.documents && options.workload.needs_documents() {
        return Err(Failure::refused(format!(
            "{} holds {present} documents, fewer than {}; load it with: --workload load --drop",
            options.namespace, options.documents
        )));
    }

    let processes = find_processes(&options, &client);
    if options.workload == Workload::Load {
        let before = Snapshot::take(&client, &processes).await;
        let run = clients::load(&options, &collection).await?;
        return finish(&options, &client, &processes, before, run, None).await;
    }
    let endless = (options.endless_queries > 0)
        .then(|| EndlessQueries::start(&client, (database, collection_name), options.endless_queries));
    let clients = clients::start(&options, &collection, present);
    // Read the counters after the warm-up, so that its work does not count.
    tokio::time::sleep(options.warm_up).await;
    let before = Snapshot::take(&client, &processes).await;
    let run = clients.finish().await?;
    finish(&options, &client, &processes, before, run, endless).await?;
    if let Some(bank) = bank {
        bank.check_sum().await?;
        if !options.json {
            output::say("the sum of all accounts is unchanged")?;
        }
    }
    Ok(())
}

async fn make_room(options: &Options, collection: &Collection, present: u64) -> Result<(), Failure> {
    match (present, options.drop) {
        (0, _) => Ok(()),
        (_, true) => Ok(collection.drop().await?),
        (present, false) => Err(Failure::refused(format!(
            "{} already holds {present} documents; --drop deletes them first",
            collection.namespace()
        ))),
    }
}

async fn finish(
    options: &Options,
    client: &Client,
    processes: &[Process],
    before: Snapshot,
    run: Measurements,
    endless: Option<EndlessQueries>,
) -> Result<(), Failure> {
    let after = Snapshot::take(client, processes).await;
    let cancelled = match endless {
        Some(endless) => Some(endless.cancel(processes).await?),
        None => None,
    };
    let usages = before.usages.iter().zip(&after.usages);
    let rows = processes
        .iter()
        .zip(usages)
        .filter_map(|(process, (before, after))| ProcessReport::new(process, before.as_ref(), after.as_ref()))
        .collect();
    let fsyncs = before.fsyncs.zip(after.fsyncs).and_then(|(before, after)| after.since(before));
    let failed = run.operations() == 0;
    let report = Report { options, run, processes: rows, fsyncs, cancelled };
    output::say(if options.json { report.json() } else { report.table() })?;
    if failed { Err(Failure::refused("no operation succeeded")) } else { Ok(()) }
}

/// Counters at the start of the measurement.
struct Snapshot {
    usages: Vec<Option<Usage>>,
    fsyncs: Option<Fsyncs>,
}

/// Fsyncs of the server's Raft log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Fsyncs {
    count: i64,
    /// Time spent in them, in microseconds.
    total_us: i64,
}

impl Snapshot {
    async fn take(client: &Client, processes: &[Process]) -> Snapshot {
        let status = client.run_command("admin", doc! { "serverStatus": 1 }).await;
        let fsyncs = status.ok().and_then(|status| Fsyncs::read(&status));
        Snapshot { usages: processes.iter().map(|process| process::usage(process.pid)).collect(), fsyncs }
    }
}

impl Fsyncs {
    /// Reads `psdb.raftLog` of serverStatus, which only PSDB has.
    fn read(status: &Document) -> Option<Fsyncs> {
        let log = status.get_document("psdb").ok()?.get_document("raftLog").ok()?;
        Some(Fsyncs { count: log.get_i64("fsyncs").ok()?, total_us: log.get_i64("fsyncMicros").ok()? })
    }

    /// The difference to `before`; `None` if the server was restarted in between.
    fn since(self, before: Fsyncs) -> Option<FsyncReport> {
        let count = u64::try_from(self.count - before.count).ok()?;
        let total_us = u64::try_from(self.total_us - before.total_us).ok()?;
        Some(FsyncReport { count, total_us })
    }
}

/// The processes on this machine that listen on the URI's ports, and this process.
fn find_processes(options: &Options, client: &Client) -> Vec<Process> {
    let this = Process { pid: std::process::id(), name: "this client".to_owned() };
    if let Some(pid) = options.pid {
        return vec![Process::new(pid), this];
    }
    let hosts = client.options().hosts.iter().filter(|host| is_local(&host.host));
    hosts.filter_map(|host| process::listening(host.port)).chain([this]).collect()
}

fn is_local(host: &str) -> bool {
    host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(fsyncs: i64, micros: i64) -> Document {
        doc! { "psdb": { "raftLog": { "fsyncs": fsyncs, "fsyncMicros": micros } } }
    }

    #[test]
    fn fsyncs_are_the_difference_of_two_statuses() {
        let before = Fsyncs::read(&status(10, 9_000)).expect("a status of PSDB");
        let after = Fsyncs::read(&status(14, 13_000)).expect("a status of PSDB");
        assert_eq!(after.since(before), Some(FsyncReport { count: 4, total_us: 4_000 }));
        assert_eq!(before.since(after), None, "the counters went back: the server was started again");
        assert_eq!(Fsyncs::read(&doc! { "ok": 1 }), None, "another server");
    }
}
