//! The catalog in memory. It is built from its keys and values, and only changed by applying batches of them.
//!
//! Keys: `n` + node id, `c` + collection id (both big-endian), `k` for the counters, `s` for the cluster's record, and
//! those in `access`, `trust`, `settings`, `watermarks` and `log`. The leader calls [`Catalog::apply`] speculatively after evaluation, and every node calls it after commit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::id::CATALOG_SHARD;
use base::limits::VIEW_DEPTH_MAX;
use base::versions::{ClusterVersion, Feature, Versions};
use base::{CollectionId, Error, Namespace, NodeId, ReplicaId, Result, ShardId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use storage::{Fault, KvBatch, KvOp};

use crate::access::{ACCESS_VERSION_KEY, AccessVersion, ROLE_TAG, USER_TAG};
use crate::log::{HEAD_KEY, LogHead};
use crate::record::{Copyset, EncodedRecord, decode, encode};
use crate::settings::{SETTING_TAG, SettingRecord, Settings};
use crate::shared_map::SharedMap;
use crate::trust::{AUTHORITIES_KEY, Authorities, INVITATION_TAG};
use crate::view::{VIEW_TAG, Views, is_a_view, too_deep};
use crate::watermarks::{WATERMARK_TAG, Watermarks};
use crate::{
    Access, ClusterRecord, CollectionRecord, CollectionState, InvitationRecord, NodeRecord, ReplicaPlacement,
    ResolvedView, RoleRecord, ShardPlacement, Trust, UserRecord, ViewRecord,
};

const NODE_TAG: u8 = b'n';
const COLLECTION_TAG: u8 = b'c';
pub(crate) const COUNTERS_KEY: &[u8] = b"k";
pub(crate) const CLUSTER_KEY: &[u8] = b"s";
/// The first bytes of the catalog's own keys. All other keys in its keyspace belong to `replica`.
const TAGS: [u8; 11] = [
    NODE_TAG,
    COLLECTION_TAG,
    b'k',
    b's',
    b'a',
    USER_TAG,
    ROLE_TAG,
    b't',
    INVITATION_TAG,
    SETTING_TAG,
    VIEW_TAG,
];

/// The next free ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Counters {
    pub(crate) collection: CollectionId,
    pub(crate) shard: ShardId,
    pub(crate) replica: ReplicaId,
    #[serde(default = "second_node")]
    pub(crate) node: NodeId,
    /// How often a name became free: the number of dropped and of renamed collections.
    #[serde(default)]
    pub(crate) drops: u64,
}

impl Counters {
    /// Counts a dropped collection or view.
    pub(crate) fn note_drop(&mut self) {
        self.drops += 1;
    }
}

/// The default for older catalogs, which have one node.
fn second_node() -> NodeId {
    NodeId(2)
}

impl Default for Counters {
    /// Shard 1 and replica 1 belong to the catalog. Ids 2 to 99 are reserved for further groups of the cluster.
    fn default() -> Counters {
        Counters {
            collection: CollectionId(1),
            shard: ShardId(100),
            replica: ReplicaId(100),
            node: second_node(),
            drops: 0,
        }
    }
}

/// The whole catalog. Clones share their records and maps, so they are cheap enough to publish one after every change.
#[derive(Clone, Debug, Default)]
pub struct Catalog {
    pub(crate) cluster: Arc<ClusterRecord>,
    pub(crate) nodes: BTreeMap<NodeId, Arc<NodeRecord>>,
    pub(crate) collections: SharedMap<CollectionId, Arc<CollectionRecord>>,
    /// The last stored records of the collections with many shards.
    encoded: SharedMap<CollectionId, EncodedRecord>,
    names: SharedMap<Namespace, CollectionId>,
    /// For each shard, its collection and its position in the collection's list of all shards.
    shards: SharedMap<ShardId, (CollectionId, usize)>,
    /// For each list of nodes, the number of current and future shards whose replicas are placed on them. Placement needs no more.
    pub(crate) copysets: SharedMap<Copyset, usize>,
    /// How many of these shards are marked as paired.
    pub(crate) paired_shards: usize,
    pub(crate) counters: Counters,
    pub(crate) access: Arc<Access>,
    pub(crate) trust: Arc<Trust>,
    settings: Arc<Settings>,
    views: Arc<Views>,
    watermarks: Watermarks,
    archives: Vec<CollectionId>,
    pub(crate) log_head: Option<LogHead>,
}

impl Catalog {
    /// Builds the catalog from the contents of a store. Ignores keys of `replica`.
    pub fn load(pairs: impl Iterator<Item = storage::Result<(Bytes, Bytes)>>) -> storage::Result<Catalog> {
        let mut catalog = Catalog::default();
        for pair in pairs {
            let (key, value) = pair?;
            catalog.put(&key, &value)?;
        }
        Ok(catalog)
    }

    /// Applies a batch that a catalog has evaluated. Ignores keys of `replica`.
    pub fn apply(&mut self, batch: &KvBatch) -> storage::Result<()> {
        batch.ops.iter().try_for_each(|op| match op {
            KvOp::Put { key, value } => self.put(key, value),
            KvOp::Delete { key } if key.first() == Some(&WATERMARK_TAG) => self.watermarks.set(key, None),
            KvOp::Delete { key } => {
                self.remove(key);
                Ok(())
            }
        })
    }

    /// This catalog as it would be after a batch that it has evaluated.
    pub fn after(&self, batch: &KvBatch) -> Result<Catalog> {
        let mut changed = self.clone();
        changed.apply(batch).map_err(|fault| Error::bad_value(fault.message))?;
        Ok(changed)
    }

    /// Whether the cluster's version has a feature.
    #[inline]
    pub fn has(&self, feature: Feature) -> bool {
        self.cluster.version.has(feature)
    }

    /// The properties of the cluster as a whole.
    pub fn cluster(&self) -> &ClusterRecord {
        &self.cluster
    }

    /// The users and roles.
    pub fn access(&self) -> &Arc<Access> {
        &self.access
    }

    /// The settings that clients change. Another `Arc` has other settings.
    pub fn settings(&self) -> &Arc<Settings> {
        &self.settings
    }

    /// The compressor of a shard's new blocks: that of its collection, or else that of the cluster.
    pub fn compressor(&self, shard: ShardId) -> storage::Compressor {
        let placed = self.placement(shard);
        let name = placed
            .map(|(record, _)| record.options.compressor.unwrap_or_else(|| self.settings().compressor()));
        name.unwrap_or_default().compressor()
    }

    /// The state of its change log.  `None` until its first entry.
    pub fn log_head(&self) -> Option<LogHead> {
        self.log_head
    }

    /// The archive with this [`CollectionRecord::archive_key`].
    pub fn archive(&self, key: Option<&str>) -> Option<&Arc<CollectionRecord>> {
        self.archives().find(|archive| archive.archive_key() == key)
    }

    /// The hidden collections that keep the change logs of ended shards. They have no names for clients.
    pub fn archives(&self) -> impl Iterator<Item = &Arc<CollectionRecord>> {
        self.archives.iter().filter_map(|archive| self.collections.get(archive))
    }

    /// This catalog as it would be after a change of a setting.
    pub fn with_setting(&self, change: &crate::SettingChange) -> base::Result<Catalog> {
        let mut changed = self.clone();
        Arc::make_mut(&mut changed.settings).apply(change)?;
        Ok(changed)
    }

    /// Which writes the former collections of names have executed.
    #[inline]
    pub fn watermarks(&self) -> &Watermarks {
        &self.watermarks
    }

    /// The view with this name.
    pub fn view(&self, namespace: &Namespace) -> Option<&Arc<ViewRecord>> {
        self.views.get(namespace)
    }

    /// The views, by name.
    pub fn views(&self) -> impl Iterator<Item = &Arc<ViewRecord>> {
        self.views.values()
    }

    /// A node.
    pub fn node(&self, node: NodeId) -> Option<&Arc<NodeRecord>> {
        self.nodes.get(&node)
    }

    /// What a message to users calls a node.
    pub fn name_of(&self, node: NodeId) -> String {
        self.node(node).map_or_else(|| Catalog::unnamed(node), |record| record.facts.name.clone())
    }

    /// What a message calls a node whose name is not known. The usual form of an id, `n5`, may be the name of another node.
    pub fn unnamed(node: NodeId) -> String {
        format!("node #{}", node.get())
    }

    /// Whether a node is marked as slow.
    pub fn is_slow(&self, node: NodeId) -> bool {
        self.node(node).is_some_and(|record| record.slow.is_some())
    }

    /// Whether a shard with this id was ever created, according to this catalog.
    pub fn knew_shard(&self, shard: ShardId) -> bool {
        shard < self.counters.shard
    }

    /// How often a name became free: the number of dropped and of renamed collections.
    pub fn drops(&self) -> u64 {
        self.counters.drops
    }

    /// A shard with its collection, including future shards and those that are being removed.
    pub fn placement(&self, shard: ShardId) -> Option<(&Arc<CollectionRecord>, &ShardPlacement)> {
        let (collection, position) = self.shards.get(&shard)?;
        let record = self.collections.get(collection)?;
        let mapped = record.shard_map.shards.get(*position);
        Some((record, mapped.or_else(|| record.all_shards().nth(*position))?))
    }

    /// The placed replicas of a group: a shard that is not retired, or the catalog itself.
    pub fn placed(&self, shard: ShardId) -> Option<&[ReplicaPlacement]> {
        if shard == CATALOG_SHARD {
            return Some(&self.cluster.catalog);
        }
        self.kept(shard).map(|placed| placed.replicas.as_slice())
    }

    /// A shard whose replicas are moved and repaired: a current or future one, or one of a kept drop.
    pub fn kept(&self, shard: ShardId) -> Option<&ShardPlacement> {
        let (collection, position) = self.shards.get(&shard)?;
        let record = self.collections.get(collection)?;
        record.kept_shards().nth(*position).filter(|_| *position < self.count_kept(record))
    }

    /// Those shards of a collection.
    pub fn kept_of<'r>(
        &self,
        record: &'r CollectionRecord,
    ) -> impl Iterator<Item = &'r ShardPlacement> + use<'r> {
        record.kept_shards().take(self.count_kept(record))
    }

    pub(crate) fn count_kept(&self, record: &CollectionRecord) -> usize {
        let is_moved = record.state == CollectionState::Active || self.has(Feature::MovedDrops);
        if is_moved { record.lasting_shards() } else { 0 }
    }

    /// Whether a collection is so new at this time that a drop keeps it only if it is large.
    pub fn is_young(&self, record: &CollectionRecord, time: base::Timestamp) -> bool {
        let age_ms_min = i64::from(self.settings().number(crate::settings::HISTORY_DROP_MIN_SECONDS)) * 1000;
        record.created.is_some_and(|created| time.millis() - created.millis() < age_ms_min)
    }

    /// The collection with this name.
    pub fn find(&self, namespace: &Namespace) -> Option<&Arc<CollectionRecord>> {
        self.collections.get(self.names.get(namespace)?)
    }

    /// Whether [`Catalog::find`] would find a collection, for callers that have no [`Namespace`] yet.
    pub fn has_collection(&self, database: &str, collection: &str) -> bool {
        let order = |name: &Namespace| (&*name.database, &*name.collection).cmp(&(database, collection));
        self.names.get_by(order).is_some()
    }

    /// The collection with this id, including dropped ones.
    pub fn collection(&self, id: CollectionId) -> Option<&Arc<CollectionRecord>> {
        self.collections.get(&id)
    }

    /// All collections by id, including dropped ones that still have replicas.
    pub fn collections(&self) -> impl Iterator<Item = &Arc<CollectionRecord>> {
        self.collections.values()
    }

    /// The collections whose records were written or removed since an earlier state. `None` if something has changed that may
    /// concern them all: the cluster's record, a node or a setting.
    pub fn changed_since(&self, earlier: &Catalog) -> Option<BTreeSet<CollectionId>> {
        let is_same_cluster = Arc::ptr_eq(&self.cluster, &earlier.cluster)
            && Arc::ptr_eq(&self.settings, &earlier.settings)
            && self.nodes().map(Arc::as_ptr).eq(earlier.nodes().map(Arc::as_ptr));
        let (now, before) = (&self.collections, &earlier.collections);
        let changed = now.differing(before, Arc::ptr_eq).chain(before.differing(now, Arc::ptr_eq));
        is_same_cluster.then(|| changed.copied().collect())
    }

    /// The collections that are not dropped, by name.
    pub fn active(&self) -> impl Iterator<Item = &Arc<CollectionRecord>> {
        self.names.values().filter_map(|id| self.collections.get(id))
    }

    /// The nodes, by id.
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<NodeRecord>> {
        self.nodes.values()
    }

    /// All copies of shards that are placed on a node or leaving it, with their shards. Includes dropped collections.
    pub fn replicas_on(&self, node: NodeId) -> impl Iterator<Item = (ShardId, &ReplicaPlacement)> {
        let shards = self.collections.values().flat_map(|record| record.all_shards());
        let members = shards.flat_map(|shard| shard.members().map(|placed| (shard.shard, placed)));
        members.filter(move |(_, placed)| placed.node == node)
    }

    /// The same with the node's witnesses.
    pub fn members_on(&self, node: NodeId) -> impl Iterator<Item = (ShardId, &ReplicaPlacement)> {
        let shards = self.collections.values().flat_map(|record| record.all_shards());
        let members = shards.flat_map(|shard| shard.all_members().map(|placed| (shard.shard, placed)));
        members.filter(move |(_, placed)| placed.node == node)
    }

    /// The number of replicas for which the drain of a node waits. A silent or dead node cannot report that it has deleted those of ended shards, so
    /// they count only while their change logs are needed.
    pub fn left_to_drain(&self, node: &NodeRecord) -> usize {
        let answers = !node.dead && !node.is_silent;
        self.members_on(node.id).filter(|(shard, _)| answers || self.needs_replicas_of(*shard)).count()
    }

    /// Whether a shard serves, will serve, is kept for an undo, or has a change log that is not archived.
    pub(crate) fn needs_replicas_of(&self, shard: ShardId) -> bool {
        self.kept(shard).is_some()
            || self.placement(shard).is_some_and(|(record, _)| record.must_archive(shard))
    }

    /// Number of cancelled moves of a shard's replicas.
    pub fn cancels(&self, shard: ShardId) -> u32 {
        self.placement(shard).map_or(0, |(_, placement)| placement.cancels)
    }

    /// The intended number of replicas of each shard: the replication factor, or the number of nodes in use if there
    /// are fewer. A dead node counts, so that its loss does not lower the number.
    pub fn replicas_wanted(&self) -> usize {
        let factor = usize::try_from(self.cluster.replication_factor).unwrap_or(usize::MAX);
        factor.min(self.nodes.values().filter(|node| node.is_in_use()).count())
    }

    /// The number of placed witnesses on each node that has some.
    pub fn witness_counts(&self) -> BTreeMap<NodeId, usize> {
        let mut counts = BTreeMap::new();
        for ((_, witness), shards) in self.copysets.iter() {
            if let Some(node) = witness {
                *counts.entry(*node).or_default() += *shards;
            }
        }
        counts
    }

    /// The newest version that every node of the cluster supports.
    pub fn supported_version(&self) -> ClusterVersion {
        Versions::newest_common(self.deciding_versions().map(|facts| facts.versions))
    }

    /// The members whose programs the version must wait for. In an outdated cluster, those with an old program cannot return without an upgrade.
    pub(crate) fn deciding_versions(&self) -> impl Iterator<Item = &crate::NodeFacts> {
        let members = self.nodes.values().filter(|node| node.is_member()).map(|node| &node.facts);
        let version = self.cluster.version;
        members.filter(move |facts| !version.is_outdated() || facts.versions.contain(version.required()))
    }

    /// Whom the nodes trust.
    pub fn trust(&self) -> &Trust {
        &self.trust
    }

    /// Whether every node accepts connections with TLS, so that no other connections between nodes are needed.
    pub fn is_every_node_certified(&self) -> bool {
        let mut members = self.nodes.values().filter(|node| node.is_member());
        self.trust.authority().is_some() && members.all(|node| node.certified)
    }

    /// Fails with `CommandNotSupportedOnView` (166) if the name is that of a view.
    pub fn check_no_view(&self, namespace: &Namespace) -> Result<()> {
        self.view(namespace).map_or(Ok(()), |_| Err(is_a_view(namespace)))
    }

    /// Finds the collection under a view. `None` if there is no view with this name. Fails with
    /// `ViewDepthLimitExceeded` (165) if there are too many views in between.
    pub fn resolve_view(&self, namespace: &Namespace) -> Result<Option<ResolvedView>> {
        let Some(mut view) = self.view(namespace) else { return Ok(None) };
        let mut parts = vec![view.pipeline.as_slice()];
        let mut source = view.source();
        while let Some(next) = self.view(&source) {
            if parts.len() >= VIEW_DEPTH_MAX {
                return Err(too_deep(namespace));
            }
            view = next;
            parts.push(&view.pipeline);
            source = view.source();
        }
        parts.reverse();
        Ok(Some(ResolvedView { collection: source, pipeline: parts.concat() }))
    }

    fn put(&mut self, key: &[u8], value: &[u8]) -> storage::Result<()> {
        match key.split_first() {
            Some((&NODE_TAG, _)) => {
                let record: NodeRecord = decode(key, value)?;
                self.nodes.insert(record.id, Arc::new(record));
            }
            Some((&COLLECTION_TAG, _)) => self.put_stored_collection(key, value)?,
            Some((&USER_TAG, _)) => {
                let user: UserRecord = decode(key, value)?;
                Arc::make_mut(&mut self.access).users.insert(user.name.clone(), Arc::new(user));
            }
            Some((&ROLE_TAG, _)) => {
                let role: RoleRecord = decode(key, value)?;
                Arc::make_mut(&mut self.access).roles.insert(role.name.clone(), Arc::new(role));
            }
            _ if key == ACCESS_VERSION_KEY => {
                let AccessVersion { version } = decode(key, value)?;
                Arc::make_mut(&mut self.access).version = version;
            }
            Some((&VIEW_TAG, _)) => {
                let view: ViewRecord = decode(key, value)?;
                Arc::make_mut(&mut self.views).insert(view.namespace.clone(), Arc::new(view));
            }
            Some((&WATERMARK_TAG, _)) => self.watermarks.set(key, Some(value))?,
            Some((&INVITATION_TAG, secret_hash)) => {
                let invitation: InvitationRecord = decode(key, value)?;
                Arc::make_mut(&mut self.trust).invitations.insert(secret_hash.to_vec(), invitation);
            }
            Some((&SETTING_TAG, name)) => {
                let record: SettingRecord = decode(key, value)?;
                Arc::make_mut(&mut self.settings).put(name, &record)?;
            }
            _ if key == AUTHORITIES_KEY => {
                let Authorities { version, authorities } = decode(key, value)?;
                let trust = Arc::make_mut(&mut self.trust);
                (trust.version, trust.authorities) = (version, authorities);
            }
            _ if key == HEAD_KEY => self.log_head = Some(decode(key, value)?),
            _ if key == COUNTERS_KEY => self.counters = decode(key, value)?,
            _ if key == CLUSTER_KEY => self.cluster = Arc::new(decode(key, value)?),
            Some((tag, _)) if TAGS.contains(tag) => {
                return Err(Fault::corruption(format!("the catalog has no key {}", key.escape_ascii())));
            }
            _ => {}
        }
        Ok(())
    }

    fn put_stored_collection(&mut self, key: &[u8], value: &[u8]) -> storage::Result<()> {
        let former = collection_of_key(key).and_then(|collection| self.encoded.remove(&collection));
        let spliced = former.and_then(|former| former.decode_next(value));
        let record = Arc::new(spliced.map_or_else(|| decode(key, value), Ok)?);
        if let Some(encoded) = EncodedRecord::new(Arc::clone(&record), value) {
            self.encoded.insert(record.id, encoded);
        }
        self.put_collection(record);
        Ok(())
    }

    /// Like [`put_collection`], and faster if few of many shards have changed.
    pub(crate) fn put_placements(&self, batch: &mut KvBatch, mut record: CollectionRecord) {
        let spliced = self.encoded.get(&record.id).and_then(|former| former.encode_next(&mut record));
        batch.put(collection_key(record.id), spliced.unwrap_or_else(|| encode(&record)));
    }

    pub(crate) fn put_collection(&mut self, record: Arc<CollectionRecord>) {
        if let Some(former) = self.collections.get(&record.id).map(|known| &known.namespace)
            && *former != record.namespace
            && self.names.get(former) == Some(&record.id)
        {
            self.names.remove(former);
        }
        if record.is_archive() {
            self.archives.retain(|known| *known != record.id);
            self.archives.extend((record.state == CollectionState::Active).then_some(record.id));
            self.archives.sort_unstable();
        } else if record.state == CollectionState::Active {
            if self.names.get(&record.namespace) != Some(&record.id) {
                self.names.insert(record.namespace.clone(), record.id);
            }
        } else if self.names.get(&record.namespace) == Some(&record.id) {
            self.names.remove(&record.namespace);
        }
        let former = self.collections.get(&record.id).cloned();
        self.index_shards(record.id, [former.as_deref(), Some(&record)]);
        self.collections.insert(record.id, record);
    }

    /// Updates `shards` and `copysets` where a collection's former record and its new one differ.
    fn index_shards(&mut self, collection: CollectionId, records: [Option<&CollectionRecord>; 2]) {
        let [before, now] = records.map(|record| record.map_or_else(Vec::new, shards_with_copysets));
        let changed =
            Vec::from_iter((0..before.len().max(now.len())).filter(|at| before.get(*at) != now.get(*at)));
        for (shard, copyset) in changed.iter().filter_map(|at| before.get(*at)) {
            self.shards.remove(shard);
            self.count_copyset(*copyset, -1);
        }
        for (at, (shard, copyset)) in changed.iter().filter_map(|at| Some((*at, now.get(*at)?))) {
            self.shards.insert(*shard, (collection, at));
            self.count_copyset(*copyset, 1);
        }
    }

    fn count_copyset(&mut self, placement: Option<&ShardPlacement>, change: isize) {
        let Some(placement) = placement else { return };
        if placement.is_paired {
            self.paired_shards = self.paired_shards.saturating_add_signed(change);
        }
        let nodes = placement.copyset();
        let count = self.copysets.remove(&nodes).unwrap_or(0).saturating_add_signed(change);
        if count > 0 {
            self.copysets.insert(nodes, count);
        }
    }

    fn remove(&mut self, key: &[u8]) {
        if let Some((tag @ (&USER_TAG | &ROLE_TAG), name)) = key.split_first() {
            Arc::make_mut(&mut self.access).remove(*tag, name);
        }
        if let Some((&INVITATION_TAG, secret_hash)) = key.split_first() {
            Arc::make_mut(&mut self.trust).invitations.remove(secret_hash);
        }
        if let Some((&SETTING_TAG, name)) = key.split_first() {
            Arc::make_mut(&mut self.settings).remove(name);
        }
        if let Some((&VIEW_TAG, name)) = key.split_first() {
            Arc::make_mut(&mut self.views).retain(|namespace, _| namespace.full_name().as_bytes() != name);
        }
        if key == HEAD_KEY {
            self.log_head = None;
        }
        if let Some(collection) = collection_of_key(key) {
            let former = self.collections.remove(&collection);
            self.index_shards(collection, [former.as_deref(), None]);
            self.encoded.remove(&collection);
        }
    }
}

/// All shards of a collection, each with its placement if that counts as a copyset.
fn shards_with_copysets(record: &CollectionRecord) -> Vec<(ShardId, Option<&ShardPlacement>)> {
    let (lasting, all) = (record.lasting_shards(), record.all_shards().enumerate());
    all.map(|(position, placed)| (placed.shard, (position < lasting).then_some(placed))).collect()
}

pub(crate) fn put_node(batch: &mut KvBatch, record: &NodeRecord) {
    let mut key = vec![NODE_TAG];
    key.extend_from_slice(&record.id.get().to_be_bytes());
    batch.put(key, encode(record));
}

pub(crate) fn put_counters(batch: &mut KvBatch, counters: &Counters) {
    batch.put(COUNTERS_KEY, encode(counters));
}

pub(crate) fn put_collection(batch: &mut KvBatch, record: &CollectionRecord) {
    batch.put(collection_key(record.id), encode(record));
}

/// The collection whose record has this key.
pub(crate) fn collection_of_key(key: &[u8]) -> Option<CollectionId> {
    Some(CollectionId(u64::from_be_bytes(key.strip_prefix(&[COLLECTION_TAG])?.try_into().ok()?)))
}

pub(crate) fn collection_key(id: CollectionId) -> Vec<u8> {
    let mut key = vec![COLLECTION_TAG];
    key.extend_from_slice(&id.get().to_be_bytes());
    key
}
