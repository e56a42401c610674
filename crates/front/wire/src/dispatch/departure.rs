//! What happens to the commands of a client that has left.
//!
//! Reads end with their client. Writes go on, as in MongoDB: a client with `w: 0` never waits for them, and an `updateMany`
//! must not stop halfway because its client has timed out. They run in the task of their connection, so they keep its slot and its
//! memory, and `currentOp` and `killOp` find them. Always holds: such a write ends at its `maxTimeMS`, or without one at most
//! [`WRITE_TIME_MAX`] after the client was found to be gone.

use std::time::Duration;

use base::{Interrupt, InterruptReason};
use document::RawDoc;
use protocol::value::is_truthy;
use tokio::time::Instant;

/// How long all remaining writes of a client may take together after it has left.
const WRITE_TIME_MAX: Duration = Duration::from_secs(5 * 60);

/// A client has left.
#[derive(Clone, Copy)]
pub(crate) struct Departure {
    writes_end: Instant,
}

impl Departure {
    /// The client has just left.
    pub(crate) fn now() -> Departure {
        Departure { writes_end: Instant::now() + WRITE_TIME_MAX }
    }

    /// Whether it is too late to begin another one of its requests.
    pub(crate) fn is_overdue(self) -> bool {
        Instant::now() >= self.writes_end
    }

    /// Waits for the end of the write `body`, and interrupts it if it takes too long.
    pub(crate) async fn finish<F: Future + Unpin>(
        self,
        body: RawDoc<'_>,
        interrupt: &Interrupt,
        mut running: F,
    ) -> F::Output {
        if body.get("maxTimeMS").is_some_and(|limit| is_truthy(&limit)) {
            return running.await;
        }
        if let Ok(outcome) = tokio::time::timeout_at(self.writes_end, &mut running).await {
            return outcome;
        }
        let namespace = crate::dispatch::operations::namespace(body);
        tracing::warn!(namespace, "a write was interrupted, because its client left {WRITE_TIME_MAX:?} ago");
        interrupt.raise(InterruptReason::DeadlinePassed);
        running.await
    }
}

#[cfg(test)]
mod tests {
    use bson::{Document, doc};
    use document::DocBuf;

    use super::*;
    use crate::command::outlives_client;

    fn encoded(command: &Document) -> DocBuf {
        DocBuf::encode(command).expect("encodes")
    }

    #[test]
    fn only_writes_outside_of_transactions_outlive_their_client() {
        for (command, outlives) in [
            (doc! { "update": "c" }, true),
            (doc! { "bulkWrite": 1 }, true),
            (doc! { "createIndexes": "c" }, true),
            (doc! { "commitTransaction": 1, "autocommit": false }, true),
            (doc! { "aggregate": "c", "pipeline": [{ "$match": {} }, { "$merge": "d" }] }, true),
            (doc! { "aggregate": "c", "pipeline": [{ "$match": {} }] }, false),
            (doc! { "update": "c", "autocommit": false }, false),
            (doc! { "find": "c" }, false),
        ] {
            assert_eq!(outlives_client(encoded(&command).as_raw()), outlives, "{command}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_endless_write_ends_at_the_default_deadline_unless_it_has_its_own() {
        for (limit_ms, is_interrupted) in [(0, true), (3_600_000, false)] {
            let (departure, interrupt) = (Departure::now(), Interrupt::new());
            let body = encoded(&doc! { "update": "c", "maxTimeMS": limit_ms });
            let running = Box::pin(tokio::time::timeout(2 * WRITE_TIME_MAX, interrupt.raised()));
            let ended = departure.finish(body.as_raw(), &interrupt, running).await;
            assert_eq!(ended.ok(), is_interrupted.then_some(InterruptReason::DeadlinePassed));
            assert!(departure.is_overdue());
        }
    }
}
