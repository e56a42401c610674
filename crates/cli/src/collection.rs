//! Access to one collection from many tasks: for loading, for the benchmark, and for the clients of the demo.
//!
//! Frequent operations (inserts and reads by `_id`) send raw documents, because on a small machine the server needs the
//! client's CPU time.

use bson::{Bson, Document, RawDocumentBuf, rawdoc};
use client::{Client, ClientError, ClientTransaction};
use document::DocBuf;

use crate::execute;
use crate::request::{self, Request};

/// A collection with a client for it. Clones share the client's connections.
#[derive(Clone)]
pub struct Collection {
    client: Client,
    database: String,
    name: String,
}

impl Collection {
    /// The collection `name` of `database`.
    pub fn new(client: &Client, database: &str, name: &str) -> Collection {
        Collection { client: client.clone(), database: database.to_owned(), name: name.to_owned() }
    }

    /// The collection of the same database whose name has `ending` in addition.
    pub fn sibling(&self, ending: &str) -> Collection {
        Collection { name: format!("{}{ending}", self.name), ..self.clone() }
    }

    /// Its client.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// `DATABASE.COLLECTION`.
    pub fn namespace(&self) -> String {
        format!("{}.{}", self.database, self.name)
    }

    /// Runs the command `name` on the collection in a transaction.
    pub async fn run_in(
        &self,
        transaction: &mut ClientTransaction,
        name: &str,
        fields: Document,
    ) -> Result<Document, ClientError> {
        let mut command = bson::doc! { name: &self.name };
        command.extend(fields);
        transaction.run_command(&self.database, command).await
    }

    /// Creates the collection. Succeeds if it exists without options.
    pub async fn create(&self) -> Result<(), ClientError> {
        self.client.run_command(&self.database, bson::doc! { "create": &self.name }).await.map(drop)
    }

    /// Inserts documents with one command. The error reports every refused document. With `ordered`, the server stops
    /// at the first of them.
    pub async fn insert(&self, documents: &[RawDocumentBuf], ordered: bool) -> Result<(), ClientError> {
        let command = rawdoc! { "insert": self.name.as_str(), "ordered": ordered };
        self.client.run_raw(&self.database, &command, documents).await?;
        Ok(())
    }

    /// Like [`Collection::insert`], for statements that each update one document. Returns the reply.
    pub async fn update_each(
        &self,
        statements: &[RawDocumentBuf],
        ordered: bool,
    ) -> Result<Document, ClientError> {
        let command = rawdoc! { "update": self.name.as_str(), "ordered": ordered };
        Ok(self.client.run_raw(&self.database, &command, statements).await?.to_document())
    }

    /// Its indexes, as `listIndexes` describes them. It has none if it does not exist.
    pub async fn indexes(&self) -> Result<Vec<Document>, ClientError> {
        // `listIndexes` would fail then, and `psdb top` would show that as an error of a client.
        let list = bson::doc! { "listCollections": 1, "filter": { "name": &self.name }, "nameOnly": true, "authorizedCollections": true };
        if self.client.open_cursor(&self.database, list).await?.next().await?.is_none() {
            return Ok(Vec::new());
        }
        let mut cursor =
            self.client.open_cursor(&self.database, bson::doc! { "listIndexes": &self.name }).await?;
        let mut indexes = Vec::new();
        while let Some(index) = cursor.next().await? {
            indexes.push(index);
        }
        Ok(indexes)
    }

    /// Whether a document matches. The server sends the document, but it is not decoded.
    pub async fn has(&self, filter: RawDocumentBuf) -> Result<bool, ClientError> {
        let name = self.name.as_str();
        let command = rawdoc! { "find": name, "filter": filter, "limit": 1, "singleBatch": true };
        let reply = self.client.run_raw(&self.database, &command, &[]).await?;
        Ok(first_batch_length(&reply) > 0)
    }

    /// Updates the first document that matches. Returns false when there is none.
    pub async fn update(&self, filter: RawDocumentBuf, change: RawDocumentBuf) -> Result<bool, ClientError> {
        let command = rawdoc! { "update": self.name.as_str(), "updates": [{ "q": filter, "u": change }] };
        let reply = self.client.run_raw(&self.database, &command, &[]).await?;
        Ok(reply.as_doc().get("n").is_some_and(|matched| matches!(matched, document::Value::Int32(1))))
    }

    /// Reads all results and returns their number.
    pub async fn scan(&self, filter: Document, options: Document) -> Result<u64, ClientError> {
        let command = request::find(&self.name, filter, options).command;
        let mut cursor = self.client.open_cursor(&self.database, command).await?;
        let mut found = 0;
        while cursor.next_raw().await?.is_some() {
            found += 1;
        }
        Ok(found)
    }

    /// The first document that matches.
    pub async fn find_one(&self, filter: Document) -> Result<Option<Document>, ClientError> {
        let options = bson::doc! { "limit": 1, "singleBatch": true };
        let command = request::find(&self.name, filter, options).command;
        self.client.open_cursor(&self.database, command).await?.next().await
    }

    /// The number of documents that match.
    pub async fn count(&self, filter: Document) -> Result<u64, ClientError> {
        let reply = self.run(request::count(&self.name, filter, Document::new())).await?;
        Ok(u64::try_from(execute::number(&reply, "n")).unwrap_or(0))
    }

    /// The distinct values of a field.
    pub async fn distinct(&self, field: &str, filter: Document) -> Result<Vec<Bson>, ClientError> {
        let reply = self.run(request::distinct(&self.name, field, filter)).await?;
        Ok(reply.get_array("values").cloned().unwrap_or_default())
    }

    /// Drops the collection if it exists.
    pub async fn drop(&self) -> Result<(), ClientError> {
        match self.client.run_command(&self.database, bson::doc! { "drop": &self.name }).await {
            Err(error) if error.code() != Some(base::Code::NAMESPACE_NOT_FOUND) => Err(error),
            _ => Ok(()),
        }
    }

    /// Sends a request to the collection's database.
    pub async fn run(&self, request: Request) -> Result<Document, ClientError> {
        self.client.run_command(&self.database, request.command).await
    }
}

fn first_batch_length(reply: &DocBuf) -> usize {
    let cursor = reply.as_doc().get("cursor").and_then(|cursor| cursor.as_document());
    let batch = cursor.and_then(|cursor| cursor.get("firstBatch")?.as_array());
    batch.map_or(0, |batch| batch.len())
}
