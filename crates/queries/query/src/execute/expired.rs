//! Finds the documents that have expired by the date in an indexed field.
//!
//! The primary deletes them like the documents of a client's `delete`, with the filter of [`expiry_filter`], so that a
//! document that was changed meanwhile is kept.

use base::IndexId;
use bson::{Bson, DateTime};
use bytes::Bytes;
use document::filter::{Filter, Node, Predicate};
use document::path::Path;
use storage::{Direction, View};

use crate::Failure;
use crate::encoding;
use crate::plan::{Bounds, Interval, first_field_ranges};
use crate::state::ShardIndex;

/// The keys of at most `limit` documents with a date up to `until_ms` in the indexed field, sorted. Other values than
/// dates never expire. If there are several dates in an array, the earliest counts.
pub fn expired(
    view: &dyn View,
    index: &ShardIndex,
    until_ms: i64,
    limit: usize,
) -> Result<Vec<Bytes>, Failure> {
    let date = |ms: i64| Bson::DateTime(DateTime::from_millis(ms));
    let dates =
        Interval { low: date(i64::MIN), low_inclusive: true, high: date(until_ms), high_inclusive: true };
    let mut keys: Vec<Bytes> = Vec::new();
    for range in first_field_ranges(index, &Bounds(vec![dates])) {
        for pair in view.scan(range, Direction::Forward).take(limit.saturating_sub(keys.len())) {
            let (key, value) = pair?;
            keys.push(match index.spec.id {
                // Documents are stored in the order of `_id`.
                IndexId(0) => key,
                _ => encoding::decode_index_entry(&key, &value)?.document_key().into(),
            });
        }
    }
    keys.sort_unstable();
    keys.dedup();
    Ok(keys)
}

/// The condition for a document to be expired: it has such a date, and the index has the document.
pub fn expiry_filter(index: &ShardIndex, until_ms: i64) -> Filter {
    let path = index.spec.key.first().map_or("", |(path, _)| path.as_str());
    let until = Predicate::Lte(Bson::DateTime(DateTime::from_millis(until_ms)));
    let mut conditions = vec![Node::Field { path: Path::parse(path), predicate: until }];
    match index.spec.options.partial_filter.as_ref().map(|partial| partial.filter().root()) {
        None | Some(Node::True) => {}
        Some(Node::And(nodes)) => conditions.extend(nodes.iter().cloned()),
        Some(node) => conditions.push(node.clone()),
    }
    Filter::from_node(Node::And(conditions))
}
