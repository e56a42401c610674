//! The author of a command that writes, for the history: its user, its application and its shape (`base::stamp`).

use base::{Author, Stamp};
use protocol::message::Request;

use crate::call::{Call, transaction};
use crate::command::reads::aggregate;
use crate::profiler::shape;

/// `None` if the command writes nothing of its own, or if the cluster keeps no history.
#[inline]
pub(crate) fn stamp(call: &Call<'_>, request: &Request) -> Option<Stamp> {
    let writes =
        if call.spec.writes { !transaction::is_end(call) } else { aggregate::output(call).is_some() };
    writes.then(|| call.state.backend.new_stamp(&call.context, &|| author(call, request)))?
}

fn author(call: &Call<'_>, request: &Request) -> Author {
    // Clients can sign in where nothing is checked.
    let authority = call.authority.clone().unwrap_or_else(|| call.state.authority(call.client));
    let user = authority.users.first();
    let user = user.map(|user| [&user.name.name, "@", &user.name.database].concat()).unwrap_or_default();
    let application = call.client.application.lock();
    Author::new(&user, application.as_deref().unwrap_or_default(), &shape::brief(call.spec.name, request))
}
