//! `psdb reshard --suggest`: shows how the server rates the candidates for a shard key.

use bson::{Bson, Document, doc};
use client::Client;

use super::status::documents;
use crate::failure::Failure;
use crate::{output, table};

pub(super) async fn show(
    client: &Client,
    namespace: &str,
    minutes: Option<u32>,
    json: bool,
) -> Result<(), Failure> {
    let mut command = doc! { "psdbSuggestShardKey": namespace };
    if let Some(minutes) = minutes {
        command.insert("seconds", 60 * i64::from(minutes));
    }
    let mut report = client.run_command("admin", command).await?;
    if json {
        for name in ["ok", "operationTime", "$clusterTime"] {
            report.remove(name);
        }
        return output::json_line(&report);
    }
    let (operations, sampled) = (count(&report, "operations"), count(&report, "sampledDocuments"));
    output::say(format!(
        "{namespace}: {} operation{}, and a sample of {}\n",
        output::grouped(operations),
        if operations == 1 { "" } else { "s" },
        output::documents(sampled)
    ))?;
    if operations > 0 && sampled > 0 {
        let header = ["key", "to one shard", "by time", "values", "most frequent", "missing", "arrays"];
        let rows = Vec::from_iter(documents(&report, "candidates").map(|candidate| row(&report, candidate)));
        output::say(
            table::fitted_rows(&header, &rows, &["by time", "arrays"], output::table_width()) + "\n",
        )?;
    }
    let notes = notes(&report);
    if !notes.is_empty() {
        output::say(notes.join("\n") + "\n")?;
    }
    output::say(text(&report, "summary"))?;
    report
        .get_document("suggestion")
        .map_or(Ok(()), |suggestion| output::say(format!("\n  {}", text(suggestion, "command"))))
}

/// The key of a candidate, with the option by which it differs from the present key if it has the same fields.
fn label(report: &Document, candidate: &Document) -> String {
    let is_present = |candidate: &Document| candidate.get_bool("present").unwrap_or(false);
    let has_present_fields = documents(report, "candidates")
        .any(|other| is_present(other) && other.get("key") == candidate.get("key"));
    let option = if has_present_fields && !is_present(candidate) { " with --unique-ids" } else { "" };
    format!("{}{option}", text(candidate, "keyText"))
}

fn row(report: &Document, candidate: &Document) -> Vec<String> {
    let percent = |name| format!("{:.1}%", 100.0 * candidate.get_f64(name).unwrap_or(0.0));
    let present = if candidate.get_bool("present").unwrap_or(false) { " (present)" } else { "" };
    vec![
        format!("{}{present}", label(report, candidate)),
        percent("oneShardShare"),
        percent("oneShardTimeShare"),
        output::grouped(count(candidate, "distinctValues")),
        percent("mostFrequentShare"),
        percent("missingShare"),
        percent("arrayShare"),
    ]
}

/// What speaks against each key, and what the figures lack.
fn notes(report: &Document) -> Vec<String> {
    let mut notes = Vec::new();
    for candidate in documents(report, "candidates") {
        let key = label(report, candidate);
        let drawbacks = candidate.get_array("drawbacks").into_iter().flatten().filter_map(Bson::as_str);
        notes.extend(drawbacks.map(|drawback| format!("{key}: {drawback}")));
        notes.extend(
            documents(candidate, "forbiddenWrites")
                .map(|write| format!("  {} {}", text(write, "shape"), text(write, "reason"))),
        );
        if let moving @ 1.. = count(candidate, "movingWrites") {
            notes.push(format!(
                "{key}: {moving} of the observed writes set it, and each change takes a transaction"
            ));
        }
    }
    if let unrecorded @ 1.. = count(report, "unrecordedOperations") {
        notes.push(format!(
            "There were too many shapes to keep: {unrecorded} operations of all collections are left out."
        ));
    }
    notes.extend(
        documents(report, "silent")
            .map(|node| format!("Node {} did not answer: its clients are left out.", text(node, "node"))),
    );
    notes
}

fn text<'d>(document: &'d Document, name: &str) -> &'d str {
    document.get_str(name).unwrap_or_default()
}

fn count(document: &Document, name: &str) -> u64 {
    document.get_i64(name).map_or(0, i64::unsigned_abs)
}
