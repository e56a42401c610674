//! Finds single measurements by their addresses.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use storage::{Direction, Result};

use super::bucket::{Bucket, OpenBucket};
use super::loose::Loose;
use super::place::{self, Measurement, Span};
use crate::encoding::{self, TAG_BUCKET};
use crate::reader::Reader;

/// The buckets that a lookup keeps open, by the size of their BSON. Their columns take about ten milliseconds to decode.
const OPEN_BYTES_MAX: u64 = 48 << 20;
/// Lookups may alternate between so many sources, and still read each bucket only once.
const SOURCES_MAX: usize = 32;

/// These addresses in the order of their places, if lookups in the given order would read their buckets again and again.
pub fn to_unpack(addresses: &[Bytes]) -> Option<Vec<Bytes>> {
    let sources = addresses.iter().filter_map(|address| place::order(address).0.get(..place::SOURCE_BYTES));
    let mut sorted = (BTreeSet::from_iter(sources).len() > SOURCES_MAX).then(|| addresses.to_vec())?;
    sorted.sort_unstable_by(|a, b| place::order(a).cmp(&place::order(b)));
    Some(sorted)
}

/// Lookups in one state of a shard. They share the buckets that they have opened.
#[derive(Default)]
pub struct Lookup {
    /// By their last places, each with the row that follows the last one found.
    open: BTreeMap<Bytes, (OpenBucket, usize)>,
    open_bytes: u64,
    is_spent: bool,
    /// Places that are known to be in no bucket.
    gap: Option<Span>,
}

impl Lookup {
    /// The value of a key. An address has the value that its measurement would have as a document.
    #[inline]
    pub fn get(&mut self, reader: &dyn Reader, key: &[u8]) -> Result<Option<Bytes>> {
        match place::of_address(key) {
            Some(place) => self.at(reader, reader.get(&place)?, place),
            None => reader.get(key),
        }
    }

    /// The same for a place whose loose value is known.
    pub(crate) fn at(
        &mut self,
        reader: &dyn Reader,
        loose: Option<Bytes>,
        place: Bytes,
    ) -> Result<Option<Bytes>> {
        if let Some(value) = loose {
            let pair = Loose::decode(place, value)?;
            return Ok(pair.bytes().is_some().then_some(pair.value));
        }
        let found = self.packed(reader, place)?;
        Ok(found.map(|found| encoding::encode_document(found.document.bytes(), found.commit)))
    }

    /// Whether it has done as much as one command may in the owner loop.
    pub(crate) fn is_spent(&self) -> bool {
        self.is_spent
    }

    fn packed(&mut self, reader: &dyn Reader, place: Bytes) -> Result<Option<Measurement>> {
        if self.around(&place).is_none() && !self.gap.as_ref().is_some_and(|gap| gap.contains(&place)) {
            self.open_around(reader, place.clone())?;
        }
        let Some((open, next)) = self.around(&place) else { return Ok(None) };
        let mut found = open.row(*next)?.filter(|row| row.place == place);
        if found.is_none() {
            *next = open.rows_before(&place)?;
            found = open.row(*next)?.filter(|row| row.place == place);
        }
        *next += usize::from(found.is_some());
        Ok(found)
    }

    fn around(&mut self, place: &Bytes) -> Option<&mut (OpenBucket, usize)> {
        let (_, next) = self.open.range_mut::<Bytes, _>(place..).next()?;
        (next.0.bucket.first <= *place).then_some(next)
    }

    fn open_around(&mut self, reader: &dyn Reader, place: Bytes) -> Result<()> {
        let later = Span { start: place, ..Span::ALL };
        match Bucket::next(&mut reader.scan(later.keys(TAG_BUCKET), Direction::Forward))? {
            Some(bucket) if bucket.first <= later.start => {
                if self.open_bytes > OPEN_BYTES_MAX {
                    (self.open, self.open_bytes, self.is_spent) = (BTreeMap::new(), 0, true);
                }
                let [_, body_key] = bucket.keys();
                let open = bucket.open_with(reader.get(&body_key)?)?;
                self.open_bytes += bucket.count.bytes;
                self.open.insert(bucket.last, (open, 0));
            }
            Some(bucket) => self.gap = Some(Span { end: bucket.first, ..later }),
            None => self.gap = Some(later),
        }
        Ok(())
    }
}
