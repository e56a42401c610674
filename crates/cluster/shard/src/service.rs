//! Takes an operation to the job that executes it, for this node's own client or for another node.

use std::sync::{Arc, Weak};
use std::time::Duration;

use base::{Code, Error, Interrupt, LogIndex, NodeId, Result, ShardId};
use catalog::CollectionState;
use cluster::command::{
    FindAndModifyCommand, FindAndModifyReply, Found, JointCommand, JointOutcome, JointReply, JointWork,
    ReadPreference, ReadSource, ReadSpec, ScanCommand, ScanReply, WriteCommand, WriteReply,
};
use cluster::context::connection;
use cluster::context::offload::{self, Offload};
use cluster::context::overlap::{Overlap, Shape};
use cluster::context::read_time::{Cutoff, ReadAt};
use cluster::large_documents::Work;
use cluster::peer::{Executed, Operation, OperationReply, PeerFailure, RemoteOperation};
use cluster::replicas::{check_fresh, not_here, refused};
use cluster::resolve::ShardRef;
use cluster::{Cluster, OperationContext};
use document::filter::has_regex;
use document::validate::is_deeper_than;
use futures::FutureExt;
use futures::future::BoxFuture;
use query::evaluate::{ShardCommand, ShardReply};

use crate::change_logs::LogReader;
use crate::definitions::ShardDefinitions;
use crate::directory::Directory;
use crate::executor::Executor;
use crate::other_shards::OtherShards;
use crate::reads::Reader;
use crate::reads::stored::read_stored;
use crate::transactions::Participant;
use crate::views::Views;
use crate::views::members::Members;
use crate::writes::Writer;

/// The jobs of the shard service.
pub struct ShardService {
    cluster: Arc<Cluster>,
    /// Opens read views.
    pub views: Arc<Views>,
    /// Runs plans on them.
    pub executor: Arc<Executor>,
    /// Knows which shards may have a unique key.
    pub directory: Arc<Directory>,
    /// Takes part in transactions.
    pub participant: Arc<Participant>,
    /// Executes reads.
    pub reader: Reader,
    /// Executes writes.
    pub writer: Writer,
    /// Applies the definitions of collections.
    pub definitions: ShardDefinitions,
    /// Serves change logs.
    pub logs: Arc<LogReader>,
}

impl ShardService {
    pub(crate) fn new(cluster: &Arc<Cluster>, others: &Weak<dyn OtherShards>) -> ShardService {
        let views = Arc::new(Views::new(cluster));
        let executor = Arc::new(Executor::new(cluster, &views));
        let directory = Directory::new(cluster, others, &views);
        let participant = Arc::new(Participant::new(cluster, others, &views, &directory));
        ShardService {
            cluster: Arc::clone(cluster),
            reader: Reader::new(cluster, &views, &executor),
            writer: Writer::new(cluster, &views, &executor, &directory, &participant),
            definitions: ShardDefinitions {
                cluster: Arc::clone(cluster),
                views: Arc::clone(&views),
                directory: Arc::clone(&directory),
            },
            logs: Arc::new(LogReader { cluster: Arc::clone(cluster) }),
            views,
            executor,
            directory,
            participant,
        }
    }

    /// Executes an operation on this node's replica of a shard. `shard_ref` is `None` if the collection does not exist. A
    /// write is executed in this shard or not at all. Fails as stale if the replica does not lead.
    pub fn execute<'a>(
        &'a self,
        cx: &'a OperationContext,
        shard_ref: Option<&'a ShardRef>,
        found: Option<&'a Found>,
        operation: Operation,
    ) -> BoxFuture<'a, Result<OperationReply>> {
        // Boxed, like other large futures with many callers: the compiler would check all of it again for each of them.
        Box::pin(async move {
            let is_write = !operation.statements().is_empty()
                || matches!(operation, Operation::Joint(_)) && !operation.is_query();
            let work = match &operation {
                _ if is_write => Work::Write(operation.statements()),
                Operation::Scan(command) => Work::of_scan(command),
                _ => Work::Read,
            };
            let _room =
                self.cluster.large_documents.admit(cx, admitted_shards(shard_ref, &operation), work).await?;
            match (self.dispatch(cx, shard_ref, found, operation).await, shard_ref) {
                (Err(error), Some(shard_ref)) if error.code == Code::INDEX_NOT_FOUND => {
                    Err(self.cluster.names.confirm_missing_index(&shard_ref.record, error).boxed().await)
                }
                (executed, _) => executed,
            }
        })
    }

    /// Like [`ShardService::execute`] for a scan that the caller keeps for another attempt.
    pub fn scan<'a>(
        &'a self,
        cx: &'a OperationContext,
        shard: &'a ShardRef,
        command: &'a ScanCommand,
    ) -> BoxFuture<'a, Result<ScanReply>> {
        Box::pin(async move {
            let _room = self.cluster.large_documents.admit(cx, [shard.shard], Work::of_scan(command)).await?;
            self.reader.scan_here(cx, Some(shard), command).await
        })
    }

    /// The same for a write.
    pub fn write<'a>(
        &'a self,
        cx: &'a OperationContext,
        shard: &'a ShardRef,
        command: &'a WriteCommand,
    ) -> BoxFuture<'a, Result<WriteReply>> {
        Box::pin(async move {
            let _room = self
                .cluster
                .large_documents
                .admit(cx, [shard.shard], Work::Write(&command.statements))
                .await?;
            self.writer.write_here(cx, Some(shard), None, command).await
        })
    }

    /// The same for `findAndModify`.
    pub fn find_and_modify<'a>(
        &'a self,
        cx: &'a OperationContext,
        shard: &'a ShardRef,
        command: &'a FindAndModifyCommand,
    ) -> BoxFuture<'a, Result<FindAndModifyReply>> {
        Box::pin(async move {
            let work = Work::Write(std::slice::from_ref(&command.statement));
            let _room = self.cluster.large_documents.admit(cx, [shard.shard], work).await?;
            self.writer.find_and_modify_here(cx, Some(shard), None, command).await
        })
    }

    /// All jobs but a scan are boxed, so that a short read does not copy a future with room for the largest job.
    async fn dispatch(
        &self,
        cx: &OperationContext,
        shard_ref: Option<&ShardRef>,
        found: Option<&Found>,
        operation: Operation,
    ) -> Result<OperationReply> {
        let existing = || shard_ref.ok_or_else(|| Error::new(Code::STALE_CONFIG, "there is no such shard"));
        Ok(match operation {
            Operation::Write(command) => {
                OperationReply::Write(self.writer.write_here(cx, shard_ref, found, &command).boxed().await?)
            }
            Operation::FindAndModify(command) => OperationReply::FindAndModify(
                self.writer.find_and_modify_here(cx, shard_ref, found, &command).boxed().await?,
            ),
            Operation::Scan(command) => {
                OperationReply::Scan(self.reader.scan_here(cx, shard_ref, &command).await?)
            }
            Operation::Continue { namespace, cursor, size } => OperationReply::Scan(
                self.reader.continue_scan_here(cx, &namespace, cursor, size).boxed().await?,
            ),
            Operation::Seek(command) => {
                OperationReply::Seek(self.writer.seek_here(cx, existing()?, &command).boxed().await?)
            }
            Operation::KillCursors { cursors, .. } => {
                let killed = cursors.into_iter().filter(|cursor| self.reader.cursors().kill(*cursor));
                OperationReply::Killed(killed.collect())
            }
            Operation::Count(command) => {
                OperationReply::Count(self.reader.count_here(cx, shard_ref, &command).boxed().await?)
            }
            Operation::Distinct(command) => {
                OperationReply::Values(self.reader.distinct_here(cx, shard_ref, &command).boxed().await?)
            }
            Operation::Explain(command, verbosity) => OperationReply::Document(
                self.reader.explain_here(cx, shard_ref, &command, verbosity).boxed().await?,
            ),
            Operation::CollectionStats(_) => OperationReply::CollectionStats(
                self.reader.collection_stats_here(cx, shard_ref).boxed().await?,
            ),
            Operation::Reconcile => {
                if let Some(shard_ref) = shard_ref {
                    self.definitions.apply_definition(shard_ref).boxed().await?;
                    self.definitions.apply_index_options(shard_ref).boxed().await?;
                }
                OperationReply::Reconciled
            }
            Operation::FindDuplicates(index) => OperationReply::Values(
                self.definitions.duplicates_here(cx, existing()?, index).boxed().await?,
            ),
            Operation::AwaitCopies(copies) => {
                if let Some(shard_ref) = shard_ref {
                    self.writer.await_copies_here(cx, shard_ref, copies).boxed().await?;
                }
                OperationReply::Reconciled
            }
            Operation::Transaction(step) => {
                let _room = self.cluster.large_documents.announce_write(existing()?.shard);
                match self.participant.end_transaction_here(cx, existing()?, step).boxed().await? {
                    Some(decision) => OperationReply::Decided(decision),
                    None => OperationReply::Reconciled,
                }
            }
            Operation::Lock(keys) => {
                self.participant.lock_here(cx, existing()?, &keys).boxed().await?;
                OperationReply::Reconciled
            }
            Operation::LockLost(first) => {
                self.participant.lock_lost(cx, existing()?, first).boxed().await?;
                OperationReply::Reconciled
            }
            Operation::CheckKeys(check) => {
                OperationReply::Taken(self.participant.check_keys_here(cx, existing()?, check).boxed().await?)
            }
            Operation::NoteStrays(hashes) => {
                self.cluster
                    .replicas
                    .shard_of(existing()?)?
                    .write_internal(ShardCommand::NoteStrays(hashes))
                    .boxed()
                    .await?;
                OperationReply::Reconciled
            }
            Operation::Directory(command) => OperationReply::Directory(
                self.directory.directory_here(cx, existing()?, command).boxed().await?,
            ),
            Operation::Search(command) => OperationReply::Search(Box::new(
                self.reader.search_index_here(cx, existing()?, &command).boxed().await?,
            )),
            Operation::ReadStored { after, settled } => OperationReply::Stored(
                read_stored(&self.cluster, cx, existing()?, (&after, settled)).boxed().await?,
            ),
            Operation::TrimLogs(limits) => {
                self.logs
                    .trim_logs_here(cx, &self.cluster.replicas.shard_of(existing()?)?, limits)
                    .boxed()
                    .await?;
                OperationReply::Reconciled
            }
            Operation::Archive(batch) => {
                self.logs.archive_here(&self.cluster.replicas.shard_of(existing()?)?, batch).boxed().await?;
                OperationReply::Reconciled
            }
            Operation::Joint(command) => {
                OperationReply::Joint(Box::new(self.joint_here(cx, existing()?, &command).boxed().await?))
            }
            Operation::Validate(namespace) => {
                OperationReply::Document(self.reader.validate_here(cx, shard_ref, &namespace).boxed().await?)
            }
            Operation::Receive(batch) => {
                let target = self.cluster.replicas.shard_of(existing()?)?;
                target.check_space(|| crate::disk_space::of_copy(&batch))?;
                match target.write_internal(ShardCommand::Receive(batch)).boxed().await? {
                    ShardReply::Received(source) => OperationReply::Received(source),
                    other => unreachable!("a shard replied to Receive with {other:?}"),
                }
            }
        })
    }

    /// Executes an operation for another node. `interrupt` cancels it.
    pub async fn run_operation(
        self: &Arc<Self>,
        from: NodeId,
        request: RemoteOperation,
        interrupt: &Interrupt,
    ) -> Result<Executed, PeerFailure> {
        let (service, stop) = (Arc::clone(self), interrupt.clone());
        let operation = |offload| async move { service.serve_operation(from, request, stop, offload).await };
        let executed =
            offload::run(|task| self.cluster.spawner.spawn_query(task), interrupt.clone(), operation).await;
        executed.unwrap_or_else(|| Err(PeerFailure::Lost("the request panicked on the node".to_owned())))
    }

    /// Fails with `Overflow` (15) if stages have built a document that another node would not decode. It would close the connection.
    pub fn check_nesting(&self, reply: &OperationReply) -> Result<()> {
        let documents = match reply {
            OperationReply::Scan(reply) => &reply.documents,
            OperationReply::FindAndModify(reply) => reply.value.as_slice(),
            _ => return Ok(()),
        };
        let levels = 2 * base::limits::NESTING_MAX;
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
        let catalog = self.cluster.catalog.copy();
        let placed = catalog.placement(request.shard);
        let placed = placed.filter(|(record, _)| {
            record.state == CollectionState::Active || request.operation.outlives_drop()
        });
        let shard_ref = placed
            .map(|(record, placement)| ShardRef::of_placement(record, placement).seen_with(request.revision));
        if !goes_by_cursor {
            let replica = replica.as_ref().filter(|_| shard_ref.is_some());
            let replica = replica.ok_or_else(|| not_here(request.shard))?;
            match &request.behind {
                None => self.cluster.replicas.check_leads(replica)?,
                Some(behind) => check_fresh(replica, behind, self.cluster.node)?,
            }
        }
        let source =
            request.behind.map_or(ReadSource::Primary, |behind| ReadSource::Replica(behind.at_least));
        let now = self.cluster.clock.monotonic();
        request.lock_wait_us.inspect(|total| offload.note_lock_wait(Duration::from_micros(*total)));
        request.takes_vouch.inspect(|()| offload.take_vouches(from, request.shard));
        let at = match (request.at, request.written) {
            (Some(at), Some(written)) => {
                let writes = self.participant.open.receive(request.shard, written);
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
            bypasses_validator: request.bypasses_validator,
            stamp: request.stamp,
            reads: ReadPreference {
                cutoff: request.cutoff.map_or(Cutoff::None, Cutoff::At),
                cutoff_from: request.cutoff.map(|_| from),
                ..ReadPreference::default()
            },
            at,
            overlap: request.wants_ages.map(|()| Arc::new(Overlap::new(now, Shape::Exchange))),
            connection: connection::of_node(from, request.connection),
            ..OperationContext::default()
        };
        if request.operation.has_regex() {
            self.cluster.threads.offload(&cx).await;
        }
        let shard_ref = shard_ref.map(|shard_ref| ShardRef { source, ..shard_ref });
        let executed = self.execute(&cx, shard_ref.as_ref(), request.found.as_ref(), request.operation).await;
        let mut executed = executed.and_then(|reply| self.check_nesting(&reply).map(|()| reply));
        if let (Err(_), Some(vouching), Some(replica)) = (&executed, cx.offload.vouching(), &replica) {
            executed = crate::vouches::await_commit(vouching, replica).boxed().await.and(executed);
        }
        match executed {
            Ok(reply) => {
                let last = replica.map(|replica| replica.last_applied());
                let written =
                    cx.at.writes().and_then(|writes| self.participant.open.reply(request.shard, writes));
                let (plans, event_time) = (cx.offload.plan_statistics(), cx.offload.event_time());
                Ok(Executed {
                    reply,
                    applied: last.map_or(LogIndex(0), |last| last.index),
                    committed: last.filter(|_| cx.at.writes().is_some_and(|writes| writes.owner().is_some())),
                    vouch: cx.offload.vouching().and_then(|vouching| *vouching.given.lock()),
                    written,
                    lock_wait_us: cx.offload.lock_wait_us(),
                    plans,
                    event_time,
                    ages: cx.overlap.map(|overlap| overlap.ages(self.cluster.clock.monotonic())),
                })
            }
            Err(error) => Err(match &replica {
                Some(replica) => refused(replica, self.cluster.node, error),
                None => PeerFailure::Refused { error, primary: None },
            }),
        }
    }

    /// Fails as stale unless this node leads all shards of the command, and can read them as one.
    pub(super) async fn joint_here(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        command: &JointCommand,
    ) -> Result<JointReply> {
        let has_regex =
            |read: &ReadSpec| read.filter.as_ref().is_some_and(|filter| has_regex(filter.as_raw()));
        let may_take_long = match &command.work {
            JointWork::Count(count) => has_regex(&count.read),
            JointWork::Distinct(distinct) => has_regex(&distinct.read),
            JointWork::SeekOne(seek) => has_regex(&seek.target),
            JointWork::Seek { .. } | JointWork::Write { .. } | JointWork::Run(_) => true,
        };
        if may_take_long {
            self.cluster.threads.offload(cx).await;
        }
        let mut members = Members::new(shard_ref, Some(&command.others));
        let outcome = match &command.work {
            JointWork::Count(count) => {
                JointOutcome::Count(self.reader.count_in(cx, Some(&mut members), count).await?)
            }
            JointWork::Distinct(distinct) => {
                JointOutcome::Values(self.reader.distinct_in(cx, Some(&mut members), distinct).await?)
            }
            JointWork::Seek { targets, ballot } => {
                self.writer.seek_each(cx, &mut members, targets, *ballot).await?
            }
            JointWork::SeekOne(seek) => {
                JointOutcome::Sought(Box::pin(self.writer.seek_together(cx, &mut members, seek)).await?)
            }
            JointWork::Run(run) => JointOutcome::Run(self.writer.evaluate_run(cx, shard_ref, run).await?),
            JointWork::Write { command, found } => {
                JointOutcome::Written(self.writer.write_located(cx, shard_ref, command, found).await?)
            }
        };
        Ok(JointReply { others_applied: members.applied, outcome })
    }
}

/// The shards whose documents a client's operation reads. What such an operation asks of other shards, and what ends a transaction, must
/// not wait for room.
fn admitted_shards<'a>(
    shard_ref: Option<&ShardRef>,
    operation: &'a Operation,
) -> impl Iterator<Item = ShardId> + use<'a> {
    use Operation::{Continue, Count, Distinct, FindAndModify, Joint, ReadStored, Scan, Seek, Write};
    let others: Option<&[_]> = match operation {
        Joint(command) => Some(&command.others),
        // A tailable cursor mostly sleeps.
        Scan(command) => {
            command.tail_wait_ms.is_none().then(|| command.others.as_deref().unwrap_or_default())
        }
        Write(_)
        | FindAndModify(_)
        | Continue { .. }
        | Seek(_)
        | Count(_)
        | Distinct(_)
        | ReadStored { .. } => Some(&[]),
        _ => None,
    };
    let own = shard_ref.map(|own| own.shard).filter(|_| others.is_some());
    own.into_iter().chain(others.unwrap_or_default().iter().map(|(shard, _)| *shard))
}
