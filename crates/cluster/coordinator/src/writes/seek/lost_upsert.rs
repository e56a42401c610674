//! Decides whether an upsert that has met a duplicate searches again. Another client may have inserted a matching document into another
//! shard since its search.
//!
//! Always holds: the duplicate of the last attempt is not tentative, so its shard records it as the statement's outcome.

use base::{Code, Result};
use bson::{Bson, Document};
use catalog::CollectionRecord;
use cluster::OperationContext;
use cluster::command::ReadSpec;
use cluster::peer::OperationReply;
use query::evaluate::Tentative;

use crate::writes::reply::error_of;

/// Under a placement key, upserts of one `_id` may go to different shards. With further conditions in the filter, the duplicate may be a true one.
const REPEATS_FOR_ID_MAX: u32 = 5;

/// The searches that one statement may still repeat.
pub(in crate::writes) struct LostUpserts {
    repeats_left: u32,
}

impl LostUpserts {
    pub(in crate::writes) fn new(cx: &OperationContext) -> LostUpserts {
        // A transaction has a snapshot, and fails by a conflict.
        LostUpserts { repeats_left: if cx.at.writes().is_none() { REPEATS_FOR_ID_MAX } else { 0 } }
    }

    /// What a duplicate is for the next attempt.
    pub(super) fn tentative(&self) -> Option<Tentative> {
        (self.repeats_left > 0).then_some(Tentative::Duplicate)
    }

    /// Whether the statement must search again after its insert has ended like this.
    pub(super) fn repeats(
        &mut self,
        record: &CollectionRecord,
        target: &ReadSpec,
        done: &Result<OperationReply>,
    ) -> bool {
        if self.repeats_left == 0 || !is_duplicate(done) {
            return false;
        }
        match duplicate_id(done).filter(|_| record.placement_key().is_some() && target.hint.is_none()) {
            Some(id) if is_only(target, &id) => {}
            Some(_) => self.repeats_left -= 1,
            None => self.repeats_left = 0,
        }
        true
    }
}

/// Whether the only statement of an operation has failed because of a unique index.
pub(super) fn is_duplicate(done: &Result<OperationReply>) -> bool {
    error_of(done).is_some_and(|error| error.code == Code::DUPLICATE_KEY)
}

fn duplicate_id(done: &Result<OperationReply>) -> Option<Bson> {
    let details = Document::from_reader(error_of(done)?.details.as_deref()?).ok()?;
    details.get_document("keyValue").ok().filter(|key| key.len() == 1)?.get("_id").cloned()
}

/// Whether the filter is certain to match the document with this `_id`.
fn is_only(target: &ReadSpec, id: &Bson) -> bool {
    let filter = target.filter.as_ref().map(|filter| filter.to_document());
    filter.is_some_and(|filter| {
        filter == bson::doc! { "_id": id } || filter == bson::doc! { "_id": { "$eq": id } }
    })
}
