//! The table of background work in `psdb status`: what each node copies, builds or checks, how fast, and the time left.

use base::words::duration;
use bson::Document;

use super::availability::documents;
use crate::{output, size, table};

/// Most tasks of a node that are shown.
const TASKS_MAX: usize = 8;

/// `None` if no node of `psdbStatus` has a task.
pub(super) fn table(cluster: &Document) -> Option<String> {
    let mut rows = Vec::new();
    for node in documents(cluster, "nodes") {
        let (Ok(name), Ok(background)) = (node.get_str("name"), node.get_document("background")) else {
            continue;
        };
        rows.extend(documents(background, "tasks").take(TASKS_MAX).map(|task| row(name, task)));
        let more = background.get_i64("taskCount").unwrap_or(0).saturating_sub(TASKS_MAX as i64);
        rows.extend((more > 0).then(|| vec![name.to_owned(), format!("and {more} more")]));
    }
    let header = ["node", "background work", "shard", "priority", "done", "rate", "time left"];
    (!rows.is_empty()).then(|| table::fitted_rows(&header, &rows, &["priority"], output::table_width()))
}

/// How many of a snapshot's stored bytes were sent to a node, and their total.
pub(super) fn snapshot_progress(cluster: &Document, shard: i64, to: &str) -> Option<(i64, i64)> {
    documents(cluster, "nodes")
        .filter_map(|node| node.get_document("background").ok())
        .flat_map(|background| documents(background, "tasks"))
        .filter(|task| task.get_i64("shard").ok() == Some(shard) && task.get_str("peer").ok() == Some(to))
        .find_map(|task| task.get_i64("doneBytes").ok().zip(task.get_i64("totalBytes").ok()))
}

fn row(node: &str, task: &Document) -> Vec<String> {
    let text = |name: &str| task.get_str(name).unwrap_or_default();
    let number = |name: &str| task.get_i64(name).ok().map(i64::unsigned_abs);
    let work = match text("kind") {
        "snapshot-sent" => format!("snapshot to {}", text("peer")),
        "snapshot-received" => format!("snapshot from {}", text("peer")),
        kind => kind.replace('-', " "),
    };
    let bytes = number("bytes").filter(|bytes| *bytes > 0);
    let cells = [
        Some(node.to_owned()),
        Some(work),
        number("shard").map(|shard| format!("s{shard} {}", text("collection"))),
        Some(text("priority").to_owned()),
        number("percent").map(|percent| format!("{percent}%")).or(bytes.map(size::shown)),
        bytes.and(number("bytesPerSecond")).map(|rate| format!("{}/s", size::shown(rate))),
        task.get_i64("secondsLeft").ok().map(duration),
    ];
    cells.map(Option::unwrap_or_default).into()
}

#[cfg(test)]
mod tests {
    use bson::doc;

    use super::*;

    #[test]
    fn a_task_shows_what_its_node_knows() {
        let copy = doc! {
            "kind": "snapshot-sent", "priority": "growth", "shard": 7_i64, "collection": "t.c", "peer": "n4",
            "bytes": 9_i64, "bytesPerSecond": 3_i64 << 20, "percent": 40_i64, "secondsLeft": 200_i64,
        };
        assert_eq!(
            row("n1", &copy),
            ["n1", "snapshot to n4", "s7 t.c", "growth", "40%", "3.0 MiB/s", "3 minutes"]
        );
        let expiry = doc! { "kind": "expiry", "priority": "routine", "shard": null, "bytes": 0_i64, "bytesPerSecond": 0_i64 };
        assert_eq!(row("n1", &expiry), ["n1", "expiry", "", "routine", "", "", ""]);
        let busy = doc! { "name": "n1", "background": { "taskCount": 50_i64, "tasks": vec![copy; 32] } };
        assert!(table(&doc! { "nodes": [busy] }).is_some_and(|table| table.contains("and 42 more")));
        assert_eq!(table(&doc! { "nodes": [{ "name": "idle" }] }), None);
    }
}
