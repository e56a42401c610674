//! `endSessions`: ends sessions that the client no longer needs. Interrupts their running reads and closes their
//! cursors. Their writes go on: drivers send this command when they are closed.

use base::{Result, SessionId, UserId};
use protocol::reply::Reply;

use super::listed;
use crate::call::{Audit, Call, Needs, Spec};
use crate::command::outlives_client;

pub(crate) const SPEC: Spec = Spec {
    api_v1: true,
    needs: Needs::Nothing,
    audit: Audit::Never,
    ..Spec::sync("endSessions", "Ends sessions before they expire.", run)
};

fn run(call: &Call<'_>) -> Result<Reply> {
    let mut sessions = match listed::list(call)? {
        Some(list) => listed::sessions(call, list)?,
        None => Vec::new(),
    };
    sessions.sort_unstable();
    end(call, &|session, _| sessions.binary_search(&session).is_ok());
    Ok(Reply::new().ok())
}

/// Ends the sessions that `ended` selects by their id and their user: interrupts their operations on other connections,
/// and closes their cursors.
pub(super) fn end(call: &Call<'_>, ended: &dyn Fn(SessionId, Option<UserId>) -> bool) {
    let spares_writes = call.spec.name == SPEC.name;
    call.state.clients.interrupt_sessions(
        call.client.id,
        |body| spares_writes && outlives_client(body),
        ended,
    );
    call.state.backend.end_sessions(ended);
}
