//! Connects the search indexes of the catalog with the segments of this node.
//!
//! Invariant: the hash of an index changes with everything that its segments depend on, except the revision of its terms.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{CollectionId, MemoryBudget, NodeId, Result, ShardId};
use catalog::{Catalog, CollectionRecord, CollectionState, SearchIndexKind, SearchIndexRecord};
use document::{DocRef, EvalContext};
use fulltext::{Omissions, SegmentSize};
use parking_lot::Mutex;
use query::encoding::{decode_document, document_range};
use segments::{DefinitionHash, Documents, Index, Kind, Segments};
use storage::derived::DerivedFolder;
use storage::{Store, View};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::catalog::CatalogClient;
use super::options::RouterOptions;
use crate::Host;
use crate::peer::{IndexOmissions, PeerReply, PeerRequest, Peers};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// At this number, all parsed definitions are discarded, and with them those of dropped indexes.
const PARSED_MAX: usize = 4_096;

/// Opens the segments of a node, as [`Segments::open`] does. Its host must get the store that they watch.
pub fn open_segments(
    store: &Arc<dyn Store>,
    folder: Option<DerivedFolder>,
    cache_bytes: u64,
    memory: MemoryBudget,
) -> Arc<Segments> {
    let documents =
        Documents { range: document_range(), decode: |key, value| Ok(decode_document(key, value)?.document) };
    Segments::open(store, segments::Options { documents, folder, cache_bytes, memory })
}

/// A parsed definition.
#[derive(Clone)]
pub enum Definition {
    /// For `$search`.
    Text(Arc<fulltext::Definition>),
    /// For `$vectorSearch`.
    Vector(Arc<vectors::Definition>),
}

impl Definition {
    /// What builds its segments.
    pub fn kind(&self) -> Arc<dyn Kind> {
        match self {
            Definition::Text(definition) => definition.clone(),
            Definition::Vector(definition) => definition.clone(),
        }
    }

    /// The documents that the latest segments of an index have only in part. It may read from the disk.
    pub fn omissions(
        &self,
        index: &Index,
        view: &dyn Fn() -> storage::Result<Arc<dyn View>>,
        eval: &EvalContext,
    ) -> segments::Result<Omissions> {
        let Definition::Text(definition) = self else { return Ok(Omissions::default()) };
        let fetch = |key: &[u8]| match view()?.get(key)? {
            Some(value) => Ok(Some(decode_document(key, &value)?.document)),
            None => Ok(None),
        };
        definition.omissions(&index.latest_segments(), &fetch, eval)
    }
}

/// The search indexes of this node's replicas.
pub struct SearchIndexes {
    node: NodeId,
    host: Arc<Host>,
    peers: Arc<dyn Peers>,
    catalog: Arc<CatalogClient>,
    /// Their segments.
    pub segments: Arc<Segments>,
    /// Those that are not empty, as the last round of the upkeep has found them.
    pub omissions: Mutex<Vec<IndexOmissions>>,
    parsed: Mutex<BTreeMap<DefinitionHash, Definition>>,
}

impl SearchIndexes {
    pub(super) fn new(options: &RouterOptions, catalog: Arc<CatalogClient>) -> SearchIndexes {
        SearchIndexes {
            node: options.node,
            host: Arc::clone(&options.host),
            peers: Arc::clone(&options.peers),
            catalog,
            segments: Arc::clone(&options.segments),
            omissions: Mutex::default(),
            parsed: Mutex::default(),
        }
    }

    /// The parsed definition of an index, and the key of its segments.
    pub fn definition(
        &self,
        catalog: &Catalog,
        collection: CollectionId,
        index: &SearchIndexRecord,
    ) -> Result<(DefinitionHash, Definition)> {
        let (format, is_approximate) = match index.kind {
            SearchIndexKind::Text => (fulltext::FORMAT, false),
            SearchIndexKind::Vector => (vectors::FORMAT, catalog.settings().is_approximate(index)),
        };
        let numbers = [collection.get(), index.version.cast_unsigned(), format.into(), is_approximate.into()]
            .map(u64::to_le_bytes);
        let hash = DefinitionHash(xxh3_64_with_seed(
            index.id.as_bytes(),
            xxh3_64_with_seed(numbers.as_flattened(), 0),
        ));

        if let Some(known) = self.parsed.lock().get(&hash) {
            return Ok((hash, known.clone()));
        }
        let definition = match index.kind {
            SearchIndexKind::Text => {
                let parsed = fulltext::Definition::parse(DocRef::Tree(&index.definition))?;
                Definition::Text(Arc::new(
                    parsed.building(SegmentSize::for_cache(self.segments.cache_bytes())),
                ))
            }
            SearchIndexKind::Vector => {
                Definition::Vector(Arc::new(vectors::Definition::new(&index.vectors()?, is_approximate)))
            }
        };
        let mut parsed = self.parsed.lock();
        if parsed.len() >= PARSED_MAX {
            parsed.clear();
        }
        parsed.insert(hash, definition.clone());
        Ok((hash, definition))
    }

    /// Whether searches would have to wait after a transfer of leadership from this node to another.
    pub async fn is_too_early_for(&self, successor: NodeId, shard: ShardId) -> bool {
        !self.is_building_here(shard) && self.is_building(successor, shard).await
    }

    /// Whether a node says that its replica of a shard is building a search index.
    pub async fn is_building(&self, node: NodeId, shard: ShardId) -> bool {
        if node == self.node || with_segments(&self.catalog.copy(), shard).is_none() {
            return self.is_building_here(shard);
        }
        matches!(
            self.peers.call(node, PeerRequest::IsBuilding(shard), ANSWER_TIMEOUT).await,
            Ok(PeerReply::Running(true))
        )
    }

    /// A build that fails does not count, because nobody should wait for it.
    pub fn is_building_here(&self, shard: ShardId) -> bool {
        let catalog = self.catalog.copy();
        let Some((record, replica)) = with_segments(&catalog, shard).zip(self.host.shard(shard)) else {
            return false;
        };
        let hashes = record
            .search_indexes
            .iter()
            .flat_map(SearchIndexRecord::parts)
            .filter_map(|index| self.definition(&catalog, record.id, &index).ok());
        hashes
            .map(|(hash, _)| self.segments.index(replica.keyspace(), hash).status())
            .any(|status| !status.is_ready && status.failure.is_none())
    }
}

/// The collection of a shard, if its replicas have segments.
fn with_segments(catalog: &Catalog, shard: ShardId) -> Option<&Arc<CollectionRecord>> {
    let (record, _) = catalog.placement(shard)?;
    indexed_shards(record).any(|indexed| indexed == shard).then_some(record)
}

/// The shards of a collection that have segments: those that serve, and those that are about to.
pub fn indexed_shards(record: &CollectionRecord) -> impl Iterator<Item = ShardId> {
    let has_any = record.state == CollectionState::Active && !record.search_indexes.is_empty();
    let targets = record.reshard.iter().flat_map(|reshard| &reshard.targets);
    record
        .shard_map
        .shards
        .iter()
        .chain(targets)
        .take_while(move |_| has_any)
        .map(|placement| placement.shard)
}
