//! Queries in a cluster whose version is too old for today's requests.

use base::versions::{ClusterVersion, Feature};
use bson::Bson;
use cluster::command::{ExplainCommand, ReadSpec, ScanCommand};
use document::pipeline::Pipeline;
use query::tree::{LogicalPlan, Summary, legacy};

/// The plan of a pipeline whose text the shards divide themselves.
pub(super) fn plan(
    version: ClusterVersion,
    read: Box<ReadSpec>,
    parsed: Pipeline,
    summary: Option<Summary>,
) -> LogicalPlan<'static> {
    legacy::plan(read, parsed, summary, version.has(Feature::EarlyFilters))
}

/// Adds that text to the request.
pub(super) fn send_pipeline(version: ClusterVersion, given: &[Bson], scan: &mut ScanCommand) {
    (scan.pipeline, scan.rearranged) = (legacy::sent_stages(given), version.has(Feature::EarlyFilters));
}

/// What the nodes can explain of a command. The oldest explain only the read of a count or a write.
pub(super) fn explainable(version: ClusterVersion, command: ExplainCommand) -> ExplainCommand {
    let is_newer = matches!(command, ExplainCommand::Count(_) | ExplainCommand::Write { .. });
    match command.read().filter(|_| is_newer && !version.has(Feature::AccessControl)) {
        Some(read) => ExplainCommand::Read { namespace: command.namespace().clone(), read: read.clone() },
        None => command,
    }
}
