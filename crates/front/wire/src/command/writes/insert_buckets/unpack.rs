//! Converts a bucket to its measurements. A pure function, called for each document of an insert into buckets.
//!
//! A bucket has a column in `data` for each field, and in `meta` the value that all measurements share. In version 1, a column is a
//! document whose names are the positions of the measurements. In versions 2 and 3, it is compressed (`column`).
//!
//! Always holds: the measurements are valid documents that begin with `_id` and the time. Equal buckets have equal measurements.

use std::collections::BTreeSet;

use base::limits::{DOCUMENT_BYTES_MAX, WRITE_BATCH_MAX};
use base::{Code, Error, Result};
use catalog::TimeSeries;
use document::number::Number;
use document::validate::into_document;
use document::value::RawElement;
use document::{DocBuf, RawDoc, Value};
use md5::{Digest, Md5};

use super::column::{self, Budget, Cell, end_document, write_field};

const DOCUMENT: u8 = 0x03;
const OBJECT_ID: u8 = 0x07;
const COMPRESSED_COLUMN: u8 = 7;

/// The measurements of a bucket. Fails with `BadValue` (2) if it is not a bucket of this time series, and like
/// [`column::decode`].
pub(super) fn unpack(bucket: RawDoc<'_>, series: &TimeSeries, budget: &mut Budget) -> Result<Vec<DocBuf>> {
    let part = |name: &str, tag: u8| {
        let found = elements(bucket).find(|element| element.name == name.as_bytes() && element.tag == tag);
        found
            .map(|element| element.value)
            .ok_or_else(|| invalid(&format!("'{name}' is missing or has a wrong type")))
    };
    let control = RawDoc::new(part("control", DOCUMENT)?);
    let integer = |name| Number::of(&control.get(name)?)?.integer();
    if !matches!(integer("version"), Some(1..=3)) {
        return Err(invalid("'control.version' must be 1, 2 or 3"));
    }
    let meta = match (elements(bucket).find(|element| element.name == b"meta"), &series.meta_field) {
        (Some(meta), Some(name)) => Some(RawElement { name: name.as_bytes(), ..meta }),
        (Some(_), None) => return Err(invalid("it has 'meta', and the time series has no 'metaField'")),
        (None, _) => None,
    };
    let mut rows = Rows { bucket_id: part("_id", OBJECT_ID)?, series, meta, documents: Vec::new() };
    let data = RawDoc::new(part("data", DOCUMENT)?);
    let leading = [b"_id".as_slice(), series.time_field.as_bytes()];
    let rank = move |column: &RawElement<'_>| leading.iter().take_while(|name| **name != column.name).count();
    let mut names = BTreeSet::from_iter(series.meta_field.as_deref().map(str::as_bytes));
    for column in
        (0..=leading.len()).flat_map(|wanted| elements(data).filter(move |column| rank(column) == wanted))
    {
        budget.spend(size_of::<&[u8]>())?;
        if !names.insert(column.name) {
            return Err(invalid("its measurements have a field twice"));
        }
        rows.add_column(column, budget)?;
    }
    let count = i64::try_from(rows.documents.len()).ok();
    if rows.documents.is_empty() || integer("count").is_some_and(|given| Some(given) != count) {
        return Err(invalid("it has no measurements, or not as many as 'control.count'"));
    }
    rows.documents.into_iter().map(|document| finish(document, series)).collect()
}

fn elements(document: RawDoc<'_>) -> impl Iterator<Item = RawElement<'_>> {
    let mut fields = document.iter();
    std::iter::from_fn(move || fields.next_element())
}

fn invalid(reason: &str) -> Error {
    Error::bad_value(format!("the bucket is not valid: {reason}"))
}

/// The measurements, while their fields are added.
struct Rows<'a> {
    bucket_id: &'a [u8],
    series: &'a TimeSeries,
    /// It follows the time, as in the results of MongoDB.
    meta: Option<RawElement<'a>>,
    /// Each is empty, or the start of a document.
    documents: Vec<Vec<u8>>,
}

impl Rows<'_> {
    fn add_column(&mut self, column: RawElement<'_>, budget: &mut Budget) -> Result<()> {
        let mut next = 0;
        if let Some(Value::Binary { subtype: COMPRESSED_COLUMN, .. }) = column.decode() {
            return column::decode(column.value, budget, &mut |cell, budget| {
                next += 1;
                self.add(next - 1, column.name, cell, budget)
            });
        }
        if column.tag != DOCUMENT {
            return Err(invalid("a field of 'data' is neither a document nor a compressed column"));
        }
        for RawElement { tag, name, value } in elements(RawDoc::new(column.value)) {
            let row = std::str::from_utf8(name).ok().and_then(|name| name.parse::<usize>().ok());
            let row = row
                .filter(|row| *row >= next)
                .ok_or_else(|| invalid("the positions in a column must ascend"))?;
            self.add(row, column.name, Some((tag, value)), budget)?;
            next = row + 1;
        }
        Ok(())
    }

    fn add(&mut self, row: usize, name: &[u8], cell: Cell<'_>, budget: &mut Budget) -> Result<()> {
        let Some((tag, value)) = cell else { return Ok(()) };
        if row >= WRITE_BATCH_MAX {
            return Err(invalid(&format!("it has more than {WRITE_BATCH_MAX} measurements")));
        }
        if let Some(more) = (row + 1).checked_sub(self.documents.len()) {
            budget.spend(more * size_of::<DocBuf>())?;
            self.documents.resize_with(row + 1, Vec::new);
        }
        let document = self.documents.get_mut(row).expect("it was added");
        if document.is_empty() {
            document.extend([0; 4]);
            if name != b"_id" {
                let id = derived_id(self.bucket_id, row);
                write_field(document, RawElement { tag: OBJECT_ID, name: b"_id", value: &id }, budget)?;
            }
        }
        write_field(document, RawElement { tag, name, value }, budget)?;
        match self.meta {
            Some(meta) if name == self.series.time_field.as_bytes() => write_field(document, meta, budget),
            _ => Ok(()),
        }
    }
}

/// The `_id` for a measurement that has none. It is not random, so that a retry goes to the shard that has executed it.
fn derived_id(bucket_id: &[u8], row: usize) -> Vec<u8> {
    let hash = Md5::new().chain_update(bucket_id).chain_update((row as u64).to_le_bytes()).finalize();
    bucket_id.iter().take(4).chain(hash.iter().take(8)).copied().collect()
}

fn finish(mut bytes: Vec<u8>, series: &TimeSeries) -> Result<DocBuf> {
    let no_time = || invalid(&format!("a measurement has no date in '{}'", series.time_field));
    if bytes.is_empty() {
        return Err(no_time());
    }
    end_document(&mut bytes, 0);
    if bytes.len() > DOCUMENT_BYTES_MAX {
        let message = format!("a measurement of the bucket is larger than {DOCUMENT_BYTES_MAX} bytes");
        return Err(Error::new(Code::BSON_OBJECT_TOO_LARGE, message));
    }
    let document = into_document(bytes.into())?;
    match document.as_raw().get(&series.time_field) {
        Some(Value::DateTime(_)) => Ok(document),
        _ => Err(no_time()),
    }
}
