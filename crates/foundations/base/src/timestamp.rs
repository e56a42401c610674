//! Timestamps, which order the events of a cluster. They are readings of the [`crate::HybridClock`] and values of
//! BSON's type Timestamp.

use std::fmt;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

/// The low bits of [`Timestamp::counter`] that are a count. The bits above them are milliseconds.
const COUNT_BITS: u32 = 22;

/// A reading of a hybrid clock.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode,
)]
#[cbor(array)]
pub struct Timestamp {
    /// Seconds since the Unix epoch.
    #[n(0)]
    pub seconds: u32,
    /// The millisecond within the second in the high 10 bits, then a count of the readings in that millisecond.
    #[n(1)]
    pub counter: u32,
}

impl Timestamp {
    /// The first timestamp of a millisecond since the Unix epoch, or the closest one if the time cannot be represented.
    pub fn from_millis(ms: i64) -> Timestamp {
        let ms = u64::try_from(ms).unwrap_or(0);
        let Ok(seconds) = u32::try_from(ms / 1000) else { return Timestamp::from_u64(u64::MAX) };
        let counter = u32::try_from(ms % 1000).expect("below a thousand") << COUNT_BITS;
        Timestamp { seconds, counter }
    }

    /// Milliseconds since the Unix epoch.
    pub fn millis(self) -> i64 {
        // An overflow of the count carries into the milliseconds, whose 10 bits can then exceed 999.
        i64::from(self.seconds) * 1000 + i64::from((self.counter >> COUNT_BITS).min(999))
    }

    /// The 64-bit form, whose order is the order of timestamps.
    pub const fn to_u64(self) -> u64 {
        ((self.seconds as u64) << 32) | self.counter as u64
    }

    /// The inverse of [`Timestamp::to_u64`].
    pub const fn from_u64(value: u64) -> Timestamp {
        Timestamp { seconds: (value >> 32) as u32, counter: value as u32 }
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (ms, count) = (self.counter >> COUNT_BITS, self.counter & ((1 << COUNT_BITS) - 1));
        write!(f, "{}.{ms:03}+{count}", self.seconds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conversion_from_milliseconds_is_reversible_and_keeps_their_order() {
        let all = [0, 1, 999, 1_000, 1_700_000_000_123, 4_294_967_295_999];
        let stamps = all.map(Timestamp::from_millis);
        assert_eq!(stamps.map(Timestamp::millis), all);
        assert!(stamps.is_sorted_by(|a, b| a < b));
        assert_eq!(stamps[4].to_string(), "1700000000.123+0");
        assert_eq!(Timestamp::from_millis(-1), Timestamp::default());
        assert_eq!(Timestamp::from_millis(i64::MAX), Timestamp::from_u64(u64::MAX));
    }
}
