//! The exchange operator. Each shard executes its part of a plan, and the router merges their rows
//! (`docs/decisions/011-scatter-gather.md`).
//!
//! Each part of a [`Gather`] covers a range of hashes and has the
//! position after which it continues. A part may lose its cursor, its shard may get another primary, or a reshard may
//! replace the shard. The part is then divided among the shards that have its documents, and each continues after the
//! same position. At first, a part may cover all shards that one node leads, or all that this node can read under its leases.
//!
//! Without a sort, the rows are merged in the order that one scan of all shards has, if they choose the same access path.
//!
//! Always holds: each document of a part is returned once. Except for groups, nothing is returned before every part has a
//! document or has ended. The first replies show each transaction whole or not at all, and a part continues in a newer view only if
//! that changes neither ([`views`]).

mod views;

use std::sync::Arc;

use base::limits::{BATCH_BYTES_MAX, SORT_MEMORY_BYTES_MAX};
use base::{Code, Error, MonoTime, NodeId, Reservation, Result};
use bytes::Bytes;
use catalog::{Catalog, CollectionRecord};
use cluster::OperationContext;
use cluster::command::{ReadPreference, ScanCommand, ScanReply, ScanSize, array_overhead};
use cluster::context::read_time::ReadAt;
use cluster::names::as_of;
use cluster::peer::{Operation, OperationReply};
use cluster::resolve::{mapped_shards, owner_of};
use cluster::retry::{Attempt, Retries, graver, is_stale, unavailable};
use document::batch::Batch;
use document::pipeline::Row;
use document::pipeline::operator::{Flow, NextBatch, Operator};
use document::{DocBuf, HashRange};
use futures::FutureExt;
use query::tree::Merge;
use shard::client::{ShardCall, unexpected};

use self::views::Watch;
use super::buffer::Buffer;
use super::context::RouterContext;
use super::part::{Part, Source};
use crate::dispatch::whole::is_unwatched;
use crate::dispatch::{Dispatcher, Routed};
use crate::route::placement_key::needs_all_shards;
use crate::route::{Kind, Next, Request, Route, RouteTarget};

/// Minimum bytes of a part's batch, however many parts there are.
const PART_BYTES_MIN: usize = 256 * 1024;

/// The rest of a read of one or several shards.
pub(crate) struct Gather {
    dispatcher: Arc<Dispatcher>,
    kind: Kind,
    /// The collection as of the last lookup.
    record: Arc<CollectionRecord>,
    /// The command for each part, except for its scope and position.
    scan: ScanCommand,
    parts: Vec<Part>,
    /// Whether the shards return partial groups. A part then counts only as a whole.
    grouped: bool,
    /// Documents still to be skipped, and still to be returned.
    skip: u64,
    limit: Option<u64>,
    reads: ReadPreference,
    at: ReadAt,
    /// Whether any shard has returned a document.
    has_begun: bool,
    /// Whether the first replies are complete. Until then nothing was passed on, and the read can begin again.
    has_replies: bool,
    selection: Selection,
    watch: Watch,
    /// A time before its views were opened.
    began: MonoTime,
    /// Whether `scan` no longer shares the memory of the client's message.
    is_detached: bool,
    /// The connections that were lost during the client's current request.
    losses: u32,
    /// Of the documents that it has returned, if they are wanted.
    ranks: Option<Vec<Bytes>>,
    /// The memory of the buffers.
    memory: Reservation,
}

/// By what a read selects its shards.
enum Selection {
    /// Its route has named no unique keys, for example because one shard had them all.
    Filter,
    /// Unique keys. It has their route until the first replies count.
    Keys(Option<Box<Routed>>),
    /// A range of hashes, which means nothing in another collection.
    Chunk,
}

impl Gather {
    /// Prepares a read along a route. Sends no request.
    pub(crate) fn new(
        dispatcher: &Arc<Dispatcher>,
        cx: &OperationContext,
        mut routed: Routed,
        scan: ScanCommand,
        merge: Merge,
    ) -> Gather {
        Gather {
            dispatcher: Arc::clone(dispatcher),
            kind: routed.route.kind,
            record: Arc::clone(&routed.route.record),
            parts: routed.route.targets.drain(..).map(Part::whole).collect(),
            grouped: merge == Merge::Complete,
            skip: scan.read.skip,
            limit: scan.read.limit,
            scan,
            reads: cx.reads.clone(),
            at: cx.at.for_cursor(),
            has_begun: false,
            has_replies: false,
            is_detached: false,
            losses: 0,
            ranks: None,
            watch: Watch::of(dispatcher, cx, &routed),
            began: routed.since,
            selection: match routed.route.keys {
                Some(_) => Selection::Keys(Some(Box::new(routed))),
                None => Selection::Filter,
            },
            memory: dispatcher.cluster().contexts.memory_of(cx).reservation(),
        }
    }

    /// The read of only the documents in a range of hashes. Its route must name no unique keys.
    pub(super) fn of_hashes(mut self, hashes: HashRange) -> Gather {
        assert!(matches!(self.selection, Selection::Filter), "a read by unique keys has no range of hashes");
        (self.selection, self.watch) = (Selection::Chunk, Watch::Off);
        let owner = Part::whole(RouteTarget::of_primary(owner_of(&self.record, hashes.first)));
        self.parts =
            Part { shard_key: self.record.shown_fields(), ..owner }.relocated_range(hashes, &self.record);
        self
    }

    /// The next documents: at most `wanted`, and as many as fit into one reply to a client.
    pub(super) async fn documents(
        &mut self,
        cx: &OperationContext,
        wanted: usize,
    ) -> Result<(Vec<DocBuf>, Flow)> {
        if let Selection::Keys(route) = &mut self.selection
            && let Some(routed) = route.take()
        {
            self.ask_by_keys(cx, *routed, wanted).boxed().await?;
            self.follow_reserve(cx, wanted).boxed().await?;
        }
        // A client that wants an empty first batch still learns whether its read is valid.
        if wanted == 0 {
            self.ask_parts(cx, 0).await?;
        }
        let mut documents = Vec::new();
        let more = self.merge_parts(cx, wanted, &mut documents).await;
        self.count_memory()?;
        Ok((documents, Flow::done_if(!more?)))
    }

    /// The ranks and the documents of a whole read with a limit. `None` if they exceed one reply.
    pub(super) async fn page(mut self, cx: &OperationContext) -> Result<Option<(Vec<Bytes>, Vec<DocBuf>)>> {
        self.ranks = Some(Vec::new());
        let wanted = self.limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX);
        let (documents, flow) = self.documents(cx, wanted.saturating_add(1)).await?;
        Ok(self.ranks.take().filter(|_| flow == Flow::Done).map(|ranks| (ranks, documents)))
    }

    /// Gets the first documents of a read by unique keys. Begins again if a key may have changed its shard meanwhile.
    async fn ask_by_keys(&mut self, cx: &OperationContext, mut routed: Routed, wanted: usize) -> Result<()> {
        // The second row shows that the first is not the only one.
        let wanted = wanted.max(2);
        // A shard that does not answer is no reason to wait, because the key may be elsewhere.
        if routed.is_guess && self.refill(&self.own_context(cx), wanted).await.is_ok() && self.has_begun {
            return Ok(());
        }
        if routed.is_guess {
            self.dispatcher.note_place(&routed.route, None);
            let request = Request { keys: routed.route.keys, ..Request::of_all(self.kind, &self.record) };
            routed = self.dispatcher.route(&self.own_context(cx), request).await;
            (routed.route.may_guess, self.has_replies) = (true, false);
            self.end();
            self.parts.extend(routed.route.targets.drain(..).map(Part::whole));
        }
        let time = self.at.time();
        self.ask_parts(cx, wanted).await?;
        // The reserve of a join has replaced the replies, so the route says nothing about them.
        if self.at.time() != time {
            return Ok(());
        }
        let (cx, dispatcher) = (&self.own_context(cx), Arc::clone(&self.dispatcher));
        match dispatcher.next(cx, &routed, self.documents_found(&routed.route)).await {
            Next::Done | Next::LookUp => {}
            next => {
                let mut asked = self.ask_again(cx, wanted, next == Next::Snapshot).await;
                if asked.is_ok() && self.may_be_torn() {
                    asked = self.ask_again(cx, wanted, true).await;
                }
                asked.map_err(|error| unavailable(&self.record.namespace, error))?;
            }
        }
        let found = self.parts.iter().find(|part| !part.buffer.is_empty());
        found
            .filter(|part| part.target.others.is_empty())
            .inspect(|part| dispatcher.note_place(&routed.route, Some(&part.target.first)));
        found
            .zip(routed.located.as_deref())
            .inspect(|(part, located)| dispatcher.note_found(located, &part.target.first));
        Ok(())
    }

    /// The number of documents behind the first replies. Groups and a skip hide it, and other stages may make several rows of one.
    fn documents_found(&self, route: &Route) -> Option<usize> {
        let rows = || self.parts.iter().map(|part| part.buffer.len());
        if self.grouped || self.scan.read.skip > 0 {
            None
        } else if route.is_by_unique_key() {
            Some(rows().sum()).filter(|rows| *rows < 2 || self.scan.stages.is_none())
        } else {
            // Under another shard key, each part is one shard, which has an `_id` at most once.
            Some(rows().filter(|rows| *rows > 0).count())
        }
    }

    /// The context of the client's current request, with the guarantees of its first.
    fn own_context(&self, cx: &OperationContext) -> OperationContext {
        OperationContext { reads: self.reads.clone(), at: self.at.clone(), ..cx.clone() }
    }

    fn is_chunk(&self) -> bool {
        matches!(self.selection, Selection::Chunk)
    }

    /// Whether the rows of several parts are merged by their ranks.
    fn is_ranked(&self) -> bool {
        !self.grouped && self.parts.len() > 1
    }

    /// Returns whether there may be more.
    async fn merge_parts(
        &mut self,
        cx: &OperationContext,
        wanted: usize,
        out: &mut Vec<DocBuf>,
    ) -> Result<bool> {
        let (mut documents, mut bytes, bytes_max) = (0, 0, self.batch_bytes_max());
        loop {
            if self.limit == Some(0) {
                self.end();
                return Ok(false);
            }
            if documents >= wanted {
                return Ok(!self.is_exhausted());
            }
            let Some(position) = self.next_part() else {
                if self.is_exhausted() {
                    return Ok(false);
                }
                // Each part is asked for a whole batch. Most of it would have to wait if this batch is nearly full.
                if documents > 0 && !self.is_ranked() && (bytes >= bytes_max / 2 || !self.scan.keep) {
                    return Ok(true);
                }
                // Ranked parts run empty one by one, so each gets enough for later batches too.
                self.ask_parts(cx, if self.is_ranked() { wanted } else { wanted - documents }).await?;
                continue;
            };
            let passes_all = !self.is_ranked() && self.skip == 0 && self.limit.is_none();
            let part = self.parts.get_mut(position).expect("the position was found among the parts");
            let count = part.buffer.len();
            if passes_all
                && count <= wanted - documents
                && bytes + part.buffer.memory_bytes() + array_overhead(out.len() + count) <= bytes_max
                && let Some(taken) = part.buffer.take_all(out)
            {
                (documents, bytes) = (documents + count, bytes + taken);
                continue;
            }
            let length = part.buffer.front().map_or(0, |(_, document)| document.bytes().len());
            if documents > 0 && bytes + length + array_overhead(out.len()) > bytes_max {
                return Ok(true);
            }
            if let Some(ranks) = self.ranks.as_mut().filter(|_| self.skip == 0) {
                ranks.extend(part.buffer.front().map(|(rank, _)| rank.clone()));
            }
            let Some(document) = part.buffer.pop()? else { continue };
            if self.skip > 0 {
                self.skip -= 1;
                continue;
            }
            self.limit = self.limit.map(|limit| limit - 1);
            documents += 1;
            bytes += length;
            if out.is_empty() {
                out.reserve(count.min(wanted));
            }
            out.push(document);
        }
    }

    /// Asks every part without documents for more, concurrently, until each has some or has ended.
    async fn ask_parts(&mut self, cx: &OperationContext, documents: usize) -> Result<()> {
        let (dispatcher, cx) = (Arc::clone(&self.dispatcher), &self.own_context(cx));
        let layout = |gather: &Gather| (gather.record.id, gather.record.shard_map.epoch);
        let planned = (matches!(self.selection, Selection::Filter) && !self.has_begun).then(|| layout(self));
        let is_first = !self.has_replies;
        let mut in_snapshot = self.expects_overlap() && dispatcher.may_take_snapshot(cx, &self.record).await;
        let mut asked = Ok(());
        if !in_snapshot {
            // Without a document so far, a read that has lost its view can begin again.
            let may_begin_again = !self.has_begun && !self.is_chunk() && is_unwatched(cx);
            let (retries, refill) =
                (Retries::of_read_after(self.losses), Refill { gather: self, cx, documents });
            asked = retries.run(&dispatcher.cluster().catalog, cx, refill).await;
            let is_spoilt = match &asked {
                Ok(()) => self.may_be_torn(),
                Err(error) => may_begin_again && views::has_changed(error),
            };
            in_snapshot = is_spoilt && dispatcher.may_take_snapshot(cx, &self.record).await;
        }
        if in_snapshot {
            asked = self.ask_again(cx, documents, true).await;
        } else if asked.is_ok() && planned.is_some_and(|planned| planned != layout(self)) {
            asked = self.confirm_after_reshard(cx, documents).boxed().await;
        }
        if asked.is_ok() && is_first && cx.overlap.is_some() {
            asked = self.follow_reserve(cx, documents).boxed().await;
        }
        asked.map_err(|error| unavailable(&self.record.namespace, error))
    }

    /// A reshard has spread the read before its first document. If it is by a unique key, that key may now move between its shards.
    async fn confirm_after_reshard(&mut self, cx: &OperationContext, wanted: usize) -> Result<()> {
        let request = Request::of_read(self.kind, &self.record, &self.scan.read, None)?;
        let dispatcher = Arc::clone(&self.dispatcher);
        let route = dispatcher.plan(cx, Request { may_look_up: false, may_lease: false, ..request });
        if route.next(None, self.documents_found(&route)) == Next::Done {
            return Ok(());
        }
        self.ask_again(cx, wanted, true).await
    }

    /// One attempt at [`Gather::ask_parts`]. Parts that have failed are lost.
    async fn refill(&mut self, cx: &OperationContext, documents: usize) -> Result<()> {
        while self.needs_more() {
            self.locate_parts(cx).await?;
            let (size, asked) = (self.part_size(documents), self.parts_to_request());
            let is_resumed = self.opens_newer_views(&asked);
            let watched = self.watched(cx, is_resumed);
            let calls = asked.iter().filter_map(|at| self.call(*at, size)).collect();
            let answers = self.dispatcher.call_each(watched.as_deref().unwrap_or(cx), calls).await;
            let (mut failed, mut detours, mut all_shards) = (None, Vec::new(), None);
            for (at, answer) in asked.into_iter().zip(answers) {
                let detour = |error| {
                    let part = self.parts.get(at).filter(|part| part.is_at_start())?;
                    self.dispatcher.detour(cx, &part.target, self.kind, error)
                };
                match answer {
                    Ok((node, OperationReply::Scan(reply))) => self.take(at, node, reply)?,
                    Ok((_, other)) => return Err(unexpected(&other)),
                    Err(error) if !is_lost(&error) => return Err(error),
                    Err(error) => match detour(&error) {
                        Some(targets) if needs_all_shards(&error) => all_shards = Some(targets),
                        Some(targets) => detours.push((at, targets)),
                        None => {
                            self.forget_cursor(at);
                            failed = Some(graver(failed, as_stale(error)));
                        }
                    },
                }
            }
            let has_detours = !detours.is_empty() || all_shards.is_some();
            for (at, targets) in detours.into_iter().rev() {
                self.parts.remove(at);
                self.parts.extend(targets.into_iter().map(Part::whole));
            }
            // Nothing was passed on yet, because one part had no reply.
            if let Some(targets) = all_shards {
                self.begin_again(targets);
            }
            if is_resumed {
                views::check_unchanged(watched.as_deref())?;
            }
            if self.must_spill()? {
                self.dispatcher.cluster().threads.offload(cx).await;
                self.spill()?;
            }
            self.count_memory()?;
            if let Some(error) = failed {
                self.losses += u32::from(error.code == Code::SOCKET_EXCEPTION);
                return Err(error);
            }
            if documents == 0 && !has_detours {
                break;
            }
        }
        self.has_replies = true;
        Ok(())
    }

    /// Looks up the shards of parts that have lost theirs.
    async fn locate_parts(&mut self, cx: &OperationContext) -> Result<()> {
        if !self.parts.iter().any(Part::is_lost) {
            return Ok(());
        }
        let find = |catalog: &Catalog| {
            catalog.find(&self.record.namespace).filter(|found| found.id == self.record.id).cloned()
        };
        let mut catalog = self.dispatcher.cluster().catalog.copy();
        if find(&catalog).is_none() {
            // Another collection may have the name by now.
            catalog = self.dispatcher.cluster().catalog.now().await?;
        }
        let record = &find(&catalog);
        let Some(record) = record else {
            if let Some(time) = self.at.time() {
                let reason = format!("{} was dropped or renamed since", self.record.namespace);
                return Err(self.dispatcher.cluster().snapshots.not_kept(time, &reason));
            }
            return self.restart(catalog.find(&self.record.namespace));
        };
        let record = self.at.chosen().map_or(record, |at| as_of(at, record));
        let record = &self.dispatcher.cluster().names.after_seal(cx, Arc::clone(record)).await;
        // Under another key, each part would be divided among all shards. And a part cannot tell that there are no strays.
        let has_new_key = !self.has_replies && !self.is_chunk() && record.shard_key != self.record.shard_key;
        self.record = Arc::clone(record);
        if has_new_key || self.parts.iter().any(|part| part.target.is_home()) {
            return self.plan_again(cx);
        }
        let mut parts = Vec::with_capacity(self.parts.len());
        for part in self.parts.drain(..) {
            if !part.is_lost() {
                parts.push(part);
            } else {
                // Its buffer is empty: a part is asked for more only after its documents were returned.
                parts.extend(part.relocated(record));
            }
        }
        self.parts = parts;
        Ok(())
    }

    /// Forgets all replies, and chooses the primaries to ask anew.
    fn plan_again(&mut self, cx: &OperationContext) -> Result<()> {
        let request = match self.record.placement_key() {
            Some(_) => Request::of_read(self.kind, &self.record, &self.scan.read, None)?,
            None => Request::of_all(self.kind, &self.record),
        };
        let request = Request { may_look_up: false, may_lease: false, may_group: false, ..request };
        self.begin_again(self.dispatcher.plan(cx, request).targets);
        Ok(())
    }

    fn begin_again(&mut self, targets: Vec<RouteTarget>) {
        self.end();
        (self.has_begun, self.skip) = (false, self.scan.read.skip);
        self.parts.extend(targets.into_iter().map(Part::whole));
    }

    /// Called when the collection was dropped or renamed. If the read has found no documents yet, it starts again in the
    /// collection that now has the name. Otherwise it fails with `QueryPlanKilled` (175).
    fn restart(&mut self, record: Option<&Arc<CollectionRecord>>) -> Result<()> {
        if self.has_begun || self.is_chunk() {
            return Err(dropped(&self.record));
        }
        self.end();
        if let Some(record) = record {
            self.record = Arc::clone(record);
            self.parts =
                mapped_shards(record).into_iter().map(RouteTarget::of_primary).map(Part::whole).collect();
        }
        Ok(())
    }

    /// The most bytes that are asked for or passed on at a time.
    fn batch_bytes_max(&self) -> usize {
        self.dispatcher.cluster().contexts.batch_bytes_max(self.scan.keep)
    }

    fn buffered_bytes(&self) -> usize {
        self.parts.iter().map(|part| part.buffer.memory_bytes()).sum()
    }

    fn count_memory(&self) -> Result<()> {
        self.memory.set(self.buffered_bytes())
    }

    /// Whether the groups of incomplete parts take too much memory.
    fn must_spill(&self) -> Result<bool> {
        let bytes = self.buffered_bytes();
        Ok(self.grouped
            && self.needs_more()
            && (bytes > SORT_MEMORY_BYTES_MAX || !self.memory.set_spillable(bytes)?))
    }

    /// Moves the groups of incomplete parts to disk, if the read may use it.
    fn spill(&mut self) -> Result<()> {
        let Some(area) = self.dispatcher.cluster().contexts.spill_area(&self.scan.read) else {
            return Ok(());
        };
        self.parts.iter_mut().filter(|part| !part.is_done()).try_for_each(|part| part.buffer.spill(area))
    }

    /// Whether all buffers are empty and no part can have more documents.
    fn is_exhausted(&self) -> bool {
        self.parts.iter().all(|part| part.is_done() && part.buffer.is_empty())
    }

    fn needs_more(&self) -> bool {
        self.parts.iter().any(|part| part.needs_more(self.grouped))
    }

    /// The parts that must be asked for more.
    fn parts_to_request(&self) -> Vec<usize> {
        let parts = self.parts.iter().enumerate();
        parts.filter(|(_, part)| part.needs_more(self.grouped)).map(|(at, _)| at).collect()
    }

    /// The part with the next document. `None` if some part must be asked first.
    fn next_part(&self) -> Option<usize> {
        let parts = self.parts.iter().enumerate();
        if !self.is_ranked() {
            let has_some = |part: &Part| !part.buffer.is_empty() && (part.is_done() || !self.grouped);
            return parts.filter(|(_, part)| has_some(part)).map(|(at, _)| at).next();
        }
        if self.needs_more() {
            return None;
        }
        parts.filter_map(|(at, part)| Some((&part.buffer.front()?.0, at))).min().map(|(_, at)| at)
    }

    /// The size of the batch that each part is asked for.
    fn part_size(&self, documents: usize) -> ScanSize {
        // With room for one more than its limit, a shard sees the end, and opens no cursor.
        let wanted = (documents as u64).min(self.limit.map_or(u64::MAX, |limit| limit.saturating_add(1)));
        let documents_max = match &self.parts[..] {
            _ if self.grouped => u64::MAX,
            [only] if only.position.is_none() => wanted,
            // The documents to skip may come from any part.
            _ => wanted.saturating_add(self.skip),
        };
        let bytes_max = (self.batch_bytes_max() / self.parts.len().max(1)).max(PART_BYTES_MIN) as u64;
        ScanSize { documents_max, bytes_max }
    }

    /// The next request for a part.
    fn call(&self, at: usize, size: ScanSize) -> Option<ShardCall> {
        let part = self.parts.get(at)?;
        if let Source::Cursor(held) = &part.source {
            let operation =
                Operation::Continue { namespace: self.scan.namespace.to_string(), cursor: held.id, size };
            return Some(ShardCall {
                node: Some(held.node),
                ..ShardCall::new(part.target.first.clone(), operation)
            });
        }
        let own = part.is_scoped.then(|| part.scope());
        let scopes = part.earlier.iter().cloned().chain(own).collect();
        let skip = if self.parts.len() == 1 && part.position.is_none() { self.skip } else { 0 };
        let limit = self.limit.map(|limit| limit.saturating_add(self.skip - skip));
        let mut scan = ScanCommand {
            ranked: self.is_ranked() || self.ranks.is_some(),
            after: part.position.clone(),
            scopes,
            size,
            // Without a cursor, a part would continue in a newer view.
            keep: self.scan.keep || self.is_ranked() && matches!(self.watch, Watch::On(_)),
            ..self.scan.clone()
        };
        (scan.read.skip, scan.read.limit) = (skip, limit);
        Some(part.target.call(Operation::Scan(scan)))
    }

    fn take(&mut self, at: usize, node: NodeId, mut reply: ScanReply) -> Result<()> {
        self.has_begun |= !reply.documents.is_empty();
        let is_alone = self.parts.len() == 1;
        if let Some(part) = self.parts.get_mut(at) {
            if is_alone && part.position.is_none() {
                // The only shard applies the skip before its first document. Until then, the part is at its start.
                match reply.documents.is_empty() {
                    true => reply.position.clear(),
                    false => self.skip = 0,
                }
            }
            part.take(&self.dispatcher, node, reply)?;
        }
        Ok(())
    }

    /// Lets a part continue elsewhere, because its cursor or its shard is lost.
    fn forget_cursor(&mut self, at: usize) {
        if let Some(part) = self.parts.get_mut(at) {
            part.source = Source::Lost;
            if self.grouped || !self.has_replies {
                // None of its results were used, so it starts again.
                (part.position, part.buffer) = (None, Buffer::default());
            }
        }
    }

    /// Ends the read, because no more documents are wanted. The shards' nodes would otherwise keep its cursors until they expire.
    fn end(&mut self) {
        for part in &self.parts {
            if let Source::Cursor(held) = &part.source {
                let namespace = self.scan.namespace.to_string();
                self.dispatcher.close_cursor(held.node, part.target.first.shard, namespace, held.id);
            }
        }
        self.parts.clear();
    }
}

/// The attempts of [`Gather::ask_parts`].
struct Refill<'a> {
    gather: &'a mut Gather,
    cx: &'a OperationContext,
    documents: usize,
}

impl Attempt for Refill<'_> {
    type Output = ();

    async fn attempt(&mut self) -> Result<()> {
        let Err(error) = self.gather.refill(self.cx, self.documents).await else { return Ok(()) };
        let Gather { dispatcher, record, .. } = &*self.gather;
        dispatcher.cluster().names.after_refusal(self.cx, record, &error).boxed().await;
        Err(error)
    }
}

impl Operator<RouterContext> for Gather {
    fn next<'a>(&'a mut self, cx: &'a mut RouterContext, wanted: usize) -> NextBatch<'a, RouterContext> {
        Box::pin(async move {
            let (documents, flow) = self.documents(&cx.operation, wanted).await?;
            let row = |document| {
                if self.scan.annotated { Row::from_message(&document) } else { Row::Raw(document) }
            };
            let batch: Batch = documents.into_iter().map(row).collect();
            cx.admit(batch.memory_bytes()).await;
            Ok((batch, flow))
        })
    }

    fn suspend(&mut self) {
        self.losses = 0;
        if !std::mem::replace(&mut self.is_detached, true) {
            self.scan.read.detach();
        }
    }
}

impl Drop for Gather {
    fn drop(&mut self) {
        self.end();
    }
}

/// Whether documents are too large for one batch of a client. A shard's batch may exceed its size by its last document.
#[inline]
pub(super) fn exceed_batch(documents: &[DocBuf]) -> bool {
    let bytes = documents.iter().map(|document| document.bytes().len());
    documents.len() > 1 && bytes.sum::<usize>() + array_overhead(documents.len() - 1) > BATCH_BYTES_MAX
}

/// Whether a part can continue elsewhere: its shard has moved or was replaced, its cursor is gone, or there are strays.
fn is_lost(error: &Error) -> bool {
    is_stale(error) || error.code == Code::CURSOR_NOT_FOUND || needs_all_shards(error)
}

/// A lost cursor is retried like a stale shard.
fn as_stale(error: Error) -> Error {
    match error.code {
        Code::CURSOR_NOT_FOUND => Error::new(Code::STALE_CONFIG, error.message),
        _ => error,
    }
}

pub(super) fn dropped(record: &CollectionRecord) -> Error {
    let message = format!("collection {} was dropped or renamed", record.namespace);
    Error::new(Code::QUERY_PLAN_KILLED, message)
}
