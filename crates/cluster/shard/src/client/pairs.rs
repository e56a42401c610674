//! Waits until the second copies of paired groups have what these groups have committed (`catalog::Pairs`).
//!
//! Always holds: the wait succeeds only if each group has its committed entries on two disks, or is no longer paired.

use std::time::Duration;

use base::id::CATALOG_SHARD;
use base::{Code, Error, NodeId, Result, ShardId};
use catalog::Catalog;
use cluster::OperationContext;
use cluster::peer::Operation;
use cluster::resolve::ShardRef;
use cluster::retry::is_stale;
use futures::future::{BoxFuture, try_join};
use replica::bugs::Bug;

use super::ShardClient;

/// How often a wait looks whether an operator has given the other node up, and the pause after a change of a primary.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
const COPIES: usize = 2;

impl ShardClient {
    /// Waits for the paired groups among those that `select` finds in the catalog, also if these change meanwhile. Fails with
    /// `WriteConcernFailed` (64) after `patience`, with a message that says what an operator can do.
    pub fn await_pairs<'a>(
        &'a self,
        cx: &'a OperationContext,
        patience: Duration,
        select: &'a (dyn Fn(&Catalog) -> Vec<ShardId> + Sync),
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let deadline = Some(self.cluster.clock.monotonic() + patience);
            // Neither the client's transaction nor its read preference applies.
            let cx =
                OperationContext { deadline, interrupt: cx.interrupt.clone(), ..OperationContext::default() };
            loop {
                let catalog = self.cluster.catalog.copy();
                let shards = select(&catalog);
                if shards.is_empty() || self.overlooks(&catalog, &shards) {
                    return Ok(());
                }
                let changed = async {
                    tokio::time::sleep(LOOK_INTERVAL).await;
                    while select(&self.cluster.catalog.copy()) == shards {
                        tokio::time::sleep(LOOK_INTERVAL).await;
                    }
                };
                let error = tokio::select! {
                    biased;
                    reason = cx.cancelled(&self.cluster.clock) => reason.error(),
                    copied = self.ask_pairs(&cx, &catalog, &shards) => match copied {
                        Ok(()) => return Ok(()),
                        Err(error) => error,
                    },
                    () = changed => continue,
                };
                // Another node ends its part earlier than a long wait.
                if !is_stale(&error) && error.code != Code::MAX_TIME_MS_EXPIRED {
                    return Err(error);
                }
                if cx.check(self.cluster.clock.monotonic()).is_err() {
                    return Err(self.on_one_disk(&catalog, &shards));
                }
                tokio::time::sleep(LOOK_INTERVAL).await;
            }
        })
    }

    async fn ask_pairs(&self, cx: &OperationContext, catalog: &Catalog, shards: &[ShardId]) -> Result<()> {
        let placed = shards.iter().filter_map(|shard| catalog.placement(*shard));
        let shard_refs =
            placed.map(|(record, placement)| ShardRef::of_placement(record, placement)).collect();
        let of_catalog = async {
            let replica = self.cluster.catalog.replica();
            // What another node has applied is on its own disk, and on that of the voter.
            if shards.contains(&CATALOG_SHARD) && replica.membership().voters == [replica.replica()] {
                replica.await_copies(COPIES).await?;
            }
            Result::<()>::Ok(())
        };
        try_join(self.ask_all(cx, shard_refs, &Operation::AwaitCopies(COPIES)), of_catalog).await.map(drop)
    }

    /// The nodes of the second copies, and before them the nodes of these groups that do not answer.
    fn awaited_nodes(&self, catalog: &Catalog, shards: &[ShardId]) -> Vec<NodeId> {
        let mut nodes = Vec::new();
        for &shard in shards {
            let primary = match shard {
                CATALOG_SHARD => self.cluster.catalog.replica().leader_node(),
                _ => self.cluster.replicas.known_primary(shard),
            };
            let placed = catalog.placed(shard).unwrap_or_default().iter().map(|placed| placed.node);
            nodes.extend(placed.filter(|node| Some(*node) != primary || self.is_down(*node)));
        }
        nodes.sort_by_key(|node| !self.is_down(*node));
        nodes
    }

    fn is_down(&self, node: NodeId) -> bool {
        node != self.cluster.node && self.cluster.peers.outage(node).is_some()
    }

    fn overlooks(&self, catalog: &Catalog, shards: &[ShardId]) -> bool {
        self.cluster.host.has_bug(Bug::AbsentCopyNotAwaited)
            && self.awaited_nodes(catalog, shards).into_iter().any(|node| self.is_down(node))
    }

    #[cold]
    fn on_one_disk(&self, catalog: &Catalog, shards: &[ShardId]) -> Error {
        let awaited = self.awaited_nodes(catalog, shards).first().map(|node| catalog.name_of(*node));
        let name = awaited.unwrap_or_else(|| "NAME".to_owned());
        let message = format!(
            "A majority of two copies is both, and the copy on {name} has not confirmed the latest writes. If {name} is down, start it, \
             or give it up with `psdb node remove {name} --yes`, which leaves one disk. With a witness, two copies go on while one is \
             down: add it with `psdb node invite --witness` when both run"
        );
        Error::new(Code::WRITE_CONCERN_FAILED, message)
    }
}
