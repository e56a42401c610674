//! Reads the source: its clock, definitions, documents and events.
//!
//! Always holds: a read of documents has only what a majority has, and everything up to the latest time that any reply has named. So it
//! has the change of every event that was received before it.

use std::collections::BTreeMap;

use base::{Code, Namespace};
use bson::{Bson, Document, Timestamp, doc};
use client::{ChangeStream, Client, ConnectionString};
use futures::{StreamExt, TryStreamExt};
use job::Selection;

use crate::definition::{Definition, Kind, is_id_index};
use crate::error::ignoring;
use crate::id::{Id, among, between};
use crate::server::{Cursor, Server};
use crate::{Error, Result};

/// Streams have no events of these.
const INTERNAL_DATABASES: [&str; 3] = ["admin", "config", "local"];
const EVENTS_IN_BATCH: i64 = 10_000;
const EVENTS_AWAIT_MS: i64 = 100;
const LISTS_AT_A_TIME: usize = 8;

/// See the module's comment.
pub(crate) struct Source(pub(crate) Server);

/// What an event says, as far as a migration needs it.
pub(crate) struct Event {
    pub(crate) time: Timestamp,
    pub(crate) operation: String,
    /// The full name of its collection, and for a rename also the new one.
    pub(crate) names: Vec<String>,
    /// `None` unless it is about a document.
    pub(crate) id: Option<Id>,
}

/// The events of all databases.
pub(crate) struct Events(ChangeStream);

impl Source {
    pub(crate) fn new(mut options: ConnectionString) -> Source {
        options.gossips_time = true;
        Source(Server { client: Client::new(options), side: "source" })
    }

    /// The latest time that a reply has named.
    pub(crate) fn time(&self) -> Result<Timestamp> {
        let advice = "the source is a standalone server, which has no change streams. Restart it as a replica set of one member";
        self.0.client.cluster_time().ok_or_else(|| Error::Refused(advice.to_owned()))
    }

    /// A time that is not before any write that was acknowledged so far.
    pub(crate) async fn now(&self) -> Result<Timestamp> {
        // A router asks all shards for this, and so learns their times.
        self.databases().await?;
        self.time()
    }

    /// Makes every shard write an empty entry, so that streams pass the present. Idle ones would do so only every ten seconds.
    pub(crate) async fn advance(&self) -> Result<()> {
        self.0.run("admin", doc! { "appendOplogNote": 1, "data": { "msg": "psdb migrate" } }).await.map(drop)
    }

    pub(crate) async fn databases(&self) -> Result<Vec<String>> {
        // Without the last option, a user who lacks privileges would silently get only some.
        let command = doc! { "listDatabases": 1, "nameOnly": true, "authorizedDatabases": false };
        let reply = self.0.run("admin", command).await?;
        let listed = reply.get_array("databases").into_iter().flatten();
        let names = listed.filter_map(|entry| entry.as_document()?.get_str("name").ok());
        Ok(names.filter(|name| !INTERNAL_DATABASES.contains(name)).map(str::to_owned).collect())
    }

    /// The selected collections and views, by their full names.
    pub(crate) async fn definitions(&self, selection: &Selection) -> Result<BTreeMap<String, Definition>> {
        let mut all = Vec::new();
        for database in self.databases().await? {
            for entry in self.0.collect(&database, doc! { "listCollections": 1 }).await? {
                let collection = entry.get_str("name").unwrap_or_default().to_owned();
                let options = entry.get_document("options").cloned().unwrap_or_default();
                let name = Namespace { database: database.clone(), collection };
                let is_internal =
                    name.collection.starts_with("system.") || options.get_bool("temp").is_ok_and(|is| is);
                if !is_internal && selection.has(&name.full_name()) {
                    let uuid = entry.get_document("info").ok().and_then(|info| info.get("uuid")).cloned();
                    all.push(Definition {
                        name,
                        uuid: uuid.unwrap_or(Bson::Null),
                        options,
                        indexes: Vec::new(),
                    });
                }
            }
        }
        let listed = futures::stream::iter(all).map(|definition| self.with_indexes(definition));
        let found: Vec<Option<Definition>> = listed.buffered(LISTS_AT_A_TIME).try_collect().await?;
        Ok(found.into_iter().flatten().map(|definition| (definition.name.full_name(), definition)).collect())
    }

    /// `None` if it was dropped meanwhile.
    async fn with_indexes(&self, definition: Definition) -> Result<Option<Definition>> {
        if definition.kind() == Kind::View {
            return Ok(Some(definition));
        }
        let listed = self
            .0
            .collect(&definition.name.database, doc! { "listIndexes": &definition.name.collection })
            .await;
        Ok(ignoring(Code::NAMESPACE_NOT_FOUND, listed)?.map(|mut indexes| {
            indexes.retain(|index| !is_id_index(index));
            Definition { indexes, ..definition }
        }))
    }

    /// About how many documents a collection has.
    pub(crate) async fn estimate(&self, name: &Namespace) -> Result<u64> {
        let reply = self.0.run(&name.database, doc! { "count": &name.collection }).await?;
        Ok(reply.get_i64("n").or_else(|_| reply.get_i32("n").map(i64::from)).unwrap_or(0).unsigned_abs())
    }

    /// The documents after an id, in the order of ids.
    pub(crate) async fn after(&self, name: &Namespace, id: Option<&Id>) -> Result<Cursor> {
        self.find(name, doc! { "filter": between(id, None), "sort": { "_id": 1 } }).await
    }

    /// All documents. Those of a capped collection are in the order of their inserts.
    pub(crate) async fn all(&self, name: &Namespace) -> Result<Cursor> {
        self.find(name, Document::new()).await
    }

    pub(crate) async fn these(&self, name: &Namespace, ids: &[Id]) -> Result<Cursor> {
        self.find(name, doc! { "filter": among(ids), "batchSize": ids.len() as i64 + 1 }).await
    }

    async fn find(&self, name: &Namespace, fields: Document) -> Result<Cursor> {
        let concern = doc! { "level": "majority", "afterClusterTime": self.time()? };
        let mut find = doc! { "find": &name.collection, "readConcern": concern };
        find.extend(fields);
        self.0.open(&name.database, find).await
    }

    /// The events after a token, or from now on.
    pub(crate) fn events(&self, token: Option<&Document>) -> Events {
        let mut options = doc! { "allChangesForCluster": true, "showExpandedEvents": true };
        options.extend(token.map(|token| ("startAfter".to_owned(), token.into())));
        let project = doc! { "$project": { "clusterTime": 1, "operationType": 1, "ns": 1, "to": 1, "documentKey._id": 1 } };
        let stream = ChangeStream::new(self.0.client.clone(), ("admin", None), options, vec![project.into()]);
        Events(stream.with_limits(EVENTS_IN_BATCH, EVENTS_AWAIT_MS))
    }
}

impl Events {
    /// The next events, if any have come, and the token after them.
    pub(crate) async fn next(&mut self) -> Result<(Vec<Event>, Document)> {
        let failed = |error| Error::Server { context: "the change stream of the source".to_owned(), error };
        let batch = match self.0.next_batch().await {
            // The cursor expires during a long index build.
            Err(error) if error.is_resumable() => self.0.next_batch().await,
            batch => batch,
        };
        let batch = batch.map_err(failed)?;
        let (Some(batch), Some(token)) = (batch, self.0.token()) else {
            return Err(Error::Interrupted("the change stream of the source has ended".to_owned()));
        };
        Ok((batch.iter().map(Event::read).collect::<Result<_>>()?, token.clone()))
    }
}

impl Event {
    fn read(event: &Document) -> Result<Event> {
        let name = |field| {
            let name = event.get_document(field).ok()?;
            Some(format!("{}.{}", name.get_str("db").ok()?, name.get_str("coll").ok()?))
        };
        let (Ok(time), Ok(operation)) = (event.get_timestamp("clusterTime"), event.get_str("operationType"))
        else {
            return Err(Error::Refused(format!(
                "the source has sent an event that is not understood: {event}"
            )));
        };
        let id =
            event.get_document("documentKey").ok().and_then(|key| key.get("_id")).map(Id::new).transpose()?;
        Ok(Event {
            time,
            operation: operation.to_owned(),
            names: ["ns", "to"].into_iter().filter_map(name).collect(),
            id,
        })
    }
}

/// The time before which a stream has returned all events when it is at this token. Tokens begin with it, after a tag.
pub(crate) fn time_of(token: &Document) -> Option<Timestamp> {
    let digits = token.get_str("_data").ok()?.strip_prefix("82")?;
    let number = |range| u32::from_str_radix(digits.get(range)?, 16).ok();
    Some(Timestamp { time: number(0..8)?, increment: number(8..16)? })
}
