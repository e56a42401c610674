//! Executes the requests of other nodes: operations on shards whose primary is on this node, and requests to the
//! catalog's leader if it is on this node.
//!
//! `rpc` calls it in a task of its own for each request.

use base::{Interrupt, NodeId};
use cluster::context::connection;
use cluster::peer::{PeerFailure, PeerReply, PeerRequest};
use cluster::replicas::{not_here, refused};
use controller::loads::loads_here;
use futures::future::{BoxFuture, join_all};
use replica::Lifetime;
use replica::bugs::Bug;

use crate::Router;

impl Router {
    /// Executes a request of another node. `interrupt` is raised when that node cancels the request.
    pub fn serve_peer(
        &self,
        from: NodeId,
        request: PeerRequest,
        interrupt: Interrupt,
    ) -> BoxFuture<'_, Result<PeerReply, PeerFailure>> {
        Box::pin(async move {
            match request {
                PeerRequest::Operation(operation) => {
                    let executed = self.shards.run_operation(from, *operation, &interrupt).await?;
                    Ok(PeerReply::Operation(Box::new(executed)))
                }
                PeerRequest::Operations(operations) => {
                    let each =
                        operations.into_iter().map(|one| self.shards.run_operation(from, one, &interrupt));
                    Ok(PeerReply::Operations(join_all(each).await))
                }
                PeerRequest::Queued(mut write) => {
                    write.connection = connection::of_node(from, write.connection);
                    let executed = self.coordinator.writes.serve_queued(*write, interrupt).await?;
                    Ok(PeerReply::Operation(Box::new(executed)))
                }
                PeerRequest::CatalogWrite(command) => {
                    let replica = self.cluster.catalog.replica();
                    self.cluster.replicas.check_leads(&replica)?;
                    let reply = replica.write(*command).await;
                    let reply = reply.map_err(|error| refused(&replica, self.cluster.node, error))?;
                    Ok(PeerReply::CatalogWrite(Box::new(reply)))
                }
                PeerRequest::CatalogIndex => self
                    .cluster
                    .replicas
                    .committed_index(&self.cluster.catalog.replica())
                    .await
                    .map(PeerReply::Index),
                PeerRequest::ShardIndex(shard) => {
                    self.cluster.replicas.shard_index_here(shard).await.map(PeerReply::Index)
                }
                PeerRequest::AwaitCommit(shard, entry) => {
                    let replica = self.cluster.host.shard(shard).ok_or_else(|| not_here(shard))?;
                    let committed = replica.await_commit(entry).await;
                    committed.map_err(|error| refused(&replica, self.cluster.node, error))?;
                    Ok(PeerReply::Index(entry.index))
                }
                PeerRequest::ReadLeases { shards, entries_max } => {
                    // Commits wait for the holders of leases.
                    let is_fit = !self.cluster.catalog.copy().is_slow(from);
                    let grant = |shard| async move {
                        self.cluster
                            .host
                            .shard(shard)
                            .filter(|_| is_fit)?
                            .grant_read_lease(from, entries_max)
                            .await
                    };
                    Ok(PeerReply::ReadLeases(join_all(shards.into_iter().map(grant)).await))
                }
                PeerRequest::FollowerIndexUses(collection) => {
                    Ok(PeerReply::IndexUses(self.shards.executor.follower_index_uses(collection)))
                }
                PeerRequest::HandOver { shard, to } => {
                    let failed = |error| PeerFailure::Refused { error, primary: None };
                    self.controller
                        .primaries
                        .hand_over_here(shard, to)
                        .await
                        .map(PeerReply::Index)
                        .map_err(failed)
                }
                PeerRequest::OpenReadTime(time) if self.cluster.host.has_bug(Bug::ReadTimeOpenedLate) => {
                    Ok(PeerReply::Opened(self.cluster.clock.now() < time))
                }
                PeerRequest::OpenReadTime(time) => {
                    Ok(self.cluster.snapshots.open_read_time(time, Lifetime::Client))
                }
                PeerRequest::RenewCursors(cursors) => {
                    self.shards.reader.cursors().renew(&cursors, self.cluster.clock.monotonic());
                    Ok(PeerReply::Running(true))
                }
                PeerRequest::OpenBriefTime(time) => {
                    Ok(self.cluster.snapshots.open_read_time(time, Lifetime::Brief))
                }
                PeerRequest::CatalogPosition(time) => {
                    let position = self.cluster.catalog.replica().position_after(time).await;
                    position
                        .map(PeerReply::Position)
                        .map_err(|error| PeerFailure::Refused { error, primary: None })
                }
                PeerRequest::CatalogPromise(time) => {
                    let position = self.cluster.catalog.replica().position_before(time).await;
                    position
                        .map(PeerReply::Position)
                        .map_err(|error| PeerFailure::Refused { error, primary: None })
                }
                PeerRequest::CloseShard { shard, at } => {
                    self.cluster.snapshots.close_for_peer(shard, &at).await.map(PeerReply::Index)
                }
                PeerRequest::CommittedAt(anchor, at) => {
                    let cx = cluster::OperationContext::default();
                    let committed = self.cluster.snapshots.committed_here(&cx, anchor, &at).await;
                    committed
                        .map(PeerReply::Committed)
                        .map_err(|error| PeerFailure::Refused { error, primary: None })
                }
                PeerRequest::HoldTransaction(owner) => {
                    Ok(PeerReply::Running(self.cluster.transactions.hold_here(owner)))
                }
                PeerRequest::Liveness { owners, wait_ms } => {
                    Ok(PeerReply::Liveness(self.cluster.transactions.liveness_here(&owners, wait_ms).await))
                }
                PeerRequest::SourcePage(request) => {
                    match self.controller.reshard_copies.source_page(&request).await {
                        Ok(page) => Ok(PeerReply::SourcePage(page.map(Box::new))),
                        Err(error) => Err(PeerFailure::Refused { error, primary: None }),
                    }
                }
                PeerRequest::DirectoryTable(request) => {
                    Ok(PeerReply::DirectoryTable(self.shards.directory.hand_over(&request).map(Box::new)))
                }
                PeerRequest::BirthProgress(request) => Ok(PeerReply::BirthProgress(
                    self.controller.reshard_copies.birth_progress(&request).await,
                )),
                PeerRequest::IsBuilding(shard) => {
                    Ok(PeerReply::Running(self.cluster.search.is_building_here(shard)))
                }
                PeerRequest::WithheldError(work) => {
                    self.cluster.withheld.get(work).map(PeerReply::WithheldError).ok_or_else(|| {
                        PeerFailure::Refused {
                            error: base::Error::bad_value("this node no longer has the error"),
                            primary: None,
                        }
                    })
                }
                PeerRequest::RefreshCatalog => match self.cluster.catalog.now().await {
                    Ok(_) => Ok(PeerReply::Index(self.cluster.catalog.replica().applied_index())),
                    Err(error) => Err(PeerFailure::Refused { error, primary: None }),
                },
                PeerRequest::LogWriteAge => {
                    let age = self.cluster.host.log_write_age();
                    Ok(PeerReply::LogWriteAge(age.map(|age| age.as_millis() as u64)))
                }
                PeerRequest::WallClock => Ok(PeerReply::WallClock(self.cluster.clock.wall_ms())),
                PeerRequest::Status => Ok(PeerReply::Status(self.controller.status.node_status().await)),
                PeerRequest::Health => Ok(PeerReply::Health(self.controller.monitor.health_report().await)),
                PeerRequest::Copies(request) => {
                    Ok(PeerReply::Copies(Box::new(self.controller.copies.serve(request).await)))
                }
                PeerRequest::Report(request) => {
                    Ok(PeerReply::Report(Box::new(self.shards.logs.report(&request).await)))
                }
                PeerRequest::ReadLogs(reads) => {
                    self.shards.logs.serve_log_reads(reads, &interrupt).await.map(PeerReply::LogPages)
                }
                PeerRequest::Compact(request) => {
                    let failed = |error| PeerFailure::Refused { error, primary: None };
                    self.controller
                        .compactor
                        .compact_here(request, &interrupt)
                        .await
                        .map(PeerReply::Freed)
                        .map_err(failed)
                }
                PeerRequest::Balancer { explains } => {
                    let answer = self.controller.balancer.serve(explains).await;
                    answer
                        .map(PeerReply::Status)
                        .map_err(|error| PeerFailure::Refused { error, primary: None })
                }
                PeerRequest::Loads => Ok(PeerReply::Status(loads_here(&self.cluster).await)),
                PeerRequest::ClientOperations(request) => {
                    Ok(PeerReply::Status(self.cluster.clients.serve(&request)))
                }
            }
        })
    }
}
