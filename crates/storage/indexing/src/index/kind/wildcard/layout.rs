//! How a wildcard index can be used for a filter: as an index on one of the paths that it has.
//!
//! An entry has the path and the value, so a scan for `{a: 5}` visits the entries with the path `a` and the value 5. For
//! a condition without bounds, such as `$exists`, it visits all entries of the path and of the paths below it. Always
//! holds: as for other indexes, the bounds contain an entry of every matching document. Which path a scan uses follows
//! from the filter, the `Choice` and the arrays in the index, so that another shard can continue the scan.

use bson::{Bson, Document};
use document::path::Path;

use super::{ARRAYS_ANYWHERE, DOTTED_NAME, WildcardScope, array_mark, wildcard};
use crate::bounds::{Bounds, Interval};
use crate::conditions::{Conditions, shows_presence};
use crate::index::kind::{Layout, Resolved};
use crate::index::{IndexSpec, KeyKind};

/// The name of the field with the path, as `explain` shows it.
const PATH_FIELD: &str = "$_path";
/// The maximum number of parts of a path that may be positions in arrays.
const POSITIONS_MAX: usize = 4;

/// The best use of a wildcard index for these conditions. `None` if it may miss matching documents. `bounds_of` chooses
/// the bounds of the fields of an index.
pub(super) fn on_best_path(
    index: &IndexSpec,
    multikey: &[Vec<u16>],
    conditions: &Conditions<'_>,
    bounds_of: &dyn Fn(&Layout) -> Vec<Bounds>,
) -> Option<Resolved> {
    let (position, scope) = wildcard(index)?;
    let mut paths: Vec<&str> = conditions.all.iter().map(|condition| condition.path.as_str()).collect();
    paths.retain(|path| conditions.preferred().is_none_or(|preferred| preferred.path == *path));
    paths.sort_unstable();
    paths.dedup();
    let with_values = paths.iter().filter(|path| scope.has(path) && !has_position(path)).filter_map(|path| {
        let expanded = expand(index, multikey, position, path, conditions);
        let mut bounds = bounds_of(&expanded);
        *bounds.get_mut(position)? = Bounds::point((*path).into());
        let looseness = bounds.get(position + 1).filter(|values| are_indexed(values))?.looseness();
        Some((looseness, Resolved { layout: expanded, bounds, has_other_fields: false }))
    });
    let best = with_values.min_by_key(|(looseness, _)| *looseness).map(|(_, on_path)| on_path);
    best.or_else(|| {
        let is_present = |path: &&str| {
            let mut on_path = conditions.all.iter().filter(|condition| condition.path == *path);
            on_path.any(|condition| shows_presence(path, condition.predicate))
        };
        let whole = paths.into_iter().filter(is_present).find_map(|path| Some((path, below(&scope, path)?)));
        // Each document has an entry if the key has other fields.
        let whole = whole.or_else(|| (index.key.len() > 1).then(|| ("$**", Bounds::full())));
        let (path, path_bounds) = whole?;
        let expanded = expand(index, multikey, position, path, conditions);
        let mut bounds = bounds_of(&expanded);
        *bounds.get_mut(position)? = path_bounds;
        *bounds.get_mut(position + 1)? = Bounds::full();
        Some(Resolved { layout: expanded, bounds, has_other_fields: true })
    })
}

/// The fields of the entries: the path and the value at `path` instead of the wildcard.
fn expand(
    index: &IndexSpec,
    multikey: &[Vec<u16>],
    position: usize,
    path: &str,
    conditions: &Conditions<'_>,
) -> Layout {
    let mut expanded = Layout { key: index.key.clone(), multikey: multikey.to_vec() };
    if let Some((name, kind)) = expanded.key.get_mut(position) {
        path.clone_into(name);
        *kind = kind.direction().into();
    }
    expanded.key.insert(position, (PATH_FIELD.to_owned(), KeyKind::Ascending));
    if let Some(arrays) = expanded.multikey.get_mut(position).filter(|arrays| !arrays.is_empty()) {
        // The marks have no positions in their paths.
        let is_unknown = conditions.choice.is_none()
            || arrays.contains(&ARRAYS_ANYWHERE)
            || has_position(path)
            || (arrays.contains(&DOTTED_NAME) && path.contains('.'));
        let ends = path.match_indices('.').map(|(end, _)| end).chain([path.len()]);
        let marked = (0..u16::MAX)
            .zip(ends)
            .filter(|(_, end)| is_unknown || arrays.contains(&array_mark(&path[..*end])));
        *arrays = marked.map(|(component, _)| component).collect();
    }
    expanded.multikey.insert(position, Vec::new());
    expanded
}

/// Whether every value within the bounds has an entry of its own. Absent values have none, and documents with fields and
/// arrays have entries for their parts.
fn are_indexed(bounds: &Bounds) -> bool {
    // Neighbouring types share an interval, which may begin at strings and go on through the documents.
    let (low, high) = (Bson::Document(Document::new()), Bson::Array(Vec::new()));
    let with_fields =
        Bounds::from_intervals(vec![Interval { low, low_inclusive: false, high, high_inclusive: false }]);
    bounds.intersect(&with_fields).0.is_empty()
        && bounds.0.iter().all(|interval| match &interval.low {
            Bson::Null | Bson::MinKey => false,
            Bson::Document(document) => interval.is_point() && document.is_empty(),
            Bson::Array(array) => interval.is_point() && array.is_empty(),
            _ => true,
        })
}

/// The bounds of the paths of all entries that a value at `path` can have. `None` if the index does not have all of
/// them.
fn below(scope: &WildcardScope<'_>, path: &str) -> Option<Bounds> {
    let mut intervals = Vec::new();
    for path in variants(path)? {
        if !scope.has_all_below(&path) {
            return None;
        }
        intervals.push(Interval {
            low: format!("{path}.").into(),
            low_inclusive: true,
            // The next character after the dot.
            high: format!("{path}/").into(),
            high_inclusive: false,
        });
        intervals.push(Interval::point(path.into()));
    }
    Some(Bounds::from_intervals(intervals))
}

fn has_position(path: &str) -> bool {
    Path::parse(path).parts().iter().skip(1).any(|part| part.index.is_some())
}

/// The paths under which a value at `path` may be indexed. A number in it can be the name of a field, or a position in
/// an array, which the index does not have. An array in an array is indexed as a value at the path before the number.
/// `None` if there are too many.
fn variants(path: &str) -> Option<Vec<String>> {
    let path = Path::parse(path);
    let positions = path.parts().iter().skip(1).filter(|part| part.index.is_some()).count();
    if positions > POSITIONS_MAX {
        return None;
    }
    let mut variants = vec![path.first().to_owned()];
    let mut complete = Vec::new();
    for part in path.parts().iter().skip(1) {
        let longer = variants.iter().map(|before| format!("{before}.{}", part.name));
        if part.index.is_some() {
            let longer: Vec<String> = longer.collect();
            complete.extend(variants.iter().cloned());
            variants.extend(longer);
        } else {
            variants = longer.collect();
        }
    }
    complete.extend(variants);
    complete.sort_unstable();
    complete.dedup();
    Some(complete)
}
