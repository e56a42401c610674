//! The author of a command that writes, for the history: its user, its application and its shape (`base::stamp`).

use base::{Author, Stamp};
use monitoring::profiler::shape;
use protocol::message::Request;

use crate::call::{Call, transaction};
use crate::command::reads::aggregate;

/// The commands that an undo must know of while they run.
const WRITING_DOCUMENTS: [&str; 8] =
    ["insert", "update", "delete", "findAndModify", "bulkWrite", "aggregate", "mapReduce", "convertToCapped"];

/// `None` if the command writes nothing of its own, or if the cluster keeps no history. Also notes the stamp for `currentOp`.
#[inline]
pub(crate) fn stamp(call: &Call<'_>, request: &Request) -> Option<Stamp> {
    let output = aggregate::output(call);
    let writes = if call.spec.writes { !transaction::is_end(call) } else { output.is_some() };
    let stamp = writes.then(|| call.state.backend.new_stamp(&call.context, &|| author(call, request)))??;
    // A transaction has no events before its commit, and then has all of them.
    if WRITING_DOCUMENTS.contains(&call.spec.name)
        && !call.is_in_transaction()
        && let Some(command) = &mut call.client.running.lock().command
    {
        command.statement = Some((stamp.clone(), output));
    }
    Some(stamp)
}

fn author(call: &Call<'_>, request: &Request) -> Author {
    // Clients can sign in where nothing is checked.
    let authority = call.authority.clone().unwrap_or_else(|| call.state.authority(call.client));
    let user = authority.users.first();
    let user = user.map(|user| [&user.name.name, "@", &user.name.database].concat()).unwrap_or_default();
    let application = call.client.application.lock();
    Author::new(&user, application.as_deref().unwrap_or_default(), &shape::brief(call.spec.name, request))
}
