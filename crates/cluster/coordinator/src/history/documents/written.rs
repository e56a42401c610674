//! Counts the values that some statements have written into documents, so that `removals` can tell their loss from that of older data.
//!
//! Always holds: a written value excuses one loss, and only at its own path. What it has no room for excuses none.

use std::collections::{BTreeMap, BTreeSet};

use base::CollectionId;

use super::values::Scalar;

/// Most entries in each set of a search.
pub(super) const REMEMBERED_MAX: usize = 200_000;
/// About the memory of each, without its path.
pub(super) const REMEMBERED_BYTES: usize = 160;

/// A collection, and the hash of an `_id`.
pub(super) type Place = (CollectionId, u64);
/// A value in a document.
type Key = (Place, Scalar);

#[derive(Default)]
struct Count {
    written: u64,
    present: u64,
}

/// See the module's comment.
#[derive(Default)]
pub(super) struct Written {
    documents: BTreeSet<Place>,
    values: BTreeMap<(Key, String), Count>,
    pub(super) bytes: usize,
}

impl Written {
    fn has_room(&self) -> bool {
        self.documents.len() + self.values.len() < REMEMBERED_MAX
    }

    pub(super) fn add_document(&mut self, place: Place) {
        if self.has_room() && self.documents.insert(place) {
            self.bytes += REMEMBERED_BYTES;
        }
    }

    pub(super) fn remove_document(&mut self, place: Place) {
        self.bytes -= if self.documents.remove(&place) { REMEMBERED_BYTES } else { 0 };
    }

    pub(super) fn has_document(&self, place: Place) -> bool {
        self.documents.contains(&place)
    }

    pub(super) fn add(&mut self, key: Key, path: &str, count: u64) {
        if self.has_room() {
            let known = self.values.entry((key, path.to_owned())).or_default();
            self.bytes += if known.written == 0 { REMEMBERED_BYTES + path.len() } else { 0 };
            known.written += count;
            known.present += count;
        }
    }

    /// Whether the value was ever written there.
    pub(super) fn has(&self, key: Key) -> bool {
        self.values.range((key, String::new())..).next().is_some_and(|((known, _), _)| *known == key)
    }

    /// Notes that a path has lost a value `count` times. Returns how many of these were not written.
    pub(super) fn take(&mut self, key: Key, path: &str, count: u64) -> u64 {
        self.spend(key, path, count, |known, left| {
            let taken = left.min(known.present);
            known.present -= taken;
            taken
        })
    }

    /// The reverse of that.
    pub(super) fn put_back(&mut self, key: Key, path: &str, count: u64) -> u64 {
        self.spend(key, path, count, |known, left| {
            let returned = left.min(known.written - known.present);
            known.present += returned;
            returned
        })
    }

    /// Offers what is left to each count whose path overlaps this one.
    fn spend(&mut self, key: Key, path: &str, mut left: u64, spend: impl Fn(&mut Count, u64) -> u64) -> u64 {
        if !self.has(key) {
            return left;
        }
        let inside = self.values.range_mut((key, path.to_owned())..);
        for (_, known) in inside.take_while(|((known, inner), _)| *known == key && inner.starts_with(path)) {
            left -= spend(known, left);
        }
        let ends = path.match_indices('\0').map(|(end, _)| end + 1).filter(|end| *end < path.len());
        for outer in
            [0].into_iter().filter(|_| !path.is_empty()).chain(ends).filter_map(|end| path.get(..end))
        {
            left -= self.values.get_mut(&(key, outer.to_owned())).map_or(0, |known| spend(known, left));
        }
        left
    }
}
