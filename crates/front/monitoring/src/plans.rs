//! Adds plans and suggested indexes to lists of operations.
//!
//! A listed operation has no plan, but an example of its read, which is planned when somebody looks.
//! Always holds: examples are removed before the client gets the list.

use std::sync::Arc;
use std::time::Duration;

use base::{InterruptReason, Namespace};
use bson::Document;
use document::DocRef;
use router::OperationContext;
use router::command::{Hint, ReadSpec};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use crate::monitor::Monitor;
use crate::summary::EXAMPLE;

/// Only the first operations of a list get advice.
pub(crate) const ADVISED_MAX: usize = 20;
/// How long a list waits for advice.
const ADVICE_TIMEOUT: Duration = Duration::from_millis(500);

/// Removes the example of an operation, and returns its read.
fn take_read(operation: &mut Document) -> Option<(Namespace, ReadSpec)> {
    let example = operation.remove(EXAMPLE)?;
    let example = example.as_document()?;
    let pipeline = example.get_array("pipeline").ok()?;
    let first = pipeline.first().and_then(|stage| stage.as_document()?.keys().next());
    // These stages find their documents in their own way.
    if first.is_some_and(|stage| {
        matches!(
            stage.as_str(),
            "$geoNear" | "$vectorSearch" | "$rankFusion" | "$scoreFusion" | "$search" | "$searchMeta"
        )
    }) {
        return None;
    }
    let hint = DocRef::Tree(example).get("hint").and_then(|hint| Hint::parse(&hint).ok()?);
    let namespace = Namespace::parse(operation.get_str("ns").ok()?).ok()?;
    Some((namespace, ReadSpec { hint, ..router::leading_read(pipeline) }))
}

impl Monitor {
    /// Replaces the examples with `planSummary` and `suggestedIndex`, as far as shards answer in time. Returns how many were asked for.
    pub async fn add_plans(&self, operations: &mut [Document]) -> usize {
        self.add_plans_within(operations, ADVICE_TIMEOUT).await
    }

    /// The same with another limit of time.
    pub(crate) async fn add_plans_within(&self, operations: &mut [Document], limit: Duration) -> usize {
        let deadline = Some(self.clock.monotonic() + limit);
        let context =
            OperationContext { deadline, interrupt: base::Interrupt::new(), ..OperationContext::default() };
        let mut pending = Vec::new();
        for operation in operations {
            let Some((namespace, read)) = take_read(operation).filter(|_| pending.len() < ADVISED_MAX) else {
                continue;
            };
            let (backend, context, (sender, receiver)) =
                (Arc::clone(&self.backend), context.clone(), oneshot::channel());
            // Parsing a filter may take long. The list does not wait for query threads that are busy.
            self.backend.spawn_query(Box::pin(async move {
                if !sender.is_closed() {
                    drop(sender.send(backend.advise(&context, namespace, read).await));
                }
            }));
            pending.push((operation, receiver));
        }
        let (asked, until) = (pending.len(), Instant::now() + limit);
        for (operation, receiver) in pending {
            if let Ok(Ok(Some(advice))) = timeout_at(until, receiver).await {
                operation.extend(advice);
            }
        }
        context.interrupt.raise(InterruptReason::DeadlinePassed);
        asked
    }
}
