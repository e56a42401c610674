//! `psdb delete`: deletes one or all documents that match.

use bson::Document;

use super::input;
use crate::connection::ServerArgs;
use crate::failure::Failure;
use crate::request;

/// Delete the first document that matches a filter, or all with --multi.
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    psdb delete shop.users '{_id: 1}'\n  \
    psdb delete shop.sessions '{seen: {$lt: ISODate(\"2024-01-01\")}}' --multi")]
pub(super) struct Arguments {
    #[command(flatten)]
    target: ServerArgs,
    /// DATABASE.COLLECTION.
    namespace: String,
    /// The filter.
    filter: String,
    /// Delete all documents that match.
    #[arg(long)]
    multi: bool,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let filter = input::document(&arguments.filter, "filter")?;
    let build = |collection: &str| request::delete(collection, filter, arguments.multi, Document::new());
    input::send(&arguments.target, &arguments.namespace, build).await
}
