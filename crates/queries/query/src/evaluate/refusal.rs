//! Makes refusals final (`docs/decisions/089-final-refusals.md`).
//!
//! A statement for one document that fails, matches nothing or changes nothing is in the retry record like one that has written.
//! Otherwise an abandoned attempt could take effect after its client was told the opposite. Of an error, only the code is recorded.

use base::{Code, Error};

use super::{EvaluationBug, Outcome, Tentative, WriteContext, WriteOp, WriteRequest};

/// Errors after which the router or the shard's node sends the statement again.
const REPEATED: [Code; 5] = [
    Code::STEP_LIMIT_EXCEEDED,
    Code::LOCK_BUSY,
    Code::WRITE_CONFLICT,
    Code::STALE_CONFIG,
    Code::WOULD_CHANGE_OWNING_SHARD,
];

pub(super) fn are_recorded(cx: &WriteContext) -> bool {
    cx.bug != Some(EvaluationBug::RefusalNotRecorded)
}

/// What the retry record keeps of a statement for one document. `None` if the result is not its last one.
pub(super) fn final_outcome(
    request: &WriteRequest,
    op: &WriteOp,
    result: &base::Result<Outcome>,
) -> Option<Outcome> {
    let (upserts, failed_move) = match op {
        WriteOp::Update { upsert, candidates, .. } => {
            (upsert.is_some() && candidates.exact, request.failed_move)
        }
        _ => (false, None),
    };
    match (result, request.tentative) {
        (Ok(Outcome::LostCandidate), _) => None,
        (
            Ok(Outcome::Updated { matched: 0, upserted: None, .. } | Outcome::Deleted { deleted: 0, .. }),
            Some(Tentative::Miss),
        ) => None,
        (Ok(outcome), _) => Some(outcome.clone()),
        (Err(error), Some(Tentative::Duplicate)) if upserts && error.code == Code::DUPLICATE_KEY => None,
        (Err(error), _) if error.code == Code::WOULD_CHANGE_OWNING_SHARD => failed_move.map(Outcome::Refused),
        (Err(error), _) => (!REPEATED.contains(&error.code)).then_some(Outcome::Refused(error.code)),
    }
}

/// MongoDB's `IncompleteTransactionHistory`. It is recorded for a statement that was executed, in place of a reply that was forgotten.
pub(super) const REPLY_FORGOTTEN: Code = Code(217);

/// The error for a recorded refusal whose reason is gone.
pub fn earlier_refusal(code: Code) -> Error {
    if code == REPLY_FORGOTTEN {
        return Error::new(
            code,
            "This write was executed, but its reply was removed with the history of its collection",
        );
    }
    let reason = if code == Code::DUPLICATE_KEY { "E11000 duplicate key error: an" } else { "An" };
    Error::new(
        code,
        format!(
            "{reason} earlier attempt at this write has failed, so it is not executed. Send it as a new write"
        ),
    )
}
