//! `killSessions`: interrupts the operations of the given sessions and closes their cursors. An empty list means all
//! sessions of the user.

use base::Result;
use protocol::reply::Reply;
use router::{ClientRequest, SessionSelection};

use super::end_sessions::end;
use super::listed;
use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    any_fields: true,
    needs: Needs::SignIn,
    audit: Audit::Always,
    ..Spec::asynchronous("killSessions", "Interrupts the operations of the given sessions.", |call| {
        Box::pin(run(call))
    })
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let sessions = listed::sessions(call, listed::required_list(call)?)?;
    // Without a list, the user's own sessions are meant.
    let users = call.context.user.filter(|_| sessions.is_empty()).into_iter().collect();
    kill(call, SessionSelection { sessions, users }).await?;
    Ok(Reply::new().ok())
}

/// Ends sessions whose clients are connected to any node.
pub(super) async fn kill(call: &Call<'_>, selection: SessionSelection) -> Result<()> {
    end(call, &|session, user| selection.selects(session, user));
    call.state.backend.client_operations(None, ClientRequest::KillSessions(selection)).await.map(drop)
}
