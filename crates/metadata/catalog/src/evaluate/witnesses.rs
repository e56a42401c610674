//! Places, moves and removes witnesses, and admits nodes that are only witnesses. `crate::witness` chooses the nodes.
//!
//! Invariants: an entry that changes the copies of a shard also puts its witness right. A witness that loses its placement is listed as
//! leaving until its group's leader reports that it has left. A node has at most one witness of a shard.

use base::{Code, Error, NodeId, ReplicaId, Result, ShardId};
use storage::KvBatch;

use super::nodes;
use super::nodes::new_replica;
use super::preconditions::moved_on;
use crate::state::{Counters, put_counters};
use crate::witness::{COPIES, WitnessCounts, WitnessRule, count_move};
use crate::{Catalog, CollectionRecord, NodeFacts, NodeRecord, ShardPlacement};

/// Fails with `InvalidOptions` (72) unless a node can join in its role. `former` is the member whose place it takes.
pub(super) fn check_role(facts: &NodeFacts, former: Option<&NodeRecord>) -> Result<()> {
    let name = &facts.name;
    let message = if facts.witness && facts.storage {
        format!("{name} cannot be only a witness and also store documents")
    } else if former.is_some_and(|former| former.facts.witness != facts.witness) {
        let (was, option) = if facts.witness { ("no", "without") } else { ("a", "with") };
        format!("{name} was {was} witness: start it {option} --witness, or with another name and address")
    } else {
        return Ok(());
    };
    Err(Error::new(Code::INVALID_OPTIONS, message))
}

pub(super) fn witness_rule<'c>(catalog: &'c Catalog, record: &CollectionRecord) -> WitnessRule<'c> {
    WitnessRule::new(
        catalog,
        &catalog.policies().of(&record.namespace),
        &catalog.confinement().policies_in_outdated(record),
    )
}

/// Writes a record in which the copies of the shard at `position` have changed.
pub(super) fn put_changed_copies(
    catalog: &Catalog,
    batch: &mut KvBatch,
    mut counters: Counters,
    mut record: CollectionRecord,
    position: usize,
) {
    if record.all_shards().nth(position).is_some_and(ShardPlacement::may_have_witness) {
        let rule = witness_rule(catalog, &record);
        if let Some(shard) = record.all_shards_mut().nth(position) {
            follow_copies(shard, &rule, &mut catalog.witness_counts(), &mut counters);
        }
    }
    if counters != catalog.counters {
        put_counters(batch, &counters);
    }
    catalog.put_placements(batch, record);
}

pub(super) fn move_witness(
    catalog: &Catalog,
    batch: &mut KvBatch,
    shard: ShardId,
    (from, to): (Option<ReplicaId>, Option<NodeId>),
    cancels_seen: u32,
) -> Result<()> {
    let (mut record, _) = nodes::shard_to_change(catalog, shard)?;
    let rule = witness_rule(catalog, &record);
    let Some(placement) = record.all_shards_mut().find(|placed| placed.shard == shard) else { return Ok(()) };
    let (copies, now) = placement.copyset();
    if now == to {
        return Ok(());
    }
    if placement.witness.map(|placed| placed.replica) != from || placement.cancels != cancels_seen {
        return Err(moved_on("the witness has moved"));
    }
    let is_needed = rule.required(&copies, now, &WitnessCounts::new()).is_some();
    let objection = match to {
        None if is_needed => Some("needs its witness".to_owned()),
        Some(_) if !is_needed || copies.len() != COPIES => Some("needs no witness".to_owned()),
        Some(to) if rule.choices(&copies).all(|(_, node)| node != to) => {
            Some(format!("cannot have its witness on {}", catalog.name_of(to)))
        }
        _ => None,
    };
    if let Some(objection) = objection {
        return Err(Error::new(Code::ILLEGAL_OPERATION, format!("shard {shard} {objection}")));
    }
    let mut counters = catalog.counters;
    set_witness(placement, to, &mut counters);
    put_counters(batch, &counters);
    catalog.put_placements(batch, record);
    Ok(())
}

/// Gives a shard the witness that its copies require.
pub(super) fn follow_copies(
    shard: &mut ShardPlacement,
    rule: &WitnessRule<'_>,
    counts: &mut WitnessCounts,
    counters: &mut Counters,
) {
    let (copies, now) = shard.copyset();
    let required = rule.required(&copies, now, counts);
    if required != now {
        count_move(counts, now, required);
        set_witness(shard, required, counters);
    }
}

/// Lets the placed witness leave. A witness that is leaving the new node stays instead of a new one.
fn set_witness(shard: &mut ShardPlacement, to: Option<NodeId>, counters: &mut Counters) {
    shard.leaving_witnesses.extend(shard.witness.take());
    let Some(node) = to else { return };
    shard.witness = Some(match shard.leaving_witnesses.iter().position(|leaving| leaving.node == node) {
        Some(at) => {
            // As after a cancelled move, a report that the witness has left must not count.
            shard.cancels += 1;
            shard.leaving_witnesses.remove(at)
        }
        None => new_replica(counters, node),
    });
}
