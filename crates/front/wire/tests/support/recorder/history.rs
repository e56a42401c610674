//! The recorder keeps no history, and records the commands for it.

use std::sync::Arc;

use access::Authority;
use base::{Author, Result, Stamp};
use bson::Document;
use futures::future::BoxFuture;
use router::HistoryBackend;
use router::command::OperationContext;
use router::command::history::{HistoryCommand, HistoryReply, UndoCommand};

use super::Recorder;

impl HistoryBackend for Recorder {
    fn new_stamp(&self, _: &OperationContext, _: &dyn Fn() -> Author) -> Option<Stamp> {
        None
    }

    fn history<'a>(
        &'a self,
        cx: &'a OperationContext,
        command: HistoryCommand,
        _: Option<Arc<Authority>>,
    ) -> BoxFuture<'a, Result<HistoryReply>> {
        Box::pin(
            async move { self.record(cx, format!("history {command:?}")).map(|()| HistoryReply::default()) },
        )
    }

    fn await_erasure<'a>(&'a self, _: &'a OperationContext) -> BoxFuture<'a, Result<Vec<String>>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn undo<'a>(
        &'a self,
        cx: &'a OperationContext,
        command: UndoCommand,
        _: Option<Arc<Authority>>,
    ) -> BoxFuture<'a, Result<Document>> {
        Box::pin(
            async move { self.record(cx, format!("undo {:?}", command.choice)).map(|()| Document::new()) },
        )
    }
}
