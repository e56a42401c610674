//! Turns clients away from a node that was removed from the cluster, and still runs.
//!
//! `dispatch` calls it before every command. Always holds: such a node serves no data, because its copies and its users are stale.
//! It only answers what `psdb status` needs to explain that.

use base::{Code, Error, Result};

use crate::call::{Call, Needs};

/// Fails with `ShutdownInProgress` (91), after which drivers avoid the node, and retry on another one.
pub(crate) fn check(call: &Call<'_>) -> Result<()> {
    if !call.state.backend.is_removed() || is_answered(call) {
        return Ok(());
    }
    let message = "This node was removed from the cluster. Connect to another node, and stop this one.";
    Err(Error::new(Code::SHUTDOWN_IN_PROGRESS, message))
}

/// Whether a node that serves no data still answers this command.
#[cold]
pub(crate) fn is_answered(call: &Call<'_>) -> bool {
    match call.spec.name {
        "hello" => is_command_line(call).unwrap_or(false),
        "psdbHealth" | "psdbStatus" | "serverStatus" | "shutdown" => true,
        _ => matches!(call.spec.needs, Needs::Nothing),
    }
}

/// Whether this is the handshake of PSDB's own client.
pub(crate) fn is_command_line(hello: &Call<'_>) -> Option<bool> {
    let driver = hello.fields.value("client")?.as_document()?.get("driver")?.as_document()?;
    Some(driver.get("name")?.as_str()? == "psdb")
}
