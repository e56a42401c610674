//! The shards of a scan: one, or several that this node leads and reads as one (`query::union`).
//!
//! Always holds: if several cannot be read together, the scan fails as stale, and the router asks each of them on its own. So a
//! fault is reported by a scan of the shard that has it.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Code, Epoch, Error, LogIndex, ReplicaId, Result, ShardId};
use cluster::OperationContext;
use cluster::resolve::ShardRef;
use futures::FutureExt;
use parking_lot::Mutex;
use query::read::ReadSpec;
use query::state::ShardState;
use query::union::Union;
use query::{Failure, placement_key};
use replica::ReadView;

use super::Views;
use super::undecided::Footprint;

/// The shards that one scan reads, with their epochs.
pub struct Members {
    pub(crate) first: ShardRef,
    /// The others, in the order of their hashes.
    pub others: Vec<(ShardId, Epoch)>,
    /// The replicas whose views the scan began with.
    replicas: Vec<Option<ReplicaId>>,
    /// What the other shards had applied when their views were opened.
    pub applied: Vec<(ShardId, LogIndex)>,
}

/// The latest union that began with each shard.
#[derive(Default)]
pub(crate) struct Unions(Mutex<BTreeMap<ShardId, Arc<Union>>>);

impl Unions {
    /// At this number, all are discarded, and with them those of dropped collections.
    const KEPT_MAX: usize = 256;

    fn of(&self, first: ShardId, shards: &[ReadView<ShardState>]) -> Option<Arc<Union>> {
        let known = self.0.lock().get(&first).cloned();
        known.filter(|known| known.fits(shards)).or_else(|| {
            let union = Arc::new(Union::of(shards)?);
            let mut kept = self.0.lock();
            if kept.len() >= Unions::KEPT_MAX {
                kept.clear();
            }
            kept.insert(first, Arc::clone(&union));
            Some(union)
        })
    }
}

impl Members {
    /// A shard, and the others that are read as one with it.
    pub fn new(first: &ShardRef, others: Option<&[(ShardId, Epoch)]>) -> Members {
        let others = others.unwrap_or_default().to_vec();
        Members { first: first.clone(), others, replicas: Vec::new(), applied: Vec::new() }
    }

    /// All of them, as the router has seen them. Fails as stale if this node's copy of the catalog lacks one.
    pub fn shard_refs(&self) -> Result<Vec<ShardRef>> {
        let mut later = self.first.later();
        let others = self.others.iter().map(|(shard, since)| {
            Ok(later
                .find(|shard_ref| shard_ref.shard == *shard)
                .ok_or_else(not_together)?
                .seen_with(Some(*since)))
        });
        std::iter::once(Ok(self.first.clone())).chain(others).collect()
    }

    /// All of them.
    pub fn shards(&self) -> impl Iterator<Item = ShardId> {
        std::iter::once(self.first.shard).chain(self.others.iter().map(|(shard, _)| *shard))
    }
}

impl Views {
    /// A new read view of the shards. `None` if the collection was dropped meanwhile.
    pub async fn view_of(
        &self,
        cx: &OperationContext,
        members: &mut Members,
        footprint: Footprint<'_>,
    ) -> Result<Option<ReadView<ShardState>>> {
        let Some(first) = self.view(cx, &members.first, footprint).await? else { return Ok(None) };
        if members.others.is_empty() {
            return Ok(Some(first));
        }
        let views = self.views_with_others(cx, members, first, footprint).boxed().await?;
        Ok(Some(self.unions.of(members.first.shard, &views).ok_or_else(not_together)?.view(views)))
    }

    /// The same for the start of a read. Fails with [`Code::HAS_STRAYS`] if the router has wrongly asked only this shard.
    pub(crate) async fn view_for(
        &self,
        cx: &OperationContext,
        members: &mut Members,
        (read, footprint): (&ReadSpec, Footprint<'_>),
    ) -> Result<Option<ReadView<ShardState>>> {
        let view = self.view_of(cx, members, footprint).await?;
        if let Some((hashes, (view, _))) = read.placed.as_ref().zip(view.as_ref()) {
            self.step_of(members, placement_key::check_none(view.as_ref(), hashes))?;
        }
        Ok(view)
    }

    /// The views of all shards, given that of the first.
    pub(crate) async fn views_with_others(
        &self,
        cx: &OperationContext,
        members: &mut Members,
        first: ReadView<ShardState>,
        footprint: Footprint<'_>,
    ) -> Result<Vec<ReadView<ShardState>>> {
        // A primary has moved since the router made the group, and the request has the writes of only the first shard.
        if !members.others.is_empty() && cx.at.writes().is_some_and(|writes| writes.is_received()) {
            return Err(not_together());
        }
        let mut views = Vec::with_capacity(members.others.len() + 1);
        views.push(first);
        members.applied.clear();
        members.applied.reserve(members.others.len());
        if cx.reads.cutoff.time().is_some() {
            // All at once, because each takes a round of heartbeats.
            let closing =
                Vec::from_iter(members.others.iter().map(|(shard, _)| self.close_at_cutoff(cx, *shard)));
            futures::future::try_join_all(closing).await?;
        }
        let mut later = members.first.later();
        for (shard, since) in &members.others {
            let shard_ref = later
                .find(|shard_ref| shard_ref.shard == *shard)
                .ok_or_else(not_together)?
                .seen_with(Some(*since));
            let (view, state) = self.view(cx, &shard_ref, footprint).await?.ok_or_else(not_together)?;
            members.applied.push((
                *shard,
                self.cluster.replicas.step(*shard, view.applied_index().map_err(Failure::from))?,
            ));
            views.push((view, state));
        }
        Ok(views)
    }

    /// Tells the router when documents were last written, because a read continues after a position that depends on their values.
    pub(crate) fn note_position(&self, cx: &OperationContext, members: &Members) -> Result<()> {
        let Some(overlap) = &cx.overlap else { return Ok(()) };
        for shard in members.shards() {
            overlap.note_position(self.cluster.host.shard(shard).ok_or_else(not_together)?.milestones());
        }
        Ok(())
    }

    /// Remembers the replicas of a scan that continues later.
    pub(crate) fn note_replicas(&self, members: &mut Members) {
        let replica = |shard| self.cluster.host.shard(shard).map(|replica| replica.replica());
        members.replicas = members.shards().map(replica).collect();
    }

    /// Fails as stale if one of those was given up since. The router continues at another replica.
    pub(crate) fn check_replicas(&self, members: &Members) -> Result<()> {
        let host = &self.cluster.host;
        let is_replaced = |(shard, old): &(ShardId, &Option<ReplicaId>)| {
            old.is_some_and(|old| {
                host.shard(*shard).map_or_else(|| host.is_damaged(old), |now| now.replica() != old)
            })
        };
        match members.shards().zip(&members.replicas).find(is_replaced) {
            Some((shard, _)) => {
                Err(Error::new(Code::STALE_CONFIG, format!("this replica of {shard} was given up")))
            }
            None => Ok(()),
        }
    }

    /// The outcome of a step of a scan. Reports a fault.
    pub(crate) fn step_of<T>(&self, members: &Members, outcome: Result<T, Failure>) -> Result<T> {
        match outcome {
            Err(Failure::Fault(_)) if !members.others.is_empty() => Err(not_together()),
            outcome => self.cluster.replicas.step(members.first.shard, outcome),
        }
    }
}

fn not_together() -> Error {
    Error::new(Code::STALE_CONFIG, "these shards cannot be read together")
}
