//! How full the log of a node's witnesses is, as nodes tell each other and clients.
//!
//! A witness keeps each entry until both copies have it, so its log grows while a copy is away. Always holds: the warning and the
//! balancer's remedies begin at the same mark, so the command that the warning gives is accepted.

use bson::{Document, doc};
use catalog::Catalog;
use catalog::policy::Policy;
use cluster::Cluster;
use replica::WitnessLog;

use crate::number::number;

const FIELD: &str = "witnessLog";
/// From this mark on, the cluster stops waiting for an absent copy. The remainder must take the writes until a new copy is built.
const FILLING_PERCENT: u64 = 25;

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

/// The used part of the budget that ends first. A full disk can leave a budget of zero.
pub(crate) fn used_percent(log: &WitnessLog) -> u64 {
    let percent = |used: u64, budget: u64| used.saturating_mul(100) / budget.max(1);
    percent(log.bytes, log.bytes_max).max(percent(log.entries, log.entries_max)).min(100)
}

pub(crate) fn is_filling(log: &WitnessLog) -> bool {
    log.is_full() || used_percent(log) >= FILLING_PERCENT
}
