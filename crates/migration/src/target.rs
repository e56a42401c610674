//! Changes the collections of the target.
//!
//! Always holds: a write of documents ends within [`WRITE_TIME_MAX`], also if its answer is lost. Whoever waits that long after one
//! without an answer cannot be overtaken by it.

use std::cell::Cell;
use std::time::Duration;

use base::{Code, Namespace};
use bson::{Document, RawDocumentBuf, doc};
use client::{Client, ClientError, ConnectionString};
use document::DocBuf;
use futures::{StreamExt, TryStreamExt};

use crate::definition::{Definition, Kind, index_name, is_id_index, is_same};
use crate::error::ignoring;
use crate::id::{Id, among, between, portions};
use crate::server::{Cursor, Server};
use crate::{Error, Result};

pub(crate) const WRITE_TIME_MAX: Duration = Duration::from_secs(10);
const BATCH_BYTES: usize = 1 << 20;
const BATCH_DOCUMENTS: usize = 2_000;
const BATCHES_AT_A_TIME: usize = 4;

/// See the module's comment.
pub(crate) struct Target {
    pub(crate) server: Server,
    /// The writes of documents whose outcome is not known.
    pub(crate) unanswered: Cell<usize>,
}

impl Target {
    pub(crate) fn new(options: ConnectionString) -> Target {
        Target { server: Server { client: Client::new(options), side: "target" }, unanswered: Cell::new(0) }
    }

    pub(crate) async fn drop(&self, name: &Namespace) -> Result<()> {
        let dropped = self.server.run(&name.database, doc! { "drop": &name.collection }).await;
        ignoring(Code::NAMESPACE_NOT_FOUND, dropped).map(drop)
    }

    /// Makes it empty, and without indexes.
    pub(crate) async fn create(&self, definition: &Definition) -> Result<()> {
        self.drop(&definition.name).await?;
        self.server.run(&definition.name.database, definition.create()).await.map(drop)
    }

    /// Gives it exactly the `wanted` indexes. An index that it has is kept if `built` says that it was made from the wanted one.
    pub(crate) async fn set_indexes(
        &self,
        definition: &Definition,
        built: &[Document],
        wanted: &[Document],
    ) -> Result<()> {
        let Namespace { database, collection } = &definition.name;
        let mut missing = Vec::from_iter(wanted);
        for index in self.server.collect(database, doc! { "listIndexes": collection }).await? {
            let name = index_name(&index);
            let origin = built.iter().find(|built| index_name(built) == name);
            match origin.and_then(|origin| missing.iter().position(|wanted| is_same(wanted, origin))) {
                Some(position) => drop(missing.remove(position)),
                None if is_id_index(&index) => {}
                None => {
                    drop(self.server.run(database, doc! { "dropIndexes": collection, "index": name }).await?)
                }
            }
        }
        if !missing.is_empty() {
            self.server.run(database, definition.create_indexes(&missing)).await?;
        }
        Ok(())
    }

    /// Switches on its expiry and its limits.
    pub(crate) async fn finish(&self, definition: &Definition) -> Result<()> {
        for command in definition.finish() {
            self.server.run(&definition.name.database, command).await?;
        }
        Ok(())
    }

    pub(crate) async fn between(
        &self,
        name: &Namespace,
        after: Option<&Id>,
        through: Option<&Id>,
    ) -> Result<Cursor> {
        self.server
            .open(&name.database, doc! { "find": &name.collection, "filter": between(after, through) })
            .await
    }

    pub(crate) async fn delete(&self, name: &Namespace, ids: &[Id]) -> Result<()> {
        let delete = doc! { "delete": &name.collection, "deletes": [{ "q": among(ids), "limit": 0 }] };
        self.write(name, delete, &[]).await
    }

    /// Replaces a document where it is.
    pub(crate) async fn replace(&self, name: &Namespace, document: &DocBuf) -> Result<()> {
        let statement = doc! { "q": among(&[Id::of(document)?]), "u": document.to_document() };
        let update = doc! {
            "update": &name.collection, "updates": [statement], "bypassDocumentValidation": true, "bypassEmptyTsReplacement": true,
        };
        self.write(name, update, &[]).await
    }

    /// Returns the documents that were not inserted because another one has their `_id` or a unique key.
    pub(crate) async fn insert(&self, definition: &Definition, documents: &[DocBuf]) -> Result<Vec<Id>> {
        let at_a_time = if definition.kind() == Kind::Capped { 1 } else { BATCHES_AT_A_TIME };
        let batches = portions(documents, BATCH_DOCUMENTS, BATCH_BYTES, |document| document.bytes().len());
        let inserts = futures::stream::iter(batches).map(|batch| self.insert_batch(definition, batch));
        inserts.buffered(at_a_time).try_concat().await
    }

    async fn insert_batch(&self, definition: &Definition, documents: &[DocBuf]) -> Result<Vec<Id>> {
        let (name, is_ordered) = (&definition.name, definition.kind() == Kind::Capped);
        let insert = doc! {
            "insert": &name.collection, "ordered": is_ordered, "bypassDocumentValidation": true, "bypassEmptyTsReplacement": true,
        };
        let Err(error) = self.write(name, insert, documents).await else { return Ok(Vec::new()) };
        let (Error::Server { error: ClientError::Refused(refusal), .. }, false) = (&error, error.may_pass())
        else {
            return Err(error);
        };
        let reply = refusal.reply.to_document();
        let Ok(failures) = reply.get_array("writeErrors") else { return Err(error) };
        let duplicate = |failure: &Document| {
            let position = failure.get_i32("index").ok().and_then(|position| usize::try_from(position).ok());
            let id =
                Id::of(position.and_then(|position| documents.get(position)).ok_or_else(|| error.clone())?)?;
            let message = format!(
                "the target refuses the document {id} of {name}: {}",
                failure.get_str("errmsg").unwrap_or_default()
            );
            match failure.get_i32("code").map(Code) {
                Ok(Code::DUPLICATE_KEY) if !is_ordered => Ok(id),
                // Only the first failure is known to be a lasting one.
                Ok(code) if code == refusal.code && code != Code::DUPLICATE_KEY => {
                    Err(Error::Refused(message))
                }
                _ => Err(Error::Interrupted(message)),
            }
        };
        failures.iter().filter_map(|failure| failure.as_document()).map(duplicate).collect()
    }

    async fn write(&self, name: &Namespace, mut command: Document, documents: &[DocBuf]) -> Result<()> {
        command.insert("maxTimeMS", WRITE_TIME_MAX.as_millis() as i64);
        let invalid = |error: bson::error::Error| {
            Error::Refused(format!("{name} has a document that is not valid: {error}"))
        };
        let body = RawDocumentBuf::try_from(&command).map_err(invalid)?;
        let raw = |document: &DocBuf| RawDocumentBuf::from_bytes(document.bytes().to_vec()).map_err(invalid);
        let documents = documents.iter().map(raw).collect::<Result<Vec<_>>>()?;
        self.unanswered.update(|count| count + 1);
        let written = self.server.client.run_raw(&name.database, &body, &documents).await;
        if matches!(written, Ok(_) | Err(ClientError::Refused(_))) {
            self.unanswered.update(|count| count.saturating_sub(1));
        }
        written
            .map(drop)
            .map_err(|error| Error::Server { context: self.server.context(&name.database, &command), error })
    }
}
