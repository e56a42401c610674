//! How full the log of a node's witnesses is, as nodes tell each other and clients.
//!
//! A witness keeps each entry until both copies have it, so its log grows while a copy is away. Always holds: the warning and the
//! balancer's remedies begin at the same mark, so the command that the warning gives is accepted.

use base::ShardId;
use bson::{Bson, Document, doc};
use catalog::policy::Policy;
use catalog::{Catalog, ShardPlacement};
use cluster::Cluster;
use cluster::peer::{PeerReply, PeerRequest};
use cluster::survey::ANSWER_TIMEOUT;
use replica::WitnessLog;

use crate::number::number;

const FIELD: &str = "witnessLog";
/// From this mark on, the cluster stops waiting for an absent copy. The remainder must take the writes until a new copy is built.
const FILLING_PERCENT: u64 = 25;
/// A witness with fewer bytes and entries frees too little to give up its shard's events or undo.
const LARGE_BYTES: u64 = 64 << 10;
const LARGE_ENTRIES: u64 = 64;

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
    let Some(own) = catalog.node(cluster.node).filter(|_| catalog.wants_witness(&Policy::default())) else {
        return false;
    };
    if catalog.policies().all(|(_, policy)| policy.allows(&own.facts)) {
        return false;
    }
    let is_outside = |shard| {
        catalog
            .placement(shard)
            .is_none_or(|(record, _)| !catalog.policy_of(&record.namespace).allows(&own.facts))
    };
    cluster.host.witnesses().iter().any(|witness| is_outside(witness.shard))
        || !matches!(cluster.host.unerased_removal(), Ok(None))
}

/// Whether the log of this node is full, and the removal of a shard would make room in it.
pub(crate) fn is_filled_here_by(cluster: &Cluster, shard: ShardId) -> bool {
    cluster.host.witness(shard).is_some_and(|own| {
        cluster.host.witness_log().is_full()
            && is_large(own.log_bytes, own.first_index.get(), own.last_index.get())
    })
}

/// The same for the nodes of a shard's witnesses, as far as they answer.
pub(crate) async fn is_filled_by(cluster: &Cluster, placement: &ShardPlacement) -> bool {
    let is_its_large_witness = |own: &Document| {
        let field = |name: &str| own.get_i64(name).unwrap_or_default().unsigned_abs();
        field("shard") == placement.shard.get()
            && is_large(field("logBytes"), field("firstIndex"), field("lastIndex"))
    };
    let nodes =
        Vec::from_iter(placement.witnesses().map(|placed| placed.node).filter(|node| *node != cluster.node));
    for node in nodes {
        let Ok(PeerReply::Status(status)) =
            cluster.peers.call(node, PeerRequest::Status, ANSWER_TIMEOUT).await
        else {
            continue;
        };
        if read(&status).is_some_and(|log| log.is_full())
            && status
                .get_array("witnesses")
                .into_iter()
                .flatten()
                .filter_map(Bson::as_document)
                .any(is_its_large_witness)
        {
            return true;
        }
    }
    is_filled_here_by(cluster, placement.shard)
}

fn is_large(bytes: u64, first_index: u64, last_index: u64) -> bool {
    bytes >= LARGE_BYTES || last_index.saturating_sub(first_index) >= LARGE_ENTRIES
}

/// The used part of the budget that ends first. A full disk can leave a budget of zero.
pub(crate) fn used_percent(log: &WitnessLog) -> u64 {
    let percent = |used: u64, budget: u64| used.saturating_mul(100) / budget.max(1);
    percent(log.bytes, log.bytes_max).max(percent(log.entries, log.entries_max)).min(100)
}

pub(crate) fn is_filling(log: &WitnessLog) -> bool {
    log.is_full() || used_percent(log) >= FILLING_PERCENT
}
