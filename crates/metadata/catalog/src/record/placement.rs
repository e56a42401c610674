//! Where the replicas of a shard are placed.
//!
//! A replica is a copy or a witness for life. Always holds: `replicas` and `leaving` list only copies, so that code which looks for documents
//! never finds a witness.

use base::{Epoch, NodeId, ReplicaId, ShardId};
use document::HashRange;
use serde::{Deserialize, Serialize};

use super::{first_epoch, is_false, is_zero, yes};

/// The nodes of a shard's placed copies, and the node of its placed witness.
pub(crate) type Copyset = (Vec<NodeId>, Option<NodeId>);

/// A shard with its hash range and replicas.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "StoredPlacement")]
pub struct ShardPlacement {
    /// The shard.
    pub shard: ShardId,
    /// The hashes that it owns.
    pub hashes: HashRange,
    /// The placed copies.
    pub replicas: Vec<ReplicaPlacement>,
    /// Copies that must leave the group and are still members. Each keeps its data until others have it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub leaving: Vec<ReplicaPlacement>,
    /// The placed witness: a voter that keeps only the Raft log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub witness: Option<ReplicaPlacement>,
    /// Witnesses that must leave the group and are still members.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub leaving_witnesses: Vec<ReplicaPlacement>,
    /// Number of cancelled moves of its replicas.
    #[serde(skip_serializing_if = "is_zero")]
    pub cancels: u32,
    /// The version of the shard map in which it is or will be first used.
    pub since: Epoch,
    /// Of an unborn target of a reshard: the replica that writes its tables, and begins its group alone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub builder: Option<ReplicaId>,
    /// Whether it is marked as paired ([`crate::Pairs`]). Since cluster version 27.
    #[serde(skip_serializing_if = "is_false")]
    pub is_paired: bool,
}

/// A [`ShardPlacement`] as any program has stored it. Before clusters had versions, `first` and `last` stood for `hashes`.
#[derive(Deserialize)]
struct StoredPlacement {
    shard: ShardId,
    hashes: Option<HashRange>,
    first: Option<(u32, u32)>,
    last: Option<(u32, u32)>,
    replicas: Vec<ReplicaPlacement>,
    #[serde(default)]
    leaving: Vec<ReplicaPlacement>,
    witness: Option<ReplicaPlacement>,
    #[serde(default)]
    leaving_witnesses: Vec<ReplicaPlacement>,
    #[serde(default)]
    cancels: u32,
    #[serde(default = "first_epoch")]
    since: Epoch,
    builder: Option<ReplicaId>,
    #[serde(default)]
    is_paired: bool,
}

impl TryFrom<StoredPlacement> for ShardPlacement {
    type Error = &'static str;

    fn try_from(stored: StoredPlacement) -> Result<ShardPlacement, &'static str> {
        let StoredPlacement {
            shard,
            hashes,
            first,
            last,
            replicas,
            leaving,
            witness,
            leaving_witnesses,
            cancels,
            since,
            builder,
            is_paired,
        } = stored;
        let hashes = hashes.or_else(|| Some([first?, last?].into())).ok_or("a shard has no hash range")?;
        Ok(ShardPlacement {
            shard,
            hashes,
            replicas,
            leaving,
            witness,
            leaving_witnesses,
            cancels,
            since,
            builder,
            is_paired,
        })
    }
}

impl ShardPlacement {
    /// A shard with only these copies.
    pub fn new(
        shard: ShardId,
        hashes: HashRange,
        replicas: Vec<ReplicaPlacement>,
        since: Epoch,
    ) -> ShardPlacement {
        let (leaving, witness, leaving_witnesses, cancels, builder, is_paired) = Default::default();
        ShardPlacement {
            shard,
            hashes,
            replicas,
            leaving,
            witness,
            leaving_witnesses,
            cancels,
            builder,
            is_paired,
            since,
        }
    }

    /// Whether it is a target of a reshard whose group does not exist yet, or lacks voters. Nothing may be written to it.
    pub fn is_unborn(&self) -> bool {
        self.builder.is_some()
    }

    /// The node of its builder, unless that replica was lost or has left.
    pub fn builder_node(&self) -> Option<NodeId> {
        self.members().find(|placed| Some(placed.replica) == self.builder).map(|placed| placed.node)
    }

    /// The copies that are members of its group or will be: those that are placed, and those that have not left yet.
    pub fn members(&self) -> impl Iterator<Item = &ReplicaPlacement> + Clone {
        self.replicas.iter().chain(&self.leaving)
    }

    /// The witness that is placed, and those that have not left yet.
    pub fn witnesses(&self) -> impl Iterator<Item = &ReplicaPlacement> + Clone {
        self.witness.iter().chain(&self.leaving_witnesses)
    }

    /// Its copies, and then its witnesses. During a change, a node may have one of each.
    pub fn all_members(&self) -> impl Iterator<Item = &ReplicaPlacement> + Clone {
        self.members().chain(self.witnesses())
    }

    pub(crate) fn all_members_mut(&mut self) -> impl Iterator<Item = &mut ReplicaPlacement> {
        let witnesses = self.witness.iter_mut().chain(&mut self.leaving_witnesses);
        self.replicas.iter_mut().chain(&mut self.leaving).chain(witnesses)
    }

    pub(crate) fn copyset(&self) -> Copyset {
        (self.replicas.iter().map(|placed| placed.node).collect(), self.witness.map(|placed| placed.node))
    }

    /// Removes replicas of an ended shard. Its witnesses go with its last copy.
    pub(crate) fn forget(&mut self, is_gone: impl Fn(&ReplicaPlacement) -> bool) {
        self.replicas.retain(|placed| !is_gone(placed));
        self.leaving.retain(|placed| !is_gone(placed));
        let has_copies = self.members().next().is_some();
        self.witness = self.witness.filter(|placed| has_copies && !is_gone(placed));
        self.leaving_witnesses.retain(|placed| has_copies && !is_gone(placed));
    }

    /// The replica that replaces a leaving one, if there is one: the original successor, or the replica that was placed
    /// for the successor since.
    pub fn replacement_of(&self, leaving: &ReplicaPlacement) -> Option<ReplicaId> {
        let next = |replica: &ReplicaId| {
            self.leaving.iter().find(|leaving| leaving.replica == *replica).and_then(|gone| gone.successor)
        };
        let is_placed = |replica: &ReplicaId| self.replicas.iter().any(|placed| placed.replica == *replica);
        std::iter::successors(leaving.successor, next).find(is_placed)
    }
}

/// A replica with its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaPlacement {
    /// The replica.
    pub replica: ReplicaId,
    /// Its node.
    pub node: NodeId,
    /// Whether it votes from the creation of the shard. Other replicas start as learners, from a snapshot.
    #[serde(default = "yes")]
    pub founder: bool,
    /// Of a leaving replica: the one that was placed to replace it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub successor: Option<ReplicaId>,
}
