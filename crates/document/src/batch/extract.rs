//! Finds the values at several paths in many documents, in one pass over each.
//!
//! The place of a field depends on the lengths of all fields before it, so the walk through one document is a chain of loads that
//! wait for each other. The documents are therefore walked in lockstep: the first field of each, then the second of each. Their
//! loads overlap, provided that the documents are in the CPU's cache, as the store's cursors leave them.
//! Neighbours mostly have the same field at the same position, so one comparison with the previous
//! header takes the place of the search for the end of the name, and for the name among those that are wanted.
//!
//! Invariants: of fields with equal names, the first counts. A path that leads through an array is deferred, because filters,
//! expressions and sorts each give it another meaning.

use std::ops::Range;

use super::column::{Cell, Column};
use crate::path::Part;
use crate::value::{DocRef, RawDoc, RawElement, name_len, value_len};

/// Larger documents are deferred. So no step of a loop over a column takes long.
const DOCUMENT_BYTES_MAX: usize = 64 * 1024;
/// The elements of all arrays of a column. Further arrays are deferred.
const ELEMENTS_MAX: usize = 8 * 1024;
/// The columns of one extraction. Further ones are deferred.
const PATHS_MAX: usize = 32;

/// A value that is not decoded yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RawValue<'a> {
    /// The type byte of BSON, or one of two others for a missing and a deferred value.
    pub(super) tag: u8,
    pub(super) bytes: &'a [u8],
}

/// The type bytes that columns distinguish.
pub(super) mod tag {
    pub(crate) const MISSING: u8 = 0x00;
    pub(crate) const DOUBLE: u8 = 0x01;
    pub(crate) const STRING: u8 = 0x02;
    pub(crate) const DOCUMENT: u8 = 0x03;
    pub(crate) const ARRAY: u8 = 0x04;
    pub(crate) const BOOLEAN: u8 = 0x08;
    pub(crate) const DATE: u8 = 0x09;
    pub(crate) const NULL: u8 = 0x0A;
    pub(crate) const INT32: u8 = 0x10;
    pub(crate) const INT64: u8 = 0x12;
    pub(crate) const DEFERRED: u8 = 0xFE;
}

/// The paths that an operator needs, each once.
#[derive(Default)]
pub(crate) struct Paths<'a>(Vec<&'a [Part]>);

/// The values of some rows at some paths.
pub(crate) struct Columns<'a> {
    pub(super) rows: usize,
    pub(super) paths: Paths<'a>,
    /// For each path, a value for each row.
    pub(super) values: Vec<Vec<RawValue<'a>>>,
}

/// The arrays of a column, as one sequence of elements with offsets.
pub(crate) struct Arrays<'a> {
    /// The elements of each row. `None` if the row has no array, or is deferred.
    pub(crate) rows: Vec<Option<Range<usize>>>,
    pub(crate) elements: Vec<RawValue<'a>>,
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

    #[inline]
    pub(crate) fn is_document(self) -> bool {
        self.tag == tag::DOCUMENT
    }

    #[inline]
    pub(crate) fn is_array(self) -> bool {
        self.tag == tag::ARRAY
    }

    #[inline]
    pub(super) fn decode(self) -> Cell<'a> {
        match self.tag {
            tag::MISSING => Cell::Missing,
            tag => {
                RawElement { tag, name: &[], value: self.bytes }.decode().map_or(Cell::Deferred, Cell::Value)
            }
        }
    }
}

impl<'a> Paths<'a> {
    /// Asks for a path. The empty one stands for the rows themselves.
    pub(crate) fn add(&mut self, path: &'a [Part]) {
        if self.0.len() < PATHS_MAX && !self.0.contains(&path) {
            self.0.push(path);
        }
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn numbered(&self) -> impl Iterator<Item = (usize, &'a [Part])> {
        self.0.iter().copied().enumerate()
    }
}

impl<'a> Columns<'a> {
    /// The columns of documents that are in no batch yet.
    pub(crate) fn of_documents(documents: &[RawDoc<'a>], paths: Paths<'a>) -> Columns<'a> {
        let roots: Vec<_> = documents.iter().map(|raw| RawValue::root(DocRef::Raw(*raw))).collect();
        Columns::extract(&roots, paths)
    }

    /// The columns at paths below these values.
    pub(crate) fn extract(rows: &[RawValue<'a>], paths: Paths<'a>) -> Columns<'a> {
        let mut values = vec![Vec::new(); paths.len()];
        descend(rows, &paths.numbered().collect::<Vec<_>>(), &mut values);
        Columns { rows: rows.len(), paths, values }
    }

    /// The number of rows.
    pub(crate) fn rows(&self) -> usize {
        self.rows
    }

    /// The values at a path.
    pub(crate) fn column(&self, path: &[Part]) -> Column<'a> {
        self.values(path).map_or_else(|| Column::constant(Cell::Deferred, self.rows), Column::decode)
    }

    /// Whether a row has an array at a path.
    pub(crate) fn has_arrays(&self, path: &[Part]) -> bool {
        self.values(path).is_some_and(|values| values.iter().any(|value| value.is_array()))
    }

    /// The arrays at a path, of the rows that are wanted.
    pub(crate) fn arrays(&self, path: &[Part], is_wanted: impl Fn(usize) -> bool) -> Arrays<'a> {
        let (mut rows, mut elements) = (vec![None; self.rows], Vec::with_capacity(4 * self.rows));
        for (row, value) in self.values(path).unwrap_or_default().iter().enumerate() {
            if !value.is_array() || !is_wanted(row) {
                continue;
            }
            let (start, mut fields) = (elements.len(), RawDoc::new(value.bytes).iter());
            while let Some(element) = fields.next_element() {
                elements.push(RawValue { tag: element.tag, bytes: element.value });
            }
            if elements.len() > ELEMENTS_MAX {
                elements.truncate(start);
                break;
            }
            rows[row] = Some(start..elements.len());
        }
        Arrays { rows, elements }
    }

    fn values(&self, path: &[Part]) -> Option<&[RawValue<'a>]> {
        self.paths.0.iter().position(|known| *known == path).map(|column| &self.values[column][..])
    }
}

impl<'a> Arrays<'a> {
    /// Keeps the elements for whose number `keeps` is true. `None` defers the element's row.
    pub(crate) fn retain(mut self, keeps: impl Fn(usize, RawValue<'a>) -> Option<bool>) -> Arrays<'a> {
        let mut kept = 0;
        for row in &mut self.rows {
            *row = row.take().and_then(|elements| {
                let start = kept;
                for element in elements {
                    self.elements[kept] = self.elements[element];
                    kept += usize::from(keeps(element, self.elements[element])?);
                }
                Some(start..kept)
            });
        }
        self.elements.truncate(kept);
        self
    }

    /// The arrays of the values that the elements have in a field.
    pub(crate) fn field(self, name: &str) -> Arrays<'a> {
        let elements = find_fields(&self.elements, &[name]).swap_remove(0);
        Arrays { elements, ..self }
            .retain(|_, value| (value.tag != tag::DEFERRED).then_some(value.tag != tag::MISSING))
    }
}

/// Finds the values at each path below `parents`, and puts them at the path's number in `out`.
pub(super) fn descend<'a>(
    parents: &[RawValue<'a>],
    paths: &[(usize, &[Part])],
    out: &mut [Vec<RawValue<'a>>],
) {
    let mut names: Vec<&str> = Vec::new();
    for (column, path) in paths {
        match path.first() {
            None => out[*column] = parents.to_vec(),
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
            [(column, [])] => out[column] = values,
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
fn find_fields<'a>(parents: &[RawValue<'a>], names: &[&str]) -> Vec<Vec<RawValue<'a>>> {
    let absent = |parent: &RawValue<'_>| match parent.tag {
        tag::ARRAY | tag::DEFERRED => RawValue::DEFERRED,
        _ => RawValue::MISSING,
    };
    let mut found: Vec<Vec<RawValue<'a>>> = vec![parents.iter().map(absent).collect(); names.len()];
    let (mut walks, wanted) = (Vec::with_capacity(parents.len()), u32::MAX >> (PATHS_MAX - names.len()));
    for (row, parent) in (0..).zip(parents).filter(|(_, parent)| parent.is_document()) {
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
