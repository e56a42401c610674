//! How fast each shard grows, by the sizes that the balancer has seen.
//!
//! Always holds: a rate covers at least a [`WINDOW`], so a short burst into a new shard has none.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{MonoTime, ShardId};

const WINDOW: Duration = Duration::from_secs(20);

#[derive(Default)]
pub(crate) struct ShardGrowth(BTreeMap<ShardId, Window>);

struct Window {
    began: MonoTime,
    /// The size at that time, and the growth in the window before.
    bytes: u64,
    bytes_per_s: u64,
}

impl ShardGrowth {
    /// Notes the size of a shard. Returns its growth in bytes a second.
    pub(crate) fn note(&mut self, shard: ShardId, bytes: u64, now: MonoTime) -> u64 {
        let window = self.0.entry(shard).or_insert(Window { began: now, bytes, bytes_per_s: 0 });
        let elapsed = now.since(window.began);
        if elapsed >= WINDOW {
            *window = Window {
                began: now,
                bytes,
                bytes_per_s: bytes.saturating_sub(window.bytes) / elapsed.as_secs(),
            };
        }
        window.bytes_per_s
    }

    /// Forgets the shards that do not exist any more.
    pub(crate) fn retain(&mut self, exists: impl Fn(ShardId) -> bool) {
        self.0.retain(|shard, _| exists(*shard));
    }
}
