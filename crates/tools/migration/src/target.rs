//! Reads and changes the collections of the target.
//!
//! Always holds: a write of documents ends within [`WRITE_TIME_MAX`], also if its answer is lost. Whoever waits that long after one
//! without an answer cannot be overtaken by it.

use std::cell::Cell;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::Duration;

use base::{Code, Namespace};
use bson::{Document, Timestamp, doc};
use client::{ClientError, ConnectionString};
use document::DocBuf;
use futures::{StreamExt, TryStreamExt};

use crate::definition::{Definition, Kind, index_name, is_copy_of, is_id_index, is_same};
use crate::error::ignoring;
use crate::events::{Event, Events, time_of};
use crate::id::{Id, among, between, portions};
use crate::server::{BYPASS, Cursor, Server, TARGET};
use crate::{Error, Result};

pub(crate) const WRITE_TIME_MAX: Duration = Duration::from_secs(10);
/// How the history shows [`TargetServer::vacate`].
const VACATING_SHAPE: &str = "deleteMany({ $and:";
const BATCH_BYTES: usize = 1 << 20;
const BATCH_DOCUMENTS: usize = 2_000;
const BATCHES_AT_A_TIME: usize = 4;

/// Documents that were not inserted, each with the target's reason.
pub(crate) type Duplicates = Vec<(Id, String)>;

/// The cluster to which a migration copies.
pub(crate) struct TargetServer {
    pub(crate) server: Server,
    /// The writes of documents whose outcome is not known.
    pub(crate) unanswered: Cell<usize>,
}

impl TargetServer {
    pub(crate) fn new(options: ConnectionString) -> TargetServer {
        TargetServer { server: Server::new(options, TARGET), unanswered: Cell::new(0) }
    }

    pub(crate) async fn has_change_log(&self) -> Result<bool> {
        let reply = self.server.run("admin", doc! { "getParameter": 1, "changeLogEnabled": 1 }).await?;
        Ok(reply.get_bool("changeLogEnabled").is_ok_and(|is_enabled| is_enabled))
    }

    /// A time after all acknowledged writes. Later reads have every write before it. `None` without a change log.
    pub(crate) async fn now(&self) -> Result<Option<Timestamp>> {
        if !self.has_change_log().await? {
            return Ok(None);
        }
        Ok(time_of(&Events::new(&self.server, Document::new(), None).next().await?.1))
    }

    /// Visits the events that match, from a `start` of `$changeStream` up to now. Returns false if the log does not have them all.
    pub(crate) async fn read_log(
        &self,
        start: Document,
        filter: Document,
        mut visit: impl AsyncFnMut(Vec<Event>) -> Result<()>,
    ) -> Result<bool> {
        let Some(now) = self.now().await? else { return Ok(false) };
        let mut events = Events::new(&self.server, start, Some(filter));
        while let Some((batch, token)) = ignoring(Code::CHANGE_STREAM_HISTORY_LOST, events.next().await)? {
            visit(batch).await?;
            if time_of(&token) >= Some(now) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// A document as it was before its last changes in a period. `None` if the history does not have that version.
    pub(crate) async fn version_before(
        &self,
        name: &Namespace,
        id: &Id,
        since: Timestamp,
        until: Timestamp,
    ) -> Result<Option<DocBuf>> {
        let command =
            doc! { "psdbHistory": name.full_name(), "id": id.value(), "since": since, "until": until };
        Ok(earlier_version(&self.server.run("admin", command).await?))
    }

    /// A document as it was before it was deleted at a time, if a new version was to follow.
    pub(crate) async fn vacated_version(
        &self,
        name: &Namespace,
        id: &Id,
        time: Timestamp,
    ) -> Result<Option<DocBuf>> {
        // The history dates a statement by its beginning, and a short period is read much faster.
        for back_s in [1, WRITE_TIME_MAX.as_secs() as u32 + 1] {
            let since = Timestamp { time: time.time.saturating_sub(back_s), increment: 0 };
            let last = doc! { "psdbHistory": name.full_name(), "id": id.value(), "since": since, "until": time, "limit": 1 };
            let reply = self.server.run("admin", last).await?;
            if let Some(delete) = reply.get_array("versions").ok().and_then(|all| all.first()?.as_document())
            {
                let is_vacated = delete.get_str("shape").is_ok_and(|shape| shape.starts_with(VACATING_SHAPE));
                return Ok(earlier_version(&reply).filter(|_| is_vacated));
            }
        }
        Ok(None)
    }

    /// Makes it refuse other clients' writes to exactly these full names.
    pub(crate) async fn reserve(&self, names: &BTreeSet<String>) -> Result<()> {
        let command = doc! { "psdbMigration": 1, "collections": Vec::from_iter(names) };
        match ignoring(Code::COMMAND_NOT_FOUND, self.server.run("admin", command).await)? {
            None if !names.is_empty() => Err(Error::Refused(
                "the target runs an earlier release, which would accept writes that the migration undoes. Upgrade it first".to_owned(),
            )),
            _ => Ok(()),
        }
    }

    /// The options of all collections and views in the databases of these definitions, by their full names.
    pub(crate) async fn options(
        &self,
        definitions: impl Iterator<Item = &Definition>,
    ) -> Result<HashMap<String, Document>> {
        let mut all = HashMap::new();
        for database in BTreeSet::from_iter(definitions.map(|definition| &definition.name.database)) {
            for entry in self.server.collect(database, doc! { "listCollections": 1 }).await? {
                let name = format!("{database}.{}", entry.get_str("name").unwrap_or_default());
                all.insert(name, entry.get_document("options").cloned().unwrap_or_default());
            }
        }
        Ok(all)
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
            let origin = built.iter().find(|built| index_name(built) == name && is_copy_of(&index, built));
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
        self.find(name, doc! { "filter": between(after, through) }).await
    }

    pub(crate) async fn these(&self, name: &Namespace, ids: &[Id]) -> Result<Cursor> {
        self.find(name, doc! { "filter": among(ids), "batchSize": ids.len() as i64 + 1 }).await
    }

    /// Those of the ids that it has no document for.
    pub(crate) async fn lacking(&self, name: &Namespace, ids: &[Id]) -> Result<HashSet<Id>> {
        let mut lacking = HashSet::from_iter(ids.iter().cloned());
        for id in self.these(name, ids).await?.ids().await? {
            lacking.remove(&id);
        }
        Ok(lacking)
    }

    pub(crate) async fn find(&self, name: &Namespace, fields: Document) -> Result<Cursor> {
        let mut find = doc! { "find": &name.collection };
        find.extend(fields);
        self.server.open(&name.database, find).await
    }

    pub(crate) async fn delete(&self, name: &Namespace, ids: &[Id]) -> Result<()> {
        self.delete_matching(name, (!ids.is_empty()).then(|| among(ids))).await
    }

    /// Deletes documents whose new versions follow. The history tells that by the shape of the filter ([`VACATING_SHAPE`]).
    pub(crate) async fn vacate(&self, name: &Namespace, ids: &[Id]) -> Result<()> {
        self.delete_matching(name, (!ids.is_empty()).then(|| doc! { "$and": [among(ids)] })).await
    }

    async fn delete_matching(&self, name: &Namespace, filter: Option<Document>) -> Result<()> {
        let Some(filter) = filter else { return Ok(()) };
        self.write(name, doc! { "delete": &name.collection, "deletes": [{ "q": filter, "limit": 0 }] }, &[])
            .await
    }

    /// Replaces a document where it is. Returns false if an update cannot do that: some names of fields are only allowed in inserts.
    pub(crate) async fn replace(&self, name: &Namespace, document: &DocBuf) -> Result<bool> {
        let fields = document.to_document();
        if !DocBuf::encode(&fields).is_ok_and(|encoded| encoded == *document) {
            return Ok(false);
        }
        let statement = doc! { "q": among(&[Id::of(document)?]), "u": fields };
        let update = doc! {
            "update": &name.collection, "updates": [statement], "bypassDocumentValidation": true, "bypassEmptyTsReplacement": true,
        };
        match self.write(name, update, &[]).await {
            Err(error) if error.may_pass() => Err(error),
            written => Ok(written.is_ok()),
        }
    }

    /// Returns the documents that were not inserted because another one has their `_id` or a unique key.
    pub(crate) async fn insert(&self, definition: &Definition, documents: &[DocBuf]) -> Result<Duplicates> {
        let at_a_time = if definition.kind() == Kind::Capped { 1 } else { BATCHES_AT_A_TIME };
        let batches = portions(documents, BATCH_DOCUMENTS, BATCH_BYTES, |document| document.bytes().len());
        let inserts = futures::stream::iter(batches).map(|batch| self.insert_batch(definition, batch));
        inserts.buffered(at_a_time).try_concat().await
    }

    async fn insert_batch(&self, definition: &Definition, documents: &[DocBuf]) -> Result<Duplicates> {
        let (name, is_ordered) = (&definition.name, definition.kind() == Kind::Capped);
        let mut insert = doc! {
            "insert": &name.collection, "ordered": is_ordered, "bypassDocumentValidation": true, "bypassEmptyTsReplacement": true,
        };
        if definition.kind() == Kind::TimeSeries {
            insert.insert("psdbSortedSources", false);
        }
        let Err(error) = self.write(name, insert, documents).await else { return Ok(Vec::new()) };
        let (Error::Server { error: ClientError::Refused(refusal), .. }, false) = (&error, error.may_pass())
        else {
            return Err(match (error, documents) {
                (Error::Server { context, error }, [only]) => {
                    Error::Server { context: format!("{context}, document {}", Id::of(only)?), error }
                }
                (error, _) => error,
            });
        };
        if let [only] = documents
            && (refusal.code != Code::DUPLICATE_KEY || is_ordered)
        {
            let message =
                format!("the target refuses the document {} of {name}: {}", Id::of(only)?, refusal.message);
            let is_duplicate = refusal.code == Code::DUPLICATE_KEY;
            return Err(if is_duplicate { Error::Interrupted(message) } else { Error::Refused(message) });
        }
        let (reply, mut duplicates) = (refusal.reply.to_document(), Vec::new());
        let Ok(failures) = reply.get_array("writeErrors") else {
            // The whole command was refused. Halving finds the document that is the cause.
            for half in
                documents.chunks(documents.len().div_ceil(2)).filter(|half| half.len() < documents.len())
            {
                Box::pin(self.insert_batch(definition, half)).await?;
            }
            return Err(Error::Interrupted(error.to_string()));
        };
        for failure in failures.iter().filter_map(|failure| failure.as_document()) {
            let position = failure.get_i32("index").ok().and_then(|position| usize::try_from(position).ok());
            let document =
                position.and_then(|position| documents.get(position)).ok_or_else(|| error.clone())?;
            if !is_ordered && failure.get_i32("code").is_ok_and(|code| Code(code) == Code::DUPLICATE_KEY) {
                duplicates.push((
                    Id::of(document)?,
                    format!("{:.300}", failure.get_str("errmsg").unwrap_or_default()),
                ));
            } else {
                // Alone, it shows whether its failure lasts.
                duplicates
                    .extend(Box::pin(self.insert_batch(definition, std::slice::from_ref(document))).await?);
            }
        }
        // An ordered insert has left out the rest.
        if is_ordered { Err(Error::Interrupted(error.to_string())) } else { Ok(duplicates) }
    }

    async fn write(&self, name: &Namespace, mut command: Document, documents: &[DocBuf]) -> Result<()> {
        command.insert("maxTimeMS", WRITE_TIME_MAX.as_millis() as i64);
        command.insert(BYPASS, true);
        let body = DocBuf::encode(&command).map_err(|error| {
            Error::Refused(format!("{name} has a document that is not valid: {}", error.message))
        })?;
        let documents = documents.iter().map(DocBuf::as_raw).collect();
        self.unanswered.update(|count| count + 1);
        let written = self.server.client.run_borrowed(&name.database, body.as_raw(), documents).await;
        if matches!(written, Ok(_) | Err(ClientError::Refused(_))) {
            self.unanswered.update(|count| count.saturating_sub(1));
        }
        written
            .map(drop)
            .map_err(|error| Error::Server { context: self.server.context(&name.database, &command), error })
    }
}

/// The version before those of a reply of `psdbHistory`. `None` if the history has gaps.
fn earlier_version(reply: &Document) -> Option<DocBuf> {
    let is_whole = reply.get_array("gaps").is_ok_and(Vec::is_empty);
    reply.get_document("earlier").ok().filter(|_| is_whole).and_then(|it| DocBuf::encode(it).ok())
}
