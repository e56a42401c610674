//! One shard's part of a read: finds documents in slices, and keeps what does not fit into a batch in a cursor.
//!
//! Always holds: the position in a batch covers everything that this batch and earlier ones have returned. If this
//! node or its cursor is lost, the read continues elsewhere after that position.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use base::limits::READ_VIEW_AGE_MS_MAX;
use base::{Error, MonoTime, Result, StepCounter, Timestamp};
use document::pipeline::{Pipeline, Runner, Stage};
use document::projection::Projection;
use futures::FutureExt;
use query::Failure;
use query::demand::Demand;
use query::execute::{FindExecutor, Progress, Slice};
use query::plan::Access;
use query::position::Position;
use query::read::ReadRequest;
use query::state::ShardState;
use query::tree::ShardStages;
use replica::ReadView;

use super::ShardService;
use super::members::Members;
use super::output::Output;
use super::undecided::Footprint;
use crate::OperationContext;
use crate::cluster::resolve::Place;
use crate::command::{CursorId, ReadSource, ScanCommand, ScanReply, ScanSize, array_overhead};
use crate::cursor::OpenCursor;
use crate::shard_service::divide::{choose_key, divide_on_shard};

/// The rest of a scan.
pub(crate) struct ScanCursor {
    pub(super) members: Members,
    pub(super) executor: Box<FindExecutor>,
    /// `None` if the documents are returned as they are found.
    output: Option<Box<Output>>,
    /// The pieces that have grouped later documents on other cores. Their results follow those of this one.
    pub(super) pieces: VecDeque<Box<Output>>,
    ranked: bool,
    pub(super) view_since: MonoTime,
    source: ReadSource,
    /// The time that the view shows. `None` if it may be replaced by a newer one.
    pub(super) read_time: Option<Timestamp>,
}

/// The read of a scan, and what becomes of its documents.
struct ParsedScan {
    request: Box<ReadRequest>,
    projection: Option<Projection>,
    part: ShardStages,
    is_annotated: bool,
}

impl ShardService {
    /// Returns the first batch of a scan of this node's replica. It is empty if the collection does not exist.
    pub(crate) async fn scan_here(
        &self,
        cx: &OperationContext,
        place: Option<&Place>,
        command: &ScanCommand,
    ) -> Result<ScanReply> {
        if let (Some(wait_ms), Some(place)) = (command.tail_wait_ms, place) {
            return self.tail_here(cx, place, command, Duration::from_millis(wait_ms)).boxed().await;
        }
        let Some(mut scan) = self.start_scan(cx, place, command).await? else { return Ok(nothing()) };
        let mut reply = ScanReply::default();
        reply.is_done = !self.fill(cx, &mut scan, command.size, &mut reply).await?;
        if command.keep && !reply.is_done {
            self.note_replicas(&mut scan.members);
            let (connection, session, user) = (cx.connection, cx.session, cx.user);
            let (namespace, collection) = (command.namespace.full_name(), place.map(|place| place.record.id));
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

    /// Starts a scan. `None` if the collection does not exist.
    pub(super) async fn start_scan(
        &self,
        cx: &OperationContext,
        place: Option<&Place>,
        command: &ScanCommand,
    ) -> Result<Option<Box<ScanCursor>>> {
        if !command.pipeline.is_empty() || command.stages.is_some() {
            self.cluster.offload(cx).await;
        }
        let view_since = self.cluster.clock.monotonic();
        let mut members = place.map(|place| Members::new(place, command.others.as_deref()));
        let parse = || Ok(vec![*self.parse_scan(cx, place, command)?.request]);
        let view = match &mut members {
            Some(members) => self.view_of(cx, members, Footprint::Reads(&parse)).await?,
            None => None,
        };
        let for_pieces = view.as_ref().filter(|_| command.stages.is_some()).cloned();
        // What was parsed never waits for anything, so that the callers' futures stay small.
        let Some(mut scan) = self.plan_scan(cx, place, command, members.zip(view), view_since)? else {
            return Ok(None);
        };
        if command.after.is_some() {
            self.check_position(&scan)?;
        }
        if scan.computes() {
            // Only the executor can pause in the middle of a document. Stages and projections cannot.
            self.cluster.offload(cx).await;
        }
        if let Some(view) = for_pieces.filter(|_| scan.groups_documents()) {
            let piece =
                |members| self.plan_scan(cx, place, command, Some((members, view.clone())), view_since);
            self.group_in_parallel(cx, &mut scan, &piece).boxed().await?;
        }
        Ok(Some(scan))
    }

    fn parse_scan(
        &self,
        cx: &OperationContext,
        place: Option<&Place>,
        command: &ScanCommand,
    ) -> Result<ParsedScan> {
        let mut request = self.cluster.parse_read(cx, place, &command.read)?;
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
            choose_key(&mut part.stages, place)?;
            part.direct(&mut request);
        } else if !command.pipeline.is_empty() {
            request.context.variables.keeps_order = !command.rearranged;
            let stages_given = Pipeline::parse(&command.pipeline, &request.context.variables)?;
            let divided = divide_on_shard(stages_given, place)?;
            is_annotated = command.annotated || divided.is_annotated();
            (request.filter, request.sort, part.stages) = (divided.filter, divided.sort, divided.shard);
            request.limit = smaller(request.limit, divided.limit);
        }
        if projection.is_some() && !command.read.return_key {
            request.need_only(projection.as_ref(), None);
        }
        Ok(ParsedScan { request, projection, part, is_annotated })
    }

    /// Parses a scan and plans it on a read view of its shard. `None` without a view, if it is valid.
    fn plan_scan(
        &self,
        cx: &OperationContext,
        place: Option<&Place>,
        command: &ScanCommand,
        shard: Option<(Members, ReadView<ShardState>)>,
        view_since: MonoTime,
    ) -> Result<Option<Box<ScanCursor>>> {
        let ParsedScan { request, projection, mut part, is_annotated } =
            self.parse_scan(cx, place, command)?;
        let Some((members, (view, state))) = shard else { return Ok(None) };
        let is_search = request.filter.is_search();
        let transforms = projection.is_some()
            || command.read.return_key
            || command.read.show_record_id
            || !part.stages.is_empty()
            || is_annotated;
        let counts = request.demand == Demand::Number && part.is_blocking();
        let mut output = (transforms || is_search || command.ranked).then(|| Output {
            is_search,
            filter: Arc::clone(&request.filter).for_recheck(),
            projection,
            returns_key: command.read.return_key,
            shows_record_id: command.read.show_record_id,
            stages: None,
            groups: part.is_blocking(),
            counted: None,
            is_grouped: false,
            is_annotated,
            context: request.context.clone(),
        });
        let executor = self.start_on(cx, &members, view, &state, request)?;
        if let Some(output) = output.as_mut().filter(|_| !part.stages.is_empty()) {
            if let (Access::Sample { population: all, .. }, [Stage::PartialSample { population, .. }]) =
                (&executor.plan().access, &mut part.stages[..])
            {
                *population = Some(*all);
            }
            if counts {
                let stored = self.step_of(&members, executor.stored_count())?;
                output.counted = Some(stored.map_or((0, Progress::Paused), |all| (all, Progress::Done)));
            }
            output.stages = Some(Runner::new(&part.stages));
        }
        Ok(Some(Box::new(ScanCursor {
            members,
            pieces: VecDeque::new(),
            executor,
            output: output.map(Box::new),
            ranked: command.ranked,
            view_since,
            source: cx.source,
            read_time: cx.at.time(),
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
        if scan.computes() {
            self.cluster.offload(cx).await;
        }
        scan.work_for(cx, self.cluster.steps_allowed(cx));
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

    /// Replaces the read view of a scan if it is old or was released, so that the store can drop old versions.
    async fn renew_view(&self, cx: &OperationContext, scan: &mut ScanCursor) -> Result<()> {
        self.check_replicas(&scan.members)?;
        if let Some(time) = scan.read_time {
            // The view is the only one at this time. It ends when the store needs the space.
            return match (scan.is_grouped() || scan.executor.is_ready())
                && self.cluster.host.renew_read_time(time)
            {
                true => Ok(()),
                false => Err(self.cluster.not_kept(time, "the node no longer keeps it")),
            };
        }
        let now = self.cluster.clock.monotonic();
        // Only a new view shows whether inserts have overtaken the scan of a capped collection.
        let is_capped = matches!(scan.executor.plan().access, Access::Collection { by_insertion: true, .. });
        if is_capped || now.since(scan.view_since) >= Duration::from_millis(READ_VIEW_AGE_MS_MAX) {
            scan.executor.release_view();
        }
        if !scan.is_grouped() && !scan.executor.is_ready() {
            let cx = &OperationContext { source: scan.source, ..cx.clone() };
            let request = Box::new(scan.executor.request().clone());
            let view = self.view_of(cx, &mut scan.members, Footprint::Read(&request)).await?;
            let (view, _) = view.ok_or_else(|| dropped(&scan.members.first))?;
            scan.executor.resume(view);
            scan.view_since = now;
            self.check_position(scan)?;
        }
        Ok(())
    }

    /// Fails with `CappedPositionLost` (136) if a capped collection has removed the document after which the scan continues.
    fn check_position(&self, scan: &ScanCursor) -> Result<()> {
        if self.step_of(&scan.members, scan.executor.has_lost_position())? {
            let message = "CollectionScan died due to position in capped collection being deleted";
            return Err(Error::new(base::Code::CAPPED_POSITION_LOST, message));
        }
        Ok(())
    }

    /// Adds the next documents to the reply, and the position after them. Returns whether there may be more.
    pub(super) async fn fill(
        &self,
        cx: &OperationContext,
        scan: &mut ScanCursor,
        size: ScanSize,
        reply: &mut ScanReply,
    ) -> Result<bool> {
        let documents_max = usize::try_from(size.documents_max).unwrap_or(usize::MAX);
        let bytes_max = usize::try_from(size.bytes_max).unwrap_or(usize::MAX);
        let mut bytes = 0;
        let more = loop {
            let slice = Slice {
                documents_max: documents_max.saturating_sub(reply.documents.len()),
                bytes_max: bytes_max.saturating_sub(bytes + array_overhead(reply.documents.len())),
                examined_max: Slice::EXAMINED_DEFAULT,
            };
            if slice.documents_max == 0 || (slice.bytes_max == 0 && !reply.documents.is_empty()) {
                break true;
            }
            let given = reply.documents.len();
            let outcome = scan.advance(&slice, reply);
            self.counters.count_slice(cx, &mut scan.executor);
            let progress = self.step_of(&scan.members, outcome)?;
            bytes += reply.documents.iter().skip(given).map(|document| document.bytes().len()).sum::<usize>();
            match progress {
                Progress::Done => break false,
                Progress::Full if !reply.documents.is_empty() => break true,
                Progress::Full | Progress::Paused => self.cluster.yield_and_check_deadline(cx).await?,
            }
        };
        reply.others_applied =
            Some(std::mem::take(&mut scan.members.applied)).filter(|applied| !applied.is_empty());
        if more && !scan.output.as_ref().is_some_and(|output| output.groups) {
            reply.position = scan.executor.position().encode();
        }
        Ok(more)
    }
}

impl ScanCursor {
    /// The read of the documents.
    pub(super) fn executor(&self) -> &FindExecutor {
        &self.executor
    }

    /// Whether processing a single document may take long.
    fn computes(&self) -> bool {
        self.output.as_ref().is_some_and(|output| output.computes())
    }

    /// Whether its stages have no result before they have read the fields of all documents.
    fn groups_documents(&self) -> bool {
        self.output.as_ref().is_some_and(|output| output.groups && output.counted.is_none())
    }

    /// The stages of a scan that has grouped all its documents.
    pub(super) fn into_output(self) -> Option<Box<Output>> {
        self.output
    }

    /// Whether the read view is not needed any more.
    pub(super) fn is_grouped(&self) -> bool {
        self.output.as_ref().is_some_and(|output| output.is_grouped)
    }

    /// Continues for another operation: the one that requests the next batch.
    fn work_for(&mut self, cx: &OperationContext, steps_max: Option<u64>) {
        let steps = StepCounter::new(cx.interrupt.clone());
        for output in self.output.iter_mut().chain(&mut self.pieces) {
            output.context.steps = steps.clone();
        }
        steps.set_limit(steps_max);
        self.executor.set_steps(steps);
    }

    /// Processes a slice of documents and adds the results to the reply, with the sort keys of the documents if
    /// requested.
    pub(super) fn advance(&mut self, slice: &Slice, reply: &mut ScanReply) -> Result<Progress, Failure> {
        let Some(output) = &mut self.output else {
            return self.executor.next_batch(slice, &mut reply.documents);
        };
        let mut out = Vec::new();
        let mut progress = output.process(&mut self.executor, slice, self.ranked, &mut out)?;
        if let Some(next) = self.pieces.pop_front_if(|_| progress == Progress::Done) {
            (*output, progress) = (next, Progress::Paused);
        }
        for (document, sort_key) in out {
            reply.documents.push(document);
            if self.ranked {
                reply.sort_keys.push(sort_key);
            }
        }
        Ok(progress)
    }
}

fn smaller(left: Option<u64>, right: Option<u64>) -> Option<u64> {
    left.into_iter().chain(right).min()
}

/// The reply for a collection that does not exist.
fn nothing() -> ScanReply {
    ScanReply { is_done: true, ..ScanReply::default() }
}

fn dropped(place: &Place) -> Error {
    let message = format!("collection dropped. UUID of {} is gone", place.record.namespace);
    Error::new(base::Code::QUERY_PLAN_KILLED, message)
}
