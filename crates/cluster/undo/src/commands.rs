//! Executes the forms of `psdbHistory`.

use std::sync::Arc;

use access::Authority;
use base::Result;
use cluster::OperationContext;
use cluster::command::Scope;
use cluster::command::history::{HistoryCommand, HistoryReply};
use futures::future::BoxFuture;

use crate::history::History;

impl History {
    /// `psdbHistory`. `authority` is `None` if nobody's privileges are checked.
    pub fn history<'a>(
        &'a self,
        cx: &'a OperationContext,
        command: HistoryCommand,
        authority: Option<Arc<Authority>>,
    ) -> BoxFuture<'a, Result<HistoryReply>> {
        Box::pin(self.read(cx, command, authority))
    }

    async fn read(
        &self,
        cx: &OperationContext,
        command: HistoryCommand,
        authority: Option<Arc<Authority>>,
    ) -> Result<HistoryReply> {
        self.cluster.threads.offload(cx).await;
        let fields = match command {
            HistoryCommand::Statements(choice, limit) => self.list(cx, &choice, limit, authority).await,
            HistoryCommand::Versions { namespace, id, choice, limit } => {
                return self.versions(cx, (&namespace, id), &choice, limit, authority).await;
            }
            HistoryCommand::Unfinished => self.list_unfinished(cx, authority).await,
            HistoryCommand::Forget { namespace, only_dropped } => {
                self.forget(cx, &namespace, only_dropped, authority).await
            }
            HistoryCommand::Reach => {
                self.reach(cx, &self.sight(cx, &Scope::Everything, authority).await?).await
            }
        };
        Ok(HistoryReply { fields: fields?, ..HistoryReply::default() })
    }
}
