//! A cluster with one collection that gets a document each second, and a storage in memory, on tokio's paused clock.

use std::sync::Arc;
use std::time::Duration;

use backup::source::{Batch, Cursor, Read, Report, Source};
use backup::storage::{Memory, Retrying, Storage};
use backup::{Error, Location, Result, Surroundings};
use base::stream_place::{Kind, StreamPlace};
use base::{EventPosition, HistoryId, Timestamp};
use bson::{Binary, Document, doc};
use bytes::Bytes;
use document::DocBuf;
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use job::Progress;
use parking_lot::Mutex;
use tokio::time::Instant;

const EPOCH_MS: i64 = 1_800_000_000_000;

pub(crate) struct Model {
    began: Instant,
    pub(crate) files: Memory,
    /// What each request to the storage fails with.
    pub(crate) failure: Mutex<Option<Error>>,
    /// How far the clock of the backup's machine is ahead.
    pub(crate) ahead_ms: Mutex<i64>,
    pub(crate) reports: Mutex<Vec<Report>>,
    random: Mutex<fastrand::Rng>,
}

enum ModelCursor {
    Once(Option<Batch>),
    Changes { began: Instant, from_ms: i64 },
}

fn now_ms(began: Instant) -> i64 {
    EPOCH_MS + i64::try_from(began.elapsed().as_millis()).expect("short")
}

fn encoded(document: Document) -> DocBuf {
    DocBuf::encode(&document).expect("valid")
}

fn binary(bytes: &[u8]) -> Binary {
    Binary { subtype: bson::spec::BinarySubtype::Generic, bytes: bytes.to_vec() }
}

/// The `_id`s of the documents that were inserted in this time, which are their times.
fn inserted(from_ms: i64, until_ms: i64) -> impl Iterator<Item = i64> {
    ((from_ms + 999) / 1000 * 1000..until_ms).step_by(1000)
}

impl Model {
    pub(crate) fn new() -> Arc<Model> {
        let (files, failure, ahead_ms, reports) = Default::default();
        let random = Mutex::new(fastrand::Rng::with_seed(1));
        Arc::new(Model { began: Instant::now(), files, failure, ahead_ms, reports, random })
    }

    pub(crate) fn location(self: &Arc<Model>, follows: bool) -> Location {
        let storage = Arc::new(Retrying::new(self.clone(), Progress::default(), follows));
        Location { name: "memory".to_owned(), storage, secret: None, surroundings: self.clone() }
    }

    fn unless_failing<'a, T: Send + 'a>(
        &self,
        request: impl FnOnce() -> BoxFuture<'a, Result<T>>,
    ) -> BoxFuture<'a, Result<T>> {
        self.failure.lock().clone().map_or_else(request, |error| ready(Err(error)).boxed())
    }
}

impl Source for Model {
    fn open(&self, read: Read) -> BoxFuture<'_, Result<Box<dyn Cursor>>> {
        let now_ms = now_ms(self.began);
        let (now, all) = (Timestamp::from_millis(now_ms), inserted(EPOCH_MS, now_ms + 1));
        let once = |documents| ModelCursor::Once(Some(Batch { documents, token: None, time: Some(now) }));
        let cursor = match read {
            Read::Definitions { .. } => {
                let time = bson::Timestamp { time: now.seconds, increment: now.counter };
                let cluster = doc! { "kind": "cluster", "time": time, "counted": time, "version": 0_i64, "backups": [] };
                let collection = doc! {
                    "kind": "collection", "id": 1_i64, "name": "shop.orders", "options": binary(encoded(doc! {}).bytes()), "indexes": [],
                    "shardKey": {}, "logged": true, "documents": all.count() as i64,
                };
                once(vec![encoded(cluster), encoded(collection)])
            }
            Read::Scan { .. } => once(all.map(|id| encoded(doc! { "_id": id })).collect()),
            Read::Changes { after } => {
                let from_ms = after.map_or(now_ms, |token| {
                    StreamPlace::parse(&token).expect("its own").0.position.time.millis()
                });
                ModelCursor::Changes { began: self.began, from_ms }
            }
        };
        ready(Ok(Box::new(cursor) as _)).boxed()
    }

    fn hold(&self, report: Report) -> BoxFuture<'_, Result<i64>> {
        self.reports.lock().push(report);
        ready(Ok(0)).boxed()
    }
}

impl Cursor for ModelCursor {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Batch>>> {
        async move {
            let (began, from_ms) = match self {
                ModelCursor::Once(batch) => return Ok(batch.take()),
                ModelCursor::Changes { began, from_ms } => (*began, from_ms),
            };
            tokio::time::sleep(Duration::from_millis(900)).await;
            let (now_ms, at) = (now_ms(began), |ms| EventPosition::first_at(Timestamp::from_millis(ms)));
            let event = |ms| {
                let bytes = binary(encoded(doc! { "_id": ms }).bytes());
                encoded(
                    doc! { "kind": "insert", "at": binary(&at(ms).to_bytes()), "id": 1_i64, "bytes": bytes },
                )
            };
            let documents = inserted(std::mem::replace(from_ms, now_ms), now_ms).map(event).collect();
            Ok(Some(Batch {
                documents,
                token: Some(StreamPlace::new(at(now_ms), Kind::HighWaterMark).text(HistoryId(1))),
                time: None,
            }))
        }
        .boxed()
    }
}

impl Storage for Model {
    fn read<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Bytes>>> {
        self.unless_failing(|| self.files.read(name))
    }

    fn create<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<bool>> {
        self.unless_failing(|| self.files.create(name, bytes))
    }

    fn replace<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, Result<()>> {
        self.unless_failing(|| self.files.replace(name, bytes))
    }

    fn remove<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<()>> {
        self.unless_failing(|| self.files.remove(name))
    }

    fn list<'a>(
        &'a self,
        folder: &'a str,
        after: &'a str,
        count_max: usize,
    ) -> BoxFuture<'a, Result<Vec<(String, u64)>>> {
        self.unless_failing(|| self.files.list(folder, after, count_max))
    }
}

impl Surroundings for Model {
    fn wall_ms(&self) -> i64 {
        now_ms(self.began) + *self.ahead_ms.lock()
    }

    fn fill(&self, bytes: &mut [u8]) {
        self.random.lock().fill(bytes);
    }

    fn run(&self, work: Box<dyn FnOnce() + Send>) {
        work();
    }
}
