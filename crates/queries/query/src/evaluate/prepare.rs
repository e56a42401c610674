//! Expensive updates and deletes, evaluated outside of the shard's owner loop.
//!
//! The owner loop evaluates requests with a step limit, so that no statement blocks the shard's other writes. If a
//! statement exceeds the limit, the caller evaluates it for each candidate on a read view, and sends the resulting
//! changes with the statement. Always holds: a prepared change is applied only if the document still has the version
//! that was evaluated.

use base::{Result, Timestamp};
use document::filter::Filter;
use document::update::Update;
use document::{DocBuf, DocRef, EvalContext};
use storage::View;

use super::WriteOp;
use super::validation::ScopedCheck;
use crate::series::Lookup;
use crate::{Failure, encoding};

/// Limit of the steps for all statements of one request in the owner loop: about ten milliseconds.
pub(super) const OWNER_STEPS_MAX: u64 = 200_000;
/// Steps of fetching a candidate.
const FETCH_STEPS: usize = 8;
/// Bytes of a candidate whose copying counts as one step.
const COPIED_BYTES_PER_STEP: usize = 256;

/// The prepared changes of one statement.
#[derive(Clone, Debug, Default)]
pub struct PreparedChanges {
    /// One change for each candidate, in the same order. `None` for documents that did not exist.
    pub changes: Vec<Option<PreparedChange>>,
    /// The document that the statement inserts: always, or if nothing matches. It was validated.
    pub inserted: Option<Result<DocBuf>>,
}

/// The effect of a statement on one version of a document.
#[derive(Clone, Debug)]
pub struct PreparedChange {
    version: Timestamp,
    effect: Result<Effect>,
}

/// The effect of a statement on a document.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Effect {
    /// The document does not match.
    None,
    /// The document matches. An update does not change it; a delete removes it.
    Matched,
    /// The document matches, and is replaced by this one.
    Changed(DocBuf),
}

impl PreparedChanges {
    /// The effect on the candidate at `position`, if the document still has the version that was evaluated.
    pub(super) fn effect(&self, position: usize, version: Timestamp) -> Option<&Result<Effect>> {
        let change = self.changes.get(position)?.as_ref()?;
        (change.version == version).then_some(&change.effect)
    }
}

impl PreparedChanges {
    /// The insert of a document, evaluated before the request.
    pub fn of_insert(document: &DocBuf, check: &ScopedCheck<'_>, cx: &EvalContext) -> PreparedChanges {
        let inserted = check.check(None, document.as_doc(), cx).map(|()| document.clone());
        PreparedChanges { changes: Vec::new(), inserted: Some(inserted) }
    }
}

impl PreparedChange {
    /// Evaluates a statement for the document with this key. `None` if it does not exist.
    pub fn new(
        op: &WriteOp,
        key: &[u8],
        view: &dyn View,
        check: &ScopedCheck<'_>,
        cx: &EvalContext,
    ) -> Result<Option<PreparedChange>, Failure> {
        let Some(value) = Lookup::default().get(&view, key)? else { return Ok(None) };
        let stored = encoding::decode_document(key, &value)?;
        let old = stored.document.as_doc();
        let effect = match op {
            WriteOp::Update { filter, update, .. } => updated(filter, update, old, check, cx),
            WriteOp::Delete { filter, .. } => deleted(filter, old, cx),
            WriteOp::Insert { .. } => unreachable!("an insert has no candidates"),
        };
        // A cancelled operation fails as a whole; its error is not the result of this statement.
        cx.steps.check()?;
        Ok(Some(PreparedChange { version: stored.commit, effect }))
    }

    /// Whether the document matches, or the evaluation of the statement failed for it.
    pub fn matches(&self) -> bool {
        self.effect != Ok(Effect::None)
    }

    /// Bytes of the new document.
    pub fn bytes(&self) -> usize {
        match &self.effect {
            Ok(Effect::Changed(document)) => document.bytes().len(),
            _ => 0,
        }
    }
}

/// The effect of an update on a document. Fails if the new version is not valid.
pub(super) fn updated(
    filter: &Filter,
    update: &Update,
    old: DocRef<'_>,
    check: &ScopedCheck<'_>,
    cx: &EvalContext,
) -> Result<Effect> {
    count(old, cx)?;
    let Some(details) = filter.matches_positional(old, cx)? else { return Ok(Effect::None) };
    let Some(new) = update.apply(old, Some(&details), cx)? else { return Ok(Effect::Matched) };
    check.check(Some(old), new.as_doc(), cx)?;
    Ok(Effect::Changed(new))
}

/// The effect of a delete on a document.
pub(super) fn deleted(filter: &Filter, old: DocRef<'_>, cx: &EvalContext) -> Result<Effect> {
    count(old, cx)?;
    Ok(if filter.matches(old, cx)? { Effect::Matched } else { Effect::None })
}

fn count(old: DocRef<'_>, cx: &EvalContext) -> Result<()> {
    let bytes = match old {
        DocRef::Raw(raw) => raw.bytes().len(),
        DocRef::Tree(_) => 0,
    };
    cx.step(FETCH_STEPS + bytes / COPIED_BYTES_PER_STEP)
}
