//! `psdb del KEY`: deletes a key.

use bson::{Document, doc};

use super::kv::KvTarget;
use crate::execute;
use crate::failure::Failure;
use crate::request;

/// Delete a key. The exit code is 1 if it does not exist.
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  psdb del greeting")]
pub(super) struct Arguments {
    #[command(flatten)]
    store: KvTarget,
    /// The key.
    key: String,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let store = arguments.store.open()?;
    let filter = doc! { "_id": &arguments.key };
    let reply = store.command(request::delete(&store.collection, filter, false, Document::new())).await?;
    match execute::number(&reply, "n") {
        0 => Err(Failure::refused(format!("there is no key {:?}", arguments.key))),
        _ => Ok(()),
    }
}
