//! How full the log of a node's witnesses is, as nodes tell each other and clients.
//!
//! A witness keeps each entry until both copies have it, so its log grows while a copy is away. Always holds: the warning and the
//! balancer's remedies begin at the same mark, so the command that the warning gives is accepted.

use std::collections::BTreeSet;

use bson::{Bson, Document, doc};
use catalog::policy::Policy;
use catalog::{Catalog, CollectionRecord, ShardPlacement};
use cluster::Cluster;
use cluster::peer::{PeerReply, PeerRequest};
use cluster::survey::ANSWER_TIMEOUT;
use replica::WitnessLog;

use crate::number::number;

const FIELD: &str = "witnessLog";
/// From this mark on, the cluster stops waiting for an absent copy. The remainder must take the writes until a new copy is built.
const FILLING_PERCENT: u64 = 25;
/// A dropped collection with less than one of this many parts of a full log frees too little to give up its events or its undo.
const LARGE_PARTS: u64 = 20;
/// A log with more than this many times its budget is on a disk that other files have filled. No drop makes room there.
const OVERRUN_MAX: u64 = 3;

/// The field for the status, the health report and the load of this node. Empty if the node has no witness.
pub(crate) fn report(cluster: &Cluster) -> Document {
    if cluster.host.witnesses().is_empty() {
        return Document::new();
    }
    let WitnessLog { bytes, bytes_max, entries, entries_max } = cluster.host.witness_log();
    doc! {
        FIELD: {
            "bytes": number(bytes),
            "bytesMax": number(bytes_max),
            "entries": number(entries),
            "entriesMax": number(entries_max),
        },
    }
}

/// The reverse of [`report`].
pub(crate) fn read(report: &Document) -> Option<WitnessLog> {
    let field = |name: &str| u64::try_from(report.get_document(FIELD).ok()?.get_i64(name).ok()?).ok();
    Some(WitnessLog {
        bytes: field("bytes")?,
        bytes_max: field("bytesMax")?,
        entries: field("entries")?,
        entries_max: field("entriesMax")?,
    })
}

/// Whether this node's files may have the entries of a witness that must not be here. Logs share files, so any removal that is not erased counts.
pub(crate) fn awaits_erasure(cluster: &Cluster, catalog: &Catalog) -> bool {
    let Some(own) =
        catalog.node(cluster.node).filter(|_| catalog.policies().wants_witness(&Policy::default()))
    else {
        return false;
    };
    if catalog.policies().all().all(|(_, policy)| policy.allows(&own.facts)) {
        return false;
    }
    let is_outside = |shard| {
        catalog
            .placement(shard)
            .is_none_or(|(record, _)| !catalog.policies().of(&record.namespace).allows(&own.facts))
    };
    cluster.host.witnesses().iter().any(|witness| is_outside(witness.shard))
        || !matches!(cluster.host.unerased_removal(), Ok(None))
}

/// Whether the log of this node is full, and the removal of a collection would make room in it.
pub(crate) fn is_filled_here_by(cluster: &Cluster, record: &CollectionRecord) -> bool {
    let witnesses = record.all_shards().filter_map(|placement| cluster.host.witness(placement.shard));
    let sizes = witnesses.map(|own| (own.kept_bytes, own.kept_entries));
    is_filled(&cluster.host.witness_log(), sizes)
}

/// The same for the nodes of the witnesses of one of its shards, as far as they answer.
pub(crate) async fn is_filled_by(
    cluster: &Cluster,
    record: &CollectionRecord,
    placement: &ShardPlacement,
) -> bool {
    let shards = BTreeSet::from_iter(record.all_shards().map(|placement| placement.shard.get()));
    let nodes =
        Vec::from_iter(placement.witnesses().map(|placed| placed.node).filter(|node| *node != cluster.node));
    for node in nodes {
        let Ok(PeerReply::Status(status)) =
            cluster.peers.call(node, PeerRequest::Status, ANSWER_TIMEOUT).await
        else {
            continue;
        };
        let witnesses = status.get_array("witnesses").into_iter().flatten().filter_map(Bson::as_document);
        let sizes = witnesses.filter_map(|own| {
            let field = |name: &str| own.get_i64(name).unwrap_or_default().unsigned_abs();
            shards.contains(&field("shard")).then_some((field("keptBytes"), field("keptEntries")))
        });
        if read(&status).is_some_and(|log| is_filled(&log, sizes)) {
            return true;
        }
    }
    is_filled_here_by(cluster, record)
}

/// Whether witnesses with these bytes and entries have a large part of what a log has run out of, and writes go on without them.
fn is_filled(log: &WitnessLog, sizes: impl Iterator<Item = (u64, u64)>) -> bool {
    if !log.is_full() || log.bytes > log.bytes_max.saturating_mul(OVERRUN_MAX) {
        return false;
    }
    let (bytes, entries) =
        sizes.fold((0u64, 0u64), |sum, own| (sum.0.saturating_add(own.0), sum.1.saturating_add(own.1)));
    let is_large = |own: u64, used: u64, budget: u64| used >= budget && own > used / LARGE_PARTS;
    let rest = WitnessLog {
        bytes: log.bytes.saturating_sub(bytes),
        entries: log.entries.saturating_sub(entries),
        ..*log
    };
    !rest.is_full()
        && (is_large(bytes, log.bytes, log.bytes_max) || is_large(entries, log.entries, log.entries_max))
}

/// The used part of the budget that ends first. A full disk can leave a budget of zero.
pub(crate) fn used_percent(log: &WitnessLog) -> u64 {
    let percent = |used: u64, budget: u64| used.saturating_mul(100) / budget.max(1);
    percent(log.bytes, log.bytes_max).max(percent(log.entries, log.entries_max)).min(100)
}

pub(crate) fn is_filling(log: &WitnessLog) -> bool {
    log.is_full() || used_percent(log) >= FILLING_PERCENT
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_part_of_what_has_run_out_is_worth_a_loss() {
        let log =
            WitnessLog { bytes: 1_001 << 20, bytes_max: 1_000 << 20, entries: 2_000, entries_max: 9_000 };
        let shards = |count| std::iter::repeat_n((10 << 20, 200), count);
        assert!(!is_filled(&log, shards(5)));
        assert!(is_filled(&log, shards(6)));
        assert!(!is_filled(&WitnessLog { bytes_max: 2_000 << 20, ..log }, shards(6)));
    }

    #[test]
    fn nothing_is_given_up_if_writes_stay_refused() {
        let frees = |bytes, bytes_max| {
            let log = WitnessLog { bytes: 4_000, bytes_max, entries: 20, entries_max: 9_000 };
            is_filled(&log, std::iter::once((bytes, 10)))
        };
        assert!(frees(1_500, 3_000));
        assert!(!frees(500, 3_000), "the log stays full");
        assert!(!frees(4_000, 1_000), "the disk has no room");
    }
}
