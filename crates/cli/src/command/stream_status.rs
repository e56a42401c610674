//! The part of `psdb status` about the change logs of all nodes, and the change streams of their clients.

use std::cmp::Reverse;

use bson::{DateTime, Document};

use super::status::{documents, text};
use crate::execute::number;
use crate::{output, table};

/// Most streams that are listed.
const STREAM_LINES_MAX: usize = 10;

/// The tables for a reply to `psdbStatus`. Nodes that are down are left out.
pub(super) fn tables(cluster: &Document) -> Vec<String> {
    let nodes: Vec<(String, &Document)> = documents(cluster, "nodes")
        .filter_map(|node| Some((text(node, "name"), node.get_document("changeStreams").ok()?)))
        .collect();
    logs_table(&nodes).into_iter().chain(streams_table(&nodes)).collect()
}

fn logs_table(nodes: &[(String, &Document)]) -> Option<String> {
    let row = |(name, figures): &(String, &Document)| {
        let mebibytes = |name| format!("{:.1} MiB", number(figures, name) as f64 / f64::from(1 << 20));
        let count = |name| output::grouped(u64::try_from(number(figures, name)).unwrap_or(0));
        let oldest = figures.get_datetime("oldestUsableTime").ok().and_then(whole_second_after);
        let oldest = oldest.unwrap_or_else(|| "the log is off".to_owned());
        vec![
            name.clone(),
            mebibytes("logBytes"),
            mebibytes("logBytesMax"),
            oldest,
            count("open"),
            count("eventsSent"),
        ]
    };
    let rows: Vec<Vec<String>> = nodes.iter().map(row).collect();
    let header = ["node", "change log", "limit", "oldest usable time", "streams", "events sent"];
    (!rows.is_empty()).then(|| table::fitted_rows(&header, &rows, &["events sent"], output::table_width()))
}

/// Rounds up, so that `psdb watch --since` can use the text.
fn whole_second_after(time: &DateTime) -> Option<String> {
    let seconds = time.timestamp_millis().div_euclid(1000) + 1;
    DateTime::from_millis(seconds.saturating_mul(1000)).try_to_rfc3339_string().ok()
}

/// The streams with the largest lags.
fn streams_table(nodes: &[(String, &Document)]) -> Option<String> {
    let mut streams: Vec<(&String, &Document)> = nodes
        .iter()
        .flat_map(|(name, figures)| documents(figures, "streams").map(move |stream| (name, stream)))
        .collect();
    streams.sort_by_key(|(_, stream)| Reverse(number(stream, "lagMillis")));
    let row = |(node, stream): (&String, &Document)| {
        let lag = format!("{:.1} s", number(stream, "lagMillis") as f64 / 1e3);
        vec![text(stream, "ns"), lag, node.clone(), number(stream, "cursorId").to_string()]
    };
    let rows: Vec<Vec<String>> = streams.into_iter().take(STREAM_LINES_MAX).map(row).collect();
    if rows.is_empty() {
        return None;
    }
    let header = ["stream on", "lag", "node", "cursor"];
    let shown = table::fitted_rows(&header, &rows, &["cursor"], output::table_width());
    let open: i64 = nodes.iter().map(|(_, figures)| number(figures, "open")).sum();
    Some(match open > rows.len() as i64 {
        true => format!(
            "{shown}\nThese are the {} of {open} streams that lag most; --json lists more",
            rows.len()
        ),
        false => shown,
    })
}

#[cfg(test)]
mod tests {
    use bson::doc;

    use super::*;

    #[test]
    fn logs_are_shown_for_each_node_and_streams_by_their_lag() {
        let streams =
            Vec::from_iter((0..12).map(|at| doc! { "ns": format!("shop.c{at}"), "lagMillis": at * 500 }));
        let first = doc! {
            "logBytes": 3 << 19, "logBytesMax": 1 << 30, "oldestUsableTime": DateTime::from_millis(1_200),
            "open": 12, "streams": streams,
        };
        let cluster = doc! {
            "nodes": [{ "name": "n1", "changeStreams": first }, { "name": "n2", "changeStreams": {} }, { "name": "n3" }],
        };
        let [logs, streams] = <[String; 2]>::try_from(tables(&cluster)).expect("two tables");
        for part in ["1.5 MiB", "1024.0 MiB", "1970-01-01T00:00:02Z", "the log is off"] {
            assert!(logs.contains(part) && !logs.contains("n3"), "{logs}");
        }
        assert!(streams.contains("5.5 s") && streams.contains("10 of 12 streams"), "{streams}");
        assert!(streams.contains("shop.c2") && !streams.contains("shop.c0"), "{streams}");
        assert!(tables(&doc! { "nodes": [{ "name": "n3" }] }).is_empty());
    }
}
