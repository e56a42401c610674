//! The change stream of either side. Its events only name collections and documents.

use bson::{Document, Timestamp, doc};
use client::{ChangeStream, INVALID_DOCUMENT};

use crate::id::Id;
use crate::server::Server;
use crate::{Error, Result};

const EVENTS_IN_BATCH: i64 = 10_000;
const EVENTS_AWAIT_MS: i64 = 100;

/// What an event says, as far as a migration needs it.
pub(crate) struct Event {
    pub(crate) time: Timestamp,
    pub(crate) operation: String,
    /// The full name of its collection, and for a rename also the new one.
    pub(crate) names: Vec<String>,
    /// `None` unless it is about a document.
    pub(crate) id: Option<Id>,
    /// Whether it lacks its id because that is not valid BSON.
    pub(crate) has_invalid_id: bool,
}

/// The events of all databases.
pub(crate) struct Events {
    stream: ChangeStream,
    context: String,
}

impl Events {
    /// `options` are those of `$changeStream`.
    pub(crate) fn new(server: &Server, mut options: Document, filter: Option<Document>) -> Events {
        options.insert("allChangesForCluster", true);
        let project = doc! { "$project": { "clusterTime": 1, "operationType": 1, "ns": 1, "to": 1, "documentKey._id": 1 } };
        let stages = filter.map(|filter| doc! { "$match": filter }).into_iter().chain([project]);
        let stream = ChangeStream::new(
            server.client.clone(),
            ("admin", None),
            options,
            stages.map(Into::into).collect(),
        );
        Events {
            stream: stream.with_limits(EVENTS_IN_BATCH, EVENTS_AWAIT_MS),
            context: format!("the change stream of the {}", server.side),
        }
    }

    /// The next events, if any have come, and the token after them.
    pub(crate) async fn next(&mut self) -> Result<(Vec<Event>, Document)> {
        let failed = |error| Error::Server { context: self.context.clone(), error };
        let batch = match self.stream.next_batch().await {
            // The cursor expires during a long index build.
            Err(error) if error.is_resumable() => self.stream.next_batch().await,
            batch => batch,
        };
        let batch = batch.map_err(failed)?;
        let (Some(batch), Some(token)) = (batch, self.stream.token()) else {
            return Err(Error::Interrupted(format!("{} has ended", self.context)));
        };
        Ok((batch.iter().map(Event::read).collect::<Result<_>>()?, token.clone()))
    }
}

impl Event {
    /// Whether its names may now belong to another collection, or to none.
    pub(crate) fn replaces_collection(&self) -> bool {
        ["drop", "rename"].contains(&self.operation.as_str())
    }

    fn read(event: &Document) -> Result<Event> {
        let name = |field| {
            let name = event.get_document(field).ok()?;
            Some(format!("{}.{}", name.get_str("db").ok()?, name.get_str("coll").ok()?))
        };
        let (Ok(time), Ok(operation)) = (event.get_timestamp("clusterTime"), event.get_str("operationType"))
        else {
            return Err(Error::Refused(format!(
                "a server has sent an event that is not understood: {event}"
            )));
        };
        let id =
            event.get_document("documentKey").ok().and_then(|key| key.get("_id")).map(Id::new).transpose()?;
        Ok(Event {
            time,
            operation: operation.to_owned(),
            names: ["ns", "to"].into_iter().filter_map(name).collect(),
            id,
            has_invalid_id: event.contains_key(INVALID_DOCUMENT),
        })
    }
}

/// The time before which a stream has returned all events when it is at this token. Tokens begin with it, after a tag.
pub(crate) fn time_of(token: &Document) -> Option<Timestamp> {
    let digits = token.get_str("_data").ok()?.strip_prefix("82")?;
    let number = |range| u32::from_str_radix(digits.get(range)?, 16).ok();
    Some(Timestamp { time: number(0..8)?, increment: number(8..16)? })
}
