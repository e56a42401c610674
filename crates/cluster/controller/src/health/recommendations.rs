//! What would make the cluster faster or safer, and needs the operator's consent.
//!
//! Always holds: a recommendation is no problem, and does not change the verdict.

use std::sync::Arc;

use bson::{Document, doc};
use catalog::policy::Policy;
use catalog::settings::HISTORY_ENABLED;
use catalog::{Catalog, CollectionRecord, SearchIndexRecord};

use super::Picture;
use crate::number::number;

/// An exact vector index is large from this many documents on, or from this many elements in the vectors of a field.
const LARGE_DOCUMENTS: u64 = 100_000;
const LARGE_ELEMENTS: u64 = 20_000_000;
/// Only the largest indexes are named.
const NAMED_MAX: usize = 10;

/// `recommendations` of `psdbHealth`.
pub(super) fn of(picture: &Picture<'_>) -> Vec<Document> {
    approximations(picture)
        .into_iter()
        .chain(automatic_keys(picture.catalog))
        .chain(history(picture.catalog))
        .chain(witnesses(picture.catalog))
        .collect()
}

/// Offers failover to a cluster with two copies and no witnesses.
fn witnesses(catalog: &Catalog) -> Option<Document> {
    if catalog.replicas_wanted() != 2 || catalog.policies().wants_witness(&Policy::default()) {
        return None;
    }
    let (advice, command) = match catalog.nodes().filter(|node| node.may_witness()).count() {
        0..=2 => (
            "A witness is a small third node that votes and stores no documents. This prints the command that starts one:",
            "psdb node invite --witness",
        ),
        _ => (
            "A witness on a third node votes and stores no documents. Set the factor again to give each shard a witness:",
            "psdb node replication 2",
        ),
    };
    Some(doc! {
        "setting": "witnesses",
        "what": "Each shard has two copies and no witness, so the second copy cannot take over.",
        "advice": advice,
        "command": command,
    })
}

/// Offers the history to an upgraded cluster, until somebody has decided.
fn history(catalog: &Catalog) -> Option<Document> {
    let is_undecided = catalog.settings().get(HISTORY_ENABLED.name).is_none();
    (is_undecided  && catalog.logging().is_on()).then(|| {
        doc! {
            "setting": HISTORY_ENABLED.name,
            "what": "The cluster keeps no history, so `psdb undo` cannot take a wrong write or a drop back.",
            "advice": "With a history, overwritten values and dropped collections stay on the disk for as long as change events do:",
            "command": "psdb shell --eval 'db.adminCommand({setParameter: 1, historyEnabled: true})'",
        }
    })
}

/// Offers placement keys to a cluster in which one could pay.
fn automatic_keys(catalog: &Catalog) -> Option<Document> {
    let cluster = catalog.cluster();
    let is_wide =
        catalog.nodes().filter(|node| node.is_in_use()).count() > cluster.replication_factor as usize;
    let is_open = |record: &&Arc<CollectionRecord>| {
        record.key_pattern.is_empty() && record.key_choice.is_none() && record.placement_obstacle().is_none()
    };
    let is_offered = is_wide && !cluster.balancer.automatic_keys;
    let record = catalog.active().take_while(|_| is_offered).find(is_open)?;
    Some(doc! {
        "setting": "automaticKeys",
        "what": format!("{} has no shard key, so a read by anything but a unique key asks all of its shards.", record.namespace),
        "advice": "PSDB can place documents by the field that most reads use. Applications cannot notice that, and each change copies the collection:",
        "command": "psdb balancer automatic-keys on",
    })
}

/// Approximation, for large vector indexes that are exact only by default.
fn approximations(picture: &Picture<'_>) -> Vec<Document> {
    let (catalog, mut large) = (picture.catalog, Vec::new());
    let is_exact_by_default = |index: &&SearchIndexRecord| {
        index.kind.is_vector() && index.approximate().is_none() && !catalog.settings().is_approximate(index)
    };
    for record in catalog.active() {
        for index in record.search_indexes.iter().filter(is_exact_by_default) {
            let primaries = record.shard_map.shards.iter().filter_map(|shard| picture.primary(shard.shard));
            let documents = primaries.map(|primary| primary.documents).fold(0, u64::saturating_add);
            let elements = documents.saturating_mul(most_dimensions(index).unwrap_or(0) as u64);
            if documents >= LARGE_DOCUMENTS || elements >= LARGE_ELEMENTS {
                large.push((elements, approximation(record, index, documents)));
            }
        }
    }
    large.sort_by_key(|(elements, _)| std::cmp::Reverse(*elements));
    large.into_iter().take(NAMED_MAX).map(|(_, described)| described).collect()
}

fn most_dimensions(index: &SearchIndexRecord) -> Option<usize> {
    let vectors = index.vectors().ok()?;
    vectors.paths().filter_map(|path| Some(vectors.field(&path).ok()?.dimensions)).max()
}

fn approximation(record: &CollectionRecord, index: &SearchIndexRecord, documents: u64) -> Document {
    let (name, collection) = (&index.name, &record.namespace);
    doc! {
        "collection": collection.to_string(),
        "searchIndex": name,
        "documents": number(documents),
        "what": format!("The vector index '{name}' of {collection} is exact, so a search compares up to {documents} vectors."),
        "advice": "An approximate search is faster, but may miss some of the best documents. Add `approximate: true` to the index's \
                   definition, or `approximate: false` to keep it exact. This command changes the default for all indexes:",
        "command": "psdb shell --eval 'db.adminCommand({setParameter: 1, approximateVectorSearch: true})'",
    }
}
