//! The end of transactions that have written to several shards.
//!
//! Everything here can be repeated by any node. Always holds: a shard learns an outcome only from the anchor's decision.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Code, Error, Result, ShardId, Timestamp};
use catalog::{CollectionRecord, CollectionState};
use cluster::OperationContext;
use cluster::command::ReadPreference;
use cluster::context::read_time::{ReadAt, ReadTime};
use cluster::peer::{Operation, OperationReply};
use cluster::resolve::{ShardRef, owner_of};
use cluster::retry::{Retries, is_worth_retrying};
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use futures::stream::{self, StreamExt};
use query::transaction::{Decision, ShardAddress, TransactionId, TransactionStep};

use super::{ShardCall, ShardClient, unexpected};

/// Most shards that are asked at a time for a transaction whose anchor is unknown.
const ASKED_MAX: usize = 32;
/// Most bytes of a step whose shards share calls.
const TOGETHER_BYTES_MAX: u64 = 1 << 20;

/// What a shard that took part in a transaction has become.
pub enum ShardFate {
    /// It is there.
    Same(ShardRef),
    /// Another one has replaced it.
    Successor(ShardRef),
    /// Its collection was dropped, and it may still have to tell others what it has committed.
    Closing,
    /// Its collection was dropped, and its change log still lacks what it has only prepared.
    Archiving(ShardRef),
    /// Its collection was dropped.
    Gone,
}

/// A client that can send only the steps of commits.
#[derive(Clone)]
pub struct CommitClient(Arc<ShardClient>);

impl CommitClient {
    /// Shares what `client` knows of the primaries.
    pub fn new(client: &Arc<ShardClient>) -> CommitClient {
        CommitClient(Arc::clone(client))
    }

    /// Finds a shard that took part in a transaction.
    pub async fn find_shard(&self, address: &ShardAddress) -> Result<ShardFate> {
        let mut catalog = self.0.cluster.catalog.copy();
        let is_known = |catalog: &catalog::Catalog| {
            let placed = catalog.placement(address.shard);
            placed.is_some_and(|(record, _)| record.state == CollectionState::Active)
        };
        if !is_known(&catalog) {
            catalog = self.0.cluster.catalog.now().await?;
        }
        let Some(record) = catalog.collection(address.collection) else { return Ok(ShardFate::Gone) };
        if record.state != CollectionState::Active {
            let placement = record.all_shards().find(|placement| placement.shard == address.shard);
            return Ok(match placement.filter(|_| record.must_archive(address.shard)) {
                Some(placement) => ShardFate::Archiving(ShardRef::of_placement(record, placement)),
                None if record.must_close(address.shard) => ShardFate::Closing,
                None => ShardFate::Gone,
            });
        }
        let kept = record.kept_shards().find(|placement| placement.shard == address.shard);
        Ok(match kept {
            Some(placement) => ShardFate::Same(ShardRef::of_placement(record, placement)),
            None => ShardFate::Successor(owner_of(record, address.hashes.first)),
        })
    }

    /// Sends a step to a shard that is still the same. `at` has what the transaction has written.
    pub async fn step_transaction(
        &self,
        cx: &OperationContext,
        id: TransactionId,
        shard_ref: &ShardRef,
        step: TransactionStep,
        at: Option<&Arc<ReadTime>>,
    ) -> Result<Option<Decision>> {
        let cx = step_context(cx, id, at);
        match self.0.attempt(&cx, shard_ref, Operation::Transaction(step)).await? {
            OperationReply::Decided(decision) => Ok(Some(decision)),
            OperationReply::Reconciled => Ok(None),
            other => Err(unexpected(&other)),
        }
    }

    /// Makes one attempt at a step that decides nothing, with one call for each node. Returns the shards that need no further attempt.
    pub async fn step_together(
        &self,
        cx: &OperationContext,
        id: TransactionId,
        shard_refs: Vec<ShardRef>,
        step: &TransactionStep,
        at: Option<&Arc<ReadTime>>,
    ) -> BTreeMap<ShardId, Result<()>> {
        // Each part of a call may carry the unique keys of all.
        let bytes = at.and_then(|at| at.writes.as_ref()).map_or(0, |writes| writes.size().bytes);
        if shard_refs.len() < 2 || bytes * shard_refs.len() as u64 > TOGETHER_BYTES_MAX {
            return BTreeMap::new();
        }
        let shards = Vec::from_iter(shard_refs.iter().map(|shard_ref| shard_ref.shard));
        let call = |shard_ref| ShardCall::new(shard_ref, Operation::Transaction(step.clone()));
        let (cx, calls) = (step_context(cx, id, at), shard_refs.into_iter().map(call).collect());
        let answers = self.0.attempt_all(&cx, calls).boxed().await.into_iter().map(|answer| answer.map(drop));
        shards
            .into_iter()
            .zip(answers)
            .filter(|(_, answer)| !answer.as_ref().is_err_and(is_worth_retrying))
            .collect()
    }

    /// Asks the anchor whether it has committed a transaction. If not, it never will. `None` if the anchor was dropped.
    pub async fn ask_decision(
        &self,
        cx: &OperationContext,
        id: TransactionId,
        anchor: &ShardAddress,
    ) -> Result<Option<Decision>> {
        let attempt = || async move {
            match self.find_shard(anchor).await? {
                ShardFate::Gone => Ok(None),
                ShardFate::Closing => {
                    Err(Error::new(Code::STALE_CONFIG, format!("{} is being dropped", anchor.shard)))
                }
                ShardFate::Same(shard) | ShardFate::Successor(shard) | ShardFate::Archiving(shard) => {
                    let decision =
                        self.step_transaction(cx, id, &shard, TransactionStep::Decide, None).await?;
                    decision.map(Some).ok_or_else(|| unexpected(&OperationReply::Reconciled))
                }
            }
        };
        Retries::of_write().run(&self.0.cluster.catalog, cx, attempt).await
    }

    /// Asks every shard as if it were the anchor. If none has committed the transaction, none ever will. This costs an entry in each
    /// shard, but only after a router was lost, and commits pay nothing for it.
    pub fn is_committed_anywhere<'a>(
        &'a self,
        cx: &'a OperationContext,
        id: TransactionId,
    ) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            // The anchor had the transaction's writes before this call, so it is in the current catalog, or its successors are.
            let first = self.0.cluster.catalog.now().await?;
            let mut catalog = Arc::clone(&first);
            loop {
                // A dropped anchor answers only after it has told the others what it has committed. So those are asked after it.
                let dropped =
                    catalog.collections().filter(|record| record.state == CollectionState::Dropping);
                if self.is_committed_in(cx, id, dropped.collect()).await?
                    || self.is_committed_in(cx, id, catalog.active().collect()).await?
                {
                    return Ok(true);
                }
                let asked = std::mem::replace(&mut catalog, self.0.cluster.catalog.now().await?);
                let is_active = |catalog: &catalog::Catalog, id| {
                    catalog.collection(id).is_some_and(|record| record.state == CollectionState::Active)
                };
                // Unless one that may be the anchor was dropped meanwhile.
                if first.active().all(|record| is_active(&catalog, record.id) == is_active(&asked, record.id))
                {
                    return Ok(false);
                }
            }
        })
    }

    /// Whether a shard of these collections knows that the transaction is committed.
    async fn is_committed_in(
        &self,
        cx: &OperationContext,
        id: TransactionId,
        records: Vec<&Arc<CollectionRecord>>,
    ) -> Result<bool> {
        let mut asked = Vec::new();
        for record in records {
            for placement in &record.shard_map.shards {
                let anchor =
                    ShardAddress { collection: record.id, hashes: placement.hashes, shard: placement.shard };
                asked.push(async move { self.ask_decision(cx, id, &anchor).await }.boxed());
            }
        }
        let mut answers = stream::iter(asked).buffer_unordered(ASKED_MAX);
        let mut outcome = Ok(false);
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(Some(Decision::Committed(_) | Decision::Settled)) => return Ok(true),
                Ok(Some(Decision::Aborted) | None) => {}
                // Another shard may still know that it is committed.
                Err(error) => outcome = Err(error),
            }
        }
        outcome
    }

    /// Tells a shard that has prepared a transaction when it was committed. `None` if it was aborted.
    pub async fn resolve(
        &self,
        cx: &OperationContext,
        id: TransactionId,
        shard: &ShardAddress,
        committed: Option<Timestamp>,
    ) -> Result<()> {
        let attempt = || async move {
            match self.find_shard(shard).await? {
                ShardFate::Same(shard) | ShardFate::Archiving(shard) => self
                    .step_transaction(cx, id, &shard, TransactionStep::Resolve(committed), None)
                    .await
                    .map(drop),
                // It was replaced only after it had written everything.
                ShardFate::Successor(_) | ShardFate::Closing | ShardFate::Gone => Ok(()),
            }
        };
        Retries::of_write().run(&self.0.cluster.catalog, cx, attempt).await
    }

    /// Tells all other shards that the anchor has committed a transaction.
    pub async fn resolve_all(
        &self,
        id: TransactionId,
        others: &[ShardAddress],
        committed: Option<Timestamp>,
    ) -> Result<()> {
        let cx = OperationContext::default();
        let mut same = Vec::new();
        for shard in others {
            if let Ok(ShardFate::Same(shard_ref)) = self.find_shard(shard).await {
                same.push(shard_ref);
            }
        }
        let first = self.step_together(&cx, id, same, &TransactionStep::Resolve(committed), None).await;
        let left = others.iter().filter(|shard| !first.contains_key(&shard.shard));
        let told = join_all(left.map(|shard| self.resolve(&cx, id, shard, committed))).await;
        first.into_values().chain(told).collect()
    }

    /// Lets the anchor forget a transaction after all other shards have written its documents.
    pub async fn forget(&self, id: TransactionId, anchor: &ShardAddress) -> Result<()> {
        match self.find_shard(anchor).await? {
            ShardFate::Same(shard_ref) => {
                let (cx, step) = (OperationContext::default(), TransactionStep::Forget);
                self.step_transaction(&cx, id, &shard_ref, step, None).await.map(drop)
            }
            ShardFate::Successor(_) | ShardFate::Closing | ShardFate::Archiving(_) | ShardFate::Gone => {
                Ok(())
            }
        }
    }
}

fn step_context(cx: &OperationContext, id: TransactionId, at: Option<&Arc<ReadTime>>) -> OperationContext {
    OperationContext {
        at: at.map_or(ReadAt::Now, |at| ReadAt::Time(Arc::clone(at))),
        session: Some(id.session),
        txn_number: Some(id.number),
        reads: ReadPreference::default(),
        ..cx.clone()
    }
}
