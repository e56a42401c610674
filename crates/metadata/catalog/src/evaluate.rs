//! Evaluates commands: [`Catalog::evaluate`] returns the keys and values that a command writes, and its reply.
//!
//! This file has the commands that found and join a cluster, create collections, and change users and roles. Each
//! other family of commands has its own file. Invariant: an evaluation only reads the catalog.

mod confinement;
mod drops;
mod implicit;
mod index_rules;
mod indexes;
mod placement_key;
mod legacy;
mod load_split;
mod log;
mod nodes;
mod rearrange;
mod recover;
mod replace;
mod reshard;
mod revise;
mod search_indexes;
mod settings;
mod trust;
mod unborn;
mod version;
mod views;
mod witnesses;

use base::namespace::RESTORE_PREFIX;
use base::versions::Feature;
use base::{Code, CollectionId, Error, IndexId, Namespace, NodeId, ReplicaId, Result, ShardId, Timestamp};
use document::HashRange;
use storage::KvBatch;

use self::drops::Occasion;
pub use self::recover::NewIds;
use crate::policy::Policy;
use crate::record::{encode, first_epoch};
use crate::settings::HISTORY_ENABLED;
use crate::state::{CLUSTER_KEY, COUNTERS_KEY, Counters, put_collection, put_node};
use crate::{
    AccessChange, Birth, Catalog, ClusterRecord, CollectionOptions, CollectionRecord, CollectionState,
    Command, IndexState, NodeFacts, NodeRecord, Reply, Revision, SettingChange, ShardMap, Sharding,
};

impl Catalog {
    /// Like [`Catalog::evaluate_at`], for a command whose time does not matter.
    pub fn evaluate(&self, command: &Command) -> Result<(KvBatch, Reply)> {
        self.evaluate_at(command, Timestamp::default())
    }

    /// Returns the batch and the result of a command in an entry of this time. [`Catalog::apply`] applies the batch to the catalog.
    pub fn evaluate_at(&self, command: &Command, time: Timestamp) -> Result<(KvBatch, Reply)> {
        let (mut batch, (command, stamp)) = (KvBatch::default(), command.unstamped());
        let occasion = Occasion { time, stamp };
        let reply = match command {
            Command::Found { name, replication_factor, node } => {
                self.found(&mut batch, name, *replication_factor, node)?
            }
            Command::JoinNode { token, facts } => self.join_node(&mut batch, token, facts)?,
            Command::RenewNode { node, facts } => self.renew_node(&mut batch, *node, facts)?,
            Command::CreateCollection { namespace, uuid, options, sharding, drops_seen } => self
                .create_collection(
                    &mut batch,
                    namespace,
                    (*uuid, time),
                    options,
                    sharding.as_deref(),
                    *drops_seen,
                )?,
            Command::DropCollection { collection } => self.drop_collection(&mut batch, *collection, occasion),
            Command::RestoreCollections { restores, drops_seen, token } => {
                self.restore_collections(&mut batch, restores, (*drops_seen, *token), occasion)?
            }
            Command::FenceCollections { collections, token } => {
                self.fence_collections(&mut batch, collections, *token)?
            }
            Command::LiftFence { token } => self.lift_fence(&mut batch, *token),
            Command::Rearrange { wanted, drops_seen, token } => {
                self.rearrange(&mut batch, wanted, (*drops_seen, *token), occasion)?
            }
            Command::ReleaseCollection { collection, dropped } => {
                self.release_collection(&mut batch, *collection, *dropped)
            }
            Command::Stamped { .. } => return Err(Error::bad_value("a command has only one stamp")),
            Command::RenameCollection { collection, revision_seen, token, to, drop_target } => {
                let change = revise::Change { collection: *collection, seen: *revision_seen, token: *token };
                self.rename_collection(&mut batch, &change, to, *drop_target, occasion)?
            }
            Command::ChangeOptions { collection, revision_seen, token, options } => {
                let change = revise::Change { collection: *collection, seen: *revision_seen, token: *token };
                self.change_options(&mut batch, &change, options)?
            }
            Command::ReplicaGone { collection, replica } => {
                self.replica_gone(&mut batch, *collection, *replica)
            }
            Command::ClosedReplicaGone { shard, replica } => {
                self.closed_replica_gone(&mut batch, *shard, *replica)
            }
            Command::ReplaceReplica { shard, replica } => {
                self.replace_replica(&mut batch, *shard, *replica)?
            }
            Command::PlaceReplica { .. }
            | Command::DrainNode { .. }
            | Command::DrainNodes { .. }
            | Command::CancelDrain { .. }
            | Command::RemoveNode { .. }
            | Command::MarkDead { .. }
            | Command::MarkAlive { .. }
            | Command::MarkSpace { .. }
            | Command::MarkSlow { .. }
            | Command::WeighNodes { .. }
            | Command::SetReplicationFactor { .. }
            | Command::MoveReplica { .. }
            | Command::MoveWitness { .. }
            | Command::CancelMove { .. }
            | Command::RetireReplica { .. }
            | Command::ReplicaLeft { .. }
            | Command::SetBalancer { .. }
            | Command::ChangeBalancerSettings { .. }
            | Command::RaiseVersion { .. } => self.evaluate_nodes(&mut batch, command)?,
            Command::AddIndexes { collection, indexes, drops_seen } => {
                self.add_indexes(&mut batch, *collection, indexes, *drops_seen)?
            }
            Command::ChangeIndex { collection, index, options } => {
                self.change_index(&mut batch, *collection, *index, options)?
            }
            Command::IndexReady { collection, index, shard } => {
                self.index_ready(&mut batch, *collection, *index, *shard)?
            }
            Command::IndexFailed { collection, failure } => {
                self.index_failed(&mut batch, *collection, failure)
            }
            Command::DropIndexes { collection, indexes } => {
                self.drop_indexes(&mut batch, *collection, indexes)?
            }
            Command::ForgetIndexes { collection, indexes } => {
                self.forget_indexes(&mut batch, *collection, indexes)
            }
            Command::BeginReshard { collection, reshards_seen, plan } => {
                self.begin_reshard(&mut batch, *collection, *reshards_seen, plan, occasion)?
            }
            Command::SplitForLoad { collection, split, key } => {
                self.split_for_load(&mut batch, *collection, split, key.as_ref(), occasion)?
            }
            Command::ChooseKey { collection, choice, key_seen } => {
                self.choose_key(&mut batch, *collection, choice, key_seen.as_deref())?
            }
            Command::StepReshard { collection, reshard, step } => {
                self.step_reshard(&mut batch, *collection, *reshard, step, time)
            }
            Command::ChangeAccess { seen, change } => self.change_access(&mut batch, *seen, change)?,
            Command::ChangeTrust(change) => self.change_trust(&mut batch, change)?,
            Command::ChangeSettings { changes } => self.change_settings(&mut batch, changes)?,
            Command::JoinInvited { token, facts, secret_hash, now_ms } => {
                self.join_invited(&mut batch, token, facts, &secret_hash.bytes, *now_ms)?
            }
            Command::PutView { view, drops_seen } => self.put_view(&mut batch, view, *drops_seen)?,
            Command::DropView { view } => self.drop_view(&mut batch, view),
            Command::ChangeSearchIndexes { collection, changes_seen, indexes } => {
                self.change_search_indexes(&mut batch, *collection, *changes_seen, indexes)?
            }
            Command::DropDatabase { database, drops_seen } => {
                self.drop_database(&mut batch, database, *drops_seen, occasion)?
            }
            Command::SwitchLog { collection } => self.switch_log(&mut batch, *collection)?,
            Command::LogStarted { collection, switch } => {
                self.log_started(&mut batch, *collection, *switch)?
            }
            Command::ShardClosed { shard } => self.shard_closed(&mut batch, *shard),
            Command::CreateArchive => self.create_archive(&mut batch, None)?,
            Command::CreateArchiveIn { area } => self.create_archive(&mut batch, Some(area))?,
            Command::OpenArchive { database } => self.open_archive(&mut batch, database)?,
            Command::LogArchived { shard, area, .. } => {
                self.log_archived(&mut batch, *shard, area.as_deref())?
            }
            Command::LogMoved { collection, archive, .. } => {
                self.check_archive(*collection, Some(archive)).map(|()| Reply::Done)?
            }
            // Its records are not in memory.
            Command::TrimLog { .. } => Reply::Done,
        };
        Ok((batch, reply))
    }

    /// This catalog as it would be after a batch that it has evaluated.
    pub fn after(&self, batch: &KvBatch) -> Result<Catalog> {
        let mut changed = self.clone();
        changed.apply(batch).map_err(|fault| Error::bad_value(fault.message))?;
        Ok(changed)
    }

    fn found(
        &self,
        batch: &mut KvBatch,
        name: &str,
        replication_factor: u32,
        facts: &NodeFacts,
    ) -> Result<Reply> {
        if let Some(first) = self.nodes.values().next() {
            // A founding node that restarts may repeat its request before it has applied the first one.
            return Ok(Reply::Node(Box::new(first.as_ref().clone())));
        }
        if facts.witness {
            let message =
                "a witness cannot found a cluster: start a node with data first, and let the witness join it";
            return Err(Error::new(Code::INVALID_OPTIONS, message));
        }
        let (name, version) = (name.to_owned(), facts.versions.max);
        let balancer = crate::BalancerSettings::first(version);
        let cluster = ClusterRecord {
            name,
            replication_factor,
            version,
            balancer,
            has_witnesses: version.has(Feature::Witnesses),
            ..ClusterRecord::default()
        };
        batch.put(CLUSTER_KEY, encode(&cluster));
        let node = NodeRecord::new(NodeId(1), self.with_name(NodeId(1), facts), String::new());
        put_node(batch, &node);
        if version.has(Feature::History) {
            settings::put_setting(batch, &SettingChange::set(HISTORY_ENABLED.name, true)?)?;
        }
        Ok(Reply::Node(Box::new(node)))
    }

    fn join_node(&self, batch: &mut KvBatch, token: &str, facts: &NodeFacts) -> Result<Reply> {
        if let Some(joined) = self.nodes.values().find(|node| node.token == token) {
            return Ok(Reply::Node(Box::new(joined.as_ref().clone())));
        }
        self.check_supports(facts.versions)?;
        let facts = &self.with_name(self.counters.node, facts);
        let named = self.nodes.values().find(|node| node.is_member() && node.facts.name == facts.name);
        if let Some(other) = named.filter(|other| other.facts.peer != facts.peer) {
            let message = format!(
                "the cluster already has a node named '{}' at {}; choose another name for this one",
                facts.name, other.facts.peer
            );
            return Err(Error::new(Code::CONFLICTING_OPERATION_IN_PROGRESS, message));
        }
        self.check_role(facts, named.map(AsRef::as_ref))?;
        let mut counters = self.counters;
        // From the first authority on, every node gets a certificate when it joins.
        let certified = self.trust.authority().is_some();
        let node = NodeRecord::new(counters.node, facts.clone(), token.to_owned());
        let node = NodeRecord { certified, ..node };
        counters.node = counters.node.next();
        let mut cluster = self.cluster.as_ref().clone();
        cluster.has_witnesses |= facts.witness;
        if let Some(gone) = named {
            self.check_stays_in_areas(gone, facts)?;
            cluster.catalog.retain(|placed| placed.node != gone.id);
            self.replace_node(batch, &mut counters, gone, node.id);
        }
        // Both steps may change the record of an archive.
        self.after(batch)?.pin_policies(batch, named.map(|gone| &gone.facts), facts)?;
        cluster.catalog.push(nodes::new_replica(&mut counters, node.id));
        batch.put(COUNTERS_KEY, encode(&counters));
        batch.put(CLUSTER_KEY, encode(&cluster));
        put_node(batch, &node);
        Ok(Reply::Node(Box::new(node)))
    }

    /// The facts of a new node, with a short name if the operator has chosen none: that of the member which had its address, and
    /// has lost its data, or else its id.
    fn with_name(&self, id: NodeId, facts: &NodeFacts) -> NodeFacts {
        let members = || self.nodes.values().filter(|node| node.is_member()).map(|node| &node.facts);
        let former = members().find(|other| other.peer == facts.peer && other.listen == facts.listen);
        let free = Some(id.to_string()).filter(|name| members().all(|other| other.name != *name));
        match former.map(|former| former.name.clone()).or(free) {
            Some(name) if !facts.is_named() => NodeFacts { name, ..facts.clone() },
            _ => facts.clone(),
        }
    }

    /// Replaces all replicas of a node that returned without its data by new ones on the same node. Its witnesses leave, and the
    /// next repairs place others.
    fn replace_node(&self, batch: &mut KvBatch, counters: &mut Counters, gone: &NodeRecord, node: NodeId) {
        put_node(batch, &NodeRecord { replaced_by: Some(node), ..gone.clone() });
        for record in self.collections.values() {
            let mut record = record.as_ref().clone();
            if record.state == CollectionState::Dropping {
                nodes::forget_replicas(batch, &mut record, |placed| placed.node == gone.id);
                continue;
            }
            // Its replicas of retired shards were lost with its data.
            let mut changed = nodes::forget_retired(&mut record, |placed| placed.node == gone.id);
            for shard in record.all_shards_mut() {
                if let Some(lost) = shard.witness.take_if(|placed| placed.node == gone.id) {
                    shard.leaving_witnesses.push(lost);
                    changed = true;
                }
                for placed in shard.replicas.iter_mut().filter(|placed| placed.node == gone.id) {
                    let replica = counters.replica;
                    let lost = std::mem::replace(placed, nodes::new_replica(counters, node)).replica;
                    let taken = shard.leaving.iter_mut().filter(|leaving| leaving.successor == Some(lost));
                    taken.for_each(|leaving| leaving.successor = Some(replica));
                    changed = true;
                }
            }
            if changed {
                put_collection(batch, &record);
            }
        }
    }

    fn renew_node(&self, batch: &mut KvBatch, node: NodeId, facts: &NodeFacts) -> Result<Reply> {
        let Some(known) = self.nodes.get(&node).filter(|known| known.is_member()) else {
            return Ok(Reply::Done);
        };
        let (witness, mut facts) = (known.facts.witness, facts.clone());
        if witness || facts.witness {
            (facts.witness, facts.storage) = (witness, known.facts.storage);
        }
        if known.facts != facts {
            put_node(batch, &NodeRecord { facts: facts.clone(), ..known.as_ref().clone() });
            self.pin_policies(batch, Some(&known.facts), &facts)?;
        }
        Ok(Reply::Done)
    }

    fn create_collection(
        &self,
        batch: &mut KvBatch,
        namespace: &Namespace,
        (uuid, time): ([u8; 16], Timestamp),
        options: &CollectionOptions,
        sharding: Option<&Sharding>,
        drops_seen: u64,
    ) -> Result<Reply> {
        if let Some(existing) = self.find(namespace) {
            if existing.uuid == uuid {
                return Ok(Reply::Collection(Box::new(existing.as_ref().clone())));
            }
            let message = format!("Collection {namespace} already exists.");
            return Err(Error::new(Code::NAMESPACE_EXISTS, message));
        }
        self.check_no_view(namespace)?;
        if drops_seen != self.counters.drops {
            return Err(moved_on("collections were dropped"));
        }
        if !options.is_empty() || sharding.is_some() {
            self.check_collection_options()?;
        }
        let record = self.new_collection(
            batch,
            namespace,
            &self.policy_of(namespace),
            (uuid, time),
            options,
            sharding,
        )?;
        put_collection(batch, &record);
        Ok(Reply::Collection(Box::new(record)))
    }

    /// Takes the ids for a collection, and returns its record for the caller to write.
    fn new_collection(
        &self,
        batch: &mut KvBatch,
        namespace: &Namespace,
        policy: &Policy,
        (uuid, time): ([u8; 16], Timestamp),
        options: &CollectionOptions,
        sharding: Option<&Sharding>,
    ) -> Result<CollectionRecord> {
        let indexes = self.first_indexes(&options.collation)?;
        let count = sharding.map_or(1, |sharding| sharding.shards.max(1));
        let ranges = HashRange::WHOLE.split(count as usize);
        let mut counters = self.counters;
        let shards = self.new_shards(&mut counters, policy, first_epoch(), &ranges)?;
        let shard_key =
            sharding.map_or_else(|| vec!["_id".to_owned()], |sharding| sharding.shard_key.clone());
        let mut record = CollectionRecord {
            id: self.counters.collection,
            uuid,
            namespace: namespace.clone(),
            revision: Revision::default(),
            options: options.clone(),
            state: CollectionState::Active,
            index_drops: 0,
            failures: Vec::new(),
            next_index: IndexId(u32::try_from(indexes.len()).unwrap_or(u32::MAX)),
            births: Vec::new(),
            indexes,
            shard_key,
            shards_min: count,
            key_pattern: sharding.map(|sharding| sharding.key_pattern.clone()).unwrap_or_default(),
            shard_map: ShardMap { epoch: first_epoch(), shards },
            built: Vec::new(),
            reshard: None,
            reshards: 0,
            last_reshard: None,
            load_split: None,
            retired: Vec::new(),
            closed: Vec::new(),
            search_indexes: Vec::new(),
            search_index_changes: 0,
            key_choice: None,
            log: crate::CollectionLog::default(),
            created: self.has(Feature::History).then_some(time),
            kept_drop: None,
            is_restored: false,
            is_fenced: false,
        };
        record.log = self.first_log(&record);
        self.add_implicit_indexes(&mut record, IndexState::Ready);
        // A restore states the option, unless its series never had it.
        if self.uses_buckets(options) && !namespace.collection.starts_with(RESTORE_PREFIX) {
            record.options.sorts_sources.get_or_insert(true);
        }
        record.births.extend(first_birth(&record, self.uses_buckets(options)));
        counters.collection = record.id.next();
        batch.put(COUNTERS_KEY, encode(&counters));
        Ok(record)
    }

    fn replica_gone(&self, batch: &mut KvBatch, collection: CollectionId, replica: ReplicaId) -> Reply {
        let Some(record) = self.collections.get(&collection) else { return Reply::Done };
        if record.state != CollectionState::Dropping {
            self.retired_replica_gone(batch, record, replica);
            return Reply::Done;
        }
        let mut record = record.as_ref().clone();
        nodes::forget_replicas(batch, &mut record, |placed| placed.replica == replica);
        Reply::Done
    }

    fn closed_replica_gone(&self, batch: &mut KvBatch, shard: ShardId, replica: ReplicaId) -> Reply {
        if let Some((record, _)) =
            self.placement(shard).filter(|(record, _)| record.state == CollectionState::Dropping)
        {
            let mut record = record.as_ref().clone();
            record.closed.extend(record.must_close(shard).then_some(shard));
            nodes::forget_replicas(batch, &mut record, |placed| placed.replica == replica);
        }
        Reply::Done
    }

    fn change_access(&self, batch: &mut KvBatch, seen: u64, change: &AccessChange) -> Result<Reply> {
        if !self.has(Feature::AccessControl) {
            let message = "users and roles need all nodes to run this release: upgrade the others first";
            return Err(Error::new(Code::ILLEGAL_OPERATION, message));
        }
        if self.access.includes(change) {
            return Ok(Reply::Done);
        }
        if seen != self.access.version {
            return Err(moved_on("users or roles were changed"));
        }
        change.write(batch, seen + 1);
        Ok(Reply::Done)
    }

    fn active_collection(&self, id: CollectionId) -> Result<CollectionRecord> {
        let record = self.collections.get(&id).filter(|record| record.state == CollectionState::Active);
        let record = record.ok_or_else(|| Error::new(Code::NAMESPACE_NOT_FOUND, "ns not found"))?;
        Ok(record.as_ref().clone())
    }

    /// Whether new shards of a collection with these options have buckets.
    pub fn uses_buckets(&self, options: &CollectionOptions) -> bool {
        options.time_series.is_some() && self.has(Feature::SeriesBuckets)
    }
}

/// The initial state of the first shard of a collection. `None` if it needs no options.
fn first_birth(record: &CollectionRecord, has_buckets: bool) -> Option<Birth> {
    let CollectionRecord { options, shard_key, indexes, log, .. } = record;
    (!options.is_empty() || *shard_key != ["_id"] || log.switch.is_on()).then(|| Birth {
        since: first_epoch(),
        sources: Vec::new(),
        groups: Vec::new(),
        collection: None,
        shard_key: shard_key.clone(),
        log_switch: log.switch,
        has_buckets,
        indexes: indexes.iter().map(|(spec, _)| spec).filter(|spec| spec.id != IndexId(0)).cloned().collect(),
        options: options.clone(),
    })
}

/// The error for a command whose proposer read an old catalog.
fn moved_on(what: &str) -> Error {
    Error::new(Code::WRITE_CONFLICT, format!("{what} since the proposer read the catalog"))
}

#[cfg(test)]
mod tests;
