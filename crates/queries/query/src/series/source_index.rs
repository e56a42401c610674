//! What the indexes of a series store.
//!
//! An index that begins with fields inside the `metaField` has entries for each source. Other indexes store nothing: the order of the
//! buckets and their summaries serve them. Always holds: a complete index has the entries of every source with measurements, and
//! knows every array on its paths. It may also have sources that are gone.

use base::IndexId;
use bytes::Bytes;
use catalog::{IndexSpec, TimeSeries};
use document::{DocBuf, DocRef, Value};
use storage::{Direction, KeyRange, Result, View};

use super::place::{self, SOURCE_BYTES, Span};
use super::walk::Walk;
use crate::encoding::{self, TAG_BUCKET, TAG_LOOSE, TAG_SOURCE};
use crate::index::{self, IndexKeys};
use crate::reader::Reader;
use crate::state::ShardIndex;

/// No key of a smaller measurement is cut, under any collation.
const SMALL_BYTES_MAX: usize = 1_024;
/// The measurements or entries that one call examines.
const STEP_MAX: usize = 1_000;

/// The index on those first fields of another one that are inside the `metaField`. `None` if there are none.
pub(crate) fn of(series: &TimeSeries, index: &ShardIndex) -> Option<ShardIndex> {
    let meta = series.meta_field.as_deref()?;
    let is_inside = |path: &str| path.strip_prefix(meta).is_some_and(|rest| rest.starts_with('.'));
    let fields = index.spec.key.iter().take_while(|(path, _)| is_inside(path)).count();
    let mut own = (fields > 0).then(|| index.clone())?;
    own.spec.key.truncate(fields);
    own.multikey.truncate(fields);
    Some(own)
}

/// All entries of an index.
pub fn range(index: IndexId) -> KeyRange {
    KeyRange::prefix(place::tagged(TAG_SOURCE, &encoding::index_prefix(index)))
}

/// The keys of the entries for the source of a place.
pub(crate) fn entries(index: IndexId, keys: &IndexKeys, place: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let id = index.get().to_be_bytes();
    keys.keys.iter().map(move |fields| [&[TAG_SOURCE], &id[..], fields, place::source(place)].concat())
}

/// The places of the source that an entry names.
pub(crate) fn span_of(entry: &[u8]) -> Span {
    Span::of_source(&entry[entry.len().saturating_sub(SOURCE_BYTES)..])
}

/// Whether a measurement is sure to have one short and valid key. Most have, and then their keys need not be made.
pub(crate) fn has_simple_key(spec: &IndexSpec, document: &DocBuf) -> bool {
    let has_no_array = |path: &str| {
        let mut inner: DocRef<'_> = document.as_doc();
        for name in path.split('.') {
            match inner.get(name) {
                Some(Value::Document(next)) => inner = next,
                other => return !matches!(other, Some(Value::Array(_))),
            }
        }
        true
    };
    document.bytes().len() <= SMALL_BYTES_MAX
        && spec.key.iter().all(|(path, kind)| kind.is_plain() && kind.is_by_value() && has_no_array(path))
}

/// A step of an index build: the addresses of those first measurements of a span that tell the index something new or do not fit
/// it, and the rest of the span.
pub fn to_backfill(
    series: &TimeSeries,
    index: &ShardIndex,
    view: &dyn View,
    span: Span,
) -> Result<(Vec<Bytes>, Option<Span>)> {
    let (mut walk, by_source) = (Walk::new(span, Direction::Forward), of(series, index));
    let is_known = |keys: IndexKeys| {
        let knows = |(field, at): &(u16, u16)| index.knows_array(*field, *at);
        keys.arrays.iter().all(knows) && (index.has_cut_keys || !keys.has_cut)
    };
    let (mut addresses, mut examined) = (Vec::new(), 0);
    while examined < STEP_MAX {
        let Some(piece) = walk.next(view)? else { return Ok((addresses, None)) };
        let mut lacking = by_source.as_ref();
        examined += 1 + piece.loose.len();
        for row in piece.measurements(view)? {
            examined += 1 + row.document.bytes().len() / SMALL_BYTES_MAX;
            let has_entries = |own: &mut &ShardIndex| {
                bounded_keys(&own.spec, &row.document).is_none_or(|keys| !keys.keys.is_empty())
            };
            if lacking.take_if(has_entries).is_some()
                || !(has_simple_key(&index.spec, &row.document)
                    || bounded_keys(&index.spec, &row.document).is_some_and(is_known))
            {
                addresses.push(place::address(&row.place));
            }
        }
    }
    Ok((addresses, Some(walk.rest().clone())))
}

/// `None` if the keys are invalid or large. The owner loop decides about those.
fn bounded_keys(spec: &IndexSpec, document: &DocBuf) -> Option<IndexKeys> {
    let mut left = base::limits::KEY_BYTES_MAX;
    let mut admit = |fields: &[u8]| {
        left = left.checked_sub(fields.len()).ok_or_else(|| base::Error::bad_value("the keys are large"))?;
        Ok(())
    };
    index::admitted_keys(spec, document.as_doc(), &mut admit).ok()
}

/// Whether neither tier has anything of the source that an entry names.
pub(crate) fn is_obsolete(reader: &dyn Reader, entry: &[u8]) -> Result<bool> {
    let first = |tag| reader.scan(span_of(entry).keys(tag), Direction::Forward).next().transpose();
    Ok(first(TAG_BUCKET)?.is_none() && first(TAG_LOOSE)?.is_none())
}

/// The obsolete ones among the first entries from `start` on, and where the others begin.
pub fn obsolete(reader: &dyn Reader, start: Bytes) -> Result<(Vec<Bytes>, Option<Bytes>)> {
    let (all, mut found) = (KeyRange::prefix(vec![TAG_SOURCE]), Vec::new());
    let entries = reader.scan(KeyRange { start: start.max(all.start), end: all.end }, Direction::Forward);
    let mut examined = 0;
    for pair in entries {
        let (entry, _) = pair?;
        if examined >= STEP_MAX {
            return Ok((found, Some(entry)));
        }
        examined += 1 + entry.len() / SMALL_BYTES_MAX;
        found.extend(is_obsolete(reader, &entry)?.then_some(entry));
    }
    Ok((found, None))
}
