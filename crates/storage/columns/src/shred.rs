//! Makes a block of documents, one level of their nesting after another.
//!
//! The fields of all documents at one path are dealt out to a column for each name, and the elements of all arrays go to one column. These
//! columns wait in a queue, so the limits run out at the deepest levels first. What gets no column stays BSON: a field in the shape of its
//! document, and a document or an array as one value.
//!
//! Invariant: every valid document can be stored, and equal input gives equal bytes.

use std::collections::VecDeque;

use ahash::AHashMap;
use document::RawDoc;
use document::batch::tag;
use document::value::ElementNames;

use crate::codec::entries::Goal;
use crate::column::{CONSTANT_BYTES_MAX, Slots};
use crate::head::{Children, HeadWriter};
use crate::kept::Kept;
use crate::limits::{BYTES_MAX, COLUMNS_MAX, DEPTH_MAX, ROWS_MAX, slots_max};
use crate::shape::{self, Step};
use crate::short_bytes::same;

/// The most columns for the fields at one path, so that names which are data leave columns for other paths.
const FIELDS_MAX: usize = 512;
/// Longer names stay out of the head.
const NAME_BYTES_MAX: usize = 255;
/// So many names are searched without a hash map.
const LINEAR_NAMES_MAX: usize = 24;

/// A block as it is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Encoded {
    /// The head, and then the body.
    pub bytes: Vec<u8>,
    /// Where the body begins.
    pub head_len: usize,
}

/// Makes a block of what is kept of valid documents. Panics beyond [`ROWS_MAX`] or [`BYTES_MAX`].
pub fn encode(rows: &[RawDoc<'_>], kept: &Kept) -> Encoded {
    let plain_bytes = rows.iter().map(|row| row.bytes().len()).sum();
    assert!(rows.len() <= ROWS_MAX && plain_bytes <= BYTES_MAX, "too many documents for one block");
    // Whole documents are the stored form of their data. Some paths are a copy that exists to be scanned.
    let goal = if kept.is_all() { Goal::Space } else { Goal::Speed };
    let slots =
        Slots { tags: vec![tag::DOCUMENT; rows.len()], values: rows.iter().map(|row| row.bytes()).collect() };
    let mut shredder = Shredder {
        queue: VecDeque::from([Pending::Values(Values { name: &[], slots, kept, depth: 0 })]),
        columns_left: COLUMNS_MAX - 1,
        slots_left: slots_max(plain_bytes) - rows.len(),
    };
    let (mut head, mut statistics, mut body) = (HeadWriter::default(), Vec::new(), Vec::new());
    while let Some(mut pending) = shredder.queue.pop_front() {
        let (mut children, mut lengths, start) = (Children::default(), Vec::new(), body.len());
        let (name, slots) = match &mut pending {
            Pending::Shapes(shapes) => (&[][..], shapes.slots()),
            Pending::Values(values) => {
                if values.depth < DEPTH_MAX {
                    children = shredder.shred_documents(values);
                    children.has_elements = shredder.shred_arrays(values, &mut lengths);
                }
                (values.name, std::mem::take(&mut values.slots))
            }
        };
        statistics.clear();
        slots.encode(&lengths, goal, &mut statistics, &mut body);
        head.add(name, children, slots.tags.len(), &statistics, body.len() - start);
    }
    let head = head.finish(plain_bytes);
    Encoded { head_len: head.len(), bytes: [head, body].concat() }
}

struct Shredder<'a> {
    queue: VecDeque<Pending<'a>>,
    columns_left: usize,
    slots_left: usize,
}

/// A column that has its number, and is not written yet.
enum Pending<'a> {
    Values(Values<'a>),
    Shapes(Shapes),
}

/// The values at one path.
struct Values<'a> {
    name: &'a [u8],
    slots: Slots<'a>,
    kept: &'a Kept,
    depth: usize,
}

/// The shapes of the documents at one path. That of a document in the order of the columns is empty.
#[derive(Default)]
struct Shapes {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

/// The columns for the fields of the documents at one path.
#[derive(Default)]
struct Fields<'a> {
    columns: Vec<Values<'a>>,
    later_names: Option<AHashMap<&'a [u8], usize>>,
}

impl<'a> Shredder<'a> {
    /// Takes a column with so many slots out of the limits, if they allow it.
    fn reserve(&mut self, slots: usize) -> bool {
        let left = self.columns_left.checked_sub(1).zip(self.slots_left.checked_sub(slots));
        (self.columns_left, self.slots_left) = left.unwrap_or((self.columns_left, self.slots_left));
        left.is_some()
    }

    fn shred_documents(&mut self, parent: &mut Values<'a>) -> Children {
        let mut children = Children::default();
        if !parent.slots.tags.contains(&tag::DOCUMENT) {
            return children;
        }
        let documents: Vec<&[u8]> = parent.slots.of(tag::DOCUMENT).collect();
        let is_constant = parent.depth > 0
            && parent.kept.is_all()
            && documents[0].len() <= CONSTANT_BYTES_MAX
            && documents.iter().all(|document| *document == documents[0]);
        // The column of shapes is reserved first, because it takes the fields that get none.
        if is_constant || !self.reserve(documents.len()) {
            return children;
        }
        let (mut fields, mut shapes) = (Fields::default(), Shapes::default());
        for (slot, document) in documents.iter().enumerate() {
            let (mut elements, start) = (RawDoc::new(document).iter(), shapes.bytes.len());
            let (mut expected, mut needs_shape) = (0, false);
            while let Some(element) = elements.next_element() {
                let (name, mut position) = (element.name, Some(expected));
                if fields.columns.get(expected).is_none_or(|column| !same(column.name, name)) {
                    let Some(kept) = parent.kept.field(name) else { continue };
                    position = fields.position(name).or_else(|| {
                        let has_room = fields.columns.len() < FIELDS_MAX && name.len() <= NAME_BYTES_MAX;
                        (has_room && self.reserve(documents.len())).then(|| {
                            fields.add(Values {
                                name,
                                slots: Slots::missing(documents.len()),
                                kept,
                                depth: parent.depth + 1,
                            })
                        })
                    });
                    children.has_other_names |= position.is_none();
                }
                match position.map(|position| (position, &mut fields.columns[position].slots)) {
                    Some((position, slots)) if slots.tags[slot] == tag::MISSING => {
                        (slots.tags[slot], slots.values[slot]) = (element.tag, element.value);
                        (needs_shape, expected) = (needs_shape || position < expected, position + 1);
                        Step::Column(position).write(&mut shapes.bytes);
                    }
                    _ => {
                        needs_shape = true;
                        Step::Inline(element).write(&mut shapes.bytes);
                    }
                }
            }
            if !needs_shape {
                shapes.bytes.truncate(start);
            }
            shapes.ends.push(shapes.bytes.len());
        }
        parent.slots.tags.iter_mut().filter(|tag| **tag == tag::DOCUMENT).for_each(|tag| *tag = tag::FIELDS);
        (children.fields, children.has_shapes) = (fields.columns.len() as u16, !shapes.bytes.is_empty());
        self.queue.extend(fields.columns.into_iter().map(Pending::Values));
        self.queue.extend(children.has_shapes.then_some(Pending::Shapes(shapes)));
        children
    }

    /// Appends the length of each array that is shredded. Returns whether they have elements.
    fn shred_arrays(&mut self, parent: &mut Values<'a>, lengths: &mut Vec<i64>) -> bool {
        if !parent.slots.tags.contains(&tag::ARRAY) || !self.reserve(0) {
            return false;
        }
        // Half of the slots remain for the fields of the elements, and for other paths.
        let (mut slots, slots_max) = (Slots::default(), self.slots_left / 2);
        let arrays =
            parent.slots.tags.iter_mut().zip(&parent.slots.values).filter(|(tag, _)| **tag == tag::ARRAY);
        'arrays: for (tag, array) in arrays {
            let (mut elements, mut names, start) =
                (RawDoc::new(array).iter(), ElementNames::default(), slots.tags.len());
            while let Some(element) = elements.next_element() {
                if slots.tags.len() == slots_max || !element.name.iter().eq(names.next_name()) {
                    slots.tags.truncate(start);
                    slots.values.truncate(start);
                    continue 'arrays;
                }
                slots.tags.push(element.tag);
                slots.values.push(element.value);
            }
            *tag = tag::ELEMENTS;
            lengths.push((slots.tags.len() - start) as i64);
        }
        if slots.tags.is_empty() {
            return false;
        }
        self.slots_left -= slots.tags.len();
        self.queue.push_back(Pending::Values(Values {
            name: &[],
            slots,
            kept: parent.kept,
            depth: parent.depth + 1,
        }));
        true
    }
}

impl Shapes {
    fn slots(&self) -> Slots<'_> {
        let mut start = 0;
        let values =
            self.ends.iter().map(|end| &self.bytes[std::mem::replace(&mut start, *end)..*end]).collect();
        Slots { tags: vec![shape::TAG; self.ends.len()], values }
    }
}

impl<'a> Fields<'a> {
    fn position(&self, name: &[u8]) -> Option<usize> {
        let early = self.columns.iter().take(LINEAR_NAMES_MAX).position(|column| same(column.name, name));
        early.or_else(|| self.later_names.as_ref()?.get(name).copied())
    }

    fn add(&mut self, column: Values<'a>) -> usize {
        let position = self.columns.len();
        if position >= LINEAR_NAMES_MAX {
            self.later_names.get_or_insert_default().insert(column.name, position);
        }
        self.columns.push(column);
        position
    }
}
