//! Records the choice of a placement key (`query::placement_key`). The balancer applies it, and an administrator's
//! command does so itself.

use std::sync::Arc;

use base::versions::Feature;
use base::{Code, Epoch, Error, Namespace, Result};
use bson::doc;
use catalog::{Catalog, CollectionRecord, Command, IndexState, KeyChoice, ReshardPlan};
use cluster::OperationContext;
use document::ShardKey;

use super::{Resharding, key_fields};
use crate::disk_space::check_space_for_shards;

/// A choice for or against a placement key.
#[derive(Clone, Debug, PartialEq)]
pub struct KeyRequest {
    /// The collection.
    pub namespace: Namespace,
    /// The path of the key. `None` for `_id`. A request that is neither pinned nor judged keeps the present key instead.
    pub path: Option<String>,
    /// The hashes of the values that are too large for one shard. An administrator who names none keeps those of the present key.
    pub spread: Vec<u64>,
    /// Why, as a clause.
    pub reason: String,
    /// Whether it holds until an administrator makes another.
    pub is_pinned: bool,
    /// If PSDB makes it: the number of the choice that it has judged. It gives way to what an administrator has done since.
    pub judged: Option<u32>,
}

/// The collections for which PSDB may choose a key right now.
#[derive(Default)]
pub struct KeyCandidates {
    /// None has a shard key, or is being resharded. If an administrator has chosen its placement key, only its large values may be chosen.
    pub records: Vec<Arc<CollectionRecord>>,
    /// The number of replicas of a shard.
    pub replicas: usize,
    /// Whether all nodes know keys that spread values.
    pub may_spread: bool,
}

impl Resharding {
    /// Empty unless this node leads the catalog, and the balancer may choose keys.
    pub fn key_candidates(&self) -> KeyCandidates {
        let catalog = self.cluster.catalog.copy();
        let settings = catalog.cluster().balancer;
        if !(settings.enabled
            && settings.automatic_keys
            && self.cluster.replicas.is_leader(&self.cluster.catalog.replica()))
        {
            return KeyCandidates::default();
        }
        let records = catalog.active().filter(|record| is_open(record)).cloned().collect();
        let may_spread = self.cluster.catalog.has(Feature::SpreadValues);
        KeyCandidates { records, replicas: catalog.cluster().replication_factor as usize, may_spread }
    }

    /// Records a choice. If an administrator pins it, the collection has that key on return. Fails with `IllegalOperation` (20) if it can have none.
    pub async fn choose_key(&self, cx: &OperationContext, request: KeyRequest) -> Result<()> {
        let KeyRequest { namespace, path, spread, reason, is_pinned, judged } = request;
        let mut path = path.filter(|path| path != "_id");
        path.iter().try_for_each(|path| key_fields(&doc! { path: 1 }).map(drop))?;

        let record = self.cluster.names.existing(&namespace).await?;
        let is_awaited = is_pinned && judged.is_none();
        if is_awaited {
            check_space_for_shards(&self.cluster)?;
            self.await_balancer(cx, &record).await?;
        }
        let record = loop {
            let record = self.cluster.names.existing(&namespace).await?;
            let last = record.key_choice.as_ref().map_or(0, |last| last.number);
            if judged.is_some_and(|judged| judged != last || !is_open(&record)) {
                return Ok(());
            }
            if !is_pinned && judged.is_none() {
                path = record.placement_key().map(str::to_owned);
            }
            let key = match path.as_deref() {
                same @ Some(_) if same == record.placement_key() && judged.is_none() && spread.is_empty() => {
                    ShardKey::of_names(&record.shard_key)
                }
                Some(path) => ShardKey::placing_by(path, Epoch(0)).spreading(spread.clone()),
                None => ShardKey::on_id(),
            };
            let choice = KeyChoice {
                key: key.into(),
                reason: reason.clone(),
                at_ms: self.cluster.clock.now().millis(),
                number: last.saturating_add(1),
                is_pinned,
                ..KeyChoice::default()
            };
            let command = Command::ChooseKey {
                collection: record.id,
                choice,
                key_seen: Some(record.shard_key.clone()),
            };
            match self.cluster.catalog.change(command).await {
                // Another choice, or the end of a reshard, has come between.
                Err(error) if error.code == Code::WRITE_CONFLICT => {
                    cx.check(self.cluster.clock.monotonic())?
                }
                recorded => break recorded.map(|_| record)?,
            }
        };
        tracing::info!("{namespace} is to be placed by {}: {reason}", path.as_deref().unwrap_or("_id"));
        if is_awaited { self.apply_key(cx, &record, path.as_deref()).await } else { Ok(()) }
    }

    /// Waits for the index of the collection, and reshards it unless the balancer has done that.
    async fn apply_key(
        &self,
        cx: &OperationContext,
        record: &CollectionRecord,
        path: Option<&str>,
    ) -> Result<()> {
        let namespace = &record.namespace;
        self.cluster.catalog.now().await?;
        let is_built = |catalog: &Catalog| {
            let mut indexes = catalog.find(namespace).into_iter().flat_map(|now| &now.indexes);
            indexes.all(|(_, state)| *state != IndexState::Building).then_some(())
        };
        self.cluster.catalog.wait_for(cx, is_built).await?;
        let plan = |_: &Catalog, now: &CollectionRecord| {
            let first = now.shard_map.owner(0);
            Ok(ReshardPlan::of_pending_key(now)
                .unwrap_or_else(|| ReshardPlan::of_key(now, vec![first.shard], vec![first.hashes])))
        };
        self.reshard(cx, namespace, &plan).await?;
        let now = self.cluster.names.existing(namespace).await?;
        if now.placement_key() == path && now.pending_key().is_none() {
            return Ok(());
        }
        let why = now.explain_key().unwrap_or_else(|| format!("{namespace} has got a shard key"));
        Err(Error::new(
            Code::CONFLICTING_OPERATION_IN_PROGRESS,
            format!("the key could not be applied: {why}"),
        ))
    }
}

/// Whether PSDB may choose its key now.
fn is_open(record: &CollectionRecord) -> bool {
    (record.leaves_key_open() || record.has_settled_placement())
        && record.placement_obstacle().is_none()
        && record.reshard.is_none()
}
