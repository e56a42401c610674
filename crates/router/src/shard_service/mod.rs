//! The shard service: executes operations on the shards that this node hosts.
//!
//! Called by the shard client for this node's own coordinator and controller, and by `serve` for those of other
//! nodes. Always holds: an operation is executed only if this node's replica leads, as far as it knows, or if the
//! read allows a secondary; a refusal names the leader's node.
//!
//! - A write (`write`, `find_and_modify`) names its documents by `_id` (`target`) or finds them on a read view
//!   (`search`). It then goes to the owner loop of the shard with these candidates. If a candidate no longer matches,
//!   the search is repeated. An expensive statement is evaluated outside of the owner loop (`prepare`). New keys of
//!   global unique indexes are looked up in the other shards that may have them (`unique`, `directory`).
//! - A read (`scan`, `read`) runs on a read view. What does not fit into a batch waits in a cursor. It waits only for the
//!   prepared transactions that can change its result (`undecided`).
//! - A statement of a transaction is evaluated on its snapshot (`transaction`). A large one stages its changes (`areas`).
//!   It locks its documents (`open_transactions`), and plain writes wait for these locks (`lock_wait`).

mod areas;
pub(crate) mod change_logs;
mod column_scan;
pub(crate) mod contention;
mod copies;
pub(crate) mod definition;
pub(crate) mod directory;
mod disk_space;
mod drive;
pub(crate) mod expire;
mod explain;
mod explain_change;
mod find_and_modify;
mod index_options;
pub(crate) mod index_uses;
mod joint;
mod lock_wait;
pub(crate) mod metrics;
pub(crate) mod pinned;
mod prepare;
pub(crate) mod members;
pub(crate) mod open_transactions;
mod parallel;
mod read;
mod run;
mod scan;
pub(crate) mod search;
mod search_index;
pub(crate) mod searched;
mod seek;
pub(crate) mod statistics;
mod tail;
pub(crate) mod target;
mod time_series;
mod transaction;
pub(crate) mod undecided;
pub(crate) mod unique;
pub(crate) mod write;

use std::sync::{Arc, Weak};
use std::time::Duration;

use base::{Code, Error, Interrupt, LogIndex, NodeId, Result};
use catalog::CollectionState;
use document::validate::is_deeper_than;
use futures::FutureExt;
use futures::future::BoxFuture;
use query::evaluate::{ShardCommand, ShardReply};

use crate::OperationContext;
use crate::cluster::Cluster;
use crate::cluster::leadership::{check_fresh, not_here, refused};
use crate::cluster::resolve::Place;
use crate::command::{ReadPreference, ReadSource};
use crate::context::connection;
use crate::context::offload::{self, Offload};
use crate::context::read_time::{Cutoff, ReadAt};
use crate::cursor::Registry;
use crate::peer::{Executed, Operation, OperationReply, PeerFailure, RemoteOperation};
use scan::ScanCursor;

/// See the module's comment.
pub(crate) struct ShardService {
    cluster: Arc<Cluster>,
    others: Weak<dyn unique::OtherShards>,
    pub(crate) directory: Arc<directory::Directory>,
    /// The cursors of routers.
    cursors: Registry<ScanCursor>,
    index_uses: index_uses::IndexUses,
    unions: members::Unions,
    series_turns: time_series::Turns,
    unpacking: time_series::Unpacking,
    prepared_documents: undecided::PreparedDocuments,
    open: Arc<open_transactions::OpenTransactions>,
    /// The work of the operations on this node's replicas.
    pub(crate) counters: metrics::QueryCounters,
    pub(crate) contention: contention::Contention,
}

impl ShardService {
    /// A service without cursors.
    pub(crate) fn new(cluster: Arc<Cluster>, others: Weak<dyn unique::OtherShards>) -> ShardService {
        // The coordinator limits the cursors of its clients. Each of them has at most one here for each shard.
        let cursors = Registry::new(usize::MAX, usize::MAX);
        let index_uses = index_uses::IndexUses::new(Arc::clone(&cluster.clock));
        let counters = metrics::QueryCounters::default();
        ShardService {
            directory: directory::Directory::new(&cluster, &others),
            open: open_transactions::OpenTransactions::new(&cluster),
            cluster,
            others,
            cursors,
            index_uses,
            unions: Default::default(),
            series_turns: time_series::Turns::default(),
            unpacking: time_series::Unpacking::default(),
            prepared_documents: Default::default(),
            counters,
            contention: Default::default(),
        }
    }

    /// Closes the cursors of a dropped collection. Their read views would keep its files on the disk.
    pub(crate) fn close_cursors(&self, collection: base::CollectionId) {
        self.cursors.kill_collection(collection);
    }

    /// The cursors of routers.
    pub(crate) fn cursors(&self) -> &Registry<ScanCursor> {
        &self.cursors
    }

    /// Executes an operation on this node's replica of a shard. `place` is `None` if the collection does not exist. A
    /// write is executed in this shard or not at all. Fails as stale if the replica does not lead.
    pub(crate) fn execute<'a>(
        &'a self,
        cx: &'a OperationContext,
        place: Option<&'a Place>,
        operation: Operation,
    ) -> BoxFuture<'a, Result<OperationReply>> {
        // Boxed, like other large futures with many callers: the compiler would check all of it again for each of them.
        Box::pin(async move {
            match (self.dispatch(cx, place, operation).await, place) {
                (Err(error), Some(place)) if error.code == Code::INDEX_NOT_FOUND => {
                    Err(self.cluster.confirm_missing_index(&place.record, error).boxed().await)
                }
                (executed, _) => executed,
            }
        })
    }

    async fn dispatch(
        &self,
        cx: &OperationContext,
        place: Option<&Place>,
        operation: Operation,
    ) -> Result<OperationReply> {
        let existing = || place.ok_or_else(|| Error::new(Code::STALE_CONFIG, "there is no such shard"));
        Ok(match operation {
            Operation::Write(command) => OperationReply::Write(self.write_here(cx, place, &command).await?),
            Operation::FindAndModify(command) => {
                OperationReply::FindAndModify(self.find_and_modify_here(cx, place, &command).await?)
            }
            Operation::Scan(command) => OperationReply::Scan(self.scan_here(cx, place, &command).await?),
            Operation::Continue { namespace, cursor, size } => {
                OperationReply::Scan(self.continue_scan_here(cx, &namespace, cursor, size).await?)
            }
            Operation::Seek(command) => {
                OperationReply::Seek(self.seek_here(cx, existing()?, &command).await?)
            }
            Operation::KillCursors { cursors, .. } => {
                let killed = cursors.into_iter().filter(|cursor| self.cursors.kill(*cursor));
                OperationReply::Killed(killed.collect())
            }
            Operation::Count(command) => OperationReply::Count(self.count_here(cx, place, &command).await?),
            Operation::Distinct(command) => {
                OperationReply::Values(self.distinct_here(cx, place, &command).await?)
            }
            Operation::Explain(command, verbosity) => {
                OperationReply::Document(self.explain_here(cx, place, &command, verbosity).await?)
            }
            Operation::CollectionStats(_) => {
                OperationReply::CollectionStats(self.collection_stats_here(cx, place).await?)
            }
            Operation::Reconcile => {
                if let Some(place) = place {
                    self.apply_definition(place).await?;
                    self.apply_index_options(place).await?;
                }
                OperationReply::Reconciled
            }
            Operation::FindDuplicates(index) => {
                OperationReply::Values(self.duplicates_here(cx, existing()?, index).await?)
            }
            Operation::AwaitCopies(copies) => {
                if let Some(place) = place {
                    self.await_copies_here(cx, place, copies).await?;
                }
                OperationReply::Reconciled
            }
            Operation::Transaction(step) => match self.end_transaction_here(cx, existing()?, step).await? {
                Some(decision) => OperationReply::Decided(decision),
                None => OperationReply::Reconciled,
            },
            Operation::CheckKeys(check) => self.check_keys_here(cx, existing()?, check).await?,
            Operation::Directory(command) => {
                OperationReply::Directory(self.directory_here(cx, existing()?, command).boxed().await?)
            }
            Operation::Search(command) => OperationReply::Search(Box::new(
                self.search_index_here(cx, existing()?, &command).boxed().await?,
            )),
            Operation::TrimLogs(limits) => {
                self.trim_logs_here(cx, &self.cluster.shard_of(existing()?)?, limits).boxed().await?;
                OperationReply::Reconciled
            }
            Operation::Archive(batch) => {
                self.archive_here(&self.cluster.shard_of(existing()?)?, batch).boxed().await?;
                OperationReply::Reconciled
            }
            Operation::Joint(command) => {
                OperationReply::Joint(Box::new(self.joint_here(cx, existing()?, &command).boxed().await?))
            }
            Operation::Validate(namespace) => {
                OperationReply::Document(self.validate_here(cx, place, &namespace).await?)
            }
            Operation::Receive(batch) => {
                let target = self.cluster.shard_of(existing()?)?;
                target.check_space(|| disk_space::of_copy(&batch))?;
                match target.write_internal(ShardCommand::Receive(batch)).await? {
                    ShardReply::Received(source) => OperationReply::Received(source),
                    other => unreachable!("a shard replied to Receive with {other:?}"),
                }
            }
        })
    }

    /// Executes an operation for another node. `interrupt` cancels it.
    pub(crate) async fn run_operation(
        self: &Arc<Self>,
        from: NodeId,
        request: RemoteOperation,
        interrupt: &Interrupt,
    ) -> Result<Executed, PeerFailure> {
        let (service, stop) = (Arc::clone(self), interrupt.clone());
        let operation = |offload| async move { service.serve_operation(from, request, stop, offload).await };
        let executed =
            offload::run(|task| self.cluster.spawn_query(task), interrupt.clone(), operation).await;
        executed.unwrap_or_else(|| Err(PeerFailure::Lost("the request panicked on the node".to_owned())))
    }

    /// Fails with `Overflow` (15) if stages have built a document that another node would not decode. It would close the connection.
    pub(crate) fn check_nesting(&self, reply: &OperationReply) -> Result<()> {
        let documents = match reply {
            OperationReply::Scan(reply) => &reply.documents,
            OperationReply::FindAndModify(reply) => reply.value.as_slice(),
            _ => return Ok(()),
        };
        let levels = 2 * self.cluster.nesting().stored;
        match documents.iter().any(|document| is_deeper_than(document.as_raw(), levels)) {
            true => Err(Error::new(Code::OVERFLOW, format!("a result nests more than {levels} levels deep"))),
            false => Ok(()),
        }
    }

    async fn serve_operation(
        &self,
        from: NodeId,
        request: RemoteOperation,
        interrupt: Interrupt,
        offload: Offload,
    ) -> Result<Executed, PeerFailure> {
        let goes_by_cursor =
            matches!(request.operation, Operation::Continue { .. } | Operation::KillCursors { .. });
        let replica = self.cluster.host.shard(request.shard);
        let catalog = self.cluster.catalog_copy();
        let placed = catalog.placement(request.shard);
        let placed = placed.filter(|(record, _)| {
            record.state == CollectionState::Active || request.operation.outlives_drop()
        });
        let place = placed
            .map(|(record, placement)| Place::of_placement(record, placement).seen_with(request.revision));
        if !goes_by_cursor {
            let replica = replica.as_ref().filter(|_| place.is_some());
            let replica = replica.ok_or_else(|| not_here(request.shard))?;
            match &request.behind {
                None => self.cluster.check_leads(replica)?,
                Some(behind) => check_fresh(replica, behind, self.cluster.node)?,
            }
        }
        let source =
            request.behind.map_or(ReadSource::Primary, |behind| ReadSource::Replica(behind.at_least));
        let now = self.cluster.clock.monotonic();
        request.lock_wait_us.inspect(|total| offload.note_lock_wait(Duration::from_micros(*total)));
        let at = match (request.at, request.written) {
            (Some(at), Some(written)) => {
                let writes = self.open.receive(request.shard, written);
                let writes = writes.map_err(|error| PeerFailure::Refused { error, primary: None })?;
                ReadAt::Time(Arc::new(at.with_writes(Some(Arc::new(writes)))))
            }
            (Some(at), None) => ReadAt::Time(Arc::new(at)),
            (None, _) => ReadAt::Now,
        };
        let cx = OperationContext {
            deadline: request.timeout_ms.map(|left| now + Duration::from_millis(left)),
            interrupt,
            account: self.cluster.memory.open_account(),
            offload,
            session: request.session,
            txn_number: request.txn_number,
            identity: Some(request.identity),
            found: request.found.map(Box::new),
            bypasses_validator: request.bypasses_validator,
            source,
            reads: ReadPreference {
                cutoff: request.cutoff.map_or(Cutoff::None, Cutoff::At),
                ..ReadPreference::default()
            },
            at,
            connection: connection::of_node(from, request.connection),
            ..OperationContext::default()
        };
        if request.operation.has_regex() {
            self.cluster.offload(&cx).await;
        }
        let executed = self.execute(&cx, place.as_ref(), request.operation).await;
        match executed.and_then(|reply| self.check_nesting(&reply).map(|()| reply)) {
            Ok(reply) => {
                let applied = replica.map_or(LogIndex(0), |replica| replica.applied_index());
                let written = cx.at.writes().and_then(|writes| self.open.reply(request.shard, writes));
                let (plans, event_time) = (cx.offload.plan_statistics(), cx.offload.event_time());
                Ok(Executed {
                    reply,
                    applied,
                    written,
                    lock_wait_us: cx.offload.lock_wait_us(),
                    plans,
                    event_time,
                })
            }
            Err(error) => Err(match &replica {
                Some(replica) => refused(replica, self.cluster.node, error),
                None => PeerFailure::Refused { error, primary: None },
            }),
        }
    }
}
