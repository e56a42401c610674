//! Client-side cursors, which fetch further batches from the same node.

use std::pin::pin;

use base::Timestamp;
use bson::{Bson, Document, doc};
use document::number::Numeric;
use document::{ArrayRef, DocBuf, RawDoc, Value};
use futures::FutureExt;
use futures::future::BoxFuture;

use crate::error::ClientError;
use crate::message::{self, Command};
use crate::route::Route;
use crate::waiting::observed;

/// The results of a command, fetched batch by batch. Dropping the cursor before its end closes it on the server.
pub struct DocumentCursor {
    route: Route,
    /// The cursor's id on the server; 0 if there are no further batches.
    id: i64,
    database: String,
    collection: String,
    batch_size: Option<i64>,
    /// How long the server waits for the events of a change stream. `None` is its default.
    pub(crate) await_ms: Option<i64>,
    batch: std::vec::IntoIter<DocBuf>,
    /// The `postBatchResumeToken` of a change stream.
    resume_token: Option<Document>,
    /// The `atClusterTime` of a snapshot read.
    read_time: Option<Timestamp>,
    /// Whether [`DocumentCursor::next_batch`] has returned the first batch.
    has_begun: bool,
    /// The fields that make a `getMore` a statement of the cursor's transaction.
    pub(crate) transaction_fields: Document,
}

impl DocumentCursor {
    /// Creates a cursor from a command and the reply to it.
    pub(crate) fn new(
        route: Route,
        command: RawDoc<'_>,
        reply: &DocBuf,
    ) -> Result<DocumentCursor, ClientError> {
        let mut cursor = DocumentCursor {
            route,
            id: 0,
            database: String::new(),
            collection: String::new(),
            batch_size: batch_size(command),
            await_ms: None,
            batch: Vec::new().into_iter(),
            resume_token: None,
            read_time: None,
            has_begun: false,
            transaction_fields: Document::new(),
        };
        cursor.take_batch(reply, "firstBatch")?;
        Ok(cursor)
    }

    /// The next document, or `None` at the end. The cursor ends after an error.
    pub async fn next(&mut self) -> Result<Option<Document>, ClientError> {
        Ok(self.next_raw().await?.map(|document| document.to_document()))
    }

    /// Like [`DocumentCursor::next`], but returns the encoded document.
    pub async fn next_raw(&mut self) -> Result<Option<DocBuf>, ClientError> {
        loop {
            if let Some(document) = self.batch.next() {
                return Ok(Some(document));
            }
            if self.id == 0 {
                return Ok(None);
            }
            self.fetch().await?;
        }
    }

    /// The next batch as the server has sent it, which may be empty. `None` at the end. The cursor ends after an error.
    pub async fn next_batch(&mut self) -> Result<Option<Vec<DocBuf>>, ClientError> {
        if std::mem::replace(&mut self.has_begun, true) && self.batch.as_slice().is_empty() {
            if self.id == 0 {
                return Ok(None);
            }
            // A stream whose request is cancelled must still be closed.
            let id = self.id;
            self.get_more(id).await.inspect_err(|_| self.id = 0)?;
        }
        Ok(Some(self.batch.by_ref().collect()))
    }

    /// Asks for at most this many documents in each further batch.
    pub fn set_batch_size(&mut self, documents: usize) {
        self.batch_size = i64::try_from(documents).ok();
    }

    /// Sets how long the server waits for new documents in each further request. `None` is its default.
    pub fn set_await_ms(&mut self, await_ms: Option<i64>) {
        self.await_ms = await_ms;
    }

    /// Of a change stream: the token after the batch that was fetched last.
    pub fn resume_token(&self) -> Option<&Document> {
        self.resume_token.as_ref()
    }

    /// Of a snapshot read: the time of its snapshot.
    pub fn read_time(&self) -> Option<Timestamp> {
        self.read_time
    }

    /// All remaining documents.
    pub async fn collect(mut self) -> Result<Vec<Document>, ClientError> {
        let mut documents = Vec::new();
        while let Some(document) = self.next().await? {
            documents.push(document);
        }
        Ok(documents)
    }

    /// Whether there may be more documents.
    pub fn has_more(&self) -> bool {
        self.id != 0 || !self.batch.as_slice().is_empty()
    }

    /// Closes the cursor on the server. Ignores errors.
    pub fn close(mut self) -> BoxFuture<'static, ()> {
        self.kill()
    }

    /// Of a change stream: whether this is the empty cursor with which an impaired node answers a resume.
    pub(crate) fn is_deferred(&self) -> bool {
        self.id == i64::MAX && self.batch.as_slice().is_empty()
    }

    /// The rest of the batch that was fetched last, and the resume token after it.
    pub(crate) fn drain_batch(&mut self) -> (Vec<Document>, Option<Document>) {
        (self.batch.by_ref().map(|document| document.to_document()).collect(), self.resume_token.take())
    }

    /// Fetches a batch. If that fails or is cancelled, the cursor can still be closed on the server, but must not be read.
    pub(crate) fn fetch_and_keep_open(&mut self) -> BoxFuture<'_, Result<(), ClientError>> {
        self.get_more(self.id)
    }

    /// Fetches a batch. If that fails or is cancelled, the cursor has ended.
    pub(crate) fn fetch(&mut self) -> BoxFuture<'_, Result<(), ClientError>> {
        // A getMore without a reply must not be repeated: the next one would skip the batch that was lost.
        let id = std::mem::take(&mut self.id);
        self.get_more(id)
    }

    fn get_more(&mut self, id: i64) -> BoxFuture<'_, Result<(), ClientError>> {
        async move {
            let mut command = doc! { "getMore": id, "collection": &self.collection };
            if let Some(size) = self.batch_size {
                command.insert("batchSize", size);
            }
            if let Some(ms) = self.await_ms {
                command.insert("maxTimeMS", ms);
            }
            command.extend(self.transaction_fields.clone());
            let reply = run(&self.route, &self.database, &command).await?;
            self.take_batch(&reply, "nextBatch")
        }
        .boxed()
    }

    fn take_batch(&mut self, reply: &DocBuf, name: &str) -> Result<(), ClientError> {
        let wrong = || ClientError::Lost("the reply has no valid cursor".to_owned());
        let cursor =
            reply.as_doc().get("cursor").and_then(|cursor| cursor.as_document()).ok_or_else(wrong)?;
        let namespace = cursor.get("ns").and_then(|namespace| namespace.as_str()).ok_or_else(wrong)?;
        let (database, collection) = namespace.split_once('.').ok_or_else(wrong)?;
        let (Some(Value::Int64(id)), Some(Value::Array(ArrayRef::Raw(batch)))) =
            (cursor.get("id"), cursor.get(name))
        else {
            return Err(wrong());
        };
        let mut documents = Vec::new();
        let mut elements = batch.iter();
        while let Some(element) = elements.next_element() {
            if !matches!(element.decode(), Some(Value::Document(_))) {
                return Err(wrong());
            }
            documents.push(DocBuf::from_validated(reply.bytes().slice_ref(element.value)));
        }
        self.resume_token =
            cursor.get("postBatchResumeToken").and_then(|token| Some(token.as_document()?.to_document()));
        if let Some(Bson::Timestamp(time)) = cursor.get("atClusterTime").map(|time| time.to_bson()) {
            self.read_time = Some(Timestamp { seconds: time.time, counter: time.increment });
        }
        (self.id, self.batch) = (id, documents.into_iter());
        (self.database, self.collection) = (database.to_owned(), collection.to_owned());
        if id == 0 {
            self.route.unpin();
        }
        Ok(())
    }

    fn kill(&mut self) -> BoxFuture<'static, ()> {
        let id = std::mem::take(&mut self.id);
        if id == 0 {
            return std::future::ready(()).boxed();
        }
        let (route, database) = (self.route.clone(), self.database.clone());
        let command = doc! { "killCursors": &self.collection, "cursors": [id] };
        // If this fails, the cursor expires on the server.
        async move { drop(run(&route, &database, &command).await) }.boxed()
    }
}

impl Drop for DocumentCursor {
    fn drop(&mut self) {
        if self.id != 0
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(self.kill());
        }
    }
}

async fn run(route: &Route, database: &str, command: &Document) -> Result<DocBuf, ClientError> {
    let body = message::encode(command)?;
    let command = Command::new(database, body.as_raw(), &[]);
    let reply = pin!(route.send(&command, None));
    observed(route.servers.options().wait_observer.as_ref(), database, body.as_raw(), reply).await
}

/// The `batchSize` of a command: a field of its own in `find`, a field of `cursor` in others. Zero applies to the first
/// batch only.
fn batch_size(command: RawDoc<'_>) -> Option<i64> {
    let within = command.get("cursor").and_then(|cursor| cursor.as_document()?.get("batchSize"));
    let size = command.get("batchSize").or(within)?;
    Numeric::of(&size).map(Numeric::to_integer).filter(|size| *size > 0)
}
