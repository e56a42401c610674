//! `killAllSessions`: interrupts the operations of all sessions of the given users and closes their cursors. An empty
//! list means all users.

use access::action;
use base::Result;
use protocol::reply::Reply;
use router::SessionSelection;

use super::kill_sessions::kill;
use super::listed;
use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    any_fields: true,
    needs: Needs::Cluster(action("killAnySession")),
    audit: Audit::Always,
    ..Spec::asynchronous("killAllSessions", "Interrupts the operations of all sessions.", |call| {
        Box::pin(run(call))
    })
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let (users, names_any) = listed::users(call, listed::required_list(call)?)?;
    // Users who do not exist have no sessions, and an empty selection means all.
    if !names_any || !users.is_empty() {
        kill(call, SessionSelection { sessions: Vec::new(), users }).await?;
    }
    Ok(Reply::new().ok())
}
