//! The keys of the time or of `_id` as the first field of a sort. The head of a bucket has their bounds.

use document::sort::SortDirection;
use document::{Kind, Value, key};

use crate::plan::{Axis, SeriesPlan};
use crate::series::{Bucket, Walk, place};

/// The first field of a sort, if heads have its bounds. Its keys are what the sort keys of measurements begin with.
#[derive(Clone, Copy)]
pub(super) struct Leading(pub(super) Axis, pub(super) SortDirection);

impl Leading {
    pub(super) fn of(plan: &SeriesPlan) -> Option<Leading> {
        plan.sorted_by.map(|(axis, direction)| Leading(axis, direction))
    }

    fn key(self, place: &[u8]) -> Vec<u8> {
        self.encode(place::time(place), place::id(place))
    }

    /// The least and the greatest key in a bucket.
    pub(super) fn bounds(self, bucket: &Bucket) -> [Vec<u8>; 2] {
        let ((first, last), [least, greatest]) = (bucket.times().into_inner(), bucket.ids());
        let mut bounds = [self.encode(first, least), self.encode(last, greatest)];
        bounds.sort_unstable();
        bounds
    }

    fn encode(self, time: i64, id: &[u8]) -> Vec<u8> {
        let mut key = Vec::with_capacity(16);
        match self.0 {
            Axis::Time => key::encode(&Value::DateTime(time), &mut key),
            Axis::Id => key.extend_from_slice(id),
        }
        if self.1 == SortDirection::Descending {
            key.iter_mut().for_each(|byte| *byte = !*byte);
        }
        key
    }

    /// Lets a walk pass over the times before that of one sort key, and after that of another.
    pub(super) fn narrow(self, walk: &mut Walk, from: Option<&[u8]>, to: Option<&[u8]>) {
        let is_descending = self.1 == SortDirection::Descending;
        let time = |key: Option<&[u8]>| match key::decode(key?, is_descending, Kind::DATE, &mut Vec::new())? {
            Value::DateTime(time) if self.0 == Axis::Time => Some(time),
            _ => None,
        };
        let (first, last) = if is_descending { (time(to), time(from)) } else { (time(from), time(to)) };
        walk.times = first.unwrap_or(i64::MIN).max(*walk.times.start())
            ..=last.unwrap_or(i64::MAX).min(*walk.times.end());
    }
}

/// The keys of a [`Leading`] field from one to before another.
#[derive(Clone, Default)]
pub(super) struct Window {
    pub(super) from: Option<Vec<u8>>,
    pub(super) to: Option<Vec<u8>>,
}

impl Window {
    /// Whether it has the key of the measurement at a place.
    pub(super) fn contains(&self, leading: Leading, place: &[u8]) -> bool {
        let key = (self.from.is_some() || self.to.is_some()).then(|| leading.key(place));
        key.is_none_or(|key| self.overlaps(&key, &key))
    }

    pub(super) fn overlaps(&self, least: &Vec<u8>, greatest: &Vec<u8>) -> bool {
        self.from.as_ref().is_none_or(|from| from <= greatest) && self.to.as_ref().is_none_or(|to| least < to)
    }
}
