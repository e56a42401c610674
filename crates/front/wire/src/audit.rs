//! Records the events of clients in the audit log (`access::audit`), if the node has one.

use access::audit::{Waiter, shortened, user_names};
use bson::Document;
use tokio::sync::oneshot;
use tracing::info;

use crate::call::Call;
use crate::clients::Client;
use crate::state::WireState;

/// A command with more collections gets several lines, so that no client can hide one among others.
pub(crate) const LINE_COLLECTIONS_MAX: usize = 32;

/// Records an event of a connection. `detail` must have only names, never document contents or secrets. Returns at once.
pub(crate) fn record(state: &WireState, client: &Client, kind: &'static str, detail: Document) {
    let Some(log) = &state.settings.audit_log else { return };
    log.record(state.clock.wall_ms(), client.id, client.peer, &client.identity, kind, detail);
}

/// Records that a command is about to run. The receiver gets an error if the file has not got the line.
pub(crate) fn announce(call: &Call<'_>, detail: Document, needs_sync: bool) -> oneshot::Receiver<()> {
    let (sender, written) = oneshot::channel();
    if let Some(log) = call.state.audit_log() {
        // Sending fails if the command has given up.
        let waiter = Waiter { needs_sync, confirm: Box::new(move || sender.send(()).unwrap_or(())) };
        let (wall_ms, client) = (call.state.clock.wall_ms(), call.client);
        log.announce(wall_ms, client.id, client.peer, &client.identity, detail, waiter);
    }
    written
}

/// Gives the line of an audited command another kind than its name, or more detail. The same rules apply to that.
pub(crate) fn describe(call: &Call<'_>, kind: &'static str, detail: Document) {
    call.audit_event.get_or_init(|| Box::new((kind, detail)));
}

/// Records an event that no client has caused.
pub(crate) fn record_of_node(state: &WireState, kind: &'static str, detail: Document) {
    let Some(log) = &state.settings.audit_log else { return };
    log.record_of_node(state.clock.wall_ms(), kind, detail);
}

/// Says in the node's ordinary log that a client has dropped something, also if there is no audit log.
pub(crate) fn log_drop(client: &Client, what: &str) {
    let users = user_names(&client.identity);
    info!(client = %client.peer, ?users, "dropped {}", shortened(what).replace(char::is_control, "?"));
}
