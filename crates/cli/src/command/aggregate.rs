//! `psdb aggregate`: runs a pipeline and prints the results as JSON lines.

use bson::Document;

use super::input;
use crate::connection::ServerArgs;
use crate::failure::Failure;
use crate::request;

/// Run an aggregation pipeline and print its results, one line of JSON each.
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    psdb aggregate shop.users '[{$group: {_id: \"$city\", n: {$sum: 1}}}, {$sort: {n: -1}}]'\n  \
    psdb aggregate shop.users '{$match: {age: {$gt: 30}}}' '{$count: \"n\"}'")]
pub(super) struct Arguments {
    #[command(flatten)]
    target: ServerArgs,
    /// DATABASE.COLLECTION.
    namespace: String,
    /// The pipeline as one array, or each stage as an argument.
    #[arg(required = true)]
    pipeline: Vec<String>,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let stages = input::stages(&arguments.pipeline)?;
    let build = |collection: &str| request::aggregate(collection, stages, Document::new());
    input::send(&arguments.target, &arguments.namespace, build).await
}
