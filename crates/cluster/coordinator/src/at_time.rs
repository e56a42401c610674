//! Commands that see the cluster at a chosen time: snapshot reads, and the statements of transactions.
//!
//! Each gets its time (`read_times`, `transactions`), and is then executed like any other command. Always holds: a command is
//! repeated with a newer time only if the client has seen nothing of the first one.

use std::sync::Arc;

use base::{Code, Error, Namespace, Result};
use catalog::CollectionRecord;
use cluster::OperationContext;
use cluster::command::{
    AggregateCommand, CreateCommand, CreateIndexesCommand, CreateIndexesReply, CursorReply, DistinctCommand,
    DistinctReply, FindCommand, GetMoreCommand, ReadSpec,
};
use cluster::context::read_time::ReadAt;
use cluster::resolve::live_indexes;
use replica::bugs::Bug;

use crate::coordinator::Coordinator;
use crate::transactions::Repeats;
use crate::transactions::dependencies::note_reads;

impl Coordinator {
    /// `find` with read concern `snapshot`.
    pub async fn find_at(&self, cx: &OperationContext, command: FindCommand) -> Result<CursorReply> {
        if command.tailable.is_some() {
            let message =
                "a tailable cursor returns documents that are inserted later, so it cannot read a snapshot";
            return Err(Error::new(Code::INVALID_OPTIONS, message));
        }
        let command = &command;
        let find = |cx| async move { self.reads.find(&cx, command.clone()).await };
        let (chosen, reply) =
            self.transactions.run_at_time(cx, &command.namespace, (Repeats::default(), None), find).await?;
        let is_accounted = note_reads(&self.cluster, &chosen, command, &reply).await
            || self.cluster.host.has_bug(Bug::CounterAfterScan);
        self.transactions.complete(chosen, is_accounted);
        Ok(reply)
    }

    /// `aggregate` with read concern `snapshot`. One that writes is not repeated.
    pub async fn aggregate_at(
        &self,
        cx: &OperationContext,
        command: AggregateCommand,
    ) -> Result<CursorReply> {
        let writes = command.writes();
        if writes && matches!(cx.at, ReadAt::Transaction(_)) {
            let message = "$out and $merge are not supported in a multi-document transaction";
            return Err(Error::new(Code::OPERATION_NOT_SUPPORTED_IN_TRANSACTION, message));
        }
        let command = &command;
        let aggregate = |cx| async move { self.aggregate(&cx, command.clone()).await };
        self.read_at_time(
            cx,
            &command.namespace,
            if writes { Repeats::NONE } else { Repeats::default() },
            aggregate,
        )
        .await
    }

    /// `distinct` with read concern `snapshot`.
    pub async fn distinct_at(
        &self,
        cx: &OperationContext,
        command: DistinctCommand,
    ) -> Result<DistinctReply> {
        let command = &command;
        let distinct = |cx| async move {
            Ok(DistinctReply {
                values: self.reads.distinct(&cx, command.clone()).await?,
                read_time: cx.at.shown_time(),
            })
        };
        self.read_at_time(cx, &command.namespace, Repeats::default(), distinct).await
    }

    async fn read_at_time<T, F: Future<Output = Result<T>>>(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        repeats: Repeats,
        read: impl Fn(OperationContext) -> F,
    ) -> Result<T> {
        let (chosen, reply) = self.transactions.run_at_time(cx, namespace, (repeats, None), read).await?;
        self.transactions.complete(chosen, false);
        Ok(reply)
    }

    /// `create` in a transaction. The collection exists at once, for everybody, and stays if the transaction is aborted.
    pub async fn create_in_transaction(&self, cx: &OperationContext, command: CreateCommand) -> Result<()> {
        let chosen = self.transactions.at_read_time(cx).await?;
        let now = OperationContext { at: ReadAt::Now, ..chosen.cx.clone() };
        let namespace = command.namespace.clone();
        if self.has_documents_in_snapshot(&chosen, &namespace).await? {
            return Err(Error::new(
                Code::NAMESPACE_EXISTS,
                format!("Collection {namespace} already exists."),
            ));
        }
        self.definitions.create(&now, command).await?;
        self.note_created(&chosen, &namespace).await?;
        if let (Some(writes), Some(record)) =
            (chosen.at.writes(), self.cluster.names.collection_for(&chosen, &namespace).await?)
        {
            // Also if an earlier attempt has left it.
            writes.add_new(record.id);
        }
        self.transactions.complete(chosen, false);
        Ok(())
    }

    /// `createIndexes` in a transaction, for a collection that it has created. For others, the indexes must exist.
    pub async fn create_indexes_in_transaction(
        &self,
        cx: &OperationContext,
        command: CreateIndexesCommand,
    ) -> Result<CreateIndexesReply> {
        let chosen = self.transactions.at_read_time(cx).await?;
        let now = OperationContext { at: ReadAt::Now, ..chosen.cx.clone() };
        let namespace = command.namespace.clone();
        let existing = self.cluster.names.collection_for(&chosen, &namespace).await?;
        let is_old = |id| chosen.at.writes().is_some_and(|writes| !writes.is_new(id));
        let has_all = |record: &CollectionRecord| {
            command.indexes.iter().all(|wanted| live_indexes(record).any(|index| index.name == wanted.name))
        };
        if existing.is_some_and(|record| is_old(record.id) && !has_all(&record)) {
            let message = format!(
                "Cannot create new indexes on existing collection {namespace} in a multi-document transaction."
            );
            return Err(Error::new(Code::OPERATION_NOT_SUPPORTED_IN_TRANSACTION, message));
        }
        let reply = self.definitions.create_indexes(&now, command).await?;
        self.note_created(&chosen, &namespace).await?;
        self.transactions.complete(chosen, false);
        Ok(reply)
    }

    /// Whether a collection is too old to be created in a transaction. An empty one is not: an aborted attempt of the same
    /// transaction may have left it, and the next attempt must be able to succeed.
    async fn has_documents_in_snapshot(&self, cx: &OperationContext, namespace: &Namespace) -> Result<bool> {
        let Some(at) = cx.at.chosen() else { return Ok(false) };
        let cx = OperationContext { at: ReadAt::Time(Arc::new(at.with_writes(None))), ..cx.clone() };
        let read = ReadSpec { limit: Some(1), ..ReadSpec::default() };
        let command = FindCommand { single_batch: true, ..FindCommand::new(namespace.clone(), read) };
        Ok(!self.reads.find(&cx, command).await?.batch.is_empty())
    }

    async fn note_created(&self, cx: &OperationContext, namespace: &Namespace) -> Result<()> {
        match self.cluster.names.collection(namespace).await? {
            Some(record) => self.cluster.names.note_new_collection(cx, &record).await,
            None => Ok(()),
        }
    }

    /// `getMore` in a transaction.
    pub async fn get_more_in_transaction(
        &self,
        cx: &OperationContext,
        command: GetMoreCommand,
    ) -> Result<CursorReply> {
        let chosen = self.transactions.at_read_time(cx).await?;
        let reply = self.get_more(&chosen, command).await?;
        self.transactions.complete(chosen, false);
        Ok(reply)
    }
}
