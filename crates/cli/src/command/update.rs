//! `psdb update`: updates one or all documents that match.

use bson::Document;

use super::input;
use crate::connection::ServerArgs;
use crate::failure::Failure;
use crate::request;

/// Update the first document that matches a filter, or all with --multi.
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    psdb update shop.users '{name: \"Ada\"}' '{$set: {age: 36}}'\n  \
    psdb update shop.users '{age: {$lt: 18}}' '{$set: {minor: true}}' --multi\n  \
    psdb update shop.stock '{_id: \"tea\"}' '{$inc: {n: 5}}' --upsert")]
pub(super) struct Arguments {
    #[command(flatten)]
    target: ServerArgs,
    /// DATABASE.COLLECTION.
    namespace: String,
    /// The filter.
    filter: String,
    /// The update: operators such as {$set: {..}}, a pipeline [..], or with --replace a new document.
    update: String,
    /// Insert a document if none matches.
    #[arg(long)]
    upsert: bool,
    /// Update all documents that match.
    #[arg(long)]
    multi: bool,
    /// Replace the whole document by the new one.
    #[arg(long, conflicts_with = "multi")]
    replace: bool,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let filter = input::document(&arguments.filter, "filter")?;
    let update = input::value(&arguments.update, "update")?;
    let has_operators = |update: &Document| update.keys().next().is_some_and(|name| name.starts_with('$'));
    let replaces = update.as_document().is_some_and(|update| !has_operators(update));
    match (replaces, arguments.replace) {
        (true, false) => {
            return Err(Failure::usage(
                "this update would remove all other fields of the document: use {$set: {..}} to change some fields, or \
                 --replace to replace the document",
            ));
        }
        (false, true) => {
            return Err(Failure::usage("--replace needs a whole document, without operators such as $set"));
        }
        _ => {}
    }
    let mut options = Document::new();
    if arguments.upsert {
        options.insert("upsert", true);
    }
    let build = |collection: &str| request::update(collection, filter, update, arguments.multi, options);
    input::send(&arguments.target, &arguments.namespace, build).await
}
