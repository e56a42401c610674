//! `refreshSessions`: keeps the cursors with `noCursorTimeout` of these sessions open, on all nodes. Retry records expire some
//! time after their write, and cannot be extended.

use base::Result;
use protocol::reply::Reply;
use router::ClientRequest;

use super::listed;
use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    api_v1: true,
    needs: Needs::SignIn,
    audit: Audit::Never,
    ..Spec::asynchronous(
        "refreshSessions",
        "Keeps sessions and their cursors with noCursorTimeout from expiring.",
        |call| Box::pin(run(call)),
    )
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    if let Some(list) = listed::list(call)? {
        let request = ClientRequest::RefreshSessions(listed::sessions(call, list)?);
        call.state.backend.client_operations(None, request).await?;
    }
    Ok(Reply::new().ok())
}
