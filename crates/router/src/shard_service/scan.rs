//! One shard's part of a read: finds documents in slices, and keeps what does not fit into a batch in a cursor.
//!
//! Always holds: the position in a batch covers everything that this batch and earlier ones have returned. If this
//! node or its cursor is lost, the read continues elsewhere after that position.

use std::sync::Arc;
use std::time::Duration;

use base::limits::READ_VIEW_AGE_MS_MAX;
use base::{Error, MonoTime, Result, StepCounter, Timestamp};
use bytes::Bytes;
use document::filter::Filter;
use document::pipeline::{Pipeline, Row, Runner, Stage};
use document::projection::Projection;
use document::{DocBuf, EvalContext};
use query::Failure;
use query::demand::Demand;
use query::execute::{FindExecutor, Progress, Ranked, Slice};
use query::plan::Access;
use query::position::Position;
use query::state::ShardState;
use query::tree::ShardStages;
use replica::ReadView;

use super::ShardService;
use crate::OperationContext;
use crate::cluster::resolve::Place;
use crate::command::{CursorId, ReadSource, ScanCommand, ScanReply, ScanSize, array_overhead};
use crate::cursor::OpenCursor;
use crate::shard_service::divide::{choose_key, divide_on_shard};

/// The rest of a scan.
pub(crate) struct ScanCursor {
    place: Place,
    /// The replica whose view it began with.
    replica: Option<base::ReplicaId>,
    executor: Box<FindExecutor>,
    /// `None` if the documents are returned as they are found.
    output: Option<Box<Output>>,
    ranked: bool,
    view_since: MonoTime,
    source: ReadSource,
    /// The time that the view shows. `None` if it may be replaced by a newer one.
    read_time: Option<Timestamp>,
}

/// Maximum number of groups that are returned in one step.
const DRAINED_ROWS: usize = 256;
/// Maximum number of counted documents that stages get in one step.
const COUNTED_ROWS: u64 = 16_384;
/// What stages get for a document of which they need no field.
const EMPTY_DOCUMENT: &[u8] = &[5, 0, 0, 0, 0];

/// What a scan does with the documents that it finds.
struct Output {
    filter: Arc<Filter>,
    /// Whether the filter gives each document metadata.
    is_search: bool,
    projection: Option<Projection>,
    /// Whether the fields of the index are returned instead of the document.
    returns_key: bool,
    /// Whether documents get a field `$recordId`.
    shows_record_id: bool,
    /// The shard's part of an aggregation's stages.
    stages: Option<Runner>,
    /// Whether these stages group, so that there are no results before the end.
    groups: bool,
    /// If they only count: the documents that were counted and not passed to them yet, and whether these are the last.
    counted: Option<(u64, Progress)>,
    /// Whether all documents have been grouped, so that the groups can be returned.
    is_grouped: bool,
    /// Whether the results have this metadata too, for the router's stages.
    is_annotated: bool,
    context: EvalContext,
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
            return Box::pin(self.tail_here(cx, place, command, Duration::from_millis(wait_ms))).await;
        }
        let Some(mut scan) = self.start_scan(cx, place, command).await? else { return Ok(nothing()) };
        let mut reply = ScanReply::default();
        reply.is_done = !self.fill(cx, &mut scan, command.size, &mut reply).await?;
        if command.keep && !reply.is_done {
            let (connection, session, user) = (cx.connection, cx.session, cx.user);
            let namespace = command.namespace.full_name();
            let open =
                OpenCursor { namespace, connection, session, user, inputs: None, plans: None, cursor: *scan };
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
        let shard = match place {
            Some(place) => self.view(cx, place).await?.map(|shard| (place, shard)),
            None => None,
        };
        // What was parsed never waits for anything, so that the callers' futures stay small.
        let Some(scan) = self.plan_scan(cx, place, command, shard, view_since)? else { return Ok(None) };
        if scan.computes() {
            // Only the executor can pause in the middle of a document. Stages and projections cannot.
            self.cluster.offload(cx).await;
        }
        Ok(Some(scan))
    }

    /// Parses a scan and plans it on a read view of its shard. `None` without a view, if it is valid.
    fn plan_scan(
        &self,
        cx: &OperationContext,
        place: Option<&Place>,
        command: &ScanCommand,
        shard: Option<(&Place, ReadView<ShardState>)>,
        view_since: MonoTime,
    ) -> Result<Option<Box<ScanCursor>>> {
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
        let Some((place, (view, state))) = shard else { return Ok(None) };
        let is_search = request.filter.is_search();
        let transforms = projection.is_some()
            || command.read.return_key
            || command.read.show_record_id
            || !part.stages.is_empty()
            || is_annotated;
        let counts = request.demand == Demand::Number && part.is_blocking();
        let mut output = (transforms || is_search || command.ranked).then(|| Output {
            is_search,
            filter: Arc::clone(&request.filter),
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
        let executor = self.start_on(cx, place, view, &state, request)?;
        if let Some(output) = output.as_mut().filter(|_| !part.stages.is_empty()) {
            if let (Access::Sample { population: all, .. }, [Stage::PartialSample { population, .. }]) =
                (&executor.plan().access, &mut part.stages[..])
            {
                *population = Some(*all);
            }
            if counts {
                let stored = self.cluster.step(place.shard, executor.stored_count())?;
                output.counted = Some(stored.map_or((0, Progress::Paused), |all| (all, Progress::Done)));
            }
            output.stages = Some(Runner::new(&part.stages));
        }
        Ok(Some(Box::new(ScanCursor {
            place: place.clone(),
            replica: self.cluster.host.shard(place.shard).map(|replica| replica.replica()),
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

    /// Replaces an old read view of a scan by a new one, so that the store can drop old versions.
    async fn renew_view(&self, cx: &OperationContext, scan: &mut ScanCursor) -> Result<()> {
        let (host, shard) = (&self.cluster.host, scan.place.shard);
        let is_replaced =
            |old| host.shard(shard).map_or_else(|| host.is_damaged(old), |now| now.replica() != old);
        if scan.replica.is_some_and(is_replaced) {
            // The router continues at another replica.
            return Err(Error::new(
                base::Code::STALE_CONFIG,
                format!("this replica of {shard} was given up"),
            ));
        }
        if let Some(time) = scan.read_time {
            // The view is the only one at this time. It ends when the store needs the space.
            return match self.cluster.host.renew_read_time(time) {
                true => Ok(()),
                false => Err(self.cluster.not_kept(time, "the node no longer keeps it")),
            };
        }
        let now = self.cluster.clock.monotonic();
        if scan.is_grouped() || now.since(scan.view_since) < Duration::from_millis(READ_VIEW_AGE_MS_MAX) {
            return Ok(());
        }
        scan.executor.release_view();
        if !scan.executor.is_ready() {
            let cx = &OperationContext { source: scan.source, ..cx.clone() };
            let (view, _) = self.view(cx, &scan.place).await?.ok_or_else(|| dropped(&scan.place))?;
            scan.executor.resume(view);
            scan.view_since = now;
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
            let progress = self.cluster.step(scan.place.shard, outcome)?;
            bytes += reply.documents.iter().skip(given).map(|document| document.bytes().len()).sum::<usize>();
            match progress {
                Progress::Done => break false,
                Progress::Full if !reply.documents.is_empty() => break true,
                Progress::Full | Progress::Paused => self.cluster.yield_and_check_deadline(cx).await?,
            }
        };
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

    /// Whether the read view is not needed any more.
    fn is_grouped(&self) -> bool {
        self.output.as_ref().is_some_and(|output| output.is_grouped)
    }

    /// Continues for another operation: the one that requests the next batch.
    fn work_for(&mut self, cx: &OperationContext, steps_max: Option<u64>) {
        let steps = StepCounter::new(cx.interrupt.clone());
        if let Some(output) = &mut self.output {
            output.context.steps = steps.clone();
        }
        steps.set_limit(steps_max);
        self.executor.set_steps(steps);
    }

    /// Processes a slice of documents and adds the results to the reply, with the sort keys of the documents if
    /// requested.
    fn advance(&mut self, slice: &Slice, reply: &mut ScanReply) -> Result<Progress, Failure> {
        let Some(output) = &mut self.output else {
            return self.executor.next_batch(slice, &mut reply.documents);
        };
        let mut out = Vec::new();
        let progress = output.process(&mut self.executor, slice, self.ranked, &mut out)?;
        for (document, sort_key) in out {
            reply.documents.push(document);
            if self.ranked {
                reply.sort_keys.push(sort_key);
            }
        }
        Ok(progress)
    }
}

impl Output {
    /// Applies the stages and the projection to a slice of documents.
    fn process(
        &mut self,
        executor: &mut FindExecutor,
        slice: &Slice,
        ranked: bool,
        out: &mut Vec<(DocBuf, Bytes)>,
    ) -> Result<Progress, Failure> {
        if self.is_grouped {
            return self.drain(slice.documents_max.min(DRAINED_ROWS), out);
        }
        if !self.groups {
            return self.transform(executor, slice, ranked, out);
        }
        let progress = match self.counted {
            Some(counted) => self.count(executor, counted, slice, out)?,
            None => executor.visit(&Slice::examining(slice.examined_max), false, |found| {
                self.add(found.document, &found.sort_key, out).map(|()| true)
            })?,
        };
        if progress == Progress::Done {
            self.is_grouped = true;
            self.stages.iter_mut().try_for_each(Runner::finish)?;
            return Ok(Progress::Paused);
        }
        Ok(progress)
    }

    /// Gives the stages an empty row for each of the next documents.
    fn count(
        &mut self,
        executor: &mut FindExecutor,
        counted: (u64, Progress),
        slice: &Slice,
        out: &mut Vec<(DocBuf, Bytes)>,
    ) -> Result<Progress, Failure> {
        let (left, progress) =
            if counted.1 == Progress::Done { counted } else { executor.count_batch(slice.examined_max)? };
        let now = if progress == Progress::Done { left.min(COUNTED_ROWS) } else { left };
        for _ in 0..now {
            self.add(DocBuf::from_validated(Bytes::from_static(EMPTY_DOCUMENT)), &Bytes::new(), out)?;
        }
        self.counted = Some((left - now, progress));
        Ok(if left > now { Progress::Paused } else { progress })
    }

    /// Finds and processes one document after the other, because the slice limits the results: a small document may have
    /// a large one.
    fn transform(
        &mut self,
        executor: &mut FindExecutor,
        slice: &Slice,
        ranked: bool,
        out: &mut Vec<(DocBuf, Bytes)>,
    ) -> Result<Progress, Failure> {
        if self.returns_key {
            let mut found = Vec::new();
            let progress = executor.next_ranked_batch(slice, &mut found)?;
            for Ranked { document, sort_key, document_key } in found {
                let index_key = DocBuf::encode(&executor.index_key(&document_key, &document))?;
                out.push((self.with_record_id(index_key, &document_key)?, sort_key));
            }
            return Ok(progress);
        }
        let mut bytes = 0;
        let unlimited = Slice { documents_max: usize::MAX, bytes_max: usize::MAX, ..*slice };
        executor.visit(&unlimited, ranked, |Ranked { document, sort_key, document_key }| {
            let before = out.len();
            self.add(document, &sort_key, out)?;
            for (document, _) in out.iter_mut().skip(before) {
                if self.shows_record_id {
                    *document = self.with_record_id(document.clone(), &document_key)?;
                }
                bytes += document.bytes().len();
            }
            Ok(out.len() < slice.documents_max && (out.is_empty() || bytes < slice.bytes_max))
        })
    }

    /// The document with a field `$recordId`, if the read requests it: a number that stays the same as long as the
    /// document exists.
    fn with_record_id(&self, document: DocBuf, document_key: &[u8]) -> Result<DocBuf> {
        if !self.shows_record_id {
            return Ok(document);
        }
        let mut shown = document.to_document();
        // MongoDB's record ids are positive.
        shown.insert("$recordId", (document::key::hash(document_key) >> 1).cast_signed());
        DocBuf::encode(&shown)
    }

    /// Whether processing a single document may take long.
    fn computes(&self) -> bool {
        self.stages.is_some() || self.is_search || self.projection.as_ref().is_some_and(Projection::computes)
    }

    /// Adds the results for a document.
    fn add(&mut self, mut document: DocBuf, sort_key: &Bytes, out: &mut Vec<(DocBuf, Bytes)>) -> Result<()> {
        let metadata = match self.is_search {
            true => self.filter.metadata(document.as_doc(), &self.context)?,
            false => None,
        };
        let mut rows = Vec::new();
        if let Some(stages) = &mut self.stages {
            // None of these stages ends the read early.
            let _ =
                stages.push(Row::Raw(document).with_metadata(metadata.as_ref()), &self.context, &mut rows)?;
        } else if self.is_annotated {
            rows.push(Row::Raw(document).with_metadata(metadata.as_ref()));
        } else {
            self.context.set_metadata(metadata.as_ref());
            self.project(&mut document)?;
            out.push((document, sort_key.clone()));
        }
        for row in rows {
            let row = if self.is_annotated { row.into_message()? } else { row.into_docbuf()? };
            out.push((row, sort_key.clone()));
        }
        Ok(())
    }

    /// Adds groups that are complete.
    fn drain(&mut self, rows_max: usize, out: &mut Vec<(DocBuf, Bytes)>) -> Result<Progress, Failure> {
        let Some(stages) = &mut self.stages else { return Ok(Progress::Done) };
        let mut rows = Vec::new();
        let more = stages.drain(rows_max, &self.context, &mut rows)?;
        for row in rows {
            out.push((row.into_docbuf()?, Bytes::new()));
        }
        Ok(if more { Progress::Paused } else { Progress::Done })
    }

    fn project(&self, document: &mut DocBuf) -> Result<()> {
        let Some(projection) = &self.projection else { return Ok(()) };
        let details = if projection.is_positional() {
            self.filter.matches_positional(document.as_doc(), &self.context)?
        } else {
            None
        };
        *document = projection.apply(document.as_doc(), details.as_ref(), &self.context)?;
        Ok(())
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
