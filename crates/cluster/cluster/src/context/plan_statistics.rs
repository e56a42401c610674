//! The plans of one client operation and what they have examined, for the profiler and the log of slow operations.
//!
//! The parts of an operation on this node add to one [`PlanRecorder`], which they reach through their context. Another node
//! sends the [`PlanStatistics`] of its part with its reply, and the shard client adds them. Always holds: only the scan of
//! an index allocates, so that operations by `_id` do not.

use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

use bson::Bson;
use document::display::show_bson;
use minicbor::{Decode, Encode};
use parking_lot::Mutex;
use query::plan::{Access, IndexAccess, Plan};

/// The maximum number of indexes in the summary of an operation.
const INDEXES_MAX: usize = 16;

/// A stage of a plan. Its number is a bit of [`PlanStatistics::stages`], and keeps its meaning for ever.
#[derive(Clone, Copy, Debug)]
pub enum PlanStage {
    /// No document can match.
    Nothing = 1,
    /// A lookup by `_id`.
    Lookup = 2,
    /// A scan of all documents.
    CollectionScan = 4,
    /// A count from the shard's counter of documents.
    StoredCount = 8,
    /// A sort in memory.
    Sort = 16,
    /// The segments of a search index.
    SearchIndex = 32,
    /// All shards, because a value of the placement key has strays.
    Strays = 64,
}

/// The plans of an operation, summed over its statements and its shards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct PlanStatistics {
    /// Index entries that were examined.
    #[n(0)]
    pub keys_examined: u64,
    /// Documents that were examined.
    #[n(1)]
    pub docs_examined: u64,
    /// A bit for each kind of stage, except for scans of indexes.
    #[n(2)]
    pub stages: u8,
    /// The key patterns of the scanned indexes, sorted.
    #[n(3)]
    pub indexes: Vec<String>,
}

impl PlanStatistics {
    /// The access paths with MongoDB's names, each once: `COLLSCAN`, `IXSCAN { a: 1 }`.
    pub fn summary(&self) -> String {
        let names = [
            (PlanStage::CollectionScan, "COLLSCAN"),
            (PlanStage::Lookup, "EXPRESS_IXSCAN { _id: 1 }"),
            (PlanStage::StoredCount, "RECORD_STORE_FAST_COUNT"),
            (PlanStage::SearchIndex, "SEARCH_INDEX"),
        ];
        let others = names.into_iter().filter(|(stage, _)| self.has(*stage)).map(|(_, name)| name.to_owned());
        let paths: Vec<String> =
            self.indexes.iter().map(|key| format!("IXSCAN {key}")).chain(others).collect();
        if paths.is_empty() { "EOF".to_owned() } else { paths.join(", ") }
    }

    /// Whether documents were sorted without an index.
    pub fn has_sort_stage(&self) -> bool {
        self.has(PlanStage::Sort)
    }

    /// Whether a collection was read without an index.
    pub fn has_collection_scan(&self) -> bool {
        self.has(PlanStage::CollectionScan)
    }

    /// Whether a placement key has failed to name the only shard.
    pub fn has_met_strays(&self) -> bool {
        self.has(PlanStage::Strays)
    }

    fn has(&self, stage: PlanStage) -> bool {
        self.stages & stage as u8 != 0
    }
}

/// Collects the [`PlanStatistics`] of a running operation.
#[derive(Debug, Default)]
pub struct PlanRecorder {
    keys_examined: AtomicU64,
    docs_examined: AtomicU64,
    stages: AtomicU8,
    indexes: Mutex<Vec<String>>,
}

impl PlanRecorder {
    /// Records the plan of a read that starts.
    pub fn add_plan(&self, plan: &Plan) {
        match &plan.access {
            Access::Nothing => self.add_stage(PlanStage::Nothing),
            Access::Document { .. } => self.add_stage(PlanStage::Lookup),
            Access::Collection { .. } | Access::Sample { .. } => self.add_stage(PlanStage::CollectionScan),
            Access::Index(access) => self.add_index(key_pattern(access)),
            Access::Union { accesses, .. } => {
                accesses.iter().for_each(|access| self.add_index(key_pattern(access)))
            }
        }
        if plan.sort_needed {
            self.add_stage(PlanStage::Sort);
        }
    }

    /// Notes a stage that a plan has.
    pub fn add_stage(&self, stage: PlanStage) {
        self.stages.fetch_or(stage as u8, Ordering::Relaxed);
    }

    /// Counts index keys and documents that were read.
    pub fn add_examined(&self, keys: u64, documents: u64) {
        self.keys_examined.fetch_add(keys, Ordering::Relaxed);
        self.docs_examined.fetch_add(documents, Ordering::Relaxed);
    }

    /// Adds the statistics of another node's part.
    pub fn add(&self, part: &PlanStatistics) {
        self.add_examined(part.keys_examined, part.docs_examined);
        self.add_stages_of(part);
    }

    /// Adds the plans of an earlier operation, whose cursor this one continues, without what they have examined.
    pub fn add_stages_of(&self, earlier: &PlanStatistics) {
        self.stages.fetch_or(earlier.stages, Ordering::Relaxed);
        earlier.indexes.iter().for_each(|key| self.add_index(key));
    }

    fn add_index(&self, key: impl AsRef<str> + Into<String>) {
        let mut indexes = self.indexes.lock();
        if let Err(position) = indexes.binary_search_by(|known| known.as_str().cmp(key.as_ref()))
            && indexes.len() < INDEXES_MAX
        {
            indexes.insert(position, key.into());
        }
    }

    /// What was recorded, without the indexes.
    #[inline]
    pub fn counts(&self) -> PlanStatistics {
        PlanStatistics {
            keys_examined: self.keys_examined.load(Ordering::Relaxed),
            docs_examined: self.docs_examined.load(Ordering::Relaxed),
            stages: self.stages.load(Ordering::Relaxed),
            indexes: Vec::new(),
        }
    }

    /// What was recorded. `None` if that is nothing, as for an insert.
    pub fn read(&self) -> Option<PlanStatistics> {
        let statistics = PlanStatistics { indexes: self.indexes.lock().clone(), ..self.counts() };
        (statistics != PlanStatistics::default()).then_some(statistics)
    }
}

/// The key of the scanned index, such as `{ a: 1, b: -1 }`.
fn key_pattern(access: &IndexAccess) -> String {
    let mut text = String::with_capacity(48);
    for (path, kind) in &access.index.spec.key {
        let separator = if text.is_empty() { "{ " } else { ", " };
        text.push_str(separator);
        text.push_str(path);
        // Each read of an index comes here, and formatting a number is slow.
        match kind.to_bson() {
            Bson::Int32(1) => text.push_str(": 1"),
            Bson::Int32(-1) => text.push_str(": -1"),
            other => text.extend([": ", &show_bson(&other)]),
        }
    }
    text + " }"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_of_other_nodes_are_summed_and_name_each_path_once() {
        let recorder = PlanRecorder::default();
        assert_eq!(recorder.read(), None);
        let part = |stage: PlanStage, key: &str| PlanStatistics {
            keys_examined: 2,
            docs_examined: 3,
            stages: stage as u8,
            indexes: vec![key.to_owned()],
        };
        recorder.add(&part(PlanStage::Nothing, "{ b: 1 }"));
        recorder.add(&part(PlanStage::Sort, "{ a: 1 }"));
        recorder.add(&part(PlanStage::CollectionScan, "{ b: 1 }"));
        let sum = recorder.read().expect("recorded");
        assert_eq!(sum.summary(), "IXSCAN { a: 1 }, IXSCAN { b: 1 }, COLLSCAN");
        assert_eq!((sum.keys_examined, sum.docs_examined, sum.has_sort_stage()), (6, 9, true));
    }
}
