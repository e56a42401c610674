//! A bucket: consecutive measurements of one source, as a block of compressed columns.
//!
//! It has two pairs, whose keys are the place of its last measurement with other tags. The small head tells whether a read needs the
//! bucket, and the body has the columns. Always holds: a bucket is stored only after it has given its measurements back byte for byte.

use std::borrow::Cow;
use std::ops::{Range, RangeInclusive};
use std::sync::{Arc, OnceLock};

use base::Timestamp;
use bytes::Bytes;
use catalog::TimeSeries;
use columns::{Block, Damage, Head, Kept, integers};
use document::{DocBuf, DocWriter, RawDoc, Value, key};
use minicbor::bytes::ByteSlice;
use minicbor::{Decode, Encode};
use storage::{Fault, Result, View};

use super::place::{self, Measurement, SOURCE_BYTES, SUFFIX_BYTES, Span};
use crate::encoding::{self, Count, TAG_BUCKET, TAG_COLUMNS, TAG_LOOSE};

/// The stored form of a head.
#[derive(Encode, Decode)]
#[cbor(array)]
struct Record<'a> {
    #[n(0)]
    rows: u32,
    /// Of their BSON.
    #[n(1)]
    bytes: u64,
    #[n(2)]
    commit: u64,
    /// What follows the source in the first place.
    #[b(3)]
    first: &'a ByteSlice,
    #[b(4)]
    least_id: &'a ByteSlice,
    #[b(5)]
    greatest_id: &'a ByteSlice,
    #[b(6)]
    time_field: &'a str,
    #[b(7)]
    source: &'a ByteSlice,
    /// The first bytes of the body's value, with its checksum. A damaged store may show the body of an older bucket.
    #[b(8)]
    seal: &'a ByteSlice,
    /// The bytes of the suffixes, with which the body begins.
    #[n(9)]
    suffix_bytes: u32,
    #[b(10)]
    block: &'a ByteSlice,
}

/// The version and the checksum of a record.
const SEAL_BYTES: usize = 5;

/// The head of a bucket.
#[derive(Clone, Debug)]
pub struct Bucket {
    /// The place of its first measurement.
    pub first: Bytes,
    /// The place of its last one.
    pub last: Bytes,
    /// Its measurements, and the size of their BSON.
    pub count: Count,
    /// The time of the entry that wrote the newest of them.
    pub commit: Timestamp,
    pub(crate) value: Bytes,
    /// Where the value has these fields of its record.
    ids: [Range<usize>; 2],
    time_field: Range<usize>,
    source: Range<usize>,
    seal: Range<usize>,
    block: Range<usize>,
    suffix_bytes: usize,
}

impl Bucket {
    /// The head and the body of a bucket with these measurements, which have one source and ascending places. `None` if it would not
    /// give them back.
    pub(super) fn encode(series: &TimeSeries, rows: &[Measurement]) -> Option<[(Bytes, Bytes); 2]> {
        let (first, last) = (rows.first()?, rows.last()?);
        let documents = Vec::from_iter(rows.iter().map(|row| row.document.as_raw()));
        let block = columns::encode(&documents, &Kept::all());
        let mut body = Vec::with_capacity(block.bytes.len());
        for shift in [64, 0] {
            let half = |row: &Measurement| {
                Some((u128::from_be_bytes(*row.place.last_chunk::<SUFFIX_BYTES>()?) >> shift) as i64)
            };
            integers::encode(&rows.iter().map(half).collect::<Option<Vec<_>>>()?, &mut body);
        }
        let suffix_bytes = u32::try_from(body.len()).ok()?;
        body.extend_from_slice(&block.bytes[block.head_len..]);
        let body = encoding::encode_record(&body);
        let mut source = DocWriter::with_capacity(64);
        place::source_field(series, first.document.as_raw()).iter().for_each(|field| source.element(field));
        let (source, ids) = (source.finish()?, rows.iter().map(|row| place::id(&row.place)));
        let record = Record {
            rows: u32::try_from(rows.len()).ok()?,
            bytes: documents.iter().map(|document| document.bytes().len() as u64).sum(),
            commit: rows.iter().map(|row| row.commit).max()?.to_u64(),
            first: first.place.get(1 + SOURCE_BYTES..)?.into(),
            least_id: ids.clone().min()?.into(),
            greatest_id: ids.max()?.into(),
            time_field: &series.time_field,
            source: source.bytes()[..].into(),
            seal: body[..SEAL_BYTES].into(),
            suffix_bytes,
            block: block.bytes[..block.head_len].into(),
        };
        let bucket = Bucket::decode(&last.place, encoding::encode_as_record(&record, block.head_len)).ok()?;
        let again = bucket.open_with(Some(body.clone())).ok()?.measurements(0..rows.len()).ok()?;
        let content = |row: &Measurement, other: &Measurement| {
            row.place == other.place && row.document.bytes() == other.document.bytes()
        };
        let is_same = again.len() == rows.len() && rows.iter().zip(&again).all(|(a, b)| content(a, b));
        let [head_key, body_key] = bucket.keys();
        is_same.then_some([(head_key, bucket.value), (body_key, body)])
    }

    /// Decodes a head.
    pub fn decode(key: &[u8], value: Bytes) -> Result<Bucket> {
        let record: Record<'_> = minicbor::decode(encoding::decode_record(key, &value)?)
            .map_err(|error| encoding::damaged(key, &format!("is not the head of a bucket: {error}")))?;
        let at = |part: &[u8]| {
            let start = part.as_ptr().addr() - value.as_ptr().addr();
            start..start + part.len()
        };
        Ok(Bucket {
            first: [&[TAG_LOOSE], place::source(key), record.first].concat().into(),
            last: place::tagged(TAG_LOOSE, key),
            count: Count { documents: record.rows.into(), bytes: record.bytes },
            commit: Timestamp::from_u64(record.commit),
            ids: [at(record.least_id), at(record.greatest_id)],
            time_field: at(record.time_field.as_bytes()),
            source: at(record.source),
            seal: at(record.seal),
            block: at(record.block),
            suffix_bytes: record.suffix_bytes as usize,
            value,
        })
    }

    /// The next bucket of a scan of heads.
    pub(super) fn next(heads: &mut dyn Iterator<Item = Result<(Bytes, Bytes)>>) -> Result<Option<Bucket>> {
        heads.next().transpose()?.map(|(key, value)| Bucket::decode(&key, value)).transpose()
    }

    /// The keys of its head and of its body.
    pub fn keys(&self) -> [Bytes; 2] {
        [TAG_BUCKET, TAG_COLUMNS].map(|tag| place::tagged(tag, &self.last))
    }

    /// The number of its measurements.
    pub fn rows(&self) -> usize {
        self.count.documents as usize
    }

    /// The places from its first to its last one.
    pub fn span(&self) -> Span {
        Span { start: self.first.clone(), end: place::after(&self.last) }
    }

    /// The times of its first and its last measurement.
    pub fn times(&self) -> RangeInclusive<i64> {
        place::time(&self.first)..=place::time(&self.last)
    }

    /// Its least and its greatest `_id`, in the key encoding.
    pub fn ids(&self) -> [&[u8]; 2] {
        self.ids.clone().map(|id| &self.value[id])
    }

    /// A document with only the `metaField` of its measurements. Empty if they have none.
    pub fn source(&self) -> RawDoc<'_> {
        RawDoc::new(&self.value[self.source.clone()])
    }

    fn time_field(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.value[self.time_field.clone()])
    }

    /// The head of its block, which has the summaries.
    pub fn head(&self) -> Result<Head> {
        Head::parse(self.value.slice(self.block.clone())).map_err(|damage| self.fault(&damage))
    }

    /// Reads its body.
    pub fn open(&self, view: &dyn View) -> Result<OpenBucket> {
        self.open_with(view.get(&place::tagged(TAG_COLUMNS, &self.last))?)
    }

    pub(super) fn open_with(&self, body: Option<Bytes>) -> Result<OpenBucket> {
        let lacking = || self.fault(&Damage("its body is missing".to_owned()));
        let body =
            body.filter(|body| body.starts_with(&self.value[self.seal.clone()])).ok_or_else(lacking)?;
        let parts = encoding::decode_record(&self.last, &body)?.split_at_checked(self.suffix_bytes);
        let (suffixes, columns) = parts.ok_or_else(lacking)?;
        Ok(OpenBucket {
            block: Arc::new(Block::new(Arc::new(self.head()?), Box::new(body.slice_ref(columns)))),
            encoded_suffixes: body.slice_ref(suffixes),
            suffixes: OnceLock::new(),
            bucket: self.clone(),
        })
    }

    /// The fault for damage of its block.
    pub fn fault(&self, damage: &Damage) -> Fault {
        encoding::damaged(&place::tagged(TAG_BUCKET, &self.last), &format!("is a damaged bucket: {damage}"))
    }
}

/// A bucket with its body. It decodes columns when they are needed, and keeps them.
pub struct OpenBucket {
    /// Its head.
    pub bucket: Bucket,
    /// The whole documents, in the order of their places.
    pub block: Arc<Block>,
    encoded_suffixes: Bytes,
    suffixes: OnceLock<[Vec<i64>; 2]>,
}

impl OpenBucket {
    /// The measurements in these rows.
    pub fn measurements(&self, rows: impl Iterator<Item = usize> + Clone) -> Result<Vec<Measurement>> {
        self.reduced(rows, &Kept::all())
    }

    /// The same with only these paths, among which must be `_id` and the time.
    pub(crate) fn reduced(
        &self,
        rows: impl Iterator<Item = usize> + Clone,
        kept: &Kept,
    ) -> Result<Vec<Measurement>> {
        let bucket = &self.bucket;
        let documents = self.block.documents(rows.clone(), kept);
        let documents: Vec<DocBuf> = documents.map_err(|damage| bucket.fault(&damage))?;
        let time_field = bucket.time_field();
        let (suffixes, mut lengths) = (self.suffixes()?, Vec::with_capacity(documents.len()));
        let mut places = Vec::with_capacity(documents.len() * bucket.last.len().min(128));
        for (row, document) in rows.zip(&documents) {
            let start = places.len();
            places.push(TAG_LOOSE);
            places.extend_from_slice(place::source(&bucket.last));
            places.extend_from_slice(&place::time_in(document.as_raw(), &time_field));
            key::encode(&document.as_raw().get("_id").unwrap_or(Value::Null), &mut places);
            places
                .extend(suffixes.iter().filter_map(|half| half.get(row)).flat_map(|half| half.to_be_bytes()));
            lengths.push(places.len() - start);
        }
        let (mut places, commit) = (Bytes::from(places), bucket.commit);
        let measurement =
            |(document, length)| Measurement { place: places.split_to(length), document, commit };
        Ok(documents.into_iter().zip(lengths).map(measurement).collect())
    }

    /// All its measurements.
    pub fn all(&self) -> Result<Vec<Measurement>> {
        self.measurements(0..self.bucket.rows())
    }

    pub(super) fn row(&self, row: usize) -> Result<Option<Measurement>> {
        Ok(self.measurements(row..self.bucket.rows().min(row + 1))?.pop())
    }

    /// The time of each row. Empty unless a column has them all.
    pub(crate) fn times(&self) -> Result<&[i64]> {
        self.block.dates(&self.bucket.time_field()).map_err(|damage| self.bucket.fault(&damage))
    }

    /// The rows whose places are in a span.
    pub fn rows_in(&self, span: &Span) -> Result<Range<usize>> {
        Ok(self.rows_before(&span.start)?..self.rows_before(&span.end)?)
    }

    /// The number of rows with a lower place.
    pub(super) fn rows_before(&self, place: &[u8]) -> Result<usize> {
        let rows = self.bucket.rows();
        let mut low = if *place > *self.bucket.last { rows } else { 0 };
        let mut high = if *place <= *self.bucket.first { 0 } else { rows };
        // Only among rows of the same time does the search need other columns.
        if low < high
            && let times @ [_, ..] = self.times()?
        {
            let (time, rest) = place::split_time(place);
            low = times.partition_point(|other| *other < time);
            high = if rest.is_empty() { low } else { times.partition_point(|other| *other <= time) };
        }
        while low < high {
            let middle = low.midpoint(high);
            match self.row(middle)?.is_some_and(|found| *found.place < *place) {
                true => low = middle + 1,
                false => high = middle,
            }
        }
        Ok(low)
    }

    fn suffixes(&self) -> Result<&[Vec<i64>; 2]> {
        if let Some(known) = self.suffixes.get() {
            return Ok(known);
        }
        let mut rest = &self.encoded_suffixes[..];
        let mut half =
            || integers::decode(&mut rest, self.bucket.rows()).map_err(|damage| self.bucket.fault(&damage));
        let halves = [half()?, half()?];
        Ok(self.suffixes.get_or_init(|| halves))
    }
}
