//! The cluster as a replica set, for drivers that are configured for one (`docs/decisions/050-replica-set.md`).
//!
//! A node that was started with a name for the set has it as a label in the catalog, so all nodes know it. The primary is the node of
//! the catalog's leader, and `electionId` is the time of its election. Every node still executes every command.
//! A node that is only a witness looks like an arbiter, of which drivers are not told.
//!
//! Always holds: the counter of the topology rises whenever the members or their roles change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{NodeId, Result, Term, Timestamp};
use bson::oid::ObjectId;
use bson::{Bson, DateTime, Document, doc};
use catalog::{NodeFacts, SettingChange};
use parking_lot::Mutex;
use router::Members;

/// The label of a node with the name of the set.
pub const REPLICA_SET_LABEL: &str = "psdbReplicaSet";

/// The setting with the address that `replSetInitiate` has given a node while it was the only one. It is `true` if a node that
/// was started as `mongod` was initiated with its own address.
fn initiated_setting(node: NodeId) -> String {
    format!("replicaSet:{node}")
}

/// What this node says of itself. The catalog has it only some time after the start.
#[derive(Clone, Debug)]
pub struct OwnNode {
    /// Its addresses and labels.
    pub facts: NodeFacts,
    /// Whether the operator has chosen the address for clients, so that `replSetInitiate` cannot.
    pub has_chosen_address: bool,
    /// Whether it was started as `mongod`.
    pub is_mongod: bool,
    /// The number of nodes in its configuration file, or 1 without one.
    pub nodes_listed: usize,
}

/// The cluster as a replica set.
#[derive(Debug, PartialEq)]
pub(crate) struct ReplicaSet {
    pub(crate) name: String,
    /// The address for clients of each node. This node is among them.
    pub(crate) hosts: BTreeMap<NodeId, String>,
    /// Those of them that are only witnesses.
    pub(crate) witnesses: BTreeSet<NodeId>,
    pub(crate) own: NodeId,
    primary: Option<NodeId>,
    term: Term,
    /// See [`Members::election`].
    election: Option<u64>,
    /// The labels of this node, by which read preferences select it.
    tags: Document,
}

impl ReplicaSet {
    /// `None` if no node was started with a name for the set.
    pub(crate) fn of(own: &OwnNode, members: &Members, settings: &catalog::Settings) -> Option<ReplicaSet> {
        let mut nodes: BTreeMap<NodeId, &NodeFacts> =
            members.nodes.iter().map(|node| (node.id, &node.facts)).collect();
        nodes.insert(members.own, &own.facts);
        // If they disagree, all nodes must still say the same.
        let name = nodes.values().find_map(|facts| facts.labels.get(REPLICA_SET_LABEL))?.clone();
        let mut hosts: BTreeMap<NodeId, String> =
            nodes.iter().map(|(id, facts)| (*id, facts.listen.clone())).collect();
        if let Some(Bson::String(initiated)) = settings.get(&initiated_setting(members.own))
            && hosts.len() == 1
            && !own.has_chosen_address
        {
            hosts.insert(members.own, initiated.clone());
        }
        let labels = own.facts.labels.iter().filter(|(label, _)| *label != REPLICA_SET_LABEL);
        let tags = labels.map(|(label, value)| (label.clone(), Bson::from(value.as_str()))).collect();
        let witnesses = witnesses_among(nodes);
        // A witness hands the catalog over in a moment.
        let primary = members.leader.filter(|leader| !witnesses.contains(leader));
        let (own, term, election) = (members.own, members.term, members.election);
        let primary = primary.filter(|primary| *primary != own || election.is_some());
        Some(ReplicaSet { name, hosts, witnesses, own, primary, term, election, tags })
    }

    /// The set that the status commands show while `hello` shows routers. It has the name of the cluster.
    pub(crate) fn of_routers(own: Option<&OwnNode>, members: Members) -> ReplicaSet {
        let nodes = members.nodes.iter().map(|node| (node.id, &node.facts));
        let nodes = nodes.chain(own.map(|own| (members.own, &own.facts)));
        let witnesses = witnesses_among(nodes.clone());
        let hosts = nodes.map(|(id, facts)| (id, facts.listen.clone())).collect();
        let Members { cluster: name, own, leader: primary, term, election, .. } = members;
        ReplicaSet { name, hosts, witnesses, own, primary, term, election, tags: Document::new() }
    }

    /// The change by which the only node gets this address.
    pub(crate) fn initiate(&self, host: &str) -> Result<SettingChange> {
        SettingChange::set(initiated_setting(self.own), host)
    }

    /// Whether this is a single node that has no record of a `replSetInitiate`.
    pub(crate) fn lacks_initiation(&self, settings: &catalog::Settings) -> bool {
        self.hosts.len() == 1 && settings.get(&initiated_setting(self.own)).is_none()
    }

    /// The change that records a `replSetInitiate` which leaves the address as it is.
    pub(crate) fn record_initiation(&self) -> Result<SettingChange> {
        SettingChange::set(initiated_setting(self.own), true)
    }

    /// Whether this node is the primary.
    pub(crate) fn is_primary(&self) -> bool {
        self.primary == Some(self.own)
    }

    /// The addresses of the nodes that are for clients.
    pub(crate) fn serving_hosts(&self) -> impl Iterator<Item = &String> {
        self.hosts.iter().filter(|(node, _)| !self.witnesses.contains(node)).map(|(_, host)| host)
    }

    /// The address of the node with this number in `psdbStatus`.
    pub(crate) fn host(&self, node: i64) -> Option<&str> {
        self.hosts.get(&NodeId(node.try_into().ok()?)).map(String::as_str)
    }

    /// The term as BSON has it.
    pub(crate) fn term(&self) -> i64 {
        self.term.0.cast_signed()
    }

    /// The fields of `hello` that describe the set, except for whether this node is the primary. Every node reads current data,
    /// so its last write is `now`. `confirmed` is a time at which it was known to lead.
    pub(crate) fn describe(&self, now: Timestamp, confirmed: Timestamp) -> Document {
        let is_witness = self.witnesses.contains(&self.own);
        let mut set = doc! {
            "hosts": Vec::from_iter(self.serving_hosts().cloned()),
            "setName": &self.name,
            // Drivers take the hosts from the primary whether or not it rises.
            "setVersion": 1,
            "secondary": !self.is_primary() && !is_witness,
        };
        if is_witness {
            set.insert("arbiterOnly", true);
        }
        for (field, node) in [("primary", self.primary), ("me", Some(self.own))] {
            if let Some(host) = node.and_then(|node| self.hosts.get(&node)) {
                set.insert(field, host);
            }
        }
        if !self.tags.is_empty() {
            set.insert("tags", self.tags.clone());
        }
        if let Some(election) = self.election.filter(|_| self.is_primary()) {
            let [a, b, c, d, e, f, g, h] = election.max(confirmed.to_u64()).to_be_bytes();
            set.insert("electionId", ObjectId::from_bytes([0x7f, 0xff, 0xff, 0xff, a, b, c, d, e, f, g, h]));
        }
        let (time, date) = (self.operation_time(now), DateTime::from_millis(now.millis()));
        let last = doc! { "opTime": &time, "lastWriteDate": date, "majorityOpTime": &time, "majorityWriteDate": date };
        set.insert("lastWrite", last);
        set
    }

    /// A time as MongoDB shows a place in its oplog.
    pub(crate) fn operation_time(&self, time: Timestamp) -> Document {
        doc! { "ts": bson::Timestamp { time: time.seconds, increment: time.counter }, "t": self.term() }
    }
}

fn witnesses_among<'f>(nodes: impl IntoIterator<Item = (NodeId, &'f NodeFacts)>) -> BTreeSet<NodeId> {
    nodes.into_iter().filter(|(_, facts)| facts.witness).map(|(id, _)| id).collect()
}

/// What `hello` says of the cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct Topology {
    /// The counter in `topologyVersion`.
    pub(crate) counter: i64,
    /// `None` if every node is shown as a router.
    pub(crate) set: Option<Arc<ReplicaSet>>,
}

/// The latest [`Topology`].
#[derive(Debug, Default)]
pub(crate) struct Topologies(Mutex<Topology>);

impl Topologies {
    /// Whether the latest one is a replica set.
    pub(crate) fn has_set(&self) -> bool {
        self.0.lock().set.is_some()
    }

    /// The topology with the set that `current` returns. It is called under a lock, so a later counter never has an older set.
    pub(crate) fn update(&self, current: impl FnOnce() -> Option<ReplicaSet>) -> Topology {
        let mut latest = self.0.lock();
        let set = current();
        if latest.set.as_deref() != set.as_ref() {
            *latest = Topology { counter: latest.counter + 1, set: set.map(Arc::new) };
        }
        latest.clone()
    }
}
