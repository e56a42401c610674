//! How far a time series is packed, for `collStats`.

use bson::{Document, doc};
use minicbor::{Decode, Encode};
use storage::{Direction, KeyRange, Result, View};

use super::place::Span;
use crate::encoding::{TAG_BUCKET, TAG_LOOSE};
use crate::state::ShardState;

/// Of more pairs in a tier, the number is estimated from their size on disk.
const COUNTED_MAX: u64 = 50_000;

/// The figures of some shards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Statistics {
    /// The buckets.
    #[n(0)]
    pub buckets: u64,
    /// The measurements and tombstones outside of them.
    #[n(1)]
    pub loose: u64,
    /// The shards that still read plain documents.
    #[n(2)]
    pub unconverted: u64,
}

impl Statistics {
    /// Those of one shard.
    pub fn of(state: &ShardState, view: &dyn View) -> Result<Statistics> {
        let (buckets, loose) = (count(view, TAG_BUCKET)?, count(view, TAG_LOOSE)?);
        Ok(Statistics { buckets, loose, unconverted: (!state.has_buckets()).into() })
    }

    /// Those of both.
    #[must_use]
    pub fn plus(self, other: Statistics) -> Statistics {
        Statistics {
            buckets: self.buckets.saturating_add(other.buckets),
            loose: self.loose.saturating_add(other.loose),
            unconverted: self.unconverted.saturating_add(other.unconverted),
        }
    }

    /// The field `timeseries` of `collStats`.
    pub fn to_document(self) -> Document {
        doc! {
            "bucketCount": self.buckets.cast_signed(),
            "psdbLooseMeasurements": self.loose.cast_signed(),
            "psdbUnconvertedShards": self.unconverted.cast_signed(),
        }
    }
}

fn count(view: &dyn View, tag: u8) -> Result<u64> {
    let (all, mut counted) = (Span::ALL.keys(tag), 0);
    for pair in view.scan(all.clone(), Direction::Forward) {
        let (end, _) = pair?;
        if counted == COUNTED_MAX {
            let part = view.size_bytes(&KeyRange::new(all.start.clone(), end))?;
            return Ok(view
                .size_bytes(&all)?
                .saturating_mul(counted)
                .checked_div(part)
                .unwrap_or(0)
                .max(counted));
        }
        counted += 1;
    }
    Ok(counted)
}
