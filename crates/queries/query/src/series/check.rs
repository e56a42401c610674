//! Finds the pairs of a series that are damaged or break its invariants, for `validate` and for a recovery.

use base::StepCounter;
use bytes::Bytes;
use storage::{Direction, View};

use super::bucket::Bucket;
use super::loose::Loose;
use super::place::{self, Span};
use crate::Failure;
use crate::encoding::{TAG_BUCKET, TAG_COLUMNS, TAG_LOOSE};

/// The keys without which the rest of a series can be read. Of two buckets that overlap, the one with newer measurements stays.
pub fn unusable_keys(view: &dyn View, steps: &StepCounter) -> Result<Vec<Bytes>, Failure> {
    let scan = |tag| view.scan(Span::ALL.keys(tag), Direction::Forward);
    let (mut unusable, mut kept) = (Vec::new(), Vec::<Bucket>::new());
    for pair in scan(TAG_BUCKET) {
        steps.check()?;
        let (key, value) = pair?;
        let Some(bucket) = Bucket::decode(&key, value).ok().filter(|bucket| is_intact(bucket, view)) else {
            unusable.extend([place::tagged(TAG_COLUMNS, &key), key]);
            continue;
        };
        if kept.last().is_some_and(|last| place::source(&last.last) != place::source(&key)) {
            kept.clear();
        }
        let apart = kept.partition_point(|earlier| earlier.last < bucket.first);
        if kept[apart..].iter().any(|earlier| earlier.commit > bucket.commit) {
            unusable.extend(bucket.keys());
        } else {
            unusable.extend(kept.drain(apart..).flat_map(|older| older.keys()));
            kept.push(bucket);
        }
    }
    for pair in scan(TAG_COLUMNS) {
        steps.check()?;
        let (key, _) = pair?;
        unusable.extend(view.get(&place::tagged(TAG_BUCKET, &key))?.is_none().then_some(key));
    }
    for pair in scan(TAG_LOOSE) {
        steps.check()?;
        let (key, value) = pair?;
        unusable.extend(Loose::decode(key.clone(), value).is_err().then_some(key));
    }
    Ok(unusable)
}

/// Whether a bucket has the measurements that its head describes.
fn is_intact(bucket: &Bucket, view: &dyn View) -> bool {
    let (Ok(rows), [least, greatest]) = (bucket.open(view).and_then(|open| open.all()), bucket.ids()) else {
        return false;
    };
    rows.is_sorted_by(|a, b| a.place < b.place)
        && rows.first().is_some_and(|row| row.place == bucket.first)
        && rows.last().is_some_and(|row| row.place == bucket.last)
        && rows.iter().all(|row| (least..=greatest).contains(&place::id(&row.place)))
        && rows.iter().map(|row| row.document.bytes().len() as u64).sum::<u64>() == bucket.count.bytes
}
