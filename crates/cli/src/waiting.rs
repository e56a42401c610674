//! Says on standard error what a command waits for: first the command itself, then the progress of an index build or a scrub,
//! and what is wrong with the cluster, if anything is.
//!
//! Always holds: concurrent commands of a client report one at a time, and a line is not repeated within half a minute.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bson::{Bson, Document, doc};
use client::{Client, ClientError, ConnectionString, SlowCommand, WaitObserver};
use futures::FutureExt;
use tokio::sync::Mutex;

use crate::{output, size};

/// The pause between two looks at the health of the cluster.
const HEALTH_INTERVAL: Duration = Duration::from_secs(3);
const REPEAT_AFTER: Duration = Duration::from_secs(30);
/// The pause between two lines of progress is a quarter of the time so far, and at most this.
const PROGRESS_PAUSE_MAX: Duration = Duration::from_secs(60);
/// Commands that wait for events, or whose progress is shown. Only a problem of the cluster is worth a line then.
const EXPECTED_TO_WAIT: [&str; 4] = ["getMore", "psdbChanges", "psdbUndo", "reshardCollection"];

struct Reporter {
    /// A client without an observer, and with connections of its own.
    client: Client,
    /// The recent lines, and when they were printed.
    said: BTreeMap<String, Instant>,
}

/// An observer for a client with these options.
pub(crate) fn observer(options: &ConnectionString) -> WaitObserver {
    let mut options = options.clone();
    (options.wait_observer, options.waits_for_start) = (None, false);
    let reporter = Arc::new(Mutex::new(Reporter { client: Client::new(options), said: BTreeMap::new() }));
    WaitObserver(Arc::new(move |command| {
        let reporter = reporter.clone();
        async move { reporter.lock().await.report(command).await }.boxed()
    }))
}

impl Reporter {
    async fn report(&mut self, command: SlowCommand) {
        if !EXPECTED_TO_WAIT.contains(&command.name.as_str()) {
            let hosts = Vec::from_iter(self.client.options().hosts.iter().map(ToString::to_string));
            self.say(format!("waiting for {} to answer {}", hosts.join(" or "), describe(&command)));
        }
        let began = Instant::now();
        let mut progress_due = began;
        loop {
            match self.client.run_command("admin", doc! { "psdbHealth": 1 }).await {
                Ok(health) => {
                    outage(&health).into_iter().for_each(|line| self.say(line));
                    if progress_due <= Instant::now() {
                        progress(&command, &health).into_iter().for_each(|line| self.say(line));
                        progress_due = Instant::now() + (began.elapsed() / 4).min(PROGRESS_PAUSE_MAX);
                    }
                }
                Err(ClientError::Unreachable(reason)) => self.say(format!("waiting for a server: {reason}")),
                // The user may not ask, or the server is no PSDB.
                Err(_) => return,
            }
            tokio::time::sleep(HEALTH_INTERVAL).await;
        }
    }

    fn say(&mut self, line: String) {
        self.said.retain(|_, when| when.elapsed() < REPEAT_AFTER);
        if let Entry::Vacant(entry) = self.said.entry(line) {
            output::warn(format!("psdb: {}", entry.key()));
            entry.insert(Instant::now());
        }
    }
}

fn describe(SlowCommand { name, database, subject }: &SlowCommand) -> String {
    match (database.as_str(), subject) {
        ("admin", None) => name.clone(),
        ("admin", Some(subject)) => format!("{name} on {subject}"),
        (_, None) => format!("{name} on {database}"),
        (_, Some(collection)) => format!("{name} on {database}.{collection}"),
    }
}

/// How far the work of a command is, according to a reply to `psdbHealth`.
fn progress(command: &SlowCommand, health: &Document) -> Vec<String> {
    let list = |name| health.get_array(name).into_iter().flatten().filter_map(Bson::as_document);
    let count = |of: &Document, name: &str| of.get_i64(name).map_or(0, i64::unsigned_abs);
    match (command.name.as_str(), &command.subject) {
        ("createIndexes", Some(collection)) => {
            let namespace = format!("{}.{collection}", command.database);
            let line = |build: &Document| {
                let index = build.get_str("index").unwrap_or_default();
                let (done, total) =
                    (output::grouped(count(build, "done")), output::documents(count(build, "total")));
                format!("waiting for the index {index} of {namespace}: {done} of {total}")
            };
            list("indexBuilds")
                .filter(|build| build.get_str("ns").is_ok_and(|of| of == namespace))
                .map(line)
                .collect()
        }
        ("psdbScrub", _) => {
            let line = |node: &Document| {
                let scrub = node
                    .get_document("scrub")
                    .ok()
                    .filter(|scrub| scrub.get_bool("running").unwrap_or(false))?;
                let [done, total, bytes] =
                    ["replicasDone", "replicasTotal", "bytesRead"].map(|name| count(scrub, name));
                let name = node.get_str("name").ok()?;
                Some(format!(
                    "waiting for the scrub of {name}: {done} of {total} replicas, {} read",
                    size::shown(bytes)
                ))
            };
            list("nodes").filter_map(line).collect()
        }
        _ => Vec::new(),
    }
}

/// The problems in a reply to `psdbHealth`, if one of them makes clients wait.
fn outage(health: &Document) -> Option<String> {
    let problems = health.get_array("problems").ok()?.iter().filter_map(Bson::as_document);
    let problems = Vec::from_iter(problems.filter_map(|problem| problem.get_str("what").ok())).join(" ");
    let has_silent_nodes = health.get_array("silent").is_ok_and(|silent| !silent.is_empty());
    match (health.get_str("level").is_ok_and(|level| level == "critical"), has_silent_nodes) {
        (true, true) => Some(format!(
            "{problems} A shard needs a majority of its copies to elect a primary; 'psdb status' says what to do"
        )),
        (true, false) | (false, true) => Some(format!("{problems} 'psdb status' says what to do")),
        (false, false) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_shown_the_progress_of_its_own_work() {
        let health = doc! {
            "indexBuilds": [{ "ns": "t.c", "index": "a_1", "done": 500_i64, "total": 2_000_i64 }, { "ns": "t.d" }],
            "nodes": [
                { "name": "n1", "scrub": { "running": false } },
                { "name": "n2", "scrub": { "running": true, "replicasDone": 1_i64, "replicasTotal": 4_i64, "bytesRead": 1_i64 << 30 } },
            ],
        };
        let lines = |name: &str| {
            progress(
                &SlowCommand {
                    name: name.to_owned(),
                    database: "t".to_owned(),
                    subject: Some("c".to_owned()),
                },
                &health,
            )
        };
        assert_eq!(lines("createIndexes"), ["waiting for the index a_1 of t.c: 500 of 2,000 documents"]);
        assert_eq!(lines("psdbScrub"), ["waiting for the scrub of n2: 1 of 4 replicas, 1.0 GiB read"]);
        assert!(lines("find").is_empty());
    }
}
