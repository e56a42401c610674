//! Finds the elements of a long array, or the fields of a large document, without a scan.
//!
//! A value that is read repeatedly has a [`ValueIndex`]: a constant list, or a value that `memo` keeps. Its tables are built on demand.
//! Operators read through an [`Access`], which scans if there is no table.
//!
//! Invariants: a table gives the result of a scan, which is the first of equal elements or names. A table for which the node has no
//! spare memory is not built, so an index never makes an evaluation fail.

use std::ops::Range;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use base::{Reservation, Result};
use xxhash_rust::xxh3::xxh3_64;

use super::Operand;
use crate::collation::Collation;
use crate::context::EvalContext;
use crate::value::{ArrayRef, DocRef, Elements, RawDoc, RawFields, Value};

/// Smaller values are scanned: decoded arrays by their elements, and encoded values by their bytes.
const ELEMENTS_MIN: usize = 32;
const BYTES_MIN: usize = 256;
/// Hashing all elements costs about as much as so many scans, which therefore come first.
const SCANS_MAX: usize = 8;

/// The tables of one value. It must always be used with this value.
#[derive(Debug, Default)]
pub(super) struct ValueIndex {
    /// Where each element or field of an encoded value begins.
    offsets: OnceLock<Option<Table<u32>>>,
    /// The hash of each element or name, and its position. Sorted.
    hashes: OnceLock<Option<Table<(u32, u32)>>>,
    /// The collation of the hashes.
    collation: OnceLock<Collation>,
    searches: AtomicUsize,
}

#[derive(Debug)]
struct Table<T> {
    entries: Vec<T>,
    _memory: Reservation,
}

/// The way to the parts of one value.
#[derive(Clone, Copy, Default)]
pub(super) struct Access<'i> {
    index: Option<&'i ValueIndex>,
    offsets: Option<&'i [u32]>,
}

impl ValueIndex {
    /// Whether a value is worth an index.
    #[inline]
    pub(super) fn suits(value: &Value<'_>) -> bool {
        match value {
            Value::Array(ArrayRef::Tree(elements)) => elements.len() >= ELEMENTS_MIN,
            _ => encoded(value).is_some_and(|raw| raw.bytes().len() >= BYTES_MIN),
        }
    }

    /// `None` if the value must be scanned.
    pub(super) fn access(&self, value: &Value<'_>, cx: &EvalContext) -> Result<Option<Access<'_>>> {
        cx.step(1)?;
        let Some(raw) = encoded(value) else { return Ok(Some(Access { index: Some(self), offsets: None })) };
        let mut fields = raw.iter();
        let offsets = std::iter::from_fn(|| {
            let offset = raw.bytes().len() - fields.rest().len();
            fields.next_element().map(|_| Ok(offset as u32))
        });
        let offsets = table(&self.offsets, || ArrayRef::Raw(raw).len(), offsets, cx)?;
        Ok(offsets.is_some().then_some(Access { index: Some(self), offsets }))
    }
}

/// The sorted entries. Only the first call for a cell counts and reads them.
fn table<'t, T: Ord>(
    cell: &'t OnceLock<Option<Table<T>>>,
    count: impl FnOnce() -> usize,
    unsorted: impl Iterator<Item = Result<T>>,
    cx: &EvalContext,
) -> Result<Option<&'t [T]>> {
    if cell.get().is_none() {
        let (count, memory, mut built) = (count(), cx.memory.clone(), None);
        cx.step(count)?;
        if memory.set_spillable(count * size_of::<T>()).unwrap_or(false) {
            let mut entries = Vec::with_capacity(count);
            for entry in unsorted {
                entries.push(entry?);
            }
            entries.sort_unstable();
            built = Some(Table { entries, _memory: memory });
        }
        cell.get_or_init(|| built);
    }
    Ok(cell.get().and_then(Option::as_ref).map(|table| &table.entries[..]))
}

impl<'i> Access<'i> {
    /// The number of elements.
    #[inline]
    pub(super) fn count(self, array: ArrayRef<'_>) -> usize {
        self.offsets.map_or_else(|| array.len(), <[u32]>::len)
    }

    /// The elements from a position on.
    #[inline]
    pub(super) fn elements<'a>(self, array: ArrayRef<'a>, start: usize) -> Elements<'a> {
        match array {
            ArrayRef::Raw(raw) => Elements::Raw(self.fields(raw, start)),
            ArrayRef::Tree(elements) => Elements::Tree(elements.get(start..).unwrap_or_default().iter()),
        }
    }

    fn fields<'a>(self, raw: RawDoc<'a>, start: usize) -> RawFields<'a> {
        let Some(offsets) = self.offsets else {
            let mut fields = raw.iter();
            std::iter::from_fn(|| fields.next_element()).take(start).for_each(drop);
            return fields;
        };
        RawFields::at(offsets.get(start).and_then(|at| raw.bytes().get(*at as usize..)).unwrap_or_default())
    }

    /// One element of an array, without copying the others.
    pub(super) fn element<'a>(self, array: Operand<'a>, position: usize) -> Option<Operand<'a>> {
        match array {
            Operand::Borrowed(array) => {
                self.elements(array.as_array()?, position).next().map(Operand::Borrowed)
            }
            Operand::Owned(bson::Bson::Array(mut array)) => {
                (position < array.len()).then(|| Operand::Owned(array.swap_remove(position)))
            }
            Operand::Owned(_) => None,
        }
    }

    /// One field of a document, without copying the others.
    pub(super) fn field<'a>(
        self,
        document: Operand<'a>,
        name: &str,
        cx: &EvalContext,
    ) -> Result<Option<Operand<'a>>> {
        let (&Operand::Borrowed(Value::Document(DocRef::Raw(raw))), Some(offsets)) =
            (&document, self.offsets)
        else {
            return Ok(document.into_field(name));
        };
        let mut fields = raw.iter();
        let names = std::iter::from_fn(|| fields.next_element()).map(|field| Ok(xxh3_64(field.name) as u32));
        let Some(hashes) = self.hashes(offsets.len(), names, cx)? else {
            cx.touch(&document.value())?;
            return Ok(document.into_field(name));
        };
        for position in candidates(hashes, xxh3_64(name.as_bytes()) as u32, 0) {
            cx.step(1)?;
            if let Some((_, value)) = self.fields(raw, position).next().filter(|(found, _)| *found == name) {
                cx.touch(&value)?;
                return Ok(Some(Operand::Borrowed(value)));
            }
        }
        Ok(None)
    }

    /// Whether [`Access::position`] needs no scan.
    pub(super) fn is_hashed(self, array: ArrayRef<'_>, cx: &EvalContext) -> Result<bool> {
        Ok(self.element_hashes(array, cx)?.is_some())
    }

    /// The first of these positions whose element equals `wanted`.
    pub(super) fn position(
        self,
        array: ArrayRef<'_>,
        wanted: &Value<'_>,
        within: Range<usize>,
        cx: &EvalContext,
    ) -> Result<Option<usize>> {
        // Without an index, the steps for all of an encoded array are counted already.
        let is_counted = self.index.is_none() && matches!(array, ArrayRef::Raw(_));
        let Some(hashes) = self.element_hashes(array, cx)? else {
            for (element, position) in self.elements(array, within.start).zip(within) {
                if !is_counted {
                    cx.read(&element)?;
                }
                if cx.collation().equal(&element, wanted) {
                    return Ok(Some(position));
                }
            }
            return Ok(None);
        };
        let hash = hash_of(wanted, &mut Vec::with_capacity(32), cx)?;
        for position in candidates(hashes, hash, within.start).take_while(|position| *position < within.end) {
            cx.read(wanted)?;
            if self.elements(array, position).next().is_some_and(|found| cx.collation().equal(&found, wanted))
            {
                return Ok(Some(position));
            }
        }
        Ok(None)
    }

    #[inline]
    fn element_hashes(self, array: ArrayRef<'_>, cx: &EvalContext) -> Result<Option<&'i [(u32, u32)]>> {
        if self.index.is_none() {
            return Ok(None);
        }
        let mut key = Vec::new();
        self.hashes(self.count(array), array.iter().map(|element| hash_of(&element, &mut key, cx)), cx)
    }

    /// The table of so many hashes, once the value was searched often enough.
    fn hashes(
        self,
        count: usize,
        hashes: impl Iterator<Item = Result<u32>>,
        cx: &EvalContext,
    ) -> Result<Option<&'i [(u32, u32)]>> {
        let Some(index) = self.index else { return Ok(None) };
        let is_early =
            index.hashes.get().is_none() && index.searches.fetch_add(1, Ordering::Relaxed) < SCANS_MAX;
        if is_early || index.collation.get_or_init(|| cx.collation().clone()) != cx.collation() {
            return Ok(None);
        }
        let entries = hashes.zip(0_u32..).map(|(hash, position)| hash.map(|hash| (hash, position)));
        table(&index.hashes, || count, entries, cx)
    }
}

/// The positions from `start` on that have this hash, in ascending order.
fn candidates(hashes: &[(u32, u32)], hash: u32, start: usize) -> impl Iterator<Item = usize> {
    let first = hashes.partition_point(|(own, position)| (*own, *position as usize) < (hash, start));
    hashes[first..].iter().take_while(move |(own, _)| *own == hash).map(|(_, position)| *position as usize)
}

/// Values that compare equal have the same key, and so the same hash.
fn hash_of(value: &Value<'_>, key: &mut Vec<u8>, cx: &EvalContext) -> Result<u32> {
    cx.read(value)?;
    key.clear();
    cx.collation().encode(value, key);
    Ok(xxh3_64(key) as u32)
}

#[inline]
fn encoded<'a>(value: &Value<'a>) -> Option<RawDoc<'a>> {
    match value {
        Value::Array(ArrayRef::Raw(raw)) | Value::Document(DocRef::Raw(raw)) => Some(*raw),
        _ => None,
    }
}

/// Whether both are the same string, array or document at the same address.
pub(super) fn is_same(a: &Value<'_>, b: &Value<'_>) -> bool {
    match (*a, *b) {
        (Value::String(a), Value::String(b)) => std::ptr::eq(a, b),
        (Value::Array(ArrayRef::Tree(a)), Value::Array(ArrayRef::Tree(b))) => std::ptr::eq(a, b),
        (Value::Document(DocRef::Tree(a)), Value::Document(DocRef::Tree(b))) => std::ptr::eq(a, b),
        _ => encoded(a).zip(encoded(b)).is_some_and(|(a, b)| std::ptr::eq(a.bytes(), b.bytes())),
    }
}
