//! Twenty indexes that share their first field: the planner reads about as many entries as with two, and its plan fetches the fewest documents.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use base::LogIndex;
use bson::{Document, doc};
use bytes::Bytes;
use document::filter::Filter;
use document::{DocRef, Variables};
use query::plan::plan;
use query::read::ReadSpec;
use storage::{Direction, KeyRange, Result, Scan, View};

use crate::shard::{Options, Shard, insert_op, namespace, request};

/// The documents of the tenant that is read.
const DOCUMENTS: i32 = 400;

/// A view that counts the pairs that are scanned.
struct Counting(Arc<dyn View>, Arc<AtomicU64>);

impl View for Counting {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.0.get(key)
    }

    fn scan(&self, range: KeyRange, direction: Direction) -> Scan {
        let count = Arc::clone(&self.1);
        Box::new(self.0.scan(range, direction).inspect(move |_| {
            count.fetch_add(1, Ordering::Relaxed);
        }))
    }

    fn applied_index(&self) -> Result<LogIndex> {
        self.0.applied_index()
    }
}

/// A shard with indexes `{tenant, f0, at}`, `{tenant, f1, at}` and so on. `f3` has 4 values, `f7` has 40, and the others are unique.
fn shard(indexes: usize) -> Shard {
    let mut shard = Shard::new();
    for field in 0..indexes {
        shard.create_index(&doc! { "tenant": 1, format!("f{field}"): 1, "at": 1 }, false).expect("built");
    }
    let document = |id: i32| {
        let mut document = doc! { "_id": id, "tenant": 1, "at": id };
        document.extend((0..20).map(|field| (format!("f{field}"), id.into())));
        document.extend(doc! { "f3": id % 4, "f7": id % 40 });
        insert_op(&document)
    };
    shard.write(request((0..DOCUMENTS).map(document).collect()));
    shard
}

/// The second field of the chosen index, the entries that the planner has read, and the rejected plans in `explain`.
fn planned(shard: &Shard, filter: &Document, sort: Option<Document>) -> (String, u64, usize) {
    let filter = Arc::new(Filter::parse(DocRef::Tree(filter), &Variables::default()).expect("valid"));
    let request = Shard::request(filter, &Options { sort, ..Options::default() }).expect("valid");
    let entries = Arc::new(AtomicU64::new(0));
    let view: Arc<dyn View> = Arc::new(Counting(shard.view(), Arc::clone(&entries)));
    let plan = plan(shard.state(), &view, &request).expect("planned");
    let explained = query::explain::query_planner(&plan, &namespace(), &ReadSpec::default(), &request);
    let rejected = explained.get_array("rejectedPlans").expect("listed").len();
    (plan.access.scans()[0].index.spec.key[1].0.clone(), entries.load(Ordering::Relaxed), rejected)
}

#[test]
fn indexes_with_equal_bounds_are_not_each_counted() {
    let shard = shard(20);
    for (filter, sort, best, entries_max) in [
        (doc! { "tenant": 1, "other": 1 }, None, "f0", 0),
        (doc! { "tenant": 1, "f3": 1, "other": 1 }, None, "f3", 250),
        (doc! { "tenant": 1, "f3": 1, "f7": 1 }, None, "f7", 100),
        (doc! { "tenant": 1, "other": 1 }, Some(doc! { "f19": -1 }), "f19", 800),
        (doc! { "tenant": 1, "at": { "$gte": 100 } }, None, "f0", 800),
        (doc! { "tenant": 1 }, Some(doc! { "at": -1 }), "f0", 0),
        (doc! { "tenant": 1, "f3": { "$in": [0, 1] }, "f7": 1 }, Some(doc! { "at": -1 }), "f7", 100),
    ] {
        let (chosen, entries, rejected) = planned(&shard, &filter, sort);
        assert_eq!((chosen.as_str(), rejected), (best, 19), "{filter}");
        assert!(entries <= entries_max, "{filter}: {entries} entries");
    }
}

#[test]
fn the_index_that_jumps_farthest_wins_among_a_few_with_equal_bounds() {
    let filter = doc! { "tenant": 1, "at": 7 };
    assert_eq!(planned(&shard(4), &filter, None).0, "f3");
}

#[test]
fn a_page_is_not_sorted_because_of_a_guess() {
    let mut shard = Shard::new();
    shard.create_index(&doc! { "tenant": 1, "at": -1 }, false).expect("built");
    for field in ["state", "priority", "agent", "team", "channel", "topic", "language", "rating", "brand"] {
        for time in ["at", "changed"] {
            shard.create_index(&doc! { "tenant": 1, field: 1, time: -1 }, false).expect("built");
        }
    }
    let document = |id: i32| {
        insert_op(
            &doc! { "_id": id, "tenant": 1, "at": id, "state": id % 5, "priority": id % 4, "agent": id % 3 },
        )
    };
    shard.write(request((0..DOCUMENTS).map(document).collect()));
    let filter = doc! { "tenant": 1, "state": { "$in": [0, 1] }, "agent": 0, "priority": { "$lte": 2 } };
    let filter = Arc::new(Filter::parse(DocRef::Tree(&filter), &Variables::default()).expect("valid"));
    let options = Options { sort: Some(doc! { "at": -1 }), limit: Some(20), ..Options::default() };
    let plan = plan(shard.state(), &shard.view(), &Shard::request(filter, &options).expect("valid"))
        .expect("planned");
    assert_eq!((plan.access.scans()[0].index.spec.key[1].0.as_str(), plan.sort_needed), ("agent", false));
}
