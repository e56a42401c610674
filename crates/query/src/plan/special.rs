//! How indexes of locations and texts are used: the bounds of their fields, and the searches that require them.
//!
//! `$text` requires the text index of the collection, and `$near` a geospatial index of its field. Without the index,
//! they fail as in MongoDB. With it, they are conditions like others: the planner may choose any access path, and the
//! filter and the sort give the result. Always holds: the bounds contain a cell of each matching location, and a term of
//! each matching text.

use base::{Code, Error, Result};
use bson::Bson;
use catalog::KeyKind;
use document::filter::{Filter, Node, Predicate, no_text_index};
use document::geo::Near;

use super::bounds::{Bounds, Interval};
use super::conditions::{Condition, Conditions};
use crate::read::Hint;
use crate::state::{ShardIndex, ShardState};

/// The place of `$near` lies outside of the square of the `2d` index.
const NEAR_OUTSIDE: Code = Code(16_433);

/// Whether the index has entries for cells or terms. Each such document has an entry for every combination of them and
/// the values of the other fields.
pub(super) fn is_special(index: &ShardIndex) -> bool {
    index.spec.key.iter().any(|(_, kind)| kind.is_special())
}

/// The bounds of a field with cells or terms.
pub(super) fn bounds(index: &ShardIndex, path: &str, kind: KeyKind, conditions: &Conditions<'_>) -> Bounds {
    let Some(grid) = index.spec.grid(kind) else {
        let terms = conditions.text.map(|search| search.index_terms());
        return terms.map_or_else(Bounds::full, |terms| {
            Bounds::from_intervals(terms.into_iter().map(|term| Interval::point(term.into())).collect())
        });
    };
    // Each condition may be about another location of the document, so only one of them counts.
    let covers = on_path(conditions, path).filter_map(|condition| condition.predicate.cover(grid));
    let bounds = covers.map(|cover| {
        let interval = |range: &std::ops::RangeInclusive<i64>| Interval {
            low: Bson::Int64(*range.start()),
            low_inclusive: true,
            high: Bson::Int64(*range.end()),
            high_inclusive: true,
        };
        Bounds::from_intervals(cover.id_ranges().iter().map(interval).collect())
    });
    bounds.min_by_key(Bounds::looseness).unwrap_or_else(Bounds::full)
}

/// Whether each document that meets the conditions has an entry in the index, because it has a location or a text that
/// the index has.
pub(super) fn has_entries(index: &ShardIndex, conditions: &Conditions<'_>) -> bool {
    index.spec.key.iter().any(|(path, kind)| match kind {
        KeyKind::Text => conditions.text.is_some(),
        KeyKind::Sphere | KeyKind::Plane => on_path(conditions, path)
            .any(|condition| matches!(condition.predicate, Predicate::Geo(_) | Predicate::Near(_))),
        _ => false,
    })
}

fn on_path<'c, 'f>(conditions: &'c Conditions<'f>, path: &str) -> impl Iterator<Item = &'c Condition<'f>> {
    conditions.all.iter().filter(move |condition| condition.path == path)
}

/// Whether the filter has a search that requires an index.
pub(super) fn is_needed(filter: &Filter) -> bool {
    filter.text().is_some() || filter.near().is_some()
}

/// Fails if the filter has a search that these indexes do not support.
///
/// Errors are MongoDB's: `IndexNotFound` (27) without a text index, `NoQueryExecutionPlans` (291) if there is no
/// geospatial index for `$near` or the text index is not usable, `BadValue` (2) for a hint with `$text`, and 5626500 for
/// `$near` in a time series.
pub(super) fn check(
    state: &ShardState,
    indexes: &[&ShardIndex],
    filter: &Filter,
    hint: Option<&Hint>,
) -> Result<()> {
    if state.options.time_series.is_some() {
        filter.check_needs_no_index()?;
    }
    if filter.text().is_some() {
        if hint.is_some() {
            return Err(Error::bad_value("text and hint not allowed in same query"));
        }
        let has_text = |index: &&ShardIndex| index.spec.options.text.is_some();
        let is_hidden = || state.indexes.iter().filter(has_text).any(|index| index.spec.options.hidden);
        let index = indexes.iter().copied().find(has_text).ok_or_else(|| match is_hidden() {
            true => no_plan("need exactly one text index for $text query"),
            false => no_text_index(),
        })?;
        check_text(index, indexes, filter)?;
    }
    filter.near().map_or(Ok(()), |(path, near)| check_near(indexes, &path.to_string(), near))
}

fn check_text(index: &ShardIndex, indexes: &[&ShardIndex], filter: &Filter) -> Result<()> {
    let conditions = Conditions::of(filter);
    let is_usable = |conditions: &Conditions<'_>| {
        let mut prefix = index.spec.key.iter().take_while(|(_, kind)| *kind != KeyKind::Text);
        conditions.text.is_some()
            && prefix.all(|(path, _)| {
                on_path(conditions, path).any(|condition| matches!(condition.predicate, Predicate::Eq(_)))
            })
    };
    if conditions.text.is_some() && !is_usable(&conditions) {
        return Err(no_plan(
            "failed to use text index to satisfy $text query (if text index is compound, are equality predicates given \
             for all prefix fields?)",
        ));
    }
    let has_text = |node: &Node| Conditions::of_node(node, &conditions.collation).text.is_some();
    let ors = conditions.ors.iter().filter(|branches| branches.iter().any(has_text));
    for branch in ors.flat_map(|branches| branches.iter()) {
        let conditions = Conditions::of_branch(branch, &conditions);
        let is_indexed = |index: &ShardIndex| {
            let access = super::IndexAccess::new(index, &conditions, None);
            access.gap.is_none() && access.is_bounded()
        };
        if !is_usable(&conditions) && !indexes.iter().copied().any(is_indexed) {
            return Err(no_plan(
                "Failed to produce a solution for TEXT under OR - other non-TEXT clauses under OR have to be indexed as \
                 well.",
            ));
        }
    }
    Ok(())
}

fn check_near(indexes: &[&ShardIndex], path: &str, near: &Near) -> Result<()> {
    let grids = indexes.iter().flat_map(|index| {
        let on_path = index.spec.key.iter().filter(move |(field, _)| field == path);
        on_path.filter_map(move |(_, kind)| index.spec.grid(*kind))
    });
    let mut fitting = grids.filter(|grid| near.fits(grid));
    let Some(grid) = fitting.next() else { return Err(no_plan("unable to find index for $geoNear query")) };
    if !near.is_within(&grid) && !fitting.any(|grid| near.is_within(&grid)) {
        return Err(Error::new(
            NEAR_OUTSIDE,
            "The place of a search by distance must lie within the bounds of the 2d index",
        ));
    }
    Ok(())
}

fn no_plan(reason: &str) -> Error {
    let message = format!("error processing query: planner returned error :: caused by :: {reason}");
    Error::new(Code::NO_QUERY_EXECUTION_PLANS, message)
}
