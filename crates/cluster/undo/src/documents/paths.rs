//! Maps by the paths of edits (`document::edit::Edit::path`). The empty path stands for the whole document.
//!
//! Two paths *overlap* if they are the same, or one is inside the other.

use std::collections::BTreeMap;
use std::ops::Bound;

/// The entries whose paths overlap one, from the outside in.
pub(super) fn overlapping<'a, T>(
    map: &'a BTreeMap<String, T>,
    path: &'a str,
) -> impl Iterator<Item = (&'a String, &'a T)> {
    let ends = [0].into_iter().chain(path.match_indices('\0').map(|(end, _)| end + 1));
    ends.filter_map(|end| map.get_key_value(path.get(..end)?)).chain(inside(map, path))
}

pub(super) fn overlaps<T>(map: &BTreeMap<String, T>, path: &str) -> bool {
    overlapping(map, path).next().is_some()
}

/// The entries below a path.
pub(super) fn inside<'a, T>(
    map: &'a BTreeMap<String, T>,
    path: &'a str,
) -> impl Iterator<Item = (&'a String, &'a T)> {
    let later = map.range::<str, _>((Bound::Excluded(path), Bound::Unbounded));
    later.take_while(move |(inner, _)| inner.starts_with(path))
}

/// The path of a field of the document at `parent`.
pub(super) fn child(parent: &str, name: &[u8]) -> String {
    [parent, &String::from_utf8_lossy(name), "\0"].concat()
}

/// A path as clients write it. `None` for the whole document.
pub(super) fn field(path: &str) -> Option<String> {
    Some(path.strip_suffix('\0')?.replace('\0', "."))
}
