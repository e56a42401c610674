//! Evaluates the replacement of a damaged replica by a new one on the same node.
//!
//! The damaged replica loses its placement at once, and is not listed as leaving: it holds nothing that others wait for.
//! Its group's leader adds the new replica as a learner, and swaps the two when the learner has caught up. Invariants:
//! a repeated command has no effect, and a shard's only replica is never replaced.

use base::versions::SELF_REPAIR;
use base::{Code, Error, ReplicaId, Result, ShardId};
use storage::KvBatch;

use super::nodes::new_replica;
use super::{COUNTERS_KEY, Catalog, put_collection};
use crate::Reply;
use crate::record::encode;

impl Catalog {
    pub(super) fn replace_replica(
        &self,
        batch: &mut KvBatch,
        shard: ShardId,
        damaged: ReplicaId,
    ) -> Result<Reply> {
        if self.cluster.version < SELF_REPAIR {
            let message = "replicas cannot be replaced until all nodes of the cluster are upgraded";
            return Err(Error::new(Code::ILLEGAL_OPERATION, message));
        }
        let (mut record, position) = self.shard_to_change(shard)?;
        let Some(placement) = record.all_shards_mut().nth(position) else { return Ok(Reply::Done) };
        let is_alone = placement.members().count() == 1;
        let Some(place) = placement.replicas.iter_mut().find(|placed| placed.replica == damaged) else {
            return Ok(Reply::Done);
        };
        if is_alone {
            let message = format!("{damaged} is the only replica of shard {shard}");
            return Err(Error::new(Code::ILLEGAL_OPERATION, message));
        }
        let mut counters = self.counters;
        *place = new_replica(&mut counters, place.node);
        let successor = Some(place.replica);
        for other in placement.replicas.iter_mut().chain(&mut placement.leaving) {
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
}
