//! Known bugs that tests can inject into the router. The router calls these functions where it would have the bug.
//! They have no effect unless the bug is injected, which is impossible in a release build.

use std::time::Duration;

use catalog::ShardPlacement;
use query::copy::Pairs;
use query::encoding::TAG_RETRY;
use query::state::ShardState;
use replica::bugs::Bug;

use super::Cluster;

/// How long a replaced shard keeps answering while the bug is injected.
const KEPT: Duration = Duration::from_secs(3);

impl Cluster {
    /// Whether the bug is injected.
    pub fn has_bug(&self, bug: Bug) -> bool {
        self.host.has_bug(bug)
    }

    /// Whether an injected bug makes the shard answer reads that it must refuse.
    pub fn reads_wrongly(&self, state: &ShardState) -> bool {
        state.sealed && state.receiving.is_empty() && self.has_bug(Bug::ReadWhileSealed)
    }

    /// Keeps a shard for a while after a reshard has replaced it. All of its nodes do so, and its primary keeps its
    /// lease. So it answers routers that do not know the new shards yet.
    pub async fn keep_source(&self, placement: &ShardPlacement) {
        if self.has_bug(Bug::ReadWhileSealed) && self.host.shard(placement.shard).is_some() {
            tokio::time::sleep(KEPT).await;
        }
    }

    /// The pairs that a reshard copies to its targets.
    pub fn pairs_to_copy(&self, mut pairs: Vec<Pairs>) -> Vec<Pairs> {
        if self.has_bug(Bug::RetryRecordsNotCopied) {
            pairs.iter_mut().for_each(|pairs| pairs.retain(|(key, _)| key.first() != Some(&TAG_RETRY)));
        }
        pairs
    }
}
