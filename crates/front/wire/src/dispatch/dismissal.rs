//! Sends clients away from an impaired node: one that is cut off, or whose disk hangs (`docs/decisions/135-hung-nodes.md`).
//!
//! The node cannot know whether a client has a better node, so it leaves the choice to the driver:
//!
//! 1. The waiting `hello` of the driver's monitor fails. The driver gives up its connections to this node, and measures the node anew.
//! 2. `hello` now answers late, so the driver selects this node only if it has no other.
//! 3. Commands that wait on the old connections fail, and the driver retries them.
//!
//! Always holds: only commands of a kind that drivers repeat are dismissed. Drivers retry once, so a command on a new connection waits as
//! on any node, unless its transaction or change stream ties it to this node. A dismissed command ends as if its client had left.

use std::time::Duration;

use base::{Code, Error};
use document::{RawDoc, Value};
use protocol::message::Request;
use protocol::reply::Reply;
use router::command::CursorId;

use crate::command::{self, outlives_client};
use crate::node::clients::Client;
use crate::node::state::WireState;

/// How long a command may still take. In this time, the driver also learns of other nodes that were cut off together with this one.
const GRACE: Duration = Duration::from_millis(500);
/// The same behind a load balancer, whose health check must fail first. Otherwise the retry might come back here.
const LOAD_BALANCED_GRACE: Duration = Duration::from_secs(1);

/// The cursor of every change stream that is resumed on an impaired node (`dispatch::deferred_stream`). It is never open.
pub(crate) const DEFERRED_CURSOR: CursorId = CursorId(i64::MAX);

/// A command that drivers repeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Repeatable {
    Monitor,
    Read,
    Write,
    FirstStatement,
    Statement,
    TransactionEnd,
    Stream,
}

impl Repeatable {
    fn of(
        body: RawDoc<'_>,
        is_first_commit: bool,
        is_stream: impl FnOnce(CursorId) -> bool,
    ) -> Option<Repeatable> {
        let (name, target) = body.iter().next()?;
        let has = |field: &str| body.get(field).is_some();
        Some(match command::find(name)?.name {
            "hello" if has("maxAwaitTimeMS") => Repeatable::Monitor,
            "commitTransaction" if !is_first_commit && may_be_retry(body) => Repeatable::Write,
            "commitTransaction" | "abortTransaction" => Repeatable::TransactionEnd,
            _ if has("startTransaction") => Repeatable::FirstStatement,
            _ if has("autocommit") => Repeatable::Statement,
            _ if has("txnNumber") => Repeatable::Write,
            "getMore" => match target {
                Value::Int64(id) => is_stream(CursorId(id)).then_some(Repeatable::Stream)?,
                _ => return None,
            },
            "aggregate" if outlives_client(body) => return None,
            "aggregate" | "count" | "distinct" | "find" | "listCollections" | "listDatabases"
            | "listIndexes" => Repeatable::Read,
            _ => return None,
        })
    }

    /// Whether the driver has sent it here because of an earlier command, and not by its choice.
    fn is_tied_to_node(self) -> bool {
        matches!(self, Repeatable::Statement | Repeatable::TransactionEnd | Repeatable::Stream)
    }

    fn label(self) -> Option<&'static str> {
        match self {
            Repeatable::Monitor | Repeatable::Read => None,
            Repeatable::Write | Repeatable::TransactionEnd => Some("RetryableWriteError"),
            Repeatable::FirstStatement | Repeatable::Statement => Some("TransientTransactionError"),
            Repeatable::Stream => Some("ResumableChangeStreamError"),
        }
    }
}

/// Drivers select a node anew for the retry of a commit, and add a `wtimeout` unless the application has set one. With `timeoutMS` they add
/// none, but retry again and again.
fn may_be_retry(commit: RawDoc<'_>) -> bool {
    matches!(commit.get("writeConcern"), Some(Value::Document(concern)) if concern.get("wtimeout").is_some())
}

/// Resolves when the client should repeat this running request elsewhere. The connection must then be closed, after the reply if there is one.
pub(crate) async fn dismissal(state: &WireState, client: &Client, request: &Request) -> Option<Box<Reply>> {
    loop {
        client.impaired.notified().await;
        let is_first_commit = client.running.lock().is_first_commit;
        let kind = Repeatable::of(request.body.as_raw(), is_first_commit, |cursor| {
            state.backend.cursor_watch(cursor).is_some()
                || (cursor == DEFERRED_CURSOR && client.is_load_balanced())
        });
        let Some(kind) = kind.filter(|kind| {
            !request.more_to_come && (kind.is_tied_to_node() || state.predates_impairment(client))
        }) else {
            continue;
        };
        if kind != Repeatable::Monitor {
            tokio::time::sleep(if client.is_load_balanced() { LOAD_BALANCED_GRACE } else { GRACE }).await;
        }
        let Some(reason) = state.impairment() else { continue };
        // After a reply, the Node.js driver would retry on the connection that it has pinned for the cursor.
        if kind == Repeatable::Read && client.is_load_balanced() {
            return None;
        }
        let error = Error::new(Code::SHUTDOWN_IN_PROGRESS, format!("{reason}: retry on another node"));
        return Some(Box::new(Reply::from_error(&error, kind.label().map(str::to_owned).as_slice())));
    }
}

#[cfg(test)]
mod tests {
    use bson::doc;
    use document::DocBuf;

    use super::*;

    #[test]
    fn only_what_drivers_repeat_is_dismissed() {
        for (command, expected) in [
            (doc! { "isMaster": 1, "maxAwaitTimeMS": 500 }, Some(Repeatable::Monitor)),
            (doc! { "hello": 1 }, None),
            (doc! { "psdbHealth": 1 }, None),
            (doc! { "update": "c" }, None),
            (doc! { "update": "c", "txnNumber": 1 }, Some(Repeatable::Write)),
            (
                doc! { "find": "c", "autocommit": false, "startTransaction": true },
                Some(Repeatable::FirstStatement),
            ),
            (doc! { "update": "c", "txnNumber": 1, "autocommit": false }, Some(Repeatable::Statement)),
            (doc! { "commitTransaction": 1, "autocommit": false }, Some(Repeatable::TransactionEnd)),
            (doc! { "commitTransaction": 1, "writeConcern": { "wtimeout": 1 } }, Some(Repeatable::Write)),
            (doc! { "aggregate": "c", "pipeline": [] }, Some(Repeatable::Read)),
            (doc! { "aggregate": "c", "pipeline": [{ "$out": "d" }] }, None),
            (doc! { "getMore": 1_i64 }, Some(Repeatable::Stream)),
            (doc! { "getMore": 2_i64 }, None),
        ] {
            let body = DocBuf::encode(&command).expect("encodes");
            assert_eq!(Repeatable::of(body.as_raw(), false, |cursor| cursor.0 == 1), expected, "{command}");
        }
    }

    #[test]
    fn a_first_commit_is_no_retry_even_with_the_applications_timeout() {
        let commit = DocBuf::encode(&doc! { "commitTransaction": 1, "writeConcern": { "wtimeout": 5_000 } });
        let kind = Repeatable::of(commit.expect("encodes").as_raw(), true, |_| false);
        assert_eq!(kind, Some(Repeatable::TransactionEnd));
    }
}
