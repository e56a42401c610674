//! `killAllSessionsByPattern`: interrupts the operations of the sessions that a pattern selects, and closes their cursors. A
//! pattern has a session, or users. An empty list means all sessions.

use access::action;
use base::Result;
use document::RawDoc;
use protocol::reply::Reply;
use router::SessionSelection;

use super::kill_sessions::kill;
use super::listed;
use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{Accepts, Field, Fields, Unless, field, refused};

pub(crate) const SPEC: Spec = Spec {
    any_fields: true,
    needs: Needs::Cluster(action("killAnySession")),
    audit: Audit::Always,
    ..Spec::asynchronous(
        "killAllSessionsByPattern",
        "Interrupts the operations of selected sessions.",
        |call| Box::pin(run(call)),
    )
};

/// The fields of a pattern.
pub(crate) const PATTERN: &[Field] = &[
    field("lsid", Accepts::Object),
    refused("roles", Accepts::Array, Unless::Empty, "use users"),
    refused("uid", Accepts::Any, Unless::Null, "use users, or lsid with its uid"),
    field("users", Accepts::Array),
];

async fn run(call: &Call<'_>) -> Result<Reply> {
    let patterns = listed::documents(call.spec.name, listed::required_list(call)?)?;
    if patterns.is_empty() {
        kill(call, SessionSelection::default()).await?;
    }
    let selected = patterns.into_iter().map(|pattern| selection(call, pattern));
    for selection in selected.collect::<Result<Vec<_>>>()?.into_iter().flatten() {
        kill(call, selection).await?;
    }
    Ok(Reply::new().ok())
}

/// What a pattern selects. `None` if its users do not exist, because an empty selection would mean all sessions.
fn selection(call: &Call<'_>, pattern: RawDoc<'_>) -> Result<Option<SessionSelection>> {
    let fields = Fields::read("killAllSessionsByPattern", PATTERN, pattern)?;
    let session = fields.element("lsid").map(|session| call.session("lsid", RawDoc::new(session.value)));
    let sessions = session.transpose()?.into_iter().collect();
    let Some(given) = fields.value("users").and_then(|users| users.as_array()) else {
        return Ok(Some(SessionSelection { sessions, users: Vec::new() }));
    };
    let (users, names_any) = listed::users(call, given)?;
    Ok((!names_any || !users.is_empty()).then_some(SessionSelection { sessions, users }))
}
