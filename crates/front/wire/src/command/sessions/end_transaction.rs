//! `commitTransaction` and `abortTransaction`.

use base::{Code, Error, Result};
use bson::Document;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::command::audited;
use crate::request::fields::{Accepts, Field, field};

const FIELDS: &[Field] = &[field("recoveryToken", Accepts::Object)];

pub(crate) const COMMIT: Spec = Spec {
    fields: FIELDS,
    admin_only: true,
    writes: true,
    api_v1: true,
    needs: Needs::SignIn,
    audit: Audit::When(audited::end_transaction),
    ..Spec::asynchronous("commitTransaction", "Commits a multi-document transaction.", |call| {
        Box::pin(commit(call))
    })
};

pub(crate) const ABORT: Spec = Spec {
    fields: FIELDS,
    admin_only: true,
    writes: true,
    api_v1: true,
    needs: Needs::SignIn,
    audit: Audit::When(audited::end_transaction),
    ..Spec::asynchronous("abortTransaction", "Aborts a multi-document transaction.", |call| {
        Box::pin(abort(call))
    })
};

async fn commit(call: &Call<'_>) -> Result<Reply> {
    let is_first = call.state.backend.is_transaction_open(&call.context);
    call.client.running.lock().is_first_commit = is_first;
    call.state.backend.commit_transaction(&call.context, token(call)?.as_ref()).await?;
    Ok(Reply::new().ok())
}

async fn abort(call: &Call<'_>) -> Result<Reply> {
    call.state.backend.abort_transaction(&call.context, token(call)?.as_ref()).await?;
    Ok(Reply::new().ok())
}

/// The recovery token. Fails with `CommandFailed` (125) outside of a transaction.
fn token(call: &Call<'_>) -> Result<Option<Document>> {
    if !call.is_in_transaction() {
        let message = format!("{} must be run within a transaction", call.spec.name);
        return Err(Error::new(Code::COMMAND_FAILED, message));
    }
    // Without a token, a commit may cost an entry in every shard. An empty one says that nothing was written.
    let has_only_read =
        || call.authority.as_ref().is_some_and(|authority| !authority.may_write()).then(Document::new);
    Ok(call.document("recoveryToken").map(|token| token.to_document()).or_else(has_only_read))
}
