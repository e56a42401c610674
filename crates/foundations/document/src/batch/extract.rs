//! Finds the values at several paths in many documents, in one pass over each.
//!
//! The place of a field depends on the lengths of all fields before it, so the walk through one document is a chain of loads that
//! wait for each other. The documents are therefore walked in lockstep: the first field of each, then the second of each. Their
//! loads overlap, provided that the documents are in the CPU's cache, as the store's cursors leave them.
//! Neighbours mostly have the same field at the same position, so one comparison with the previous
//! header takes the place of the search for the end of the name, and for the name among those that are wanted.
//!
//! Invariants: of fields with equal names, the first counts. The search for a path ends at an array, because filters,
//! expressions and sorts each give the rest another meaning.

use std::borrow::Cow;

use super::column::{Cell, Column, Types};
use super::stored::tag;
use crate::path::Part;
use crate::value::{DocRef, RawDoc, name_len, value_len};

/// Larger documents are deferred. So no step of a loop over a column takes long.
pub(super) const DOCUMENT_BYTES_MAX: usize = 64 * 1024;
/// The columns of one extraction. Further ones are deferred.
const PATHS_MAX: usize = 32;

/// A value that is not decoded yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct RawValue<'a> {
    /// The type byte of BSON, or one of two others for a missing and a deferred value.
    pub(super) tag: u8,
    pub(super) bytes: &'a [u8],
}

/// The paths that an operator needs, each once.
#[derive(Default)]
pub(crate) struct Paths(Vec<Vec<Part>>);

/// The values of some rows at some paths.
pub(crate) struct Columns<'a> {
    pub(super) rows: usize,
    /// The rows as a column, which has the paths that were not extracted.
    pub(super) root: Option<Column<'a>>,
    pub(super) paths: Paths,
    /// One for each path.
    pub(super) found: Vec<Found<'a>>,
}

/// A value for each row, as far along a path as no row has an array.
#[derive(Clone, Default)]
pub(super) struct Found<'a> {
    pub(super) values: Vec<RawValue<'a>>,
    /// The number of parts of the path that are left.
    pub(super) parts_left: usize,
}

impl<'a> RawValue<'a> {
    pub(super) const MISSING: RawValue<'static> = RawValue { tag: tag::MISSING, bytes: &[] };
    pub(super) const DEFERRED: RawValue<'static> = RawValue { tag: tag::DEFERRED, bytes: &[] };

    /// A row. A tree is deferred: the row evaluator finds its fields without a scan.
    #[inline]
    pub(super) fn root(document: DocRef<'a>) -> RawValue<'a> {
        match document {
            DocRef::Raw(raw) => RawValue { tag: tag::DOCUMENT, bytes: raw.bytes() }.bounded(),
            DocRef::Tree(_) => RawValue::DEFERRED,
        }
    }

    #[inline]
    pub(super) fn bounded(self) -> RawValue<'a> {
        if self.bytes.len() <= DOCUMENT_BYTES_MAX { self } else { RawValue::DEFERRED }
    }

    /// The bytes as a dictionary has them.
    #[inline]
    pub(super) fn entry(self) -> &'a [u8] {
        match (self.tag, self.bytes) {
            (tag::STRING, [_, _, _, _, text @ .., _]) => text,
            _ => self.bytes,
        }
    }
}

impl Paths {
    /// Asks for a path.
    pub(crate) fn add(&mut self, path: &[Part]) {
        if self.0.len() < PATHS_MAX && !path.is_empty() && self.0.iter().all(|known| known != path) {
            self.0.push(path.to_vec());
        }
    }

    /// Asks for the whole documents, as the empty path.
    pub(crate) fn add_root(&mut self) {
        if self.0.len() < PATHS_MAX && !self.0.iter().any(Vec::is_empty) {
            self.0.push(Vec::new());
        }
    }

    /// For rows that are not stored as whole documents, which are then deferred.
    pub(super) fn without_root(mut self) -> Paths {
        self.0.retain(|path| !path.is_empty());
        self
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn numbered(&self) -> impl Iterator<Item = (usize, &[Part])> {
        self.0.iter().map(Vec::as_slice).enumerate()
    }
}

impl<'a> Columns<'a> {
    /// The columns of documents that are in no batch yet.
    pub(crate) fn of_documents(documents: &[RawDoc<'a>], paths: Paths) -> Columns<'a> {
        let roots: Vec<_> = documents.iter().map(|raw| RawValue::root(DocRef::Raw(*raw))).collect();
        Columns::extract(&roots, paths)
    }

    /// The columns at paths below these values.
    pub(super) fn extract(rows: &[RawValue<'a>], paths: Paths) -> Columns<'a> {
        let mut found = vec![Found::default(); paths.len()];
        descend(rows, &paths.numbered().collect::<Vec<_>>(), &mut found);
        Columns { rows: rows.len(), root: None, paths, found }
    }

    /// The columns at any path below the values of a column. Those at `paths` share one pass over documents that are bytes.
    pub(crate) fn below(root: Column<'a>, paths: Paths) -> Columns<'a> {
        let documents = (paths.len() > 0 && !root.has_any(Types::ARRAYS)).then(|| root.borrowed());
        match documents.flatten() {
            Some(documents) => Columns { root: Some(root), ..Columns::extract(&documents, paths) },
            None => {
                Columns { rows: root.rows(), root: Some(root), paths: Paths::default(), found: Vec::new() }
            }
        }
    }

    /// The number of rows.
    pub(crate) fn rows(&self) -> usize {
        self.rows
    }

    /// Whether the rows are a column, so that a deferred row must be assembled.
    pub(crate) fn is_columnar(&self) -> bool {
        self.root.is_some()
    }

    /// The values at a path. One that leads through an array is deferred.
    pub(crate) fn column(&self, path: &[Part]) -> Column<'a> {
        let (column, rest) = self.reach(path);
        column.at(rest)
    }

    /// Follows a path until it ends or a row has an array. Returns the values there, and the rest of the path.
    pub(crate) fn reach<'p>(&self, mut path: &'p [Part]) -> (Column<'a>, &'p [Part]) {
        if let Some((_, found)) = self.paths.0.iter().zip(&self.found).find(|(known, _)| **known == path) {
            return (Column::decode(&found.values), &path[path.len() - found.parts_left..]);
        }
        let Some(mut column) = self.root.as_ref().map(Cow::Borrowed) else {
            return (Column::constant(Cell::Deferred, self.rows), &[]);
        };
        while let Some((part, rest)) = path.split_first().filter(|_| !column.has_any(Types::ARRAYS)) {
            (column, path) = (Cow::Owned(column.field(&part.name)), rest);
        }
        (column.into_owned(), path)
    }
}

/// Finds the values at each path below `parents`, and puts them at the path's number in `out`.
pub(super) fn descend<'a>(parents: &[RawValue<'a>], paths: &[(usize, &[Part])], out: &mut [Found<'a>]) {
    let has_arrays = parents.iter().any(|parent| parent.tag == tag::ARRAY);
    let mut names: Vec<&str> = Vec::new();
    for (column, path) in paths {
        match path.first().filter(|_| !has_arrays) {
            None => out[*column] = Found { values: parents.to_vec(), parts_left: path.len() },
            Some(part) if names.contains(&part.name.as_str()) => {}
            Some(part) => names.push(&part.name),
        }
    }
    if names.is_empty() {
        return;
    }
    for (name, values) in names.iter().zip(find_fields(parents, &names)) {
        let below = paths.iter().filter_map(|(column, path)| {
            path.split_first().filter(|(first, _)| first.name == *name).map(|(_, rest)| (*column, rest))
        });
        match below.collect::<Vec<_>>()[..] {
            [(column, [])] => out[column].values = values,
            ref below => descend(&values, below, out),
        }
    }
}

/// The walk through one document.
#[derive(Clone, Copy)]
struct Walk<'a> {
    rest: &'a [u8],
    row: u32,
    /// A bit for each name that was not found yet.
    wanted: u32,
}

/// For each name, the value of each parent.
pub(super) fn find_fields<'a>(parents: &[RawValue<'a>], names: &[&str]) -> Vec<Vec<RawValue<'a>>> {
    let absent = |parent: &RawValue<'_>| match parent.tag {
        tag::ARRAY | tag::DEFERRED => RawValue::DEFERRED,
        _ => RawValue::MISSING,
    };
    let mut found: Vec<Vec<RawValue<'a>>> = vec![parents.iter().map(absent).collect(); names.len()];
    let (mut walks, wanted) = (Vec::with_capacity(parents.len()), u32::MAX >> (PATHS_MAX - names.len()));
    for (row, parent) in (0..).zip(parents).filter(|(_, parent)| parent.tag == tag::DOCUMENT) {
        walks.push(Walk { rest: parent.bytes.get(4..).unwrap_or_default(), row, wanted });
    }
    while !walks.is_empty() {
        let (mut next, mut has_ended) = (0, false);
        while let Some(walk) = walks.get_mut(next) {
            let Some(header) = Header::read(walk.rest, names) else {
                (walk.wanted, has_ended, next) = (0, true, next + 1);
                continue;
            };
            next += match header.name {
                None => header.step_over(&mut walks[next..], |_, _| {}),
                Some(name) => {
                    let (values, bit) = (&mut found[name][..], 1 << name);
                    has_ended = true;
                    header.step_over(&mut walks[next..], |walk, bytes| {
                        if walk.wanted & bit != 0 {
                            walk.wanted ^= bit;
                            values[walk.row as usize] = RawValue { tag: header.tag, bytes };
                        }
                    })
                }
            };
        }
        if has_ended {
            walks.retain(|walk| walk.wanted != 0);
        }
    }
    found
}

/// What precedes the value of a field: its type, its name and a NUL.
struct Header<'a> {
    bytes: &'a [u8],
    tag: u8,
    /// Its position among the wanted names.
    name: Option<usize>,
}

impl<'a> Header<'a> {
    /// `None` at the end of a document.
    #[inline]
    fn read(rest: &'a [u8], names: &[&str]) -> Option<Header<'a>> {
        let (&tag, after) = rest.split_first().filter(|(tag, _)| **tag != 0)?;
        let name = after.get(..name_len(after)?)?;
        let bytes = rest.get(..name.len() + 2)?;
        Some(Header { bytes, tag, name: names.iter().position(|wanted| wanted.as_bytes() == name) })
    }

    /// Takes the leading walks that are at this header to their next fields, and returns their number.
    #[inline]
    fn step_over(&self, walks: &mut [Walk<'a>], visit: impl FnMut(&mut Walk<'a>, &'a [u8])) -> usize {
        /// The first and the last `N` bytes, which are all of up to twice as many.
        fn ends<const N: usize>(bytes: &[u8]) -> Option<([u8; N], [u8; N])> {
            Some((*bytes.first_chunk()?, *bytes.last_chunk()?))
        }
        let (short, long) = (ends::<4>(self.bytes), ends::<8>(self.bytes));
        match self.bytes.len() {
            4..8 => self.step_while(walks, |other| ends(other) == short, visit),
            8..=16 => self.step_while(walks, |other| ends(other) == long, visit),
            _ => self.step_while(walks, |other| other == self.bytes, visit),
        }
    }

    #[inline]
    fn step_while(
        &self,
        walks: &mut [Walk<'a>],
        is_same: impl Fn(&[u8]) -> bool,
        mut visit: impl FnMut(&mut Walk<'a>, &'a [u8]),
    ) -> usize {
        let (tag, header_len) = (self.tag, self.bytes.len());
        for (stepped, walk) in walks.iter_mut().enumerate() {
            let Some((_, rest)) =
                walk.rest.split_at_checked(header_len).filter(|(header, _)| is_same(header))
            else {
                return stepped;
            };
            match value_len(tag, rest).and_then(|len| rest.split_at_checked(len)) {
                Some((value, rest)) => {
                    walk.rest = rest;
                    visit(walk, value);
                }
                None => walk.rest = &[],
            }
        }
        walks.len()
    }
}
