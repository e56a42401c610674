//! Change streams that continue after their cursor is lost.
//!
//! Follows the MongoDB specification "Change Streams", except that the caller decides when to try again. Always holds: the token is
//! after every event that was returned, and before every other one.

use bson::{Bson, Document, doc};
use futures::FutureExt;
use futures::future::BoxFuture;

use crate::client::Client;
use crate::cursor::DocumentCursor;
use crate::error::ClientError;

/// The options of `$changeStream` that say where it begins.
const START_OPTIONS: [&str; 3] = ["resumeAfter", "startAfter", "startAtOperationTime"];

/// The events of a collection, a database or the cluster. It opens its cursor when it needs one, on any server.
pub struct ChangeStream {
    client: Client,
    database: String,
    collection: Option<String>,
    options: Document,
    stages: Vec<Bson>,
    /// The most events in a batch, and how many milliseconds the server waits for the first.
    limits: Option<(i64, i64)>,
    token: Option<Document>,
    cursor: Option<DocumentCursor>,
}

impl ChangeStream {
    /// A stream on a collection or a whole database. `options` are those of `$changeStream`, and `stages` follow it.
    pub fn new(
        client: Client,
        (database, collection): (&str, Option<&str>),
        options: Document,
        stages: Vec<Bson>,
    ) -> ChangeStream {
        let (database, collection) = (database.to_owned(), collection.map(str::to_owned));
        ChangeStream {
            client,
            database,
            collection,
            options,
            stages,
            limits: None,
            token: None,
            cursor: None,
        }
    }

    /// Limits the events in a batch, and how long the server waits for the first.
    #[must_use]
    pub fn with_limits(self, events_max: i64, await_ms: i64) -> ChangeStream {
        ChangeStream { limits: Some((events_max, await_ms)), ..self }
    }

    /// The next events, or none if the server has waited for them in vain. `None` when the stream was invalidated. After an error that
    /// [is resumable](ClientError::is_resumable), the next call continues where the last batch has ended.
    pub fn next_batch(&mut self) -> BoxFuture<'_, Result<Option<Vec<Document>>, ClientError>> {
        async move {
            let cursor = match &mut self.cursor {
                Some(cursor) if !cursor.has_more() => return Ok(None),
                Some(cursor) => {
                    if let Err(error) = cursor.fetch_and_keep_open().await {
                        self.cursor = None;
                        return Err(error);
                    }
                    cursor
                }
                None => {
                    let cursor = self.open().await?;
                    self.cursor.insert(cursor)
                }
            };
            let (events, token) = cursor.drain_batch();
            let token = token.or_else(|| events.last()?.get_document("_id").ok().cloned());
            self.token = token.or(self.token.take());
            Ok(Some(events))
        }
        .boxed()
    }

    /// The token after which another stream gets the events that this one has not returned.
    pub fn token(&self) -> Option<&Document> {
        self.token.as_ref()
    }

    /// Closes the cursor on the server, also if [`ChangeStream::next_batch`] was cancelled. Ignores errors.
    pub async fn close(self) {
        if let Some(cursor) = self.cursor {
            cursor.close().await;
        }
    }

    /// An impaired node answers a resume with an empty batch, and fails the next `getMore` after a pause. That is no progress to report.
    async fn open(&mut self) -> Result<DocumentCursor, ClientError> {
        loop {
            let mut cursor = self.client.open_cursor(&self.database, self.command()).await?;
            cursor.await_ms = self.limits.map(|(_, await_ms)| await_ms);
            if !cursor.is_deferred() {
                return Ok(cursor);
            }
            match cursor.fetch().await {
                Ok(()) => return Ok(cursor),
                Err(error) if error.is_resumable() => {}
                Err(error) => return Err(error),
            }
        }
    }

    fn command(&self) -> Document {
        let mut options = self.options.clone();
        if let Some(token) = &self.token {
            for name in START_OPTIONS {
                options.remove(name);
            }
            // Unlike `resumeAfter`, this also accepts the token of an `invalidate`.
            options.insert("startAfter", token.clone());
        }
        let mut pipeline = vec![Bson::Document(doc! { "$changeStream": options })];
        pipeline.extend(self.stages.iter().cloned());
        let target = self.collection.clone().map_or(Bson::Int32(1), Bson::String);
        let cursor = self.limits.map(|(events_max, _)| doc! { "batchSize": events_max }).unwrap_or_default();
        doc! { "aggregate": target, "pipeline": pipeline, "cursor": cursor }
    }
}
