//! Evaluates the replacement of a damaged replica by a new one on the same node.
//!
//! The damaged replica loses its placement at once, and is not listed as leaving: it holds nothing that others wait for.
//! Its group's leader adds the new replica as a learner, and swaps the two when the learner has caught up. Invariants:
//! a repeated command has no effect, and a shard's only replica is never replaced.

use base::{Code, Error, ReplicaId, Result, ShardId};
use storage::KvBatch;

use super::nodes;
use super::nodes::new_replica;
use crate::Reply;
use crate::record::encode;
use crate::state::{COUNTERS_KEY, Catalog, put_collection};

pub(super) fn replace_replica(
    catalog: &Catalog,
    batch: &mut KvBatch,
    shard: ShardId,
    damaged: ReplicaId,
) -> Result<Reply> {
    let (mut record, position) = nodes::shard_to_change(catalog, shard)?;
    let Some(placement) = record.all_shards_mut().nth(position) else { return Ok(Reply::Done) };
    let is_alone = placement.members().all(|placed| placed.replica == damaged);
    let mut placed = placement.replicas.iter_mut().chain(&mut placement.witness);
    let Some(place) = placed.find(|placed| placed.replica == damaged) else {
        return Ok(Reply::Done);
    };
    if is_alone {
        let message = format!("{damaged} is the only replica of shard {shard}");
        return Err(Error::new(Code::ILLEGAL_OPERATION, message));
    }
    let mut counters = catalog.counters;
    *place = new_replica(&mut counters, place.node);
    let successor = Some(place.replica);
    for other in placement.all_members_mut() {
        // A founder that has not started would begin with other members than the rest. It joins from a snapshot.
        other.founder = false;
        if other.successor == Some(damaged) {
            other.successor = successor;
        }
    }
    batch.put(COUNTERS_KEY, encode(&counters));
    put_collection(batch, &record);
    Ok(Reply::Done)
}

#[cfg(test)]
mod tests {
    use base::versions::{SUPPORTED, Versions};
    use base::{Namespace, NodeId};

    use super::*;
    use crate::{Command, NodeFacts, ShardPlacement};

    fn run(catalog: &mut Catalog, command: Command) -> Result<()> {
        let (batch, _) = catalog.evaluate(&command)?;
        catalog.apply(&batch).expect("an evaluated batch can be applied");
        Ok(())
    }

    /// A cluster with one shard, which is placed before the last of several nodes joins.
    fn cluster(nodes: u32, versions: Versions) -> Catalog {
        let facts = |number: u32| {
            let name = format!("n{number}");
            let (listen, peer, labels) = (name.clone(), name.clone(), Default::default());
            NodeFacts {
                name,
                listen,
                peer,
                storage: true,
                witness: false,
                labels,
                versions,
                protections: Default::default(),
            }
        };
        let join = |number: u32| Command::JoinNode { token: number.to_string(), facts: facts(number) };
        let (namespace, options) = (Namespace::new("shop", "orders").expect("valid"), Default::default());
        let create =
            Command::CreateCollection { namespace, uuid: [1; 16], options, sharding: None, drops_seen: 0 };
        let found = Command::Found { name: "shop".into(), replication_factor: 3, node: facts(1) };
        let mut catalog = Catalog::default();
        for command in [found].into_iter().chain((2..nodes).map(join)).chain([create, join(nodes)]) {
            run(&mut catalog, command).expect("accepted");
        }
        catalog
    }

    fn placement(catalog: &Catalog) -> ShardPlacement {
        catalog.active().next().expect("created").shard_map.shards[0].clone()
    }

    fn replace(catalog: &mut Catalog, replica: ReplicaId) -> Result<()> {
        run(catalog, Command::ReplaceReplica { shard: placement(catalog).shard, replica })
    }

    #[test]
    fn a_damaged_replica_gets_one_successor_on_its_node_also_during_a_move() {
        let mut catalog = cluster(4, SUPPORTED);
        let shard = placement(&catalog).shard;
        let moving = Command::MoveReplica { shard, from: NodeId(2), to: NodeId(4), cancels_seen: 0 };
        run(&mut catalog, moving).expect("begun");
        let before = placement(&catalog);
        let damaged = before.replacement_of(&before.leaving[0]).expect("it is moving");
        replace(&mut catalog, damaged).expect("replaced");
        let after = placement(&catalog);
        let new = after.replicas.iter().find(|placed| placed.node == NodeId(4)).expect("placed").replica;
        assert!(new > damaged && after.members().all(|placed| !placed.founder));
        assert_eq!((after.replicas.len(), after.replacement_of(&after.leaving[0])), (3, Some(new)));
        replace(&mut catalog, damaged).expect("a duplicate");
        assert_eq!(placement(&catalog), after);
    }

    #[test]
    fn an_only_replica_is_not_replaced() {
        let mut catalog = cluster(2, SUPPORTED);
        let first = placement(&catalog).replicas[0].replica;
        assert_eq!(replace(&mut catalog, first).map_err(|error| error.code), Err(Code::ILLEGAL_OPERATION));
    }
}
