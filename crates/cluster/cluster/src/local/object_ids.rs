//! The ObjectIds that a node makes for documents without an `_id` (`docs/decisions/087-ids-that-the-server-makes.md`).
//!
//! | bytes | content |
//! |---|---|
//! | 4 | the seconds of the wall clock, which programs read as the time of creation |
//! | 5 | a new reading of the hybrid clock, relative to that second |
//! | 3 | the id of the node, mixed with a hash of the reading and the cluster, so that the last digits vary |
//!
//! Always holds: within a second, ids have the order of their readings, also on different nodes. Two nodes of a cluster with the
//! same reading make different ids.

use base::{NodeId, Timestamp};
use bson::oid::ObjectId;

/// Added to the relative reading, so that one shortly before the second is still the lower one: 128 seconds.
const READING_BIAS: u64 = 128 << 32;
/// The multiplier of Fibonacci hashing.
const HASH_FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;

pub(super) fn object_id(wall_ms: i64, reading: Timestamp, node: NodeId, salt: u64) -> ObjectId {
    let (seconds, reading) = (Timestamp::from_millis(wall_ms).seconds, reading.to_u64());
    let relative = reading.wrapping_sub(u64::from(seconds) << 32).wrapping_add(READING_BIAS);
    let mixed = ((reading ^ salt).wrapping_mul(HASH_FACTOR) >> 40) ^ u64::from(node.get());
    let [s0, s1, s2, s3] = seconds.to_be_bytes();
    let [.., r0, r1, r2, r3, r4] = relative.to_be_bytes();
    let [.., n0, n1, n2] = mixed.to_be_bytes();
    ObjectId::from_bytes([s0, s1, s2, s3, r0, r1, r2, r3, r4, n0, n1, n2])
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const START_MS: i64 = 1_800_000_000_000;

    #[test]
    fn ids_ascend_over_nodes_and_seconds_and_have_the_time_of_the_wall_clock() {
        const YEAR_MS: i64 = 365 * 86_400_000;
        for ahead_ms in [-1, 0, 5_000, YEAR_MS + 300] {
            let mut last = ObjectId::from_bytes([0; 12]);
            for step in 0..9_000_u32 {
                let (wall_ms, count) = (START_MS + i64::from(step / 3), u64::from(step % 3));
                let reading =
                    Timestamp::from_u64(Timestamp::from_millis(wall_ms + ahead_ms).to_u64() + count);
                let id = object_id(wall_ms, reading, NodeId(9 - step % 7), 7);
                assert!(id > last, "step {step}, {ahead_ms} ms ahead");
                assert_eq!(id.timestamp().timestamp_millis(), wall_ms / 1000 * 1000);
                last = id;
            }
        }
    }

    #[test]
    fn nodes_with_the_same_reading_make_different_ids() {
        let of_node = |node| object_id(START_MS, Timestamp::from_millis(START_MS), NodeId(node), 7);
        assert_eq!(BTreeSet::from_iter((1..=1_000).map(of_node)).len(), 1_000);
    }

    #[test]
    fn clusters_with_the_same_reading_make_different_ids() {
        let of_cluster = |salt| object_id(START_MS, Timestamp::from_millis(START_MS), NodeId(1), salt);
        assert_eq!(BTreeSet::from_iter((1..=1_000).map(of_cluster)).len(), 1_000);
    }
}
