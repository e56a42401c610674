//! Shared by the key-value commands, which store documents `{_id: key, value: ...}` in one collection.

use bson::{Bson, Document};
use client::{Client, DocumentCursor};

use crate::connection::{ServerArgs, split_namespace};
use crate::failure::Failure;
use crate::request::Request;

/// The server and the collection of the keys.
#[derive(clap::Args)]
pub(super) struct KvTarget {
    #[command(flatten)]
    target: ServerArgs,
    /// The collection of the keys, as DATABASE.COLLECTION.
    #[arg(long, default_value = "kv.default", value_name = "NAMESPACE")]
    namespace: String,
}

/// A connection to the collection of the keys.
pub(super) struct KvStore {
    client: Client,
    database: String,
    /// The collection's name.
    pub(super) collection: String,
}

impl KvTarget {
    /// Creates the client, which connects with the first command.
    pub(super) fn open(&self) -> Result<KvStore, Failure> {
        let (database, collection) = split_namespace(&self.namespace)?;
        let client = self.target.connect()?;
        Ok(KvStore { client, database: database.to_owned(), collection: collection.to_owned() })
    }
}

impl KvStore {
    /// Sends a command and returns its reply.
    pub(super) async fn command(&self, request: Request) -> Result<Document, Failure> {
        Ok(self.client.run_command(&self.database, request.command).await?)
    }

    /// Opens a cursor.
    pub(super) async fn cursor(&self, request: Request) -> Result<DocumentCursor, Failure> {
        Ok(self.client.open_cursor(&self.database, request.command).await?)
    }
}

/// Formats a value for `get`: strings unchanged, and everything else as JSON.
pub(super) fn text(value: &Bson) -> String {
    match value {
        Bson::String(text) => text.clone(),
        value => crate::literal::json::line(value, crate::literal::json::Form::Relaxed),
    }
}
