//! The slow queries of this node's clients, grouped by shape. The profiler decides what is slow.
//!
//! Always holds: the number of shapes and the size of each are limited. A new shape replaces the one that was seen longest ago.

use std::time::Duration;

use base::MonoTime;
use bson::{Document, doc};
use document::DocBuf;
use parking_lot::Mutex;

use super::{Ended, shape};
use crate::summary::{EXAMPLE, example, keep_largest, long};

/// Most shapes that a node keeps, and most that are listed.
const SHAPES_MAX: usize = 200;
/// Most queries in a list.
pub const LISTED_MAX: usize = 50;
/// The longest name of a collection and the longest shape, in bytes.
const TEXT_BYTES_MAX: usize = 1024;
/// A shape that was not slow for this long is forgotten.
const KEPT: Duration = Duration::from_hours(3);
const QUERIES: &[&str] = &["aggregate", "count", "delete", "distinct", "find", "findAndModify", "update"];

/// The shapes, the most recent one last.
#[derive(Default)]
pub struct SlowQueries(Mutex<Vec<SlowQuery>>);

#[derive(Default)]
struct SlowQuery {
    namespace: String,
    shape: String,
    count: u64,
    total: Duration,
    longest: Duration,
    returned: u64,
    seen: MonoTime,
    example: Option<DocBuf>,
}

impl SlowQueries {
    /// Records a slow command, if it is a query that its client was allowed to run.
    pub fn record(&self, ended: &Ended<'_>, now: MonoTime) {
        let Ended { name, namespace, request, elapsed, .. } = ended;
        let effects = ended.reply.map(|reply| reply.effects).unwrap_or_default();
        if !QUERIES.contains(name) || effects.failure == Some(base::Code::UNAUTHORIZED) {
            return;
        }
        let body = request.body.as_raw();
        let [namespace, shape] = [namespace, &shape::of(name, request)]
            .map(|text| text.split_at(text.floor_char_boundary(TEXT_BYTES_MAX)).0.to_owned());
        let example =
            example(name, body, &request.sequences).and_then(|example| DocBuf::encode(&example).ok());
        let mut queries = self.0.lock();
        let mut query =
            match queries.iter().rposition(|query| query.shape == shape && query.namespace == namespace) {
                Some(position) => queries.remove(position),
                None => SlowQuery { namespace, shape, ..SlowQuery::default() },
            };
        query.count += 1;
        query.total += *elapsed;
        query.longest = query.longest.max(*elapsed);
        query.returned += effects.returned.unwrap_or(0);
        if queries.len() >= SHAPES_MAX {
            queries.remove(0);
        }
        queries.push(SlowQuery { seen: now, example, ..query });
    }

    /// The shapes that have taken the most time.
    pub fn list(&self, now: MonoTime) -> Vec<Document> {
        let millis = |duration: Duration| i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
        let describe = |query: &SlowQuery| {
            doc! {
                "ns": &query.namespace,
                "shape": &query.shape,
                "count": long(query.count),
                "totalMillis": millis(query.total),
                "maxMillis": millis(query.longest),
                "returned": long(query.returned),
                "ageMillis": millis(now.since(query.seen)),
                EXAMPLE: query.example.as_ref().map(DocBuf::to_document),
            }
        };
        let mut listed =
            self.0.lock().iter().filter(|query| now.since(query.seen) < KEPT).map(describe).collect();
        keep_largest(&mut listed, "totalMillis", LISTED_MAX);
        listed
    }
}
