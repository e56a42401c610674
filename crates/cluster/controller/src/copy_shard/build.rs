//! Builds an unborn target of a reshard on the node of its builder (`docs/decisions/123-targets-from-tables.md`).
//!
//! The builder fetches the pages of all sources (`feed`), turns them into sorted keys and values (`query::copy::TargetBuilder`), and
//! lets the store write those to tables. Then it founds the group. `reconcile` adds the other replicas, and reports the birth.
//!
//! Always holds: a build that ends early leaves nothing, and the next one begins with the first page. It computes only outside of the
//! threads that serve clients and Raft, and pays the node's scheduler with that CPU time.

use std::sync::Arc;
use std::time::Duration;

use base::{Code, CollectionId, Error, NodeId, ReshardId, Result, ShardId};
use bytes::Bytes;
use catalog::{Catalog, CollectionRecord, CollectionState, Command, ReshardStep, ShardPlacement};
use cluster::peer::{PeerReply, PeerRequest, SourcePage, SourcePageRequest};
use document::ShardKey;
use futures::future::{Either, join, join_all, select};
use query::copy::{SortSpace, TargetBuilder};
use query::state::ShardState;
use replica::SeedKeyspace;
use replica::pace::{Kind, Priority, Task};
use shard::definitions::dropped_indexes;
use storage::KvBatch;
use tokio::sync::{Semaphore, mpsc, oneshot};

use super::ReshardCopies;
use crate::background::Running;

/// The memory of the sorts of all targets that a node builds, and the bounds for one.
const NODE_SORT_BYTES: usize = 64 << 20;
const SORT_BYTES_MIN: usize = 256 << 10;
const SORT_BYTES_MAX: usize = 32 << 20;
/// See [`ReshardCopies::use_tiny_pieces`].
const TINY_SORT_BYTES: usize = 512;
/// So many steps of scans and builds run at a time. More threads would take the cores from Raft.
const THREADS_MAX: usize = 4;
/// So many targets merge their sorted runs at a time, which takes memory for each run.
const MERGES_MAX: usize = 4;
/// How long a request for a page may take.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause after no node of a source has answered as its primary.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How often a build looks for replicas of its target that are leaving.
const MOVES_INTERVAL: Duration = Duration::from_millis(500);

/// The builds of this node, and what they share.
pub(super) struct Builds {
    running: Running<ShardId>,
    threads: Semaphore,
    merges: Semaphore,
}

impl Default for Builds {
    fn default() -> Builds {
        Builds {
            running: Running::default(),
            threads: Semaphore::new(THREADS_MAX),
            merges: Semaphore::new(MERGES_MAX),
        }
    }
}

impl ReshardCopies {
    /// Builds a target in the background if that is this node's job, and is not in progress. `state` is that of the empty target.
    pub(crate) fn build_target(
        self: &Arc<Self>,
        record: &CollectionRecord,
        target: &ShardPlacement,
        state: impl FnOnce() -> ShardState,
    ) {
        let host = &self.cluster.host;
        let is_due = target.builder_node() == Some(self.cluster.node)
            && host.shard(target.shard).is_none()
            && target.builder.is_some_and(|replica| !host.is_damaged(replica));
        let Some(reshard) = record.reshard.as_ref().filter(|_| is_due) else { return };
        let Some(guard) = self.builds.running.begin(vec![target.shard]) else { return };
        let task = host.scheduler().begin(Kind::Reshard, Some(target.shard));
        let build = Build {
            copies: Arc::clone(self),
            collection: record.id,
            reshard: reshard.id,
            target: target.clone(),
            task,
        };
        let state = state();
        self.cluster.spawner.spawn(Box::pin(async move {
            if let Err(error) = build.run(state).await {
                build.copies.end_copying(build.collection, build.reshard, error).await;
            }
            drop(guard);
        }));
    }

    /// Runs a step of a task on a thread that may block.
    pub(super) async fn compute<T: Send + 'static>(
        &self,
        task: &Task,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T> {
        let _thread = self.builds.threads.acquire().await;
        let ((tell, told), task) = (oneshot::channel(), task.clone());
        self.cluster.spawner.blocking(Box::new(move || drop(tell.send(task.run(work)))));
        told.await.map_err(|_| Error::new(Code::INTERRUPTED_AT_SHUTDOWN, "the node is stopping"))
    }
}

/// The build of one target.
struct Build {
    copies: Arc<ReshardCopies>,
    collection: CollectionId,
    reshard: ReshardId,
    target: ShardPlacement,
    task: Task,
}

/// What each step takes to its thread.
struct Output {
    builder: TargetBuilder,
    keyspace: SeedKeyspace,
    /// The state with which the builder has begun.
    state: ShardState,
}

impl Build {
    async fn run(&self, mut state: ShardState) -> Result<()> {
        let cluster = &self.copies.cluster;
        // After a restart, this node's copy may not know that the target was born, and its replica here removed.
        let catalog = cluster.catalog.now().await?;
        let record = self.record(&catalog).ok_or_else(ended)?;
        let dropped = dropped_indexes(record, &state);
        Arc::make_mut(&mut state.indexes).retain(|index| !dropped.contains(&index.spec.id));
        let sources = Vec::from_iter(state.receiving.iter().map(|source| source.shard));
        let hashes: Option<Vec<_>> =
            sources.iter().map(|source| Some(catalog.placement(*source)?.1.hashes)).collect();
        let source_key = ShardKey::from(record.shard_key.clone());
        let builder = TargetBuilder::new(
            state.clone(),
            &source_key,
            &hashes.ok_or_else(ended)?,
            SortSpace { memory_bytes: self.sort_bytes(), spill: cluster.contexts.spill },
        );
        drop(catalog);
        let keyspace =
            cluster.host.begin_seed(self.target.shard, self.target.builder.ok_or_else(ended)?).await?;
        let (mut fetches, mut pages) = (Vec::new(), Vec::new());
        for source in sources {
            let (sender, receiver) = mpsc::channel(1);
            fetches.push(self.fetch(source, sender));
            pages.push(receiver);
        }
        let writing = Box::pin(self.write(Box::new(Output { builder, keyspace, state }), pages));
        let beside = Box::pin(join(join_all(fetches), self.follow_moves()));
        let keyspace = match select(writing, beside).await {
            Either::Left((written, _)) => written?,
            Either::Right(_) => return Err(ended()),
        };
        cluster.host.found_group(keyspace, cluster.node).await?;
        tracing::info!(shard = %self.target.shard, "a new shard was built from tables");
        Ok(())
    }

    /// The collection, while it waits for this build.
    fn record<'c>(&self, catalog: &'c Catalog) -> Option<&'c CollectionRecord> {
        let record =
            catalog.collection(self.collection).filter(|record| record.state == CollectionState::Active)?;
        let target =
            record.reshard.as_ref()?.targets.iter().find(|target| target.shard == self.target.shard)?;
        (target.builder_node() == Some(self.copies.cluster.node)).then_some(record.as_ref())
    }

    /// Ends the moves of the target's replicas, which would otherwise wait for its first leader. It must stop before the group is
    /// founded. Returns when the build is no longer wanted.
    async fn follow_moves(&self) -> Option<()> {
        let (cluster, shard) = (&self.copies.cluster, self.target.shard);
        loop {
            tokio::time::sleep(MOVES_INTERVAL).await;
            let catalog = cluster.catalog.copy();
            let is_paused = self.record(&catalog)?.reshard.as_ref()?.paused;
            let (_, target) = catalog.placement(shard)?;
            for placed in target.leaving.iter().chain(&target.leaving_witnesses) {
                let command = if Some(placed.replica) != target.builder {
                    Command::ReplicaLeft { shard, replica: placed.replica, cancels_seen: target.cancels }
                } else if is_paused {
                    self.rebuild(catalog::possible_builders(&catalog, target).next())
                } else {
                    // It keeps its work, and leaves after the birth.
                    continue;
                };
                if let Err(error) = cluster.catalog.change(command).await {
                    tracing::debug!(%error, "a replica of a new shard has not left yet");
                }
            }
        }
    }

    /// The command that replaces the target.
    fn rebuild(&self, builder: Option<NodeId>) -> Command {
        let step = ReshardStep::Rebuild { target: self.target.shard, builder };
        Command::StepReshard { collection: self.collection, reshard: self.reshard, step }
    }

    /// Its share of the memory for sorts. Reshards of other collections may begin or end meanwhile.
    fn sort_bytes(&self) -> usize {
        let share =
            (NODE_SORT_BYTES / self.copies.builds.running.count()).clamp(SORT_BYTES_MIN, SORT_BYTES_MAX);
        if self.copies.has_tiny_pieces() { TINY_SORT_BYTES } else { share }
    }

    /// Fetches the pages of a source, one ahead of their use. Ends early if the build is no longer wanted, or the node stops.
    async fn fetch(&self, source: ShardId, pages: mpsc::Sender<SourcePage>) -> Option<()> {
        let mut request = SourcePageRequest {
            source,
            reshard: self.reshard,
            hashes: self.target.hashes,
            after: Bytes::new(),
        };
        // The nodes that may have the primary, of which the last one is asked.
        let mut nodes = Vec::new();
        loop {
            let place = pages.reserve().await.ok()?;
            let catalog = self.copies.cluster.catalog.copy();
            self.record(&catalog)?;
            if nodes.is_empty() {
                nodes.extend(catalog.placement(source)?.1.members().map(|placed| placed.node));
                nodes.reverse();
            }
            match self.ask(*nodes.last()?, &request).await {
                Ok(Some(answer)) => {
                    let reached = answer.page.reached.clone();
                    place.send(answer);
                    if reached.all_scanned {
                        return Some(());
                    }
                    request.after = reached.scanned;
                }
                Ok(None) => {}
                Err(_) if self.copies.cluster.catalog.replica().is_stopped() => return None,
                Err(reason) => {
                    nodes.pop();
                    if nodes.is_empty() {
                        tracing::debug!(%source, reason, "a new shard waits for the primary of its source");
                        tokio::time::sleep(RETRY_INTERVAL).await;
                    }
                }
            }
        }
    }

    async fn ask(&self, node: NodeId, request: &SourcePageRequest) -> Result<Option<SourcePage>, String> {
        let cluster = &self.copies.cluster;
        if node == cluster.node {
            return self.copies.source_page(request).await.map_err(|error| error.message);
        }
        match cluster
            .roster
            .ask_within(node, PeerRequest::SourcePage(request.clone()), ANSWER_TIMEOUT)
            .await?
        {
            PeerReply::SourcePage(page) => Ok(page.map(|page| *page)),
            _ => Err("the reply is not a page".to_owned()),
        }
    }

    async fn write(
        &self,
        mut output: Box<Output>,
        mut pages: Vec<mpsc::Receiver<SourcePage>>,
    ) -> Result<SeedKeyspace> {
        let mut priorities = vec![Priority::Growth; pages.len()];
        while let Some(source) = output.builder.wanted() {
            let SourcePage { page, priority } = pages[source].recv().await.ok_or_else(ended)?;
            priorities[source] = priority;
            self.task.set_priority(priorities.iter().copied().fold(priority, Priority::max));
            output.builder.set_sort_memory(self.sort_bytes());
            (output, _) = self.step(output, move |builder| builder.add(source, page).map(Some)).await?;
        }
        let _merge = self.copies.builds.merges.acquire().await;
        let mut has_more = true;
        while has_more {
            (output, has_more) = self.step(output, TargetBuilder::rest).await?;
            let (done, total) = output.builder.rest_progress();
            self.task.set_progress(done, total);
        }
        Ok(output.keyspace)
    }

    /// Writes the pairs that `next` returns. Also returns false if those were `None`.
    async fn step(
        &self,
        mut output: Box<Output>,
        next: impl FnOnce(&mut TargetBuilder) -> Result<Option<KvBatch>> + Send + 'static,
    ) -> Result<(Box<Output>, bool)> {
        self.record(&self.copies.cluster.catalog.copy()).ok_or_else(ended)?;
        let work = move || {
            let written =
                next(&mut output.builder).map(|pairs| pairs.map(|pairs| output.keyspace.add(&pairs)));
            (output, written)
        };
        let (output, written) = self.copies.compute(&self.task, work).await?;
        // The bytes count at their source.
        self.task.pace(0).await;
        match written {
            Ok(written) => Ok((output, written.transpose()?.is_some())),
            Err(error) => {
                self.save_reshard(error, &output.state).await?;
                Err(ended())
            }
        }
    }

    /// Succeeds if the reshard can go on although the builder has failed with this error.
    async fn save_reshard(&self, error: Error, state: &ShardState) -> Result<()> {
        let cluster = &self.copies.cluster;
        if error.code == Code::OUT_OF_DISK_SPACE {
            tracing::warn!(%error, "a new shard has no room to sort its indexes, and gets its documents through its Raft log");
            return cluster.catalog.change(self.rebuild(None)).await.map(drop);
        }
        // After the drop of an index, the sources accept documents that it refuses. The next build leaves that index out.
        let catalog = cluster.catalog.now().await?;
        let has_dropped =
            |record| dropped_indexes(record, state).into_iter().any(|index| state.index(index).is_some());
        if self.record(&catalog).is_none_or(has_dropped) { Ok(()) } else { Err(error) }
    }
}

/// The error of a build that does not abort its reshard.
fn ended() -> Error {
    Error::new(Code::ILLEGAL_OPERATION, "the build of a new shard has ended early")
}
