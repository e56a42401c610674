//! `psdb scrub`: lets all nodes look for damage now, and reports what they find.
//!
//! Invariant: the exit code is 0 only if every node has checked all that it has, and found nothing.

use bson::{Bson, Document, doc};

use super::status::{documents, text};
use crate::connection::ReportArgs;
use crate::execute;
use crate::failure::Failure;
use crate::output;

/// Check the files of all nodes, and compare their replicas.
#[derive(clap::Args)]
#[command(
    after_help = "Damaged replicas are rebuilt from the other copies. The exit code is 1 if something was \
    damaged or could not be checked.\n\nExamples:\n  psdb scrub\n  psdb scrub --uri 127.0.0.1:27018 --json"
)]
pub(super) struct Arguments {
    #[command(flatten)]
    report: ReportArgs,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let mut reply = arguments.report.target.connect()?.run_command("admin", doc! { "psdbScrub": 1 }).await?;
    reply.remove("ok");
    let printed = match arguments.report.json {
        true => output::json_line(&reply),
        false => output::say(Vec::from_iter(documents(&reply, "nodes").map(line)).join("\n")),
    };
    // A reader that closes the output early must not turn the result into a success.
    match reply.get_bool("clean").unwrap_or(false) {
        true => printed,
        false => Err(Failure::refused("not all copies are known to be good; 'psdb status' says what to do")),
    }
}

/// The result of one node.
fn line(node: &Document) -> String {
    let name = text(node, "node");
    if let Ok(reason) = node.get_str("reason") {
        return format!("{name}: not checked: {reason}");
    }
    let damaged = execute::number(node, "damaged");
    let mut findings = Vec::from_iter((damaged > 0).then(|| format!("{damaged} damaged")));
    for (field, finding) in [("differing", "different from another copy"), ("uncompared", "not compared")] {
        let shards = node.get_array(field).into_iter().flatten().filter_map(Bson::as_i64);
        let shards = Vec::from_iter(shards.map(|shard| format!("s{shard}")));
        findings.extend((!shards.is_empty()).then(|| format!("{finding}: {}", shards.join(", "))));
    }
    let findings = if findings.is_empty() { "no damage".to_owned() } else { findings.join("; ") };
    format!("{name}: replicas checked: {}; {findings}", execute::number(node, "replicas"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_node_has_a_line_with_its_findings() {
        assert_eq!(line(&doc! { "node": "n1", "replicas": 4 }), "n1: replicas checked: 4; no damage");
        assert_eq!(line(&doc! { "node": "n2", "reason": "it is down" }), "n2: not checked: it is down");
        assert_eq!(
            line(&doc! { "node": "n3", "replicas": 4, "damaged": 1, "uncompared": [7_i64, 8_i64] }),
            "n3: replicas checked: 4; 1 damaged; not compared: s7, s8"
        );
    }
}
