//! The key of a new document. Only in a time series can it be more than the `_id`, because measurements may share one.
//!
//! Always holds: no two measurements of a collection have the same key, in whichever shards they are, so a reshard can put any of them
//! together. A key with a suffix begins with the plain one, so the keys keep the order of `_id`.

use base::Timestamp;
use base::versions::{ClusterVersion, Feature};
use document::{Value, key};
use storage::Result;

use super::maintain::Maintainer;
use super::scratch::Scratch;
use crate::encoding;

impl Maintainer<'_> {
    /// The key for a new document with this `_id`. No other command of the shard has the `time`.
    #[inline]
    pub(super) fn new_key(
        &self,
        scratch: &Scratch<'_>,
        id: &Value<'_>,
        cluster_version: ClusterVersion,
        time: Timestamp,
    ) -> Result<Vec<u8>> {
        let (state, mut key) = (self.state, encoding::document_key(id));
        if state.options.time_series.is_none() || !cluster_version.has(Feature::EqualIds) {
            return Ok(key);
        }
        // Otherwise an equal `_id` may be in another shard, or have other bytes.
        let has_all_equals = state.shard_key.is_id() && state.options.collation.is_simple();
        if !has_all_equals || scratch.get(&key)?.is_some() {
            // Other shards may have a command with the same time, but begin their numbers elsewhere.
            let first_number = key::hash(&state.hash_range.first.to_be_bytes()) >> 1;
            key.extend_from_slice(&time.to_u64().to_be_bytes());
            key.extend_from_slice(&(first_number + scratch.ops().len() as u64).to_be_bytes());
        }
        Ok(key)
    }
}
