//! The paths of a document that a query reads.
//!
//! A path leads through arrays. On the way to it, a document needs only the named field, but an array needs all its elements, and
//! any other value stays.
//!
//! Invariant: no listed path follows from another.

use std::collections::BTreeMap;

use super::{Part, Path};

/// How much of the value at a path is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need {
    /// All but the fields of documents: enough for `$unwind`, `$size` and `$exists`.
    Shape,
    /// All of it.
    Whole,
}

/// Paths, each with its need.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NeededPaths(BTreeMap<Path, Need>);

impl NeededPaths {
    /// Adds a path, which must have a part. A number in it may be an index, so all of the value before it is needed.
    pub fn add(&mut self, parts: &[Part], need: Need) {
        let index = parts.iter().skip(1).position(|part| part.index.is_some());
        let (parts, need) = index.map_or((parts, need), |before| (&parts[..=before], Need::Whole));
        let path = Path::from_parts(parts.to_vec());
        if self.has(&path, need) {
            return;
        }
        for implied in self.below(&path).cloned().chain(prefixes(&path)).collect::<Vec<_>>() {
            self.0.remove(&implied);
        }
        self.0.insert(path, need);
    }

    /// Adds the value at a path, of which only `below` is needed, or else all. Without `below`, the path must have a part.
    pub(crate) fn add_below(&mut self, parts: &[Part], below: Option<&NeededPaths>) {
        let Some(below) = below else { return self.add(parts, Need::Whole) };
        below.iter().for_each(|(path, need)| self.add(&[parts, path.parts()].concat(), need));
        if !parts.is_empty() {
            self.add(parts, Need::Shape);
        }
    }

    /// What is needed below a top-level field, as [`NeededPaths::add_below`] takes it. `None` if the field is not needed.
    pub(crate) fn of_field(&self, name: &str) -> Option<Option<NeededPaths>> {
        let (field, mut paths) = (Path::from_parts(vec![Part::new(name)]), NeededPaths::default());
        for path in self.below(&field).filter(|path| **path != field) {
            paths.add(&path.parts()[1..], self.0[path]);
        }
        self.has(&field, Need::Shape).then(|| (!self.has(&field, Need::Whole)).then_some(paths))
    }

    /// The paths in their order.
    pub fn iter(&self) -> impl Iterator<Item = (&Path, Need)> {
        self.0.iter().map(|(path, need)| (path, *need))
    }

    /// Whether these paths include all that the others need.
    pub fn covers(&self, other: &NeededPaths) -> bool {
        other.iter().all(|(path, need)| self.has(path, need))
    }

    /// Adds all paths of another set.
    pub fn merge(&mut self, other: &NeededPaths) {
        other.iter().for_each(|(path, need)| self.add(path.parts(), need));
    }

    fn has(&self, path: &Path, need: Need) -> bool {
        (need == Need::Shape && self.below(path).next().is_some())
            || prefixes(path).any(|prefix| self.0.get(&prefix) == Some(&Need::Whole))
    }

    /// The listed paths that begin with this one.
    fn below(&self, path: &Path) -> impl Iterator<Item = &Path> {
        self.0.range(path..).map(|(listed, _)| listed).take_while(|listed| path.is_prefix_of(listed))
    }
}

fn prefixes(path: &Path) -> impl Iterator<Item = Path> {
    (1..=path.parts().len()).map(|parts| Path::from_parts(path.parts()[..parts].to_vec()))
}
