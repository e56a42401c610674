//! Sends a change stream away again that its driver has resumed on an impaired node (`crate::dispatch::dismissal`).
//!
//! A driver gives a stream up if the resuming `aggregate` fails, but it resumes after any number of failed `getMore`. So the `aggregate`
//! succeeds, with a cursor that does not exist. The driver then selects a node anew, until it finds one that is well.
//!
//! Always holds: the reply has no events, and repeats the position that was asked for. Some drivers remember only the token of their
//! newest cursor, and without one resume at the `operationTime` of its reply.

use std::time::Duration;

use base::{Result, Timestamp};
use document::{DocBuf, Value};
use protocol::reply::Reply;

use super::stream_labels;
use crate::call::Call;
use crate::command::reads::aggregate;
use crate::dispatch::dismissal::DEFERRED_CURSOR;

/// How long the `getMore` waits, so that a driver without another node does not spin.
const PAUSE: Duration = Duration::from_millis(500);

/// The reply, if the call resumes a change stream and this node is impaired.
pub(super) fn open(call: &Call<'_>) -> Result<Option<Reply>> {
    let Some(position) = stream_labels::resumed_position(call) else { return Ok(None) };
    if call.state.impairment().is_none()
        || call.is_in_transaction()
        || call.fields.bool("explain") == Some(true)
    {
        return Ok(None);
    }
    let namespace = aggregate::parse(call)?.namespace.to_string();
    if let Value::Timestamp(time) = position {
        // Zero would stand for no cutoff.
        let time = time.max(Timestamp::from_u64(1));
        call.context.offload.note_cutoff(time.min(call.state.backend.operation_time()));
    }
    let token = position.as_document().map(|token| DocBuf::encode(&token.to_document())).transpose()?;
    let mut reply = Reply::new();
    reply.cursor(DEFERRED_CURSOR.0, &namespace, "firstBatch", &[], None, token.as_ref());
    Ok(Some(reply.ok()))
}

/// Whether the call is the `getMore` after such a reply.
pub(super) fn is_continued(call: &Call<'_>) -> bool {
    stream_labels::cursor(call) == Some(DEFERRED_CURSOR)
}

/// Delays that `getMore`, which then fails with `CursorNotFound` (43). That error leaves the driver's other connections alone.
/// Behind a load balancer only a new connection reaches another node, so there the `getMore` waits for its dismissal.
pub(super) async fn pause(call: &Call<'_>) -> Result<()> {
    while call.state.impairment().is_some() && call.state.phase() < crate::node::state::Phase::Closing {
        tokio::time::sleep(PAUSE).await;
        call.context.interrupt.check()?;
        if !call.client.is_load_balanced() {
            break;
        }
    }
    Ok(())
}
