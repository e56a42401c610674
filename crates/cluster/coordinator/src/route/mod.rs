//! Chooses the shards and nodes of an operation (`docs/decisions/067-router-types.md`).
//!
//! [`plan`] turns a [`Request`] and what this node knows ([`Topology`]) into a [`Route`]. It sends nothing and waits for nothing, so
//! scripts can print its result (`tests/routes`). `dispatch` runs routes. A command with several statements first gets a schedule, which
//! has a request for each of them (`writes`).
//!
//! Always holds: a route affects only speed and availability. Each replica checks its role, its lease and the version of the shard map.

pub(crate) mod placement_key;
mod request;
mod target;
#[cfg(test)]
mod tests;
pub(crate) mod writes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{NodeId, ShardId};
use bson::{Document, doc};
use catalog::CollectionRecord;
use cluster::own_copies::SEARCHED_COPIES_MAX;
use cluster::resolve::{ShardRef, mapped_shards};
use query::directory::{HINTED, Keys};

pub(crate) use self::request::{Kind, Request};
pub(crate) use self::target::{Replica, RouteTarget};

/// Up to this many concurrent requests take no longer than a lookup and one request after it.
const REQUESTS_WITHOUT_LOOKUP_MAX: usize = 3;
/// Seeks in this many shards cost about as much as a request.
const SEEKS_PER_REQUEST: usize = 8;

/// What a node knows of the cluster and of an operation's transaction, without asking another node.
pub(crate) trait Topology {
    fn this_node(&self) -> NodeId;
    fn node_count(&self) -> usize;
    fn guarantee(&self) -> Guarantee;
    /// The node of a shard's primary. `None` if it is unknown.
    fn primary(&self, shard: &ShardRef) -> Option<NodeId>;
    /// Whether this node's replica has a read lease. `None` if it has no replica.
    fn has_lease(&self, shard: &ShardRef) -> Option<bool>;
    /// Whether this node's replica has the snapshot of the transaction.
    fn has_snapshot(&self, shard: &ShardRef) -> bool;
    /// Whether the transaction has written to a shard.
    fn has_written(&self, shard: ShardId) -> bool;
    /// Whether the transaction has created the collection.
    fn is_new(&self, record: &CollectionRecord) -> bool;
    /// Whether reads use the key directory even where it does not pay.
    fn prefers_directory(&self) -> bool;
}

/// Which writes an operation must see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Guarantee {
    /// All that were acknowledged before.
    Linearizable,
    /// Those, and all up to a time.
    Cutoff,
    /// Exactly those up to a time.
    Snapshot,
    /// The snapshot of a client's transaction, and its own writes.
    Transaction,
    /// Whatever a replica has that the read preference allows.
    ReadPreference,
}

/// Where an operation goes, and what its result needs before it counts.
pub(crate) struct Route {
    pub(crate) record: Arc<CollectionRecord>,
    pub(crate) kind: Kind,
    pub(crate) guarantee: Guarantee,
    pub(crate) targets: Vec<RouteTarget>,
    /// The unique keys that the operation is about. Their documents can change shards while it runs.
    pub(crate) keys: Option<Keys>,
    /// Whether the key directory should first narrow the shards.
    pub(crate) looks_up: bool,
    /// Whether a shard in which the key was found before may be asked instead.
    pub(crate) may_guess: bool,
    /// Whether read leases would have saved calls.
    pub(crate) wants_leases: bool,
}

/// What follows the replies to a read by unique keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    /// Nothing: the result counts.
    Done,
    /// The result counts if the key directory shows that no key has changed its shard.
    LookUp,
    /// The same operation in all shards.
    AllShards,
    /// The same operation in a snapshot of all shards.
    Snapshot,
}

/// What the key directory has said before an operation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Listed {
    /// The number of keys that some shard may have.
    pub(crate) keys: usize,
    /// The number of these shards, and of those in which a transaction may have written the keys.
    pub(crate) shards: usize,
}

/// The route of a request.
pub(crate) fn plan(request: Request, topology: &impl Topology) -> Route {
    let (record, guarantee) = (Arc::clone(request.record()), topology.guarantee());
    let Request { kind, mut shards, keys, mut placed, takes_any, may_look_up, may_lease, may_group, .. } =
        request;
    if placed.take_if(|_| placement_key::has_written_others(&record, &shards, topology)).is_some() {
        shards = mapped_shards(&record);
    }
    let has_union = shards.len() > 1 && has_union(&record, guarantee);
    let (here, is_transaction) = (Some(topology.this_node()), guarantee == Guarantee::Transaction);
    let is_here = |shard: &ShardRef| {
        topology.primary(shard) == here || kind.only_reads() && topology.has_snapshot(shard)
    };
    // One search of this node's copies then takes no call.
    let are_here =
        is_transaction && has_union && shards.len() <= SEARCHED_COPIES_MAX && shards.iter().all(is_here);
    let can_group =
        has_union && may_group && kind.can_group() && (are_here || !is_transaction || kind != Kind::Probe);
    let has_directory = shards.len() > 1
        && guarantee != Guarantee::ReadPreference
        && query::directory::indexes(&record).next().is_some()
        && !topology.is_new(&record);
    let keys = keys.filter(|_| has_directory);
    // A join has other keys for each row.
    let looks_up = has_directory
        && may_look_up
        && (!are_here || topology.prefers_directory())
        && (keys.is_some() || kind == Kind::Join)
        && is_lookup_cheaper(kind, &shards, keys.as_ref(), has_union, topology);
    let (mut targets, mut wants_leases) = (Vec::new(), false);
    if may_lease && kind.can_use_leases() && guarantee == Guarantee::Linearizable {
        let (leased, follows) = take_leased(&mut shards, topology);
        add_targets(&mut targets, leased, can_group, |_| (here, Replica::Leased));
        wants_leases = follows;
    }
    let choose = |shard: &ShardRef| match is_transaction {
        false => (topology.primary(shard), Replica::Primary),
        true if are_here || is_here(shard) => (here, Replica::Snapshot),
        // A request to another node has the transaction's writes of one shard.
        true => (None, Replica::Primary),
    };
    add_targets(&mut targets, shards, can_group, choose);
    if let Some(hashes) = placed {
        placement_key::divide_hashes(&hashes, &mut targets);
    }
    Route { record, kind, guarantee, targets, keys, looks_up, may_guess: looks_up && takes_any, wants_leases }
}

/// Whether the shards of one node can be read as one (`query::union`).
fn has_union(record: &CollectionRecord, guarantee: Guarantee) -> bool {
    record.shard_key == ["_id"]
        && record.options.time_series.is_none()
        && match guarantee {
            Guarantee::Linearizable | Guarantee::Cutoff | Guarantee::Transaction => true,
            Guarantee::Snapshot | Guarantee::ReadPreference => false,
        }
}

/// Whether a lookup and the requests to the listed shards cost less than the requests to all of these.
fn is_lookup_cheaper(
    kind: Kind,
    shards: &[ShardRef],
    keys: Option<&Keys>,
    has_union: bool,
    topology: &impl Topology,
) -> bool {
    let seeks = shards.len() / SEEKS_PER_REQUEST;
    let requests = match kind {
        // The directory's answer also proves that the key is still unique.
        Kind::WriteMany if keys.is_some_and(|keys| keys.keys.len() == 1) => usize::MAX,
        // A write that has the first ballot needs no probes.
        Kind::Probe => shards.len(),
        _ if topology.prefers_directory() => usize::MAX,
        _ if !has_union => shards.len(),
        _ if topology.node_count() <= REQUESTS_WITHOUT_LOOKUP_MAX => seeks,
        _ => {
            let primaries = Vec::from_iter(shards.iter().map(|shard| topology.primary(shard)));
            let unknown = primaries.iter().filter(|node| node.is_none()).count();
            (BTreeSet::from_iter(primaries.iter().flatten()).len() + unknown).max(seeks)
        }
    };
    // Many keys reach most nodes anyway.
    (kind == Kind::Probe || requests > REQUESTS_WITHOUT_LOOKUP_MAX)
        && keys.is_none_or(|keys| keys.keys.len() <= (requests / 2).max(2))
}

/// Takes out the shards that this node leads or has a lease of, unless it has no lease or lacks a replica. Also returns whether it
/// has all replicas and follows one.
fn take_leased(shards: &mut Vec<ShardRef>, topology: &impl Topology) -> (Vec<ShardRef>, bool) {
    let leads = |shard: &ShardRef| topology.primary(shard) == Some(topology.this_node());
    let (mut follows, mut has_lease) = (false, false);
    for shard in &*shards {
        let is_replicated = shard.placement().replicas.len() > 1;
        let Some(is_leased) = is_replicated.then(|| topology.has_lease(shard)).flatten() else {
            return (Vec::new(), false);
        };
        if !leads(shard) {
            (follows, has_lease) = (true, has_lease || is_leased);
        }
    }
    let is_readable =
        |shard: &mut ShardRef| has_lease && (topology.has_lease(shard) == Some(true) || leads(shard));
    (shards.extract_if(.., is_readable).collect(), follows)
}

/// Adds targets for shards in the order of their hashes. If they `can_group`, those with the same node share one.
fn add_targets(
    targets: &mut Vec<RouteTarget>,
    shards: Vec<ShardRef>,
    can_group: bool,
    choose: impl Fn(&ShardRef) -> (Option<NodeId>, Replica),
) {
    let (mut of_node, count) = (BTreeMap::new(), shards.len());
    for shard in shards {
        let (node, replica) = choose(&shard);
        let at = node.filter(|_| can_group).map(|node| *of_node.entry(node).or_insert(targets.len()));
        match at.and_then(|at| targets.get_mut(at)) {
            Some(target) => target.others.push(shard),
            None => {
                // The first group often gets all shards.
                let others = Vec::with_capacity(if at == Some(0) { count - 1 } else { 0 });
                targets.push(RouteTarget { first: shard, others, node, replica, placed: None })
            }
        }
    }
}

impl Route {
    /// Whether a document with one of the keys excludes all others. That does not hold for `_id` under another shard key.
    pub(crate) fn is_by_unique_key(&self) -> bool {
        self.keys.as_ref().is_some_and(|keys| keys.index != HINTED)
    }

    /// What follows if the targets have `found` this many documents. `None` if their replies do not tell.
    pub(crate) fn next(&self, listed: Option<Listed>, found: Option<usize>) -> Next {
        let Some(keys) = &self.keys else { return Next::Done };
        // A key without a hint can be in any shard that was not asked.
        let expected = |listed: Listed| {
            if keys.index == HINTED && listed.shards > 0 { keys.keys.len() } else { listed.keys }
        };
        let has_missed = listed.is_some_and(|listed| found.unwrap_or(0) < expected(listed));
        let is_snapshot = matches!(self.guarantee, Guarantee::Snapshot | Guarantee::Transaction);
        match (found, listed) {
            _ if keys.index == HINTED && has_missed && is_snapshot => Next::AllShards,
            _ if is_snapshot => Next::Done,
            (Some(1), _) if keys.index == HINTED => Next::Done,
            // Hints prove no absence, and the document may have moved during the read.
            _ if keys.index == HINTED => Next::Snapshot,
            _ if !self.is_for_one_document() && has_missed => Next::LookUp,
            _ if !self.is_for_one_document() => Next::Done,
            // The document was the only one with its key when it was read. An unlisted key was absent at the lookup.
            (Some(1), _) | (_, Some(Listed { shards: 0, .. })) => Next::Done,
            (Some(2..), _) | (_, Some(Listed { shards: 2.., .. })) => Next::Snapshot,
            // The directory has just had no answer.
            (_, None) if self.looks_up => Next::Snapshot,
            _ => Next::LookUp,
        }
    }

    /// Whether at most one document matches at any time, so that the result is linearizable.
    pub(crate) fn is_for_one_document(&self) -> bool {
        self.kind != Kind::WriteMany
            && self.is_by_unique_key()
            && self.keys.as_ref().is_some_and(|keys| keys.keys.len() == 1)
    }

    /// All shards of its targets.
    pub(crate) fn shards(&self) -> Vec<ShardRef> {
        let mut shards = Vec::from_iter(self.targets.iter().flat_map(RouteTarget::shards).cloned());
        shards.sort_by_key(ShardRef::position);
        shards
    }

    /// The route as `explain` shows it.
    pub(crate) fn describe(&self, listed: Option<Listed>, name_of: &dyn Fn(NodeId) -> String) -> Document {
        let guarantee = match self.guarantee {
            Guarantee::Linearizable => "linearizable",
            Guarantee::Cutoff => "cutoff",
            Guarantee::Snapshot => "snapshot",
            Guarantee::Transaction => "transaction",
            Guarantee::ReadPreference => "readPreference",
        };
        let after_miss = match self.next(listed, Some(0)) {
            Next::Done => "nothing",
            Next::LookUp => "keyDirectory",
            Next::AllShards => "allShards",
            Next::Snapshot => "snapshot",
        };
        let targets = self.targets.iter().map(|target| target.describe(self.guarantee, name_of));
        doc! { "guarantee": guarantee, "targets": Vec::from_iter(targets), "afterMiss": after_miss }
    }
}
