//! Commands that change the shards of a collection: `shardCollection`, `reshardCollection`, `split`, `mergeChunks`.
//!
//! Each command plans a reshard, starts it in the catalog, and waits for its end. The reshard continues if the client
//! does not wait. Always holds: a plan applies to the shards that the catalog has when the reshard begins.

mod placement_key;
mod sizes;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use base::{Code, Error, Namespace, ReshardId, Result, ShardId};
use bson::{Bson, Document};
use catalog::{
    CappedLimits, Catalog, CollectionOptions, CollectionRecord, CollectionState, Command, Failure,
    IndexState, Reply, ReshardPlan, ReshardStep, ShardPlacement, Sharding,
};
use cluster::command::IndexSelector;
use cluster::{Cluster, OperationContext};
use document::HashRange;
use document::shard_key::SHARD_KEY_FIELDS_MAX;

pub use self::placement_key::{KeyCandidates, KeyRequest};
use crate::definition::Definitions;
use crate::disk_space::check_space_for_shards;
use crate::indexes::Indexes;

/// The token of reshards that the balancer starts.
const BALANCER_TOKEN: u64 = 0;
/// Maximum number of shards that a command can request.
const SHARDS_MAX: u32 = 8_192;

/// Selects a shard.
#[derive(Clone, Debug, PartialEq)]
pub enum ShardSelector {
    /// The shard with this id.
    Shard(ShardId),
    /// The shard that owns a document with these values of the shard key's fields.
    Owner(Document),
    /// The shard that owns the hash.
    Hash(u64),
    /// The shard that owns exactly the hashes from the first to the last of these.
    Span(u64, u64),
    /// The shard with this first hash.
    Begin(u64),
    /// The shard with this last hash.
    End(u64),
}

/// The shards into which a collection is to be divided.
#[derive(Clone, Debug, PartialEq)]
pub struct ShardRequest {
    /// The collection. `shardCollection` creates it if it does not exist.
    pub namespace: Namespace,
    /// The shard key as the client wrote it.
    pub key: Document,
    /// The number of shards. `None` for the default of the command.
    pub shards: Option<u32>,
    /// Whether `_id` is to be unique over all shards under any shard key. `None` keeps the collection's rule.
    pub unique_ids: Option<bool>,
}

/// A number of even shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardCount {
    /// The number.
    pub shards: u32,
    /// The size of documents that are about to be loaded. With it, the collection loses no shard, and gets more if the balancer would split them.
    pub expected_bytes: Option<u64>,
    /// The balancer leaves the collection at least so many. The default is `shards`.
    pub shards_min: Option<u32>,
}

impl From<u32> for ShardCount {
    fn from(shards: u32) -> ShardCount {
        ShardCount { shards, expected_bytes: None, shards_min: None }
    }
}

impl ShardCount {
    /// The number of shards for a collection, and their least number.
    fn resolve(self, catalog: &Catalog, record: &CollectionRecord) -> (usize, u32) {
        let Some(bytes) = self.expected_bytes else {
            return (self.shards as usize, self.shards_min.unwrap_or(self.shards));
        };
        let (balancer, nodes) = (catalog.cluster().balancer, data_nodes(catalog) as usize);
        // Hashes do not divide documents exactly.
        let bytes = bytes.saturating_add(bytes / 16);
        let mut count = record.shard_map.shards.len().max(self.shards as usize);
        while balancer.enabled
            && 2 * count <= SHARDS_MAX as usize
            && bytes / count as u64 > balancer.split_bytes_of(count, nodes)
        {
            count *= 2;
        }
        (count, self.shards_min.unwrap_or(self.shards.max(record.shards_min)))
    }
}

/// Plans reshards for clients, and waits for them. The primaries of the sources do the work (`copy_shard`).
pub struct Resharding {
    cluster: Arc<Cluster>,
    definitions: Arc<Definitions>,
    indexes: Arc<Indexes>,
    /// See [`Resharding::build_small_targets`].
    builds_small_targets: AtomicBool,
}

impl Resharding {
    pub(crate) fn new(
        cluster: &Arc<Cluster>,
        definitions: &Arc<Definitions>,
        indexes: &Arc<Indexes>,
    ) -> Resharding {
        Resharding {
            cluster: Arc::clone(cluster),
            definitions: Arc::clone(definitions),
            indexes: Arc::clone(indexes),
            builds_small_targets: AtomicBool::new(false),
        }
    }

    /// `shardCollection`. Creates the collection if it does not exist. The default is one shard for each node that
    /// holds data. Fails with `AlreadyInitialized` (23) if the collection is sharded by another key, and with
    /// `InvalidOptions` (72) if it is capped.
    pub async fn shard_collection(&self, cx: &OperationContext, request: ShardRequest) -> Result<()> {
        let fields = key_fields(&request.key)?;
        check_count(request.shards)?;

        if self.cluster.names.collection(&request.namespace).await?.is_none()
            && self.create_sharded(cx, &request, fields.clone()).await?
            && request.unique_ids != Some(true)
        {
            return Ok(());
        }
        self.definitions.collection_or_create(cx, &request.namespace).await?;
        let record = self.cluster.names.existing(&request.namespace).await?;
        if !record.key_pattern.is_empty() && record.key_pattern != request.key {
            let message = format!(
                "sharding already enabled for collection {} with the key {}; reshardCollection changes it",
                request.namespace, record.key_pattern
            );
            return Err(Error::new(Code::ALREADY_INITIALIZED, message));
        }
        self.require_unique_ids(cx, &request, &record).await?;
        if record.key_pattern != request.key {
            self.reshard(cx, &request.namespace, &|catalog, record| {
                let count = request.shards.unwrap_or_else(|| data_nodes(catalog));
                Ok(whole_plan(record, fields.clone(), request.key.clone(), count))
            })
            .await?;
        }
        self.waive_unique_ids(cx, &request, &record).await
    }

    /// Obeys `uniqueIds: true`. This precedes the reshard, so that its targets have the rule from their first write on.
    async fn require_unique_ids(
        &self,
        cx: &OperationContext,
        request: &ShardRequest,
        record: &Arc<CollectionRecord>,
    ) -> Result<()> {
        if request.unique_ids != Some(true) || record.has_unique_ids() {
            return Ok(());
        }
        let refuse =
            |code, why| Err(Error::new(code, format!("uniqueIds cannot be set: {} {why}", record.namespace)));
        if record.options.time_series.is_some() {
            return refuse(Code::INVALID_OPTIONS, "is a time series, whose measurements may share an _id");
        }
        if record.options.capped.is_some() {
            return refuse(Code::INVALID_OPTIONS, "is capped, and so has only one shard");
        }
        if record.reshard.as_ref().is_some_and(|reshard| reshard.token != BALANCER_TOKEN) {
            let why = "is already being resharded; wait for that reshard, or abort it";
            return refuse(Code::CONFLICTING_OPERATION_IN_PROGRESS, why);
        }
        check_space_for_shards(&self.cluster)?;
        self.indexes.require_unique_ids(cx, record).await
    }

    /// Obeys `uniqueIds: false`. This follows the reshard, so that a failed one keeps the rule.
    async fn waive_unique_ids(
        &self,
        cx: &OperationContext,
        request: &ShardRequest,
        record: &Arc<CollectionRecord>,
    ) -> Result<()> {
        match request.unique_ids {
            Some(false) => self.indexes.waive_unique_ids(cx, record).await,
            _ => Ok(()),
        }
    }

    /// Creates a collection with all of its shards. Returns whether it did, and not another client before.
    async fn create_sharded(
        &self,
        cx: &OperationContext,
        request: &ShardRequest,
        shard_key: Vec<String>,
    ) -> Result<bool> {
        let shards = request.shards.unwrap_or_else(|| data_nodes(&self.cluster.catalog.copy()));
        let sharding = Sharding { shard_key, key_pattern: request.key.clone(), shards };
        match self
            .definitions
            .create_collection(cx, &request.namespace, CollectionOptions::default(), Some(sharding))
            .await
        {
            Err(error) if error.code == Code::NAMESPACE_EXISTS => Ok(false),
            created => created.map(|_| true),
        }
    }

    /// `reshardCollection`: changes the shard key or the number of shards. The default is the current number. Fails
    /// with `NamespaceNotSharded` (118).
    pub async fn reshard_collection(&self, cx: &OperationContext, request: ShardRequest) -> Result<()> {
        let fields = key_fields(&request.key)?;
        check_count(request.shards)?;

        let record = self.cluster.names.existing(&request.namespace).await?;
        check_sharded(&record)?;
        self.require_unique_ids(cx, &request, &record).await?;
        self.reshard(cx, &request.namespace, &|_, record| {
            let now = u32::try_from(record.shard_map.shards.len()).unwrap_or(SHARDS_MAX);
            let count = request.shards.unwrap_or(now);
            Ok(whole_plan(record, fields.clone(), request.key.clone(), count))
        })
        .await?;
        self.waive_unique_ids(cx, &request, &record).await
    }

    /// Divides a collection evenly, and sets no shard key. Creates it if it does not exist.
    pub async fn set_shard_count(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        wanted: ShardCount,
    ) -> Result<()> {
        check_count(Some(wanted.shards))?;
        if wanted.shards_min.is_some_and(|least| !(1..=wanted.shards).contains(&least)) {
            return Err(Error::new(
                Code::INVALID_OPTIONS,
                format!("shardsMin must be from 1 to {}, the number of shards", wanted.shards),
            ));
        }
        self.definitions.collection_or_create(cx, namespace).await?;
        self.reshard(cx, namespace, &|catalog, record| {
            let (count, least) = wanted.resolve(catalog, record);
            let (shards, targets) = (&record.shard_map.shards, HashRange::WHOLE.split(count));
            let plan = match shards.iter().map(|shard| shard.hashes).eq(targets.iter().copied()) {
                // This changes only their least number.
                true => ReshardPlan::of_key(
                    record,
                    vec![record.shard_map.owner(0).shard],
                    targets.into_iter().take(1).collect(),
                ),
                false => {
                    let sources = shards.iter().map(|shard| shard.shard).collect();
                    let plan = ReshardPlan::of_key(record, sources, targets);
                    // Splits need not place the documents anew.
                    let splits = ReshardPlan { shard_key: record.shard_key.clone(), ..plan.clone() };
                    if record.has_settled_placement() && splits.only_splits(record) { splits } else { plan }
                }
            };
            Ok(ReshardPlan { shards_min: Some(least), ..plan })
        })
        .await
    }

    /// `convertToCapped`: copies the documents into a new shard, in the order in which they were last written. Like MongoDB, drops all
    /// indexes except the one on `_id`. The former shards are kept like a dropped collection. Fails with `NamespaceNotFound` (26).
    pub async fn convert_to_capped(
        &self,
        cx: &OperationContext,
        namespace: Namespace,
        limits: CappedLimits,
    ) -> Result<()> {
        self.reshard(cx, &namespace, &|_, record: &CollectionRecord| {
            if record.options.time_series.is_some() {
                let message = format!("{namespace} is a time series collection, which cannot be capped");
                return Err(Error::new(Code::COMMAND_NOT_SUPPORTED_ON_VIEW, message));
            }
            let capped = Some(limits);
            let options = CollectionOptions {
                capped,
                clustered_index: None,
                expire_after_s: None,
                ..record.options.clone()
            };
            let sources = record.shard_map.shards.iter().map(|shard| shard.shard).collect();
            let plan = ReshardPlan::of_key(record, sources, vec![HashRange::WHOLE]);
            Ok(ReshardPlan { options: Some(options), shards_min: Some(1), ..plan })
        })
        .await?;
        self.indexes.drop_indexes(cx, namespace, IndexSelector::All).await.map(drop)
    }

    /// `split`: divides a shard into `into` shards of the same size. Fails with `CannotSplit` (147).
    pub async fn split_shard(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        selector: &ShardSelector,
        into: u32,
    ) -> Result<()> {
        check_count(Some(into))?;
        self.reshard(cx, namespace, &|_, record| {
            let shard = select(record, selector)?;
            let targets = shard.hashes.split(into as usize);
            if targets.len() < 2 {
                return Err(Error::new(
                    Code::CANNOT_SPLIT,
                    format!("{} cannot be split further", shard.shard),
                ));
            }
            Ok(ReshardPlan::of_key(record, vec![shard.shard], targets).to_stay(record))
        })
        .await
    }

    /// `mergeChunks`: merges neighbouring shards, from the one that `first` selects to the one that `last` selects.
    pub async fn merge_shards(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        first: &ShardSelector,
        last: &ShardSelector,
    ) -> Result<()> {
        self.reshard(cx, namespace, &|_, record| {
            let (first, last) = (select(record, first)?, select(record, last)?);
            let merged = HashRange {
                first: first.hashes.first.min(last.hashes.first),
                last: first.hashes.last.max(last.hashes.last),
            };
            let shards = record.shard_map.shards.iter().filter(|shard| merged.includes(shard.hashes));
            let sources: Vec<ShardId> = shards.map(|shard| shard.shard).collect();
            if sources.len() < 2 {
                return Err(Error::new(
                    Code::ILLEGAL_OPERATION,
                    "there is nothing to merge: the bounds lie in one shard",
                ));
            }
            Ok(ReshardPlan::of_key(record, sources, vec![merged]).to_stay(record))
        })
        .await
    }

    /// `abortReshardCollection`: the shards stay as they were. Does nothing if no reshard is in progress.
    pub async fn abort_reshard(&self, cx: &OperationContext, namespace: &Namespace) -> Result<()> {
        let record = self.cluster.names.existing(namespace).await?;
        let Some(reshard) = &record.reshard else { return Ok(()) };
        let error = Error::new(Code::INTERRUPTED, "the reshard was aborted by an administrator");
        let step = ReshardStep::Abort { failure: Failure::new(&error) };
        self.cluster
            .catalog
            .change(Command::StepReshard { collection: record.id, reshard: reshard.id, step })
            .await?;
        match self.await_reshard(cx, &record, reshard.id).await {
            Err(ended) if ended == error => Ok(()),
            ended => ended,
        }
    }

    /// Pauses or resumes the copies of a reshard. Does nothing if no reshard is in progress.
    pub async fn pause_reshard(
        &self,
        _cx: &OperationContext,
        namespace: &Namespace,
        paused: bool,
    ) -> Result<()> {
        let record = self.cluster.names.existing(namespace).await?;
        let Some(reshard) = &record.reshard else { return Ok(()) };
        let step = ReshardStep::Pause { paused };
        self.cluster
            .catalog
            .change(Command::StepReshard { collection: record.id, reshard: reshard.id, step })
            .await?;
        self.cluster.unreconciled.notify_one();
        Ok(())
    }

    /// Starts a reshard in the catalog, after one that the balancer has started is over, and waits for its end.
    async fn reshard(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        plan: &(dyn Fn(&Catalog, &CollectionRecord) -> Result<ReshardPlan> + Sync),
    ) -> Result<()> {
        check_space_for_shards(&self.cluster)?;
        let record = self.cluster.names.existing(namespace).await?;
        let sizes = self.shard_sizes(&record).await;
        // A conversion drops what it replaces.
        let large =
            crate::kept_drops::find_large(&self.cluster, cx, &self.cluster.catalog.copy(), vec![&record])
                .await;
        // The reply may be lost. The token lets the catalog recognise a repeated command.
        let token = (self.cluster.entropy.next_u64() >> 1).max(BALANCER_TOKEN + 1);
        let command = |catalog: &Catalog| {
            let now = catalog.collection(record.id);
            let now = now.ok_or_else(|| Error::new(Code::NAMESPACE_NOT_FOUND, "ns not found"))?;
            // The plan has not seen the result of a running reshard, so it must be made again if that ends first.
            let (collection, reshards_seen) = (now.id, now.reshards - u64::from(now.reshard.is_some()));
            let plan = plan(catalog, now)?;
            let plan = ReshardPlan { token, is_small: sizes.is_small(&plan), ..plan };
            Ok(Command::BeginReshard { collection, reshards_seen, plan }
                .stamped_with(cx.stamp.as_ref(), &large))
        };
        loop {
            match self.cluster.catalog.change_seen(&command).await {
                Ok(reply) => {
                    if let Reply::Reshard(id) = reply {
                        self.await_reshard(cx, &record, id).await?;
                    }
                    return self.await_implicit_indexes(cx, &record).await;
                }
                Err(refusal) if refusal.code == Code::CONFLICTING_OPERATION_IN_PROGRESS => {
                    if !self.await_balancer(cx, &record).await? {
                        return Err(refusal);
                    }
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Waits for the end of a reshard that the balancer has started. Returns whether another one can begin.
    async fn await_balancer(&self, cx: &OperationContext, record: &Arc<CollectionRecord>) -> Result<bool> {
        let catalog = self.cluster.catalog.now().await?;
        let Some(now) = catalog.collection(record.id) else { return Ok(true) };
        match &now.reshard {
            Some(reshard) if reshard.token == BALANCER_TOKEN => {
                // The collection can be resharded again, whether or not this reshard succeeds.
                if let Err(error) = self.await_reshard(cx, record, reshard.id).await {
                    tracing::debug!(%error, "a reshard of the balancer failed");
                }
                cx.check(self.cluster.clock.monotonic())?;
                Ok(true)
            }
            Some(_) => Ok(false),
            // The reshard has just ended, or an index is being built.
            None => {
                self.await_implicit_indexes(cx, record).await?;
                Ok(now
                    .indexes
                    .iter()
                    .all(|(spec, state)| *state != IndexState::Building || spec.options.is_implicit))
            }
        }
    }

    /// Waits until no implicit index of the collection is being built.
    async fn await_implicit_indexes(&self, cx: &OperationContext, record: &CollectionRecord) -> Result<()> {
        self.cluster
            .catalog
            .wait_for(cx, |catalog| {
                let now = catalog.collection(record.id).filter(|now| now.state == CollectionState::Active);
                let mut indexes = now.iter().flat_map(|now| &now.indexes);
                indexes
                    .all(|(spec, state)| *state != IndexState::Building || !spec.options.is_implicit)
                    .then_some(())
            })
            .await
    }

    /// Waits for the end of a reshard. Fails with the error for which it was aborted.
    async fn await_reshard(
        &self,
        cx: &OperationContext,
        record: &Arc<CollectionRecord>,
        id: ReshardId,
    ) -> Result<()> {
        let outcome = self
            .cluster
            .catalog
            .wait_for(cx, |catalog| {
                let Some(now) = catalog.collection(record.id) else { return Some(None) };
                match &now.last_reshard {
                    Some(last) if last.id >= id => Some(Some(last.clone())),
                    _ => None,
                }
            })
            .await?;
        match outcome {
            Some(outcome) if outcome.id == id => {
                let Some(failure) = outcome.failure else { return Ok(()) };
                Err(self
                    .cluster
                    .withheld
                    .disclose(cluster::peer::FailedWork::Reshard(record.id, id), &failure)
                    .await)
            }
            Some(_) => Ok(()),
            None => Err(Error::new(
                Code::NAMESPACE_NOT_FOUND,
                format!("{} was dropped meanwhile", record.namespace),
            )),
        }
    }
}

/// The plan to replace all shards of a collection by `count` shards of the same size.
fn whole_plan(record: &CollectionRecord, fields: Vec<String>, key: Document, count: u32) -> ReshardPlan {
    ReshardPlan {
        sources: record.shard_map.shards.iter().map(|shard| shard.shard).collect(),
        targets: HashRange::WHOLE.split(count as usize),
        shard_key: fields,
        key_pattern: key,
        shards_min: Some(count),
        token: 0,
        options: None,
        is_small: false,
    }
}

fn data_nodes(catalog: &Catalog) -> u32 {
    let nodes = catalog.nodes().filter(|node| node.takes_replicas());
    u32::try_from(nodes.count()).unwrap_or(SHARDS_MAX).clamp(1, SHARDS_MAX)
}

fn check_count(shards: Option<u32>) -> Result<()> {
    match shards {
        Some(count) if !(1..=SHARDS_MAX).contains(&count) => Err(Error::new(
            Code::INVALID_OPTIONS,
            format!("a collection may have 1 to {SHARDS_MAX} shards, not {count}"),
        )),
        _ => Ok(()),
    }
}

fn check_sharded(record: &CollectionRecord) -> Result<()> {
    match record.is_sharded() {
        true => Ok(()),
        false => {
            let message = format!("Collection {} is not sharded", record.namespace);
            Err(Error::new(Code::NAMESPACE_NOT_SHARDED, message))
        }
    }
}

/// The fields of a shard key by whose hash documents are distributed: all of them, unless the first one is "hashed". Fails with
/// `BadValue` (2) if one is neither 1 nor "hashed".
fn key_fields(key: &Document) -> Result<Vec<String>> {
    if key.is_empty() || key.len() > SHARD_KEY_FIELDS_MAX {
        return Err(Error::bad_value(format!(
            "a shard key has 1 to {SHARD_KEY_FIELDS_MAX} fields, not {}",
            key.len()
        )));
    }
    let field = |(path, order): (&String, &Bson)| {
        let is_known = match order {
            Bson::Int32(1) | Bson::Int64(1) => true,
            Bson::Double(number) => *number == 1.0,
            Bson::String(kind) => kind == "hashed",
            _ => false,
        };
        if !is_known {
            let message = format!("the field '{path}' of a shard key must be 1 or \"hashed\", not {order}");
            return Err(Error::bad_value(message));
        }
        let is_of_reference = |depth, part| depth > 0 && ["$id", "$ref", "$db"].contains(&part);
        let mut parts = path.split('.').enumerate();
        if parts
            .any(|(depth, part)| part.is_empty() || part.starts_with('$') && !is_of_reference(depth, part))
        {
            return Err(Error::bad_value(format!("'{path}' cannot be a field of a shard key")));
        }
        Ok(path.clone())
    };
    let mut fields: Vec<String> = key.iter().map(field).collect::<Result<_>>()?;
    if matches!(key.values().next(), Some(Bson::String(_))) {
        fields.truncate(1);
    }
    Ok(fields)
}

/// The selected shard of the shard map. Fails with `ShardNotFound` (70).
pub fn select<'a>(record: &'a CollectionRecord, selector: &ShardSelector) -> Result<&'a ShardPlacement> {
    let with = |is_meant: &dyn Fn(&ShardPlacement) -> bool| {
        let found = record.shard_map.shards.iter().find(|shard| is_meant(shard));
        found.ok_or_else(|| {
            let message = format!("{} has no shard with these bounds", record.namespace);
            Error::new(Code::SHARD_NOT_FOUND, message)
        })
    };
    match selector {
        ShardSelector::Span(first, last) => {
            with(&|shard| shard.hashes.first == *first && shard.hashes.last == *last)
        }
        ShardSelector::Begin(hash) => with(&|shard| shard.hashes.first == *hash),
        ShardSelector::End(hash) => with(&|shard| shard.hashes.last == *hash),
        ShardSelector::Shard(id) => {
            let found = record.shard_map.shards.iter().find(|shard| shard.shard == *id);
            found.ok_or_else(|| {
                Error::new(Code::SHARD_NOT_FOUND, format!("{} has no shard {id}", record.namespace))
            })
        }
        ShardSelector::Hash(hash) => Ok(record.shard_map.owner(*hash)),
        ShardSelector::Owner(values) => {
            if let Some(missing) = record.shown_fields().iter().find(|field| !has_path(values, field)) {
                let message = format!("'{missing}' is a field of the shard key and has no value in {values}");
                return Err(Error::new(Code::SHARD_KEY_NOT_FOUND, message));
            }
            let key = cluster::resolve::shard_key(record);
            let hash = key.hash(document::DocRef::Tree(values))?;
            Ok(record.shard_map.owner(hash))
        }
    }
}

/// Whether a document has a value at a dotted path.
fn has_path(values: &Document, path: &str) -> bool {
    match path.split_once('.') {
        None => values.contains_key(path),
        Some((first, rest)) => values.get_document(first).is_ok_and(|inner| has_path(inner, rest)),
    }
}
