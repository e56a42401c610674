//! Endless queries beside a workload: they show whether one client's absurd queries delay the operations of others.
//!
//! At the end of the measurement they are cancelled with `killOp`, and the report says how much CPU time the server still
//! used for them.

use std::time::{Duration, Instant};

use bson::{Bson, bson, doc};
use client::Client;
use tokio::task::JoinHandle;

use super::process::{self, Process};
use crate::failure::Failure;

/// Marks the queries in `currentOp`.
const COMMENT: &str = "endless query of psdb bench";
/// The CPU time of the server is measured this long after the queries were cancelled.
const OBSERVED: Duration = Duration::from_secs(1);

/// The running queries.
pub(super) struct EndlessQueries {
    client: Client,
    tasks: Vec<JoinHandle<()>>,
}

/// What happened after the queries were cancelled.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cancelled {
    /// The number of queries that were running.
    pub(super) queries: usize,
    /// Until the last of them had ended.
    pub(super) elapsed: Duration,
    /// The CPU time that the servers used in [`OBSERVED`], if it is known.
    pub(super) cpu_seconds: Option<f64>,
}

impl EndlessQueries {
    /// Starts the queries. Each computes on one document of the collection until it is cancelled.
    pub(super) fn start(client: &Client, namespace: (&str, &str), count: u32) -> EndlessQueries {
        let (database, collection) = namespace;
        let command = doc! {
            "aggregate": collection,
            "pipeline": [{ "$limit": 1 }, { "$project": { "n": nested(4) } }],
            "cursor": {},
            "comment": COMMENT,
        };
        let tasks = (0..count).map(|_| {
            let (client, database, command) = (client.clone(), database.to_owned(), command.clone());
            tokio::spawn(async move {
                // It ends with an error, because it is cancelled.
                let _ = client.run_command(&database, command).await;
            })
        });
        EndlessQueries { client: client.clone(), tasks: tasks.collect() }
    }

    /// Cancels the queries and waits until they have ended.
    pub(super) async fn cancel(self, processes: &[Process]) -> Result<Cancelled, Failure> {
        let listed = doc! { "currentOp": 1, "command.comment": COMMENT };
        let listed = self.client.run_command("admin", listed).await?;
        let running = listed.get_array("inprog").cloned().unwrap_or_default();
        let (started, before) = (Instant::now(), cpu_seconds(processes));
        for operation in running.iter().filter_map(Bson::as_document) {
            let id = operation.get("opid").cloned().unwrap_or(Bson::Null);
            self.client.run_command("admin", doc! { "killOp": 1, "op": id }).await?;
        }
        for task in self.tasks {
            task.await.map_err(Failure::refused)?;
        }
        let elapsed = started.elapsed();
        tokio::time::sleep(OBSERVED.saturating_sub(elapsed)).await;
        let cpu_seconds = before.zip(cpu_seconds(processes)).map(|(before, after)| after - before);
        Ok(Cancelled { queries: running.len(), elapsed, cpu_seconds })
    }
}

/// An expression of nested loops with 10,000 rounds each.
fn nested(depth: u32) -> Bson {
    match depth {
        0 => Bson::Int32(1),
        _ => bson!({ "$size": { "$map": { "input": { "$range": [0, 10_000] }, "in": nested(depth - 1) } } }),
    }
}

/// The CPU time of all servers among the processes.
fn cpu_seconds(processes: &[Process]) -> Option<f64> {
    let servers = processes.iter().filter(|process| process.pid != std::process::id());
    let times: Vec<f64> = servers
        .map(|process| process::usage(process.pid).map(|usage| usage.cpu_seconds))
        .collect::<Option<_>>()?;
    (!times.is_empty()).then(|| times.iter().sum())
}

/// The sentence for the report.
pub(super) fn sentence(cancelled: &Cancelled) -> String {
    let Cancelled { queries, elapsed, cpu_seconds } = cancelled;
    let cpu = cpu_seconds.map_or(String::new(), |seconds| {
        format!("; the server used {:.0} ms of CPU in the second after that", seconds * 1000.0)
    });
    format!("{queries} endless queries ended {} ms after they were cancelled{cpu}", elapsed.as_millis())
}

/// The same for the JSON report.
pub(super) fn document(cancelled: &Cancelled) -> serde_json::Value {
    serde_json::json!({
        "queries": cancelled.queries,
        "ended_after_ms": cancelled.elapsed.as_secs_f64() * 1000.0,
        "cpu_ms_after": cancelled.cpu_seconds.map(|seconds| seconds * 1000.0),
    })
}
