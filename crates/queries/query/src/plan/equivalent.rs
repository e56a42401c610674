//! Finds the indexes that are equivalent for a read, so that only one of them is planned and measured.
//!
//! Many indexes of a collection often begin with the same field, such as a tenant. Those that differ only in later fields, which the read
//! cannot use, have the same bounds, order and documents. Always holds: the index that is kept is the one that the planner would
//! prefer among them (`access::by_shape`).

use std::collections::BTreeSet;

use base::IndexId;
use document::sort::SortSpec;
use indexing::conditions::Conditions;

use crate::state::ShardIndex;

/// The indexes that may serve a read.
pub(super) struct Related<'i> {
    /// One of each class of equivalent indexes.
    pub(super) distinct: Vec<&'i ShardIndex>,
    /// The others, each after the one that stands for it.
    pub(super) equivalent: Vec<(IndexId, IndexId)>,
}

impl<'i> Related<'i> {
    pub(super) fn among(
        indexes: &[&'i ShardIndex],
        conditions: &Conditions<'_>,
        sort: Option<&SortSpec>,
    ) -> Related<'i> {
        let mut distinct: Vec<_> =
            indexes.iter().copied().filter(|index| is_related(index, conditions, sort)).collect();
        let mut equivalent = Vec::new();
        if distinct.len() > 1 {
            let sorted: Vec<String> =
                sort.iter().flat_map(|sort| &sort.keys).map(|(path, _)| path.to_string()).collect();
            let in_branches = if sort.is_some() { branch_paths(conditions) } else { BTreeSet::new() };
            let is_filtered = |path: &str| {
                conditions.mention(path)
                    || conditions.outer.is_some_and(|outer| outer.mention(path))
                    || in_branches.contains(path)
            };
            let mut classes = Vec::new();
            distinct.sort_by_key(|index| (index.spec.key.len(), index.spec.id));
            distinct.retain(|index| {
                let Some(class) = class(index, &is_filtered, &sorted) else { return true };
                let first = classes.iter().find(|(other, _)| *other == class).map(|(_, first)| *first);
                match first {
                    Some(first) => equivalent.push((first, index.spec.id)),
                    None => classes.push((class, index.spec.id)),
                }
                first.is_none()
            });
        }
        Related { distinct, equivalent }
    }
}

/// Whether an index can have bounds from the conditions, or provide the sort. Most have neither, and this is cheap to see.
fn is_related(index: &ShardIndex, conditions: &Conditions<'_>, sort: Option<&SortSpec>) -> bool {
    let sorted = sort.and_then(|sort| sort.keys.first()).map(|(path, _)| path.first());
    let is_sorted = |path: &str| {
        sorted
            .and_then(|first| path.strip_prefix(first))
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
    };
    index.spec.key.iter().any(|(path, kind)| !kind.is_plain() || conditions.mention(path) || is_sorted(path))
}

/// Everything about an index that matters to a read that filters and sorts by these paths. `None` if its unused fields matter too.
fn class<'i>(
    index: &'i ShardIndex,
    is_filtered: &dyn Fn(&str) -> bool,
    sorted: &[String],
) -> Option<impl PartialEq + use<'i>> {
    let (key, options) = (&index.spec.key, &index.spec.options);
    let filtered = key.iter().rposition(|(path, _)| is_filtered(path)).map_or(0, |last| last + 1);
    // After a field that the read does not use, no field provides an order.
    let ordering = key.iter().take_while(|(path, _)| is_filtered(path) || sorted.contains(path)).count();
    let used = filtered.max(ordering);
    let (arrays, unused_arrays) = index.multikey.split_at_checked(used)?;
    let is_comparable = index.spec.is_plain()
        && index.spec.id != IndexId(0)
        && !index.has_cut_keys
        && !options.sparse
        && unused_arrays.iter().all(Vec::is_empty);
    let is_unique = options.unique && used == key.len();
    is_comparable.then(|| (&key[..used], arrays, is_unique, options.collation(), &options.partial_filter))
}

/// The paths in each `$or`, which narrow an ordered scan (`branches`).
fn branch_paths(conditions: &Conditions<'_>) -> BTreeSet<String> {
    let mut paths = BTreeSet::new();
    let mut ors = conditions.ors.clone();
    while let Some(branches) = ors.pop() {
        for branch in branches.iter().map(|branch| Conditions::of_node(branch, &conditions.collation)) {
            paths.extend(branch.all.into_iter().map(|condition| condition.path));
            paths.extend(branch.ranges.into_iter().map(|(path, _)| path));
            ors.extend(branch.ors);
        }
    }
    paths
}
