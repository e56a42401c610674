//! A step of an undo: the conditional write that takes the changes of one document back.

use std::sync::Arc;

use base::{Code, CollectionId, Error, Result};
use bson::Bson;
use catalog::{Catalog, CollectionRecord, CollectionState};
use cluster::command::{ReadSpec, UpdateSpec, UpdateStatement, WriteStatement};
use document::edit::Edit;
use document::value::RawElement;
use document::{Collation, DocBuf, DocWriter, Value};
use minicbor::{Decode, Encode};

use super::entry::Act;
use super::values::{Balance, moves_value};
use crate::spool::Spooled;

/// The most steps of a batch, and about its most bytes. A dozen shards get a full request each.
pub(crate) const BATCH: (usize, usize) = (12_000, 16 * 1024 * 1024);
/// The same for steps whose documents or keys are read.
pub(crate) const READ_BATCH: (usize, usize) = (1_000, 2 * 1024 * 1024);

/// The position of a document in a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(transparent)]
pub(crate) struct Ordinal(#[n(0)] pub(crate) u64);

/// What takes the changes of a document back.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(array)]
pub(crate) enum Remedy {
    /// Removing it, if it is still this one.
    #[n(0)]
    Remove(#[n(0)] DocBuf),
    /// Inserting this one.
    #[n(1)]
    Insert(#[n(0)] DocBuf),
    /// Taking these edits back.
    #[n(2)]
    Revert(#[n(0)] Vec<Edit>),
}

/// The write that reverts one document, with the conditions for it.
#[derive(Clone, Encode, Decode)]
#[cbor(array)]
pub(crate) struct Step {
    #[n(0)]
    pub(crate) collection: CollectionId,
    /// The `_id` of the document, and its shard key if that is known.
    #[n(1)]
    pub(crate) key: DocBuf,
    #[n(2)]
    pub(crate) remedy: Remedy,
    #[n(3)]
    pub(crate) ordinal: Ordinal,
    /// Whether it takes back a single write that has read no value, and belongs to no group.
    #[n(4)]
    pub(crate) is_plain: bool,
}

impl Spooled for Step {
    fn size_bytes(&self) -> usize {
        let remedy_bytes = match &self.remedy {
            Remedy::Remove(document) | Remedy::Insert(document) => document.bytes().len(),
            Remedy::Revert(edits) => edits.iter().map(Edit::size_bytes).sum(),
        };
        self.key.bytes().len() + remedy_bytes
    }
}

impl Step {
    /// Whether its other fields can come back if one has a conflict that the plan has not seen.
    pub(crate) fn is_divisible(&self) -> bool {
        self.is_plain && matches!(&self.remedy, Remedy::Revert(edits) if are_independent(edits.iter()))
    }

    /// What the changes that it takes back have done to the document's values.
    pub(crate) fn balance(&self) -> Balance {
        match &self.remedy {
            Remedy::Remove(new) => Balance::of([&Act::Insert(new.clone())]),
            Remedy::Insert(old) => Balance::of([&Act::Delete(Some(old.clone()))]),
            Remedy::Revert(edits) => Balance::of_edits(edits),
        }
    }

    /// What is left of it without a top-level field that it has.
    pub(crate) fn without(&self, field: &str) -> Option<Step> {
        let Remedy::Revert(all) = &self.remedy else { return None };
        let edits = Vec::from_iter(all.iter().filter(|edit| edit.top() != field).cloned());
        (1..all.len()).contains(&edits.len()).then(|| Step {
            remedy: Remedy::Revert(edits),
            key: self.key.clone(),
            ..*self
        })
    }

    /// Whether a document with its `_id` may be its own. Under a shard key, several can have the same `_id`.
    pub(crate) fn may_concern(&self, document: &DocBuf) -> bool {
        let key = query::encoding::document_key;
        self.key
            .as_raw()
            .iter()
            .all(|(name, own)| document.as_raw().get(name).is_none_or(|value| key(&value) == key(&own)))
    }

    /// Its write. `collation` must make strings compare by their bytes.
    pub(crate) fn statement(&self, collation: Option<&Collation>) -> Result<WriteStatement> {
        let target = |expected| {
            let filter = self
                .filter(expected)
                .ok_or_else(|| Error::bad_value("a document is too large to be undone"))?;
            Ok::<_, Error>(ReadSpec {
                filter: Some(filter),
                limit: Some(1),
                collation: collation.cloned(),
                ..ReadSpec::default()
            })
        };
        Ok(match &self.remedy {
            Remedy::Insert(document) => WriteStatement::Insert(document.clone()),
            Remedy::Remove(document) => WriteStatement::Delete(Box::new(target(Some(document))?)),
            Remedy::Revert(edits) => WriteStatement::Update(Box::new(UpdateStatement {
                target: target(None)?,
                update: UpdateSpec::Revert(edits.clone()),
                upsert: false,
                array_filters: Vec::new(),
                constants: None,
                new_id: None,
                failed_move: None,
            })),
        })
    }

    /// The filter for the key, and for the whole document if one is `expected`.
    fn filter(&self, expected: Option<&DocBuf>) -> Option<DocBuf> {
        let (mut out, mut fields) = (DocWriter::with_capacity(64), self.key.as_raw().iter());
        while let Some(field) = fields.next_element() {
            // Such a value could be taken for a condition.
            match field.is_document() || field.tag == bson::spec::ElementType::RegularExpression as u8 {
                true => {
                    out.nested(field.name, false, |out| out.element(&RawElement { name: b"$eq", ..field }))
                }
                false => out.element(&field),
            }
        }
        if let Some(expected) = expected {
            let operands = |out: &mut DocWriter| {
                out.field("0", &Value::String("$$ROOT"));
                out.nested(b"1", false, |out| out.field("$literal", &Value::Document(expected.as_doc())));
            };
            out.nested(b"$expr", false, |out| out.nested(b"$eq", true, operands));
        }
        out.finish()
    }
}

/// Whether some edits of a write that has read no value can be taken back without the others.
pub(crate) fn are_independent<'a>(edits: impl Iterator<Item = &'a Edit> + Clone) -> bool {
    let removes = edits.clone().any(|edit| Balance::is_removal(&Act::Edit(edit.clone())));
    let adds = edits.clone().any(|edit| Balance::of_edits([edit]).only_adds());
    !(removes && adds || moves_value(edits))
}

/// The `_id` in the key of a document.
pub(crate) fn id_of(key: &DocBuf) -> Bson {
    key.as_raw().get("_id").map_or(Bson::Null, |id| id.to_bson())
}

pub(crate) fn id_key(document: &DocBuf) -> Option<Vec<u8>> {
    document.as_raw().get("_id").map(|id| query::encoding::document_key(&id))
}

/// The collection of a step. Fails if it was dropped, because an insert by its name would make a new one.
pub(crate) fn active(catalog: &Catalog, collection: CollectionId) -> Result<&Arc<CollectionRecord>> {
    let record = catalog.collection(collection).filter(|record| record.state == CollectionState::Active);
    record.ok_or_else(|| Error::new(Code::NAMESPACE_NOT_FOUND, "A collection was dropped while the undo ran"))
}

/// Collects steps into batches for one collection each.
pub(crate) struct Batcher {
    limits: (usize, usize),
    steps: Vec<Step>,
    bytes: usize,
}

impl Batcher {
    pub(crate) fn new(limits: (usize, usize)) -> Batcher {
        Batcher { limits, steps: Vec::new(), bytes: 0 }
    }

    /// Returns the batch before the step, if the step begins another one.
    pub(crate) fn add(&mut self, step: Step) -> Option<Vec<Step>> {
        let bytes = step.size_bytes();
        let is_full = |last: &Step| {
            last.collection != step.collection
                || self.steps.len() >= self.limits.0
                || self.bytes + bytes > self.limits.1
        };
        let full = self.steps.last().is_some_and(is_full).then(|| self.take());
        self.steps.push(step);
        self.bytes += bytes;
        full
    }

    pub(crate) fn take(&mut self) -> Vec<Step> {
        self.bytes = 0;
        std::mem::take(&mut self.steps)
    }
}
