//! Continues the survivors' copies with the logs of surviving witnesses.
//!
//! A write is acknowledged when one copy and the witness have it. If that copy is lost, the other one is cut back to an entry that it
//! shares with the witness, and gets the witness's later entries, as it would from a leader. Invariant: a log is used only where it
//! leaves no gap. So a witness never passes for a copy.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::ShardId;
use catalog::Catalog;
use query::encoding::{COUNT_KEY, Count};
use query::state::ShardState;
use replica::offline;

use crate::outline::Outline;
use crate::report::Continuation;
use crate::witness_log::WitnessLog;
use crate::{Report, ShardCopy};

/// The logs of the surviving witnesses of each shard, the newest first.
#[derive(Default)]
pub(crate) struct Witnesses<'a>(BTreeMap<ShardId, Vec<&'a WitnessLog>>);

impl<'a> Witnesses<'a> {
    pub(crate) fn new(reports: &[&'a Report]) -> Witnesses<'a> {
        let mut logs = Vec::from_iter(reports.iter().flat_map(|report| &report.witnesses));
        logs.sort_by(|one, other| other.outline.last().compare(one.outline.last()));
        let mut witnesses = Witnesses::default();
        for log in logs {
            witnesses.0.entry(log.shard).or_default().push(log);
        }
        witnesses
    }

    /// The logs of a shard that are newer than a copy. All of them, if there is no copy.
    pub(crate) fn newer(&self, shard: ShardId, copy: Option<&ShardCopy>) -> Vec<&'a WitnessLog> {
        let logs = self.0.get(&shard).into_iter().flatten().copied();
        logs.filter(|log| copy.is_none_or(|copy| log.outline.last().compare(copy.position).is_gt())).collect()
    }

    /// The survivors' copies, each with the newest log that continues it.
    pub(crate) fn copies(&self, reports: &[&Report], catalog: &Catalog) -> Vec<ShardCopy> {
        // A damaged witness may no longer know what it is.
        let is_copy = |copy: &&ShardCopy| {
            let placed = catalog.placement(copy.shard);
            placed.is_none_or(|(_, placed)| placed.witnesses().all(|witness| witness.replica != copy.replica))
        };
        let newest = |copy: &ShardCopy| {
            let mut logs = self.newer(copy.shard, Some(copy)).into_iter();
            logs.find_map(|log| continued(copy, log)).unwrap_or_else(|| copy.clone())
        };
        reports.iter().flat_map(|report| &report.shards).filter(is_copy).map(newest).collect()
    }

    /// Copies of the shards whose whole history is in a log, unless one of `copies` is newer. Such a shard may have been created
    /// while the survivor was down.
    pub(crate) fn rebuilt(
        &self,
        reports: &[&Report],
        catalog: &Catalog,
        copies: &[ShardCopy],
    ) -> Vec<ShardCopy> {
        let is_newest = |log: &&WitnessLog| {
            copies
                .iter()
                .all(|copy| copy.shard != log.shard || copy.position.compare(log.outline.last()).is_le())
        };
        let whole =
            self.0.values().flatten().copied().filter(|log| offline::is_beginning(log.outline.after.index));
        whole.filter(is_newest).filter_map(|log| continued(&beginning(reports, catalog, log)?, log)).collect()
    }
}

/// The empty copy with which a shard began, on a survivor that stores data.
fn beginning(reports: &[&Report], catalog: &Catalog, log: &WitnessLog) -> Option<ShardCopy> {
    let (record, placement) = catalog.placement(log.shard)?;
    let policy = catalog.policies().of(&record.namespace);
    let storing =
        reports.iter().filter_map(|report| catalog.node(report.node)).filter(|node| node.facts.storage);
    let node = storing.max_by_key(|node| {
        (policy.allows(&node.facts), placement.members().any(|placed| placed.node == node.id))
    })?;
    let first = ShardState::first(record, placement).initial_batch();
    Some(ShardCopy {
        node: node.id,
        shard: log.shard,
        replica: log.replica,
        position: log.outline.after,
        time: log.time,
        documents: 0,
        damage: None,
        ranges: Vec::new(),
        state: None,
        damaged_indexes: Vec::new(),
        tail: Some(Outline::new(log.outline.after, |key| first.last_write(key).flatten().cloned())),
        continuation: None,
    })
}

/// A copy as it will be with the entries of a log. `None` if they do not follow it.
fn continued(copy: &ShardCopy, log: &WitnessLog) -> Option<ShardCopy> {
    let (tail, position) = (copy.tail.as_ref()?, log.outline.last());
    let after = tail.meets(&log.outline)?;
    let value = |key: &[u8]| log.outline.value(key, position.index).or_else(|| tail.value(key, after));
    let mut state = ShardState::load(|key| Ok(value(key))).ok();
    if let Some(state) = &mut state {
        Arc::make_mut(&mut state.indexes).retain(|index| !copy.damaged_indexes.contains(&index.spec.id));
    }
    let count = Count::decode(value(COUNT_KEY).as_deref()).ok().filter(|_| copy.damage.is_none());
    Some(ShardCopy {
        position,
        time: copy.time.max(log.time),
        documents: count.map_or(copy.documents, |count| count.documents),
        state,
        continuation: Some(Continuation { after, log: log.clone() }),
        ..copy.clone()
    })
}
