//! Records the events of clients in the audit log (`access::audit`), if the node has one.

use std::time::Duration;

use access::audit::{Waiter, shortened, user_names};
use base::{Code, Error, Result};
use bson::Document;
use tokio::sync::oneshot;
use tracing::info;

use crate::call::Call;
use crate::node::clients::Client;
use crate::node::state::WireState;

/// A command with more collections gets several lines, so that no client can hide one among others.
pub(crate) const LINE_COLLECTIONS_MAX: usize = 32;
/// A command is refused if the disk of the audit log takes longer for its first line.
pub(crate) const ANNOUNCE_WAIT_MAX: Duration = Duration::from_secs(10);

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
    log.record_of_node(state.clock.wall_ms(), kind, detail, None);
}

/// Records that the node is about to do what an operator has asked for without a connection. Fails if a required log has not got the line.
pub(crate) async fn announce_of_node(state: &WireState, detail: Document) -> Result<()> {
    let Some(log) = state.settings.audit_log.as_ref().filter(|log| log.is_required()) else { return Ok(()) };
    let (sender, written) = oneshot::channel();
    let waiter = Waiter { needs_sync: true, confirm: Box::new(move || sender.send(()).unwrap_or(())) };
    log.record_of_node(state.clock.wall_ms(), "commandStarted", detail, Some(waiter));
    let message = "the audit log cannot be written, so nothing was changed: make room on its disk";
    let written = tokio::time::timeout(ANNOUNCE_WAIT_MAX, written).await;
    written.ok().and_then(std::result::Result::ok).ok_or_else(|| Error::new(Code::OPERATION_FAILED, message))
}

/// Says in the node's ordinary log that a client has dropped something, also if there is no audit log.
pub(crate) fn log_drop(client: &Client, what: &str) {
    let users = user_names(&client.identity);
    info!(client = %client.peer, ?users, "dropped {}", shortened(what).replace(char::is_control, "?"));
}
