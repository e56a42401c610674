//! The open cursors of this node's clients.
//!
//! A `getMore` takes its cursor out, fills a batch from it, and hands it back (`get_more`). Always holds: the memory of a batch
//! is reserved before it becomes a reply.

use std::sync::Arc;

use base::{MonoTime, Reservation, Result, Timestamp};
use cluster::command::{CursorId, CursorReply, GetMoreCommand};
use cluster::context::offload::CursorAccount;
use cluster::cursor::{OpenCursor, Registry};
use cluster::{Cluster, OperationContext};
use document::DocBuf;
use parking_lot::Mutex;

use super::{QueryCursor, Tail};
use crate::changes::{OpenedStream, Stream};
use crate::second_disk::Seen;
use crate::transactions::Transactions;

/// The rest of a client's result.
pub(crate) enum Cursor {
    /// Of a find or an aggregation.
    Query(Box<QueryCursor>),
    /// Of a find that continues with documents that are inserted later.
    Tail(Box<Tail>),
    /// A change stream.
    Changes(Box<Stream>),
}

/// A cursor between two requests.
pub struct ClientCursor {
    pub(crate) rest: Cursor,
    /// The time up to which it has every write.
    pub cutoff: Option<Timestamp>,
    /// `None` unless its batches wait for the second copies of pairs.
    pub(crate) seen: Option<Box<Seen>>,
    account: Arc<Mutex<CursorAccount>>,
}

/// The open cursors of this node's clients.
pub struct Cursors {
    cluster: Arc<Cluster>,
    transactions: Arc<Transactions>,
    registry: Arc<Registry<ClientCursor>>,
}

impl Cursors {
    pub fn new(
        cluster: &Arc<Cluster>,
        transactions: &Arc<Transactions>,
        registry: &Arc<Registry<ClientCursor>>,
    ) -> Cursors {
        Cursors {
            cluster: Arc::clone(cluster),
            transactions: Arc::clone(transactions),
            registry: Arc::clone(registry),
        }
    }

    /// The registry, in which cursors are counted and closed.
    pub fn registry(&self) -> &Registry<ClientCursor> {
        &self.registry
    }

    /// [`Registry::idle`] for the cursors that have an end.
    pub fn idle_queries(&self) -> Vec<(u64, MonoTime)> {
        self.registry.idle(|cursor| matches!(cursor.rest, Cursor::Query(_)))
    }

    /// The reply with the first batch. Registers the cursor for the rest.
    pub(crate) fn reply(
        &self,
        cx: &OperationContext,
        namespace: String,
        cursor: Option<Cursor>,
        batch: Vec<DocBuf>,
    ) -> Result<CursorReply> {
        let memory = self.reserve(cx, &batch)?;
        let cursor = cursor.map(|cursor| self.open(cx, namespace.clone(), cursor)).transpose()?;
        if let Some(cursor) = cursor {
            self.transactions.add_cursor(cx, cursor)?;
        }
        Ok(CursorReply {
            cursor,
            namespace,
            batch,
            memory,
            read_time: cx.at.shown_time(),
            resume_token: None,
        })
    }

    /// The same for a change stream.
    pub(crate) fn reply_with_stream(
        &self,
        cx: &OperationContext,
        opened: OpenedStream,
    ) -> Result<CursorReply> {
        let reply = self.reply(cx, opened.namespace, opened.rest.map(Cursor::Changes), opened.batch)?;
        Ok(CursorReply { resume_token: Some(opened.resume_token), ..reply })
    }

    /// Registers the rest of an operation's result.
    fn open(&self, cx: &OperationContext, namespace: String, cursor: Cursor) -> Result<CursorId> {
        let watch =
            if let Cursor::Changes(stream) = &cursor { Some(Arc::clone(&stream.watch)) } else { None };
        let (connection, session, user) = (cx.connection, cx.session, cx.user);
        let (inputs, plans) = (cx.inputs.clone(), cx.offload.plan_statistics());
        let seen = Seen::of(cx, &namespace);
        let cursor =
            ClientCursor { rest: cursor, cutoff: cx.offload.cutoff(), seen, account: Arc::default() };
        cx.offload.note_cursor(&cursor.account);
        let open =
            OpenCursor { namespace, collection: None, connection, session, user, inputs, plans, cursor };
        let id = self.registry.insert(open, self.cluster.entropy.as_ref(), self.cluster.clock.monotonic())?;
        watch.into_iter().for_each(|watch| self.registry.add_watch(id, watch));
        if cx.keeps_cursor {
            self.registry.keep(id);
        }
        Ok(id)
    }

    /// Takes a cursor out for a `getMore`, which then reports its plans. Fails like [`Registry::take`].
    pub(crate) fn take(
        &self,
        cx: &OperationContext,
        command: &GetMoreCommand,
    ) -> Result<OpenCursor<ClientCursor>> {
        let open = self.registry.take(command.cursor, &command.namespace, cx)?;
        cx.offload.note_cursor(&open.cursor.account);
        if let Some(earlier) = &open.plans {
            cx.offload.record(|plans| plans.add_stages_of(earlier));
        }
        Ok(open)
    }

    /// The reply to a `getMore` that has filled `batch`. The cursor stays open only if there may be `more`.
    pub(crate) fn hand_back(
        &self,
        cx: &OperationContext,
        command: GetMoreCommand,
        mut open: OpenCursor<ClientCursor>,
        batch: Vec<DocBuf>,
        more: Result<bool>,
        read_time: Option<Timestamp>,
    ) -> Result<CursorReply> {
        let filled = more.and_then(|more| self.reserve(cx, &batch).map(|memory| (more, memory)));
        let (more, memory) = filled.inspect_err(|_| self.registry.finish(command.cursor))?;
        let resume_token =
            if let Cursor::Changes(stream) = &open.cursor.rest { Some(stream.token()) } else { None };
        let stays_open = if more {
            open.plans = cx.offload.plan_statistics();
            open.cursor.cutoff = cx.offload.cutoff();
            self.registry.put_back(command.cursor, open, self.cluster.clock.monotonic())
        } else {
            self.registry.finish(command.cursor);
            false
        };
        let cursor = stays_open.then_some(command.cursor);
        Ok(CursorReply { cursor, namespace: command.namespace, batch, memory, read_time, resume_token })
    }

    /// `killCursors`. Returns the cursors that were open, each once. Closes none if one belongs to another user and is on no
    /// namespace that `may_close` selects.
    pub fn kill_for_client(
        &self,
        cx: &OperationContext,
        cursors: &[CursorId],
        may_close: &(dyn for<'n> Fn(&'n str) -> bool + Send + Sync),
    ) -> Result<Vec<CursorId>> {
        self.registry.check_users(cursors, cx.user, may_close)?;
        Ok(cursors.iter().copied().filter(|cursor| self.registry.kill(*cursor)).collect())
    }

    /// Reserves the memory of the documents in a reply. Fails with `ExceededMemoryLimit` (146).
    fn reserve(&self, cx: &OperationContext, batch: &[DocBuf]) -> Result<Reservation> {
        let memory = self.cluster.contexts.memory_of(cx).reservation();
        memory.grow(batch.iter().map(|document| document.bytes().len()).sum())?;
        Ok(memory)
    }
}

impl Cursor {
    /// The time of the snapshot that it reads.
    pub(crate) fn read_time(&self) -> Option<Timestamp> {
        match self {
            Cursor::Query(query) => query.read_time(),
            Cursor::Tail(_) | Cursor::Changes(_) => None,
        }
    }
}
