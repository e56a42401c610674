//! Deletes the documents and indexes of a shard that has ended for good. The shard stays for its change log.
//!
//! Always holds: one entry deletes all of them and marks the state, and only in a sealed shard.

use base::{Code, Error};
use storage::{KeyRange, KvBatch};

use super::configure::with_state;
use super::{Evaluation, ShardReply};
use crate::encoding::{Count, CountChange, VACATED_TAGS};
use crate::state::ShardState;

pub(super) fn evaluate(state: &ShardState, count: Count) -> Evaluation {
    if !state.may_be_vacated() {
        let message = "Only a sealed shard that has no transactions can be vacated";
        return Evaluation::refused(Error::new(Code::ILLEGAL_OPERATION, message));
    }
    let mut batch = KvBatch::default();
    for tag in VACATED_TAGS.into_iter().filter(|_| !state.is_vacated) {
        batch.delete_range(KeyRange::prefix(vec![tag]));
    }
    let counted =
        CountChange { documents: -count.documents.cast_signed(), bytes: -count.bytes.cast_signed() };
    let vacated = ShardState { is_vacated: true, ..state.clone() };
    Evaluation { counted, ..with_state(state, vacated, batch, ShardReply::Done) }
}
