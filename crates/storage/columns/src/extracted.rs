//! Columns for fields that a block stores in its shapes, because it had no room for more columns. Each is extracted when a query names it.
//!
//! Invariant: the list only grows, so that readers can borrow from it without a lock.

use std::sync::{Arc, OnceLock};

use document::Value;
use document::batch::{StoredColumn, Tags, tag};
use document::value::RawElement;

use crate::codec::entries::Entries;
use crate::shape::Step;

/// A linked list of columns.
#[derive(Default)]
pub(crate) struct Extracted(OnceLock<Box<Link>>);

struct Link {
    parent: usize,
    name: String,
    column: StoredColumn,
    next: Extracted,
}

impl Extracted {
    /// The position of the column for a field of the documents in `parent`, which have these shapes.
    pub(crate) fn position(&self, parent: usize, name: &str, shapes: &StoredColumn, slots: usize) -> usize {
        let (mut list, mut position) = (self, 0);
        loop {
            let link = list.0.get_or_init(|| {
                let column = extract(name, shapes, slots);
                Box::new(Link { parent, name: name.to_owned(), column, next: Extracted::default() })
            });
            if link.parent == parent && link.name == name {
                return position;
            }
            (list, position) = (&link.next, position + 1);
        }
    }

    pub(crate) fn get(&self, position: usize) -> Option<&StoredColumn> {
        std::iter::successors(self.0.get(), |link| link.next.0.get()).nth(position).map(|link| &link.column)
    }
}

/// Without recursion, because a query decides how long the list is.
impl Drop for Extracted {
    fn drop(&mut self) {
        let mut next = self.0.take();
        while let Some(mut link) = next {
            next = link.next.0.take();
        }
    }
}

fn extract(name: &str, shapes: &StoredColumn, slots: usize) -> StoredColumn {
    const MISSING: (u8, i64) = (tag::MISSING, 0);
    let mut entries = Entries::new(usize::MAX);
    let of_shape = |entry| {
        let mut shape = shapes.dictionary.get(entry);
        let found =
            std::iter::from_fn(|| Step::read(&mut shape, usize::MAX).ok()).find_map(|step| match step {
                Step::Inline(element) if element.name == name.as_bytes() => Some(element),
                _ => None,
            });
        found.and_then(|element| Some((element.tag, word(element, &mut entries)?))).unwrap_or(MISSING)
    };
    let by_shape: Vec<_> = (0..shapes.dictionary.entries()).map(of_shape).collect();
    let shape_of = |slot: usize| shapes.words.get(slot).map_or(0, |word| *word as usize);
    let (tags, words) =
        (0..slots).map(|slot| by_shape.get(shape_of(slot)).copied().unwrap_or(MISSING)).unzip();
    StoredColumn { tags: Tags::Mixed(tags), words, dictionary: Arc::new(entries.finish()) }
}

fn word(element: RawElement<'_>, entries: &mut Entries) -> Option<i64> {
    Some(match element.decode()? {
        Value::Null => 0,
        Value::Boolean(flag) => flag.into(),
        Value::Int32(number) => number.into(),
        Value::Int64(number) | Value::DateTime(number) => number,
        Value::Double(number) => number.to_bits().cast_signed(),
        Value::String(text) => entries.push(text.as_bytes()),
        _ => entries.push(element.value),
    })
}
