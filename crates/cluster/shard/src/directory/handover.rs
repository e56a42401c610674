//! Hands the tables of a partition to its *heirs*: the next leader of its shard, or the targets of a split or a merge.
//!
//! The heir asks, because it knows that it has taken over (`build`). Its first request closes the predecessor. A predecessor
//! that has not inherited yet gives what it has recorded, and names its own predecessors.
//!
//! Always holds: no partition has answered for an heir's hashes between the predecessor and the heir.
//! - After a transfer of leadership, their terms follow each other.
//! - In a reshard, the source was sealed in the predecessor's term, and the target did not serve yet in the heir's.

use std::time::Duration;

use base::{CollectionId, ReshardId, Result};
use cluster::peer::{DirectoryCommand, Location, Predecessor, TablePage, TableRequest};
use cluster::resolve::ShardRef;
use cluster::{OperationContext, ShardHandle};
use replica::bugs::Bug;

use super::Directory;
use super::partition::changed;

/// How long a sealed source waits for its targets to learn of its tables.
const ANNOUNCEMENT_WAIT: Duration = Duration::from_secs(1);
/// Most entries of a page, and most sessions. Lookups wait while they are copied.
const PAGE_ENTRIES: usize = 32_768;
const EAGER_PAGE_ENTRIES: usize = 3;

impl Directory {
    /// Tells the targets of a sealed source where its tables are. Call it before their last batch. A target that it does not reach
    /// scans all shards instead.
    pub async fn announce_seal(&self, collection: CollectionId, reshard: ReshardId, source: &ShardHandle) {
        let (catalog, shard) = (self.cluster.catalog.copy(), source.shard());
        let announce = async {
            let record = catalog.collection(collection)?;
            let running = record.reshard.as_ref().filter(|running| {
                running.id == reshard && running.shard_key == record.shard_key && running.options.is_none()
            })?;
            let term = self.partitions.lock().get(&shard).filter(|own| !own.tables.is_empty())?.term;
            let (_, state) = source.read_internal().await.ok()?;
            (state.sealed && state.noting == Some(reshard) && source.term() == term).then_some(())?;
            let location = Location { shard, hashes: state.hash_range };
            let command = DirectoryCommand::Succeed(Predecessor { location, term, node: self.cluster.node });
            let heirs =
                running.targets.iter().filter(|target| target.hashes.intersection(location.hashes).is_some());
            let commands =
                Vec::from_iter(heirs.map(|heir| (ShardRef::of_placement(record, heir), command.clone())));
            self.ask(&OperationContext::default(), &commands).await.ok()
        };
        let _ = Box::pin(tokio::time::timeout(ANNOUNCEMENT_WAIT, announce)).await;
    }

    /// See [`DirectoryCommand::Succeed`].
    pub(super) async fn succeed(&self, own: &ShardRef, predecessor: Predecessor) -> Result<()> {
        let replica = self.cluster.replicas.shard_of(own)?;
        let term = replica.term();
        replica.read_internal().await?;
        let mut partition = self.partition(own, term)?;
        // Under the lock, so that no lookup comes in between.
        if replica.term() != term || replica.state().receiving.is_empty() {
            return Err(changed(own.shard));
        }
        // An earlier leader of the target has answered nothing.
        partition.predecessors.retain(|_, known| known.location.shard != own.shard);
        partition.add_predecessor(own, predecessor, &self.table_memory);
        Ok(())
    }

    /// Closes a partition, and returns a page of one of its tables. `None` if it has no such table, or is still filling it.
    pub fn hand_over(&self, request: &TableRequest) -> Option<TablePage> {
        let mut partitions = self.partitions.lock();
        let is_wanted = |term| term == request.term || self.cluster.host.has_bug(Bug::HeirSkipsTerm);
        let partition = partitions.get_mut(&request.shard).filter(|partition| is_wanted(partition.term))?;
        (partition.is_closed, partition.was_former) = (true, false);
        let table = partition.tables.get(&request.index)?;
        ((table.built.is_some() || table.is_heir) && table.layout.indexes == request.indexes).then_some(())?;
        let size = if self.is_eager() { EAGER_PAGE_ENTRIES } else { PAGE_ENTRIES };
        let page = request.hashes.map(|hashes| table.page(hashes, size)).unwrap_or_default();
        let marks = partition.first_ballots.marks_after(request.sessions_after)?;
        let sessions = marks.take(if self.cluster.host.has_bug(Bug::HeirWithoutSessions) { 0 } else { size });
        let earlier = table.is_heir.then(|| partition.predecessors.values().copied().collect());
        Some(TablePage { sessions: sessions.collect(), earlier, ..page })
    }
}
