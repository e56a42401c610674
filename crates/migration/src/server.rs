//! A client whose errors say which side has failed, and in which command.

use bson::{Document, doc};
use client::{Client, ClientError, DocumentCursor};
use document::DocBuf;

use crate::{Error, Result};

/// See the module's comment.
pub(crate) struct Server {
    pub(crate) client: Client,
    pub(crate) side: &'static str,
}

/// An open cursor of a [`Server`].
pub(crate) struct Cursor {
    cursor: DocumentCursor,
    context: String,
}

impl Server {
    pub(crate) async fn run(&self, database: &str, command: Document) -> Result<Document> {
        let context = self.context(database, &command);
        self.client.run_command(database, command).await.map_err(|error| Error::Server { context, error })
    }

    pub(crate) async fn open(&self, database: &str, command: Document) -> Result<Cursor> {
        let context = self.context(database, &command);
        match self.client.open_cursor(database, command).await {
            Ok(cursor) => Ok(Cursor { cursor, context }),
            Err(error) => Err(Error::Server { context, error }),
        }
    }

    pub(crate) async fn collect(&self, database: &str, command: Document) -> Result<Vec<Document>> {
        let Cursor { cursor, context } = self.open(database, command).await?;
        cursor.collect().await.map_err(|error| Error::Server { context, error })
    }

    /// The names of a database's collections and views.
    pub(crate) async fn names(&self, database: &str) -> Result<Vec<String>> {
        let listed = self.collect(database, doc! { "listCollections": 1, "nameOnly": true }).await?;
        Ok(listed.iter().filter_map(|entry| Some(entry.get_str("name").ok()?.to_owned())).collect())
    }

    pub(crate) fn context(&self, database: &str, command: &Document) -> String {
        match command.iter().next() {
            Some((name, bson::Bson::String(subject))) => {
                format!("{name} of {database}.{subject} in the {}", self.side)
            }
            first => format!("{} in the {}", first.map_or("", |(name, _)| name), self.side),
        }
    }
}

impl Cursor {
    /// The next batch, or `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<DocBuf>>> {
        let failed = |error: ClientError| Error::Server { context: self.context.clone(), error };
        self.cursor.next_batch().await.map_err(failed)
    }
}
