//! One request of a route: its shards, the replicas that execute it, its message, and what follows a refusal.

use base::{Error, NodeId};
use bson::{Document, doc};
use cluster::command::{JointCommand, JointOutcome, JointWork, ReadSource};
use cluster::peer::{Operation, OperationReply};
use cluster::resolve::ShardRef;
use cluster::retry::{is_refusal, is_stale};
use shard::client::ShardCall;

use super::{Guarantee, Kind, Request, placement_key};

/// Shards that get one request, and are read as one.
#[derive(Clone)]
pub(crate) struct RouteTarget {
    pub(crate) first: ShardRef,
    /// In the order of their hashes.
    pub(crate) others: Vec<ShardRef>,
    /// Where the replicas are expected.
    pub(crate) node: Option<NodeId>,
    pub(crate) replica: Replica,
    /// The hashes of its values of a placement key, if only the shards of such values are asked.
    pub(crate) placed: Option<Vec<u64>>,
}

/// Which replica of a shard executes a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Replica {
    /// The primary, wherever it is by then, or what the read preference allows.
    Primary,
    /// That of this node, which leads or has a read lease.
    Leased,
    /// That of this node, which leads or has the snapshot of the transaction.
    Snapshot,
}

impl RouteTarget {
    /// The primary of one shard.
    pub(crate) fn of_primary(shard: ShardRef) -> RouteTarget {
        RouteTarget { first: shard, others: Vec::new(), node: None, replica: Replica::Primary, placed: None }
    }

    pub(crate) fn shards(&self) -> impl Iterator<Item = &ShardRef> {
        std::iter::once(&self.first).chain(&self.others)
    }

    /// Whether it is asked in place of all shards, which it may refuse (`placement_key`).
    pub(crate) fn is_home(&self) -> bool {
        self.placed.is_some()
    }

    /// The first shard, with the replica that may serve it.
    pub(crate) fn source(&self) -> ShardRef {
        let source = if self.replica == Replica::Leased { ReadSource::Leased } else { ReadSource::Primary };
        ShardRef { source, ..self.first.clone() }
    }

    /// The other shards, as a message names them.
    pub(crate) fn other_versions(&self) -> Vec<(base::ShardId, base::Epoch)> {
        self.others.iter().map(|shard| (shard.shard, shard.since)).collect()
    }

    /// The call that executes an operation in all of its shards.
    pub(crate) fn call(&self, mut operation: Operation) -> ShardCall {
        placement_key::mark_read(self, &mut operation);
        let joint = |work| Operation::Joint(Box::new(JointCommand { others: self.other_versions(), work }));
        let operation = match operation {
            operation if self.others.is_empty() => operation,
            Operation::Scan(mut scan) => {
                scan.others = Some(self.other_versions());
                Operation::Scan(scan)
            }
            Operation::Search(mut search) => {
                search.others = self.other_versions();
                Operation::Search(search)
            }
            Operation::Count(count) => joint(JointWork::Count(count)),
            Operation::Distinct(distinct) => joint(JointWork::Distinct(distinct)),
            Operation::Seek(seek) => joint(JointWork::SeekOne(seek)),
            Operation::Joint(command) => joint(command.work),
            other => unreachable!("shards cannot execute {other:?} as one"),
        };
        let node = self.node.filter(|_| self.replica != Replica::Primary);
        ShardCall { node, ..ShardCall::new(self.source(), operation) }
    }

    /// The reply to [`RouteTarget::call`] as that of one shard, if it has such a form.
    pub(crate) fn unwrap_reply(reply: OperationReply) -> OperationReply {
        let OperationReply::Joint(joint) = reply else { return reply };
        match joint.outcome {
            JointOutcome::Count(count) => OperationReply::Count(count),
            JointOutcome::Values(values) => OperationReply::Values(values),
            _ => OperationReply::Joint(joint),
        }
    }

    /// What to try at once after this error. Without a lease, the primaries answer. And on its own, each shard of a group finds its
    /// primary or reports its fault. If the shard of a placement key knows of strays, all shards answer.
    pub(crate) fn detour(&self, kind: Kind, error: &Error) -> Option<Request> {
        let may_group = match self.replica {
            Replica::Leased if is_stale(error) => true,
            _ if self.is_home() && placement_key::needs_all_shards(error) => {
                return Some(Request { may_look_up: false, ..Request::of_all(kind, &self.first.record) });
            }
            _ if !self.others.is_empty() && is_stale(error) && is_refusal(error) => false,
            _ => return None,
        };
        let request = Request::of_shards(kind, self.shards().cloned().collect());
        Some(Request {
            may_look_up: false,
            may_lease: false,
            may_group,
            placed: self.placed.clone(),
            ..request
        })
    }

    pub(super) fn describe(&self, guarantee: Guarantee, name_of: &dyn Fn(NodeId) -> String) -> Document {
        let replica = match self.replica {
            Replica::Primary if guarantee == Guarantee::ReadPreference => "preferred",
            Replica::Primary => "primary",
            Replica::Leased => "leased",
            Replica::Snapshot => "snapshot",
        };
        let shards = Vec::from_iter(self.shards().map(|shard| shard.shard.to_string()));
        let node = self.node.filter(|_| guarantee != Guarantee::ReadPreference).map(name_of);
        doc! { "shards": shards, "replica": replica, "node": node }
    }
}
