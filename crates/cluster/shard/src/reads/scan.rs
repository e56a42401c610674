//! One shard's part of a read: finds documents in slices, and keeps what does not fit into a batch in a cursor.
//!
//! Always holds: the position in a batch covers everything that this batch and earlier ones have returned. If this
//! node or its cursor is lost, the read can continue elsewhere after that position.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use base::{Error, MonoTime, Result, StepCounter, Timestamp};
use cluster::OperationContext;
use cluster::command::{CursorId, ReadSpec, ScanCommand, ScanReply, ScanSize, array_overhead};
use cluster::cursor::OpenCursor;
use cluster::resolve::ShardRef;
use document::DocBuf;
use document::pipeline::Stage;
use document::projection::Projection;
use futures::FutureExt;
use query::execute::{Output, Progress, Quota, ShardRead, Shown, Slice, point_key, point_read};
use query::plan::Access;
use query::position::Position;
use query::read::ReadRequest;
use query::state::ShardState;
use query::tree::ShardStages;
use replica::ReadView;
use storage::misses::Misses;

use super::Reader;
use super::point::ColdRead;
use crate::executor::drive::is_export;
use crate::views::members::Members;
use crate::views::undecided::Footprint;

/// The rest of a scan.
pub struct ScanCursor {
    pub(crate) members: Members,
    pub(crate) read: Box<ShardRead>,
    /// The pieces that have grouped later documents on other cores. Their results follow those of this one.
    pub pieces: VecDeque<Box<ShardRead>>,
    /// What pieces are made of, if the scan is large and has not begun.
    undivided: Option<Box<Output>>,
    ranked: bool,
    pub(crate) view_since: MonoTime,
    /// The time that the view shows, if the client has asked for one.
    pub read_time: Option<Timestamp>,
}

/// A scan that was planned.
pub(crate) enum Started {
    /// Its whole result: that of a point read, or nothing because the collection does not exist.
    Complete(Vec<DocBuf>),
    Scan(Box<ScanCursor>),
}

/// The same before anything has waited.
enum Planned {
    Complete(Vec<DocBuf>),
    Cold(Box<ColdRead>),
    Scan(Box<ScanCursor>),
}

impl Reader {
    /// Returns the first batch of a scan of this node's replica. It is empty if the collection does not exist.
    pub(crate) async fn scan_here(
        &self,
        cx: &OperationContext,
        shard_ref: Option<&ShardRef>,
        command: &ScanCommand,
    ) -> Result<ScanReply> {
        if let (Some(wait_ms), Some(shard_ref)) = (command.tail_wait_ms, shard_ref) {
            return self.tail_here(cx, shard_ref, command, Duration::from_millis(wait_ms)).boxed().await;
        }
        let mut scan = match self.start_scan(cx, shard_ref, command).await? {
            Started::Complete(documents) => {
                return Ok(ScanReply { documents, is_done: true, ..ScanReply::default() });
            }
            Started::Scan(scan) => scan,
        };
        let documents = Vec::with_capacity(scan.read.request().expected_rows());
        let mut reply = ScanReply { documents, ..ScanReply::default() };
        reply.is_done = !self.fill(cx, &mut scan, command.size, &mut reply).await?;
        if command.keep && !reply.is_done {
            self.views.note_replicas(&mut scan.members);
            let (connection, session, user) = (cx.connection, cx.session, cx.user);
            let (namespace, collection) =
                (command.namespace.full_name(), shard_ref.map(|shard_ref| shard_ref.record.id));
            let open = OpenCursor {
                namespace,
                collection,
                connection,
                session,
                user,
                inputs: None,
                plans: None,
                cursor: *scan,
            };
            let now = self.cluster.clock.monotonic();
            reply.cursor = Some(self.cursors.insert(open, self.cluster.entropy.as_ref(), now)?);
        }
        Ok(reply)
    }

    /// Opens the view of a scan, and plans it.
    pub(crate) async fn start_scan(
        &self,
        cx: &OperationContext,
        shard_ref: Option<&ShardRef>,
        command: &ScanCommand,
    ) -> Result<Started> {
        let quota = command
            .stages
            .as_ref()
            .and_then(|stages| {
                Some(Quota {
                    steps: cx.offload.steps_allowed()?,
                    input_bytes: ShardStages::light_input_bytes(stages)?,
                })
            })
            .filter(|_| is_small(&command.read));
        if command.stages.is_some() && quota.is_none() {
            self.cluster.threads.offload(cx).await;
        }
        let view_since = self.cluster.clock.monotonic();
        let mut members = shard_ref.map(|shard_ref| Members::new(shard_ref, command.others.as_deref()));
        let parse = || Ok(vec![*self.parse_scan(cx, shard_ref, command)?.0]);
        let view = match &mut members {
            Some(members) => {
                self.views.view_for(cx, members, (&command.read, Footprint::Reads(&parse))).await?
            }
            None => None,
        };
        // What was parsed waits only in a box, so that the callers' futures stay small.
        let planned = self.plan_scan(cx, shard_ref, command, members.zip(view), (view_since, quota))?;
        let mut scan = match planned {
            Planned::Complete(found) => return Ok(Started::Complete(found)),
            Planned::Cold(read) => return self.finish_cold(cx, read).boxed().await.map(Started::Complete),
            Planned::Scan(scan) => scan,
        };
        if command.after.is_some() {
            self.check_position(&scan)?;
            if !scan.read.plan().has_stable_order(scan.read.request()) {
                self.views.note_position(cx, &scan.members)?;
            }
        }
        if let Some(undivided) = scan.undivided.take() {
            self.group_in_parallel(cx, &mut scan, undivided).boxed().await?;
        }
        Ok(Started::Scan(scan))
    }

    /// The read of a scan, and what becomes of its documents.
    fn parse_scan(
        &self,
        cx: &OperationContext,
        shard_ref: Option<&ShardRef>,
        command: &ScanCommand,
    ) -> Result<(Box<ReadRequest>, Output)> {
        if !command.pipeline.is_empty() {
            return Err(Error::new(
                base::Code::STALE_CONFIG,
                "the router does not know the version of the cluster yet",
            ));
        }
        let mut request = self.cluster.contexts.parse_read(cx, shard_ref, &command.read)?;
        if let Some(after) = &command.after {
            request.after = Position::decode(after)?;
        }
        request.scopes.clone_from(&command.scopes);
        let projection = command.read.parse_projection(&request.context.variables)?;
        if projection.as_ref().is_some_and(Projection::is_positional) && request.filter.has_expression() {
            let message = "$expr cannot be used with a positional projection";
            return Err(Error::new(base::Code::QUERY_FEATURE_NOT_ALLOWED, message));
        }
        let (mut part, mut is_annotated) = (ShardStages::default(), false);
        if let Some(stages) = &command.stages {
            (part, is_annotated) =
                (ShardStages::parse(stages, &request.context.variables)?, command.annotated);
            choose_key(&mut part.stages, shard_ref)?;
            part.direct(&mut request);
        }
        if projection.is_some() && !command.read.return_key {
            request.need_only(projection.as_ref(), None);
        }
        let shown =
            Shown { projection, index_key: command.read.return_key, record_id: command.read.show_record_id };
        Ok((request, Output { shown, part, is_annotated, is_ranked: command.ranked, ..Output::default() }))
    }

    /// Parses a scan and plans it on a read view of its shard. Without a view, it is only checked.
    fn plan_scan(
        &self,
        cx: &OperationContext,
        shard_ref: Option<&ShardRef>,
        command: &ScanCommand,
        shard: Option<(Members, ReadView<ShardState>)>,
        (view_since, quota): (MonoTime, Option<Quota>),
    ) -> Result<Planned> {
        let (request, mut output) = self.parse_scan(cx, shard_ref, command)?;
        output.quota = quota;
        let Some((members, view)) = shard else { return Ok(Planned::Complete(Vec::new())) };
        let is_find = command.stages.is_none();
        let plan =
            self.executor.plan_on(cx, &members, &view, &request, is_find && is_export(&command.read))?;
        output.columns =
            self.executor.plan_columns(&members, &view, (&plan, &request, &output))?.map(Arc::new);
        let view = view.0;
        // A client whose batch is full expects a cursor.
        if command.size.documents_max > 1
            && command.tail_wait_ms.is_none()
            && let Some(key) = point_key(&plan, &request, &output)
        {
            let mut misses = Misses::default();
            let found = misses.collect(|| point_read(key, &request, &output, view.as_ref()));
            if misses.need_load() {
                let read = ColdRead { key: key.to_vec(), request, output, members, view, misses };
                return Ok(Planned::Cold(Box::new(read)));
            }
            return self.end_point_read(cx, &members, found).map(Planned::Complete);
        }
        let is_divisible =
            output.part.is_blocking() && self.executor.is_large_scan(&members, &plan, &request, &view)?;
        Ok(Planned::Scan(Box::new(ScanCursor {
            members,
            undivided: is_divisible.then(|| Box::new(output.clone())),
            read: ShardRead::new(plan, request, output, view),
            pieces: VecDeque::new(),
            ranked: command.ranked,
            view_since,
            read_time: cx.at.requested_time(),
        })))
    }

    /// Returns the next batch of a scan whose cursor is on this node.
    pub(crate) async fn continue_scan_here(
        &self,
        cx: &OperationContext,
        namespace: &str,
        cursor: CursorId,
        size: ScanSize,
    ) -> Result<ScanReply> {
        let mut open = self.cursors.take(cursor, namespace, cx)?;
        let scan = &mut open.cursor;
        let mut reply = ScanReply::default();
        for read in scan.pieces.iter_mut().chain([&mut scan.read]) {
            read.set_steps(StepCounter::new(cx.interrupt.clone()));
        }
        if scan.read.is_metered() {
            // Its stages may hold any number of rows by now.
            self.cluster.threads.offload(cx).await;
        }
        let more = match self.renew_view(cx, scan).await {
            Ok(()) => self.fill(cx, scan, size, &mut reply).await,
            Err(error) => Err(error),
        };
        reply.is_done = !more.inspect_err(|_| self.cursors.finish(cursor))?;
        if reply.is_done {
            self.cursors.finish(cursor);
        } else if self.cursors.put_back(cursor, open, self.cluster.clock.monotonic()) {
            reply.cursor = Some(cursor);
        }
        Ok(reply)
    }

    /// Fails if the read view of a scan was released (`pinned`). That of a capped collection is replaced each time.
    async fn renew_view(&self, cx: &OperationContext, scan: &mut ScanCursor) -> Result<()> {
        self.views.check_replicas(&scan.members)?;
        if let Some(time) = scan.read_time {
            // The view is the only one at this time. It ends when the store needs the space.
            return match scan.read.is_ready() && self.cluster.host.renew_read_time(time) {
                true => Ok(()),
                false => Err(self.cluster.snapshots.not_kept(time, "the node no longer keeps it")),
            };
        }
        // Only a new view shows whether inserts have overtaken the scan of a capped collection.
        let is_capped = matches!(scan.read.plan().access, Access::Collection { by_insertion: true, .. });
        if !is_capped {
            // The router decides whether the read may continue in a newer view.
            let released = || Error::new(base::Code::CURSOR_NOT_FOUND, "the cursor has given up its view");
            return scan.read.is_ready().then_some(()).ok_or_else(released);
        }
        scan.read.release_view();
        if !scan.read.is_ready() {
            let request = Box::new(scan.read.request().clone());
            let view = self.views.view_of(cx, &mut scan.members, Footprint::Read(&request)).await?;
            scan.read.resume(view.ok_or_else(|| dropped(&scan.members.first))?.0);
            scan.view_since = self.cluster.clock.monotonic();
            self.check_position(scan)?;
        }
        Ok(())
    }

    /// Fails with `CappedPositionLost` (136) if a capped collection has removed the document after which the scan continues.
    fn check_position(&self, scan: &ScanCursor) -> Result<()> {
        if self.views.step_of(&scan.members, scan.read.has_lost_position())? {
            let message = "CollectionScan died due to position in capped collection being deleted";
            return Err(Error::new(base::Code::CAPPED_POSITION_LOST, message));
        }
        Ok(())
    }

    /// Adds the next documents to the reply, and the position after them. Returns whether there may be more.
    pub async fn fill(
        &self,
        cx: &OperationContext,
        scan: &mut ScanCursor,
        size: ScanSize,
        reply: &mut ScanReply,
    ) -> Result<bool> {
        if scan.read.computes() {
            self.cluster.threads.offload(cx).await;
        }
        scan.read.pause_after(cx.offload.steps_allowed());
        let documents_max = usize::try_from(size.documents_max).unwrap_or(usize::MAX);
        let bytes_max = usize::try_from(size.bytes_max).unwrap_or(usize::MAX);
        let (mut bytes, ranked) = (0, scan.ranked);
        let mut run_slice = |read: &mut ShardRead| {
            let given = reply.documents.len();
            let slice = Slice {
                documents_max: documents_max.saturating_sub(given),
                bytes_max: bytes_max.saturating_sub(bytes + array_overhead(given)),
                ..Slice::DEFAULT
            };
            if slice.bytes_max == 0 && given > 0 {
                return Ok(Progress::Full);
            }
            read.pull(&slice, &mut |found| {
                bytes += found.document.bytes().len();
                reply.sort_keys.extend(ranked.then(|| found.rank()));
                reply.documents.push(found.document);
                Ok(())
            })
        };
        let more = loop {
            if self.executor.drive(cx, &scan.members, &mut scan.read, &mut run_slice).await? == Progress::Full
            {
                break true;
            }
            let Some(piece) = scan.pieces.pop_front() else { break false };
            scan.read = piece;
        };
        reply.others_applied =
            Some(std::mem::take(&mut scan.members.applied)).filter(|applied| !applied.is_empty());
        if more && let Some(position) = scan.read.position() {
            reply.position = position.encode();
        }
        Ok(more)
    }
}

/// Whether a read is parsed quickly. That of a join may have many more values than its command.
fn is_small(read: &ReadSpec) -> bool {
    const BYTES_MAX: usize = 16 * 1024;
    read.filter.iter().chain(&read.variables).all(|part| part.bytes().len() <= BYTES_MAX)
}

/// Lets a leading `$geoNear` find its field among the indexes of the collection.
pub(crate) fn choose_key(stages: &mut [Stage], shard_ref: Option<&ShardRef>) -> Result<()> {
    match (stages.first_mut(), shard_ref) {
        (Some(Stage::GeoNear(stage)), Some(shard_ref)) => stage.choose_key(&shard_ref.location_fields()),
        _ => Ok(()),
    }
}

fn dropped(shard_ref: &ShardRef) -> Error {
    let message = format!("collection dropped. UUID of {} is gone", shard_ref.record.namespace);
    Error::new(base::Code::QUERY_PLAN_KILLED, message)
}
