//! The steps of a preview in the collections that a merge reads, so that the merge's preview sees the documents as they would be by then.
//!
//! Always holds: its memory is bounded, and it counts the steps for which it has no room.

use std::collections::BTreeMap;

use base::CollectionId;
use document::{DocBuf, EvalContext, edit};

use super::step::{Remedy, Step, id_key};
use crate::spool::Spooled;

const BYTES_MAX: usize = 32 * 1024 * 1024;
const STEP_OVERHEAD_BYTES: usize = 256;

/// The steps of one collection, by the keys of their `_id`s.
type Steps = BTreeMap<Option<Vec<u8>>, Vec<Step>>;

/// The steps that a preview would have written, by collection.
#[derive(Clone, Default)]
pub(crate) struct Forecast {
    collections: BTreeMap<CollectionId, Steps>,
    bytes: usize,
    pub(crate) missed: u64,
}

impl Forecast {
    pub(crate) fn of(collections: impl Iterator<Item = CollectionId>) -> Forecast {
        Forecast { collections: collections.map(|id| (id, Steps::new())).collect(), ..Forecast::default() }
    }

    pub(crate) fn add(&mut self, step: &Step) {
        let Some(steps) = self.collections.get_mut(&step.collection) else { return };
        self.bytes += STEP_OVERHEAD_BYTES + step.size_bytes();
        match self.bytes <= BYTES_MAX {
            true => {
                steps.entry(id_key(&step.key)).or_insert_with(|| Vec::with_capacity(1)).push(step.clone())
            }
            false => self.missed += 1,
        }
    }

    /// What would become of a stored document. `None` if it would be removed.
    pub(crate) fn version(
        &self,
        collection: CollectionId,
        stored: DocBuf,
        cx: &EvalContext,
    ) -> Option<DocBuf> {
        let steps = self.collections.get(&collection).and_then(|steps| steps.get(&id_key(&stored)));
        match steps.into_iter().flatten().find(|step| step.may_concern(&stored)).map(|step| &step.remedy) {
            Some(Remedy::Remove(_)) => None,
            Some(Remedy::Revert(edits)) => Some(edit::revert(stored.as_raw(), edits, cx).unwrap_or(stored)),
            Some(Remedy::Insert(_)) | None => Some(stored),
        }
    }

    /// The documents that would come back, in the order of their `_id`s.
    pub(crate) fn inserted(&self, collection: CollectionId) -> impl Iterator<Item = DocBuf> {
        let steps = self.collections.get(&collection).into_iter().flat_map(Steps::values).flatten();
        steps.filter_map(|step| if let Remedy::Insert(old) = &step.remedy { Some(old.clone()) } else { None })
    }
}
