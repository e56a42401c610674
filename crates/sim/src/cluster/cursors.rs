//! Reads with cursors in small batches and with pauses, while collections are resharded and primaries change.
//!
//! Invariant: a document that exists during the whole read is returned exactly once.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::{Code, Error};
use bson::{Document, doc};
use document::DocBuf;
use futures::future::BoxFuture;
use router::command::{FindCommand, GetMoreCommand, ReadSpec};
use router::{CursorBackend, OperationContext, ReadBackend, Router};

use super::client::{Client, MANY_TAG, THINGS, encode, many_names, namespace};
use super::shards::has_placement_keys;
use crate::rpc::{CallFailure, call_router};

/// Number of documents in a batch.
const BATCH: u64 = 2;
/// Timeout of a whole read, in milliseconds.
const TIMEOUT_MS: u64 = 60_000;

/// Whether a cursor has ended because it has lost a view or a snapshot, and its data may have changed since.
pub(super) fn has_lost_view(error: &Error) -> bool {
    error.code == Code::QUERY_PLAN_KILLED && error.message.contains("because its data may have changed")
}

impl Client {
    /// Reads the documents that are updated together.
    pub(super) async fn read_many(&mut self) {
        let Some(found) = self.read_in_batches(doc! { "tag": MANY_TAG }).await else { return };
        if !many_names().eq(found.iter().cloned()) {
            self.world.violation(format!(
                "a cursor returned {found:?}, not all documents that are updated together"
            ));
        }
    }

    /// Reads the documents that this client has inserted.
    pub(super) async fn read_own(&mut self) {
        let Some(found) = self.read_in_batches(doc! { "owner": i32::from(self.number) }).await else {
            return;
        };
        let mut expected = self.own.clone();
        expected.sort_unstable();
        if found != expected {
            self.world.violation(format!(
                "client {} has inserted {expected:?}, but a cursor returned {found:?}",
                self.number
            ));
        }
    }

    /// The sorted names of the documents that match the filter. `None` if the cursor was lost.
    async fn read_in_batches(&mut self, filter: Document) -> Option<Vec<String>> {
        let sort = self.world.chance(50).then(|| encode(&doc! { "_id": 1 }));
        let is_faulting = self.world.is_faulting.load(Ordering::SeqCst);
        let is_slow = is_faulting && self.world.chance(50);
        let (pause_ms, timeout_ms) = if is_slow { (1_500, TIMEOUT_MS) } else { (0, self.timeout_ms) };
        let world = self.world.clone();
        let read = |router: Arc<Router>| -> BoxFuture<'static, _> {
            Box::pin(async move {
                let cx = OperationContext::default();
                let read = ReadSpec { sort, ..ReadSpec::matching(encode(&filter)) };
                let command =
                    FindCommand { batch_size: Some(BATCH), ..FindCommand::new(namespace(THINGS), read) };
                let mut reply = router.find(&cx, command).await?;
                let mut documents = std::mem::take(&mut reply.batch);
                while let Some(cursor) = reply.cursor {
                    world.pause(pause_ms).await;
                    let (namespace, batch_size) = (reply.namespace.clone(), Some(BATCH));
                    reply = router.get_more(&cx, GetMoreCommand { cursor, namespace, batch_size }).await?;
                    documents.append(&mut reply.batch);
                }
                Ok(documents.iter().map(DocBuf::to_document).collect::<Vec<_>>())
            })
        };
        let first_epoch = self.epochs().into_iter().min().unwrap_or_default();
        match call_router(&self.world, self.node, timeout_ms, read).await {
            Ok(documents) => {
                let names = documents.iter().filter_map(|found| found.get_str("_id").ok());
                let mut names: Vec<String> = names.map(str::to_owned).collect();
                names.sort_unstable();
                Some(names)
            }
            // The cursor was lost with its node.
            Err(CallFailure::Refused(error)) if error.code == Code::CURSOR_NOT_FOUND => None,
            Err(CallFailure::Refused(error)) if is_faulting && has_lost_view(&error) => None,
            // Without its view, a cursor outlasts only one change of a placement key (`docs/decisions/095-placement-keys.md`).
            Err(CallFailure::Refused(error))
                if error.code == Code::QUERY_PLAN_KILLED
                    && error.message.contains("placed anew twice")
                    && has_placement_keys(&self.world)
                    && self.epochs().into_iter().any(|epoch| epoch >= first_epoch + 2) =>
            {
                None
            }
            Err(failure) => {
                self.wait_after(&failure).await;
                None
            }
        }
    }

    /// The versions of the collection's shard map that the running nodes know.
    fn epochs(&self) -> Vec<u64> {
        let catalogs =
            self.world.processes().into_iter().filter_map(|(_, process)| process.host.catalog_state());
        catalogs.filter_map(|catalog| Some(catalog.find(&namespace(THINGS))?.shard_map.epoch.get())).collect()
    }
}
