//! Copies of a collection by causal and majority reads, from primaries and secondaries.
//!
//! Invariant: a copy has each document as it was at the time that its read reports, or later. So a change stream from that time
//! completes the copy. The time is not before the read's `afterClusterTime`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Interrupt, NodeId, Timestamp};
use bson::{Bson, Document};
use futures::future::BoxFuture;
use router::command::{AggregateCommand, FindCommand, GetMoreCommand, ReadMode, ReadPreference, ReadSpec};
use router::read_time::Cutoff;
use router::{CursorBackend, OperationContext, ReadBackend, Router, offload};

use super::client::namespace;
use super::streams::apply;
use crate::rpc::call_router;
use crate::world::World;

const TIMEOUT_MS: u64 = 10_000;

/// What a read has returned.
pub(super) struct ReadCopy {
    after: Timestamp,
    cutoff: Option<Timestamp>,
    documents: BTreeMap<String, Document>,
}

impl ReadCopy {
    /// Reads a collection through a node, perhaps after the time of another one. `None` if the read fails.
    pub(super) async fn read(world: &Arc<World>, node: NodeId, collection: &str) -> Option<ReadCopy> {
        let other = world.node(world.pick(&world.members())).process().filter(|_| world.chance(60));
        let (causal, after) =
            (other.is_some(), other.map(|process| process.host.clock().now()).unwrap_or_default());
        let mode =
            world.pick(&[ReadMode::Primary, ReadMode::Primary, ReadMode::Secondary, ReadMode::Nearest]);
        let reads =
            ReadPreference { mode, causal, cutoff: Cutoff::Wanted(after), ..ReadPreference::default() };
        let (namespace, batch_size, is_find) =
            (namespace(collection), world.pick(&[None, Some(0), Some(3)]), world.chance(50));
        let work = move |router: Arc<Router>, offload| async move {
            let (cx, read) =
                (OperationContext { reads, offload, ..OperationContext::default() }, ReadSpec::default());
            let mut reply = match is_find {
                true => {
                    router.find(&cx, FindCommand { batch_size, ..FindCommand::new(namespace, read) }).await?
                }
                false => {
                    router
                        .aggregate(
                            &cx,
                            AggregateCommand { namespace, pipeline: Vec::new(), read, batch_size },
                        )
                        .await?
                }
            };
            let (cx, mut documents) =
                (OperationContext { reads: ReadPreference::default(), ..cx }, BTreeMap::new());
            loop {
                for document in reply.batch.iter().map(document::DocBuf::to_document) {
                    documents.insert(document.get("_id").map(Bson::to_string).unwrap_or_default(), document);
                }
                let Some(cursor) = reply.cursor else {
                    return Ok(ReadCopy { after, cutoff: cx.offload.cutoff(), documents });
                };
                let command = GetMoreCommand { cursor, namespace: reply.namespace.clone(), batch_size: None };
                reply = router.get_more(&cx, command).await?;
            }
        };
        let call = |router: Arc<Router>| -> BoxFuture<'static, base::Result<Option<ReadCopy>>> {
            Box::pin(async move {
                let spawn = |task| router::ExecutionBackend::spawn_query(router.as_ref(), task);
                offload::run(spawn, Interrupt::new(), |offload| work(router.clone(), offload))
                    .await
                    .transpose()
            })
        };
        call_router(world, node, TIMEOUT_MS, call).await.ok().flatten()
    }

    /// Compares it with all events of its collection.
    pub(super) fn check(&self, events: &[Document], collection: &str) -> Result<(), String> {
        let Some(cutoff) = self.cutoff.filter(|cutoff| *cutoff >= self.after) else {
            return Err(format!("a read after {} reports {:?}", self.after, self.cutoff));
        };
        let time = bson::Timestamp { time: cutoff.seconds, increment: cutoff.counter };
        let due =
            events.partition_point(|event| event.get_timestamp("clusterTime").is_ok_and(|at| at <= time));
        let then = apply(&events[..due], collection)?;
        let mut unexplained = BTreeSet::from_iter(then.keys().chain(self.documents.keys()));
        for end in due..=events.len() {
            let state = apply(&events[..end], collection)?;
            unexplained.retain(|id| state.get(*id) != self.documents.get(*id));
            if unexplained.is_empty() {
                return Ok(());
            }
        }
        Err(format!("a read reports {cutoff}, and lacks earlier writes of the documents {unexplained:?}"))
    }
}
