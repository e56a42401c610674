//! Restrictions of a read to some indexes: by an index filter of its collection, or by query settings of the cluster.
//!
//! Both override the client's hint. An index filter of the collection applies if it has the shape of the read; without a usable
//! index, the read scans the collection. Query settings arrive with the read, and precede a filter. If they leave no usable
//! index, the read is planned without them. Always holds: a restriction changes the plan of a read, never its result.

use std::borrow::Cow;

use bson::Bson;
use catalog::IndexSpec;
use document::filter::Filter;
use document::sort::SortSpec;
use document::{Collation, DocBuf, DocRef, Value, Variables};

use super::{Access, Goal, Plan, collection_scan, readable};
use crate::Failure;
use crate::read::{Hint, ReadRequest};
use crate::shape::Shape;
use crate::state::ShardState;

/// The plan under the restriction of a read. `None` if it has none, or none that can be followed.
pub(super) fn plan(goal: Goal<'_>) -> Result<Option<Plan>, Failure> {
    let Goal { state, request, .. } = goal;
    let is_filter = request.allowed_indexes.is_empty();
    let allowed = match is_filter {
        true => index_filter(state, request).map(Cow::Owned),
        false => Some(Cow::Borrowed(&request.allowed_indexes[..])),
    };
    let Some(allowed) = allowed else { return Ok(None) };
    let is_allowed = |spec: &IndexSpec| allowed.iter().any(|hint| hint.names(spec));
    let indexes: Vec<_> = readable(state).into_iter().filter(|index| is_allowed(&index.spec)).collect();
    let plan = goal.cheapest(&indexes)?;
    if is_filter || !matches!(plan.access, Access::Collection { .. }) {
        return Ok(Some(plan));
    }
    let scan = allowed.iter().find_map(|hint| match hint {
        Hint::Natural(direction) => Some(collection_scan(state, *direction)),
        _ => None,
    });
    Ok(scan.map(|access| Plan { access, ..plan }))
}

/// The indexes that an index filter of the collection allows for a read.
pub(super) fn index_filter(state: &ShardState, request: &ReadRequest) -> Option<Vec<Hint>> {
    let stored = state.options.index_filters.as_ref()?;
    let shape = request.shape();
    let mut filters = filters(stored).into_iter();
    let found = filters.find(|filter| {
        shape_of(DocRef::Tree(filter), &state.options.collation).is_ok_and(|other| other == shape)
    })?;
    let indexes = found.get_array("indexes").ok()?;
    Some(indexes.iter().filter_map(|index| Hint::parse(&Value::from(index)).ok().flatten()).collect())
}

/// The filters in [`catalog::CollectionOptions::index_filters`], each as `{query, sort, projection, collation, indexes}`.
pub fn filters(stored: &DocBuf) -> Vec<bson::Document> {
    let Some(Value::Array(filters)) = stored.as_doc().get("filters") else { return Vec::new() };
    let filter = |filter: Value<'_>| match filter.to_bson() {
        Bson::Document(filter) => Some(filter),
        _ => None,
    };
    filters.iter().filter_map(filter).collect()
}

/// The shape of the reads that an index filter is for. Without a collation, they have the `default` of the collection. Fails
/// like the parsers of its parts.
pub fn shape_of(filter: DocRef<'_>, default: &Collation) -> base::Result<Shape> {
    let part = |name: &str| filter.get(name).and_then(|part| part.as_document());
    let collation = part("collation").map(Collation::parse).transpose()?.unwrap_or_else(|| default.clone());
    let variables = Variables::default().with_collation(collation.clone());
    let conditions = part("query").map(|query| Filter::parse(query, &variables)).transpose()?;
    let sort = part("sort").filter(|sort| !sort.is_empty()).map(SortSpec::parse).transpose()?;
    let conditions = conditions.unwrap_or_else(Filter::everything);
    Ok(Shape::new(&conditions, sort.as_ref(), part("projection"), &collation))
}
