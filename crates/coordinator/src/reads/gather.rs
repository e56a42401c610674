//! The exchange operator. Each shard executes its part of a plan, and the router merges their rows
//! (`docs/decisions/011-scatter-gather.md`).
//!
//! Each part of a [`Gather`] covers a range of hashes and has the
//! position after which it continues. A part may lose its cursor, its shard may get another primary, or a reshard may
//! replace the shard. The part is then divided among the shards that have its documents, and each continues after the
//! same position. At first, a part may cover all shards that one node leads, or all that this node can read under its leases.
//!
//! Always holds: each document of a part is returned once. With a sort, nothing is returned before every part has a
//! document or has ended.

use std::sync::Arc;

use base::limits::{BATCH_BYTES_MAX, SORT_MEMORY_BYTES_MAX};
use base::{Code, Error, NodeId, Reservation, Result};
use bytes::Bytes;
use catalog::CollectionRecord;
use cluster::OperationContext;
use cluster::command::{
    CursorId, ReadPreference, ReadSource, ReadSpec, ScanCommand, ScanReply, ScanSize, array_overhead,
};
use cluster::context::read_time::ReadAt;
use cluster::peer::{Operation, OperationReply};
use cluster::resolve::{ShardRef, mapped_shards, owner_of};
use cluster::retry::{Attempts, graver, is_stale, unavailable};
use document::batch::Batch;
use document::pipeline::Row;
use document::pipeline::operator::{Flow, NextBatch, Operator};
use document::{DocBuf, HashRange, ShardKey};
use query::execute::HashScope;
use query::tree::Merge;
use shard::client::{ShardCall, ShardClient, unexpected};

use super::buffer::Buffer;
use super::context::RouterContext;
use crate::locate::Located;
use crate::together;

/// Minimum bytes of a part's batch, however many parts there are.
const PART_BYTES_MIN: usize = 256 * 1024;

/// The rest of a read of one or several shards.
pub(crate) struct Gather {
    client: Arc<ShardClient>,
    /// The collection as of the last lookup.
    record: Arc<CollectionRecord>,
    /// The command for each part, except for its scope and position.
    scan: ScanCommand,
    parts: Vec<Part>,
    /// Whether the documents are merged by their sort keys.
    sorted: bool,
    /// Whether the shards return partial groups. A part then counts only as a whole.
    grouped: bool,
    /// Documents still to be skipped, and still to be returned.
    skip: u64,
    limit: Option<u64>,
    reads: ReadPreference,
    at: ReadAt,
    /// Whether any shard has returned a document.
    has_begun: bool,
    /// Whether it reads only a range of hashes, which means nothing in another collection.
    is_chunk: bool,
    /// Whether `scan` no longer shares the memory of the client's message.
    is_detached: bool,
    /// The connections that were lost during the client's current request.
    losses: u32,
    /// The lookup that has chosen the shards, until their first replies have confirmed it.
    located: Option<Box<Located>>,
    /// The memory of the buffers.
    memory: Reservation,
}

/// The documents in a range of hashes.
struct Part {
    shard_key: Vec<String>,
    range: HashRange,
    /// Further shards that are read as one with its own.
    others: Vec<ShardRef>,
    /// The ranges that contained these documents under earlier shard keys of the collection, since the read began.
    earlier: Vec<HashScope>,
    /// The shard that has the documents. `None` if it must be looked up again.
    shard_ref: Option<ShardRef>,
    /// Whether the shard also has documents outside of the range.
    is_scoped: bool,
    /// Whether it is read on this node's replicas, although they may not lead.
    is_leased: bool,
    /// The cursor for the next batch, and its node.
    cursor: Option<(NodeId, CursorId)>,
    /// The position after which to continue without a cursor. `None` at the start.
    position: Option<Bytes>,
    buffer: Buffer,
    is_done: bool,
}

impl Part {
    fn whole((shard_ref, others): (ShardRef, Vec<ShardRef>)) -> Part {
        let placement = shard_ref.placement();
        let range = placement.hashes;
        Part {
            shard_key: shard_ref.record.shard_key.clone(),
            range,
            others,
            earlier: Vec::new(),
            shard_ref: Some(shard_ref),
            is_scoped: false,
            is_leased: false,
            cursor: None,
            position: None,
            buffer: Buffer::default(),
            is_done: false,
        }
    }

    fn scope(&self) -> HashScope {
        HashScope { key: ShardKey::from(self.shard_key.clone()), range: self.range }
    }

    fn begins_leased(&self) -> bool {
        self.is_leased && self.cursor.is_none() && self.position.is_none() && self.buffer.is_empty()
    }

    fn needs_more(&self, grouped: bool) -> bool {
        (self.buffer.is_empty() || grouped) && !self.is_done
    }

    /// Divides the part among the shards that have its documents according to `record`.
    fn relocated(&self, record: &Arc<CollectionRecord>) -> Vec<Part> {
        let others = self.others.iter().map(|shard_ref| shard_ref.placement().hashes);
        std::iter::once(self.range)
            .chain(others)
            .flat_map(|range| self.relocated_range(range, record))
            .collect()
    }

    fn relocated_range(&self, range: HashRange, record: &Arc<CollectionRecord>) -> Vec<Part> {
        let same_key = record.shard_key == self.shard_key;
        let mut earlier = self.earlier.clone();
        if !same_key && range != HashRange::WHOLE {
            earlier.push(HashScope { range, ..self.scope() });
        }
        let cut = |shard_ref: ShardRef| {
            let hashes = shard_ref.placement().hashes;
            let range = if same_key { range } else { HashRange::WHOLE };
            hashes.intersection(range).map(|owned| Part {
                shard_key: record.shard_key.clone(),
                range: owned,
                others: Vec::new(),
                earlier: earlier.clone(),
                is_scoped: owned != hashes,
                is_leased: false,
                shard_ref: Some(shard_ref),
                cursor: None,
                position: self.position.clone(),
                buffer: Buffer::default(),
                is_done: false,
            })
        };
        mapped_shards(record).into_iter().filter_map(cut).collect()
    }
}

impl Part {
    fn take(&mut self, node: NodeId, reply: ScanReply) -> Result<()> {
        let ranks = reply.sort_keys.into_iter().chain(std::iter::repeat(Bytes::new()));
        self.buffer.extend(ranks.zip(reply.documents));
        self.is_done = reply.is_done;
        self.cursor = reply.cursor.map(|cursor| (node, cursor));
        self.position = (!reply.position.is_empty()).then_some(reply.position);
        if self.is_done { self.buffer.finish() } else { Ok(()) }
    }
}

impl Gather {
    /// Prepares a read of these shards of a collection. Sends no request.
    pub(super) fn new(
        client: &Arc<ShardClient>,
        cx: &OperationContext,
        record: &Arc<CollectionRecord>,
        mut shard_refs: Vec<ShardRef>,
        scan: ScanCommand,
        merge: Merge,
    ) -> Gather {
        // A find in one shard takes one call at most, and keeps the shard in the cache of one node.
        let wants_leases = shard_refs.len() > 1 || scan.stages.is_some();
        let leased = together::take_leased(client, cx, &mut shard_refs, wants_leases).into_iter();
        let mut parts = Vec::from_iter(leased.map(|group| Part { is_leased: true, ..Part::whole(group) }));
        if !shard_refs.is_empty() {
            parts.extend(together::group(client, cx, shard_refs).into_iter().map(Part::whole));
        }
        // Pages without a sort are merged in the order of their scans, so that they fit together however the shards are grouped.
        let is_page = merge == Merge::Any
            && record.shard_map.shards.len() > 1
            && (scan.read.skip > 0 || scan.read.limit.is_some());
        Gather {
            client: Arc::clone(client),
            record: Arc::clone(record),
            parts,
            sorted: merge == Merge::Sorted || is_page,
            grouped: merge == Merge::Complete,
            skip: scan.read.skip,
            limit: scan.read.limit,
            scan,
            reads: cx.reads.clone(),
            at: cx.at.for_cursor(),
            has_begun: false,
            is_chunk: false,
            is_detached: false,
            losses: 0,
            located: None,
            memory: client.cluster().memory_of(cx).reservation(),
        }
    }

    /// The read of the shards that the key directory has named.
    pub(super) fn located_by(mut self, located: Option<Box<Located>>) -> Gather {
        self.located = located;
        self
    }

    /// The read of only the documents in a range of hashes.
    pub(super) fn of_hashes(mut self, hashes: HashRange) -> Gather {
        self.is_chunk = true;
        self.parts = Part::whole((owner_of(&self.record, hashes.first), Vec::new()))
            .relocated_range(hashes, &self.record);
        self
    }

    /// The next documents: at most `wanted`, and as many as fit into one reply to a client.
    pub(super) async fn documents(
        &mut self,
        cx: &OperationContext,
        wanted: usize,
    ) -> Result<(Vec<DocBuf>, Flow)> {
        if let Some(located) = self.located.take() {
            Box::pin(self.ask_located(cx, &located, wanted)).await?;
        }
        // A client that wants an empty first batch still learns whether its read is valid.
        if wanted == 0 && self.parts.len() == 1 {
            self.ask_parts(cx, 0).await?;
        }
        let mut documents = Vec::new();
        let more = self.merge_parts(cx, wanted, &mut documents).await;
        self.count_memory()?;
        Ok((documents, Flow::done_if(!more?)))
    }

    /// Gets the first documents of the named shards. Begins again in all shards if a key may have left them.
    async fn ask_located(&mut self, cx: &OperationContext, located: &Located, wanted: usize) -> Result<()> {
        self.ask_parts(cx, wanted).await?;
        let found = if self.grouped { 0 } else { self.parts.iter().map(|part| part.buffer.len()).sum() };
        let cx = &OperationContext { reads: self.reads.clone(), at: self.at.clone(), ..cx.clone() };
        if !located.confirm(&self.client, cx, found).await {
            (self.has_begun, self.skip) = (false, self.scan.read.skip);
            self.restart(Some(&Arc::clone(&self.record)))?;
            self.ask_parts(cx, wanted).await?;
        }
        if let Some(Part { shard_ref: Some(shard_ref), .. }) =
            self.parts.iter().find(|part| !part.buffer.is_empty())
        {
            located.note_found(&self.client, shard_ref);
        }
        Ok(())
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
                if documents > 0 && !self.sorted && bytes >= bytes_max / 2 {
                    return Ok(true);
                }
                self.ask_parts(cx, wanted - documents).await?;
                continue;
            };
            let part = self.parts.get_mut(position).expect("the position was found among the parts");
            let length = part.buffer.front().map_or(0, |(_, document)| document.bytes().len());
            if documents > 0 && bytes + length + array_overhead(out.len()) > bytes_max {
                return Ok(true);
            }
            let Some(document) = part.buffer.pop()? else { continue };
            if self.skip > 0 {
                self.skip -= 1;
                continue;
            }
            self.limit = self.limit.map(|limit| limit - 1);
            documents += 1;
            bytes += length;
            out.push(document);
        }
    }

    /// Asks every part without documents for more, concurrently, until each has some or has ended.
    async fn ask_parts(&mut self, cx: &OperationContext, documents: usize) -> Result<()> {
        let mut attempts = Attempts::of_read_after(self.losses);
        while self.needs_more() {
            self.locate_parts().await.map_err(|error| unavailable(&self.record.namespace, error))?;
            let size = self.part_size(documents);
            let asked = self.parts_to_request();
            let operations = asked.iter().filter_map(|at| self.operation(*at, size)).collect();
            let source =
                if self.parts.iter().any(|part| part.is_leased) { ReadSource::Leased } else { cx.source };
            let cx =
                &OperationContext { source, reads: self.reads.clone(), at: self.at.clone(), ..cx.clone() };
            let answers = self.client.attempt_all(cx, operations, &mut 0).await;
            let (mut failed, mut refused) = (None, Vec::new());
            for (at, answer) in asked.into_iter().zip(answers) {
                match answer {
                    Ok((node, OperationReply::Scan(reply))) => self.take(at, node, reply)?,
                    Ok((_, other)) => return Err(unexpected(&other)),
                    Err(error) if is_stale(&error) && self.parts.get(at).is_some_and(Part::begins_leased) => {
                        refused.push(at)
                    }
                    Err(error) if is_lost(&error) => {
                        self.forget_cursor(at);
                        failed = Some(graver(failed, as_stale(error)));
                    }
                    Err(error) => return Err(error),
                }
            }
            self.send_to_primaries(cx, &refused);
            if self.must_spill()? {
                self.client.cluster().offload(cx).await;
                self.spill()?;
            }
            self.count_memory()?;
            if let Some(error) = failed {
                attempts
                    .again(self.client.cluster(), cx, error)
                    .await
                    .map_err(|error| unavailable(&self.record.namespace, error))?;
                self.losses = attempts.losses();
            } else if documents == 0 && refused.is_empty() {
                break;
            }
        }
        Ok(())
    }

    /// Replaces parts that could not begin under a lease.
    fn send_to_primaries(&mut self, cx: &OperationContext, refused: &[usize]) {
        for at in refused.iter().rev() {
            let Part { shard_ref, others, .. } = self.parts.remove(*at);
            let groups = together::group(&self.client, cx, shard_ref.into_iter().chain(others).collect());
            self.parts.extend(groups.into_iter().map(Part::whole));
        }
    }

    /// Looks up the shards of parts that have lost theirs.
    async fn locate_parts(&mut self) -> Result<()> {
        if self.parts.iter().all(|part| part.is_done || part.shard_ref.is_some()) {
            return Ok(());
        }
        let catalog = self.client.cluster().catalog_now().await?;
        let record = catalog.find(&self.record.namespace).filter(|found| found.id == self.record.id);
        let Some(record) = record else {
            if let Some(time) = self.at.time() {
                let reason = format!("{} was dropped or renamed since", self.record.namespace);
                return Err(self.client.cluster().not_kept(time, &reason));
            }
            return self.restart(catalog.find(&self.record.namespace));
        };
        self.record = Arc::clone(record);
        let mut parts = Vec::with_capacity(self.parts.len());
        for part in self.parts.drain(..) {
            if part.is_done || part.shard_ref.is_some() {
                parts.push(part);
            } else {
                // Its buffer is empty: a part is asked for more only after its documents were returned.
                parts.extend(part.relocated(record));
            }
        }
        self.parts = parts;
        Ok(())
    }

    /// Called when the collection was dropped or renamed. If the read has found no documents yet, it starts again in the
    /// collection that now has the name. Otherwise it fails with `QueryPlanKilled` (175).
    fn restart(&mut self, record: Option<&Arc<CollectionRecord>>) -> Result<()> {
        if self.has_begun || self.is_chunk {
            return Err(dropped(&self.record));
        }
        self.end();
        if let Some(record) = record {
            self.record = Arc::clone(record);
            self.parts = mapped_shards(record)
                .into_iter()
                .map(|shard_ref| Part::whole((shard_ref, Vec::new())))
                .collect();
        }
        Ok(())
    }

    /// The most bytes that are asked for or passed on at a time.
    fn batch_bytes_max(&self) -> usize {
        self.client.cluster().batch_bytes_max(self.scan.keep)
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
        let Some(area) = self.client.cluster().spill_area(&self.scan.read) else { return Ok(()) };
        self.parts.iter_mut().filter(|part| !part.is_done).try_for_each(|part| part.buffer.spill(area))
    }

    /// Whether all buffers are empty and no part can have more documents.
    fn is_exhausted(&self) -> bool {
        self.parts.iter().all(|part| part.is_done && part.buffer.is_empty())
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
        if !self.sorted {
            let has_some = |part: &Part| !part.buffer.is_empty() && (part.is_done || !self.grouped);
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
    fn operation(&self, at: usize, size: ScanSize) -> Option<ShardCall> {
        let part = self.parts.get(at)?;
        let shard_ref = part.shard_ref.clone()?;
        if let Some((node, cursor)) = part.cursor {
            let namespace = self.scan.namespace.to_string();
            return Some(ShardCall {
                shard_ref,
                node: Some(node),
                operation: Operation::Continue { namespace, cursor, size },
            });
        }
        let own = part.is_scoped.then(|| part.scope());
        let scopes = part.earlier.iter().cloned().chain(own).collect();
        let skip = if self.parts.len() == 1 && part.position.is_none() { self.skip } else { 0 };
        let limit = self.limit.map(|limit| limit.saturating_add(self.skip - skip));
        let scan = ScanCommand {
            read: Box::new(ReadSpec { skip, limit, ..ReadSpec::clone(&self.scan.read) }),
            ranked: self.sorted && self.parts.len() > 1,
            after: part.position.clone(),
            scopes,
            size,
            others: (!part.others.is_empty())
                .then(|| part.others.iter().map(|shard_ref| (shard_ref.shard, shard_ref.since)).collect()),
            ..self.scan.clone()
        };
        Some(ShardCall {
            shard_ref,
            node: part.is_leased.then_some(self.client.cluster().node),
            operation: Operation::Scan(scan),
        })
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
            part.take(node, reply)?;
        }
        Ok(())
    }

    /// Lets a part continue elsewhere, because its cursor or its shard is lost.
    fn forget_cursor(&mut self, at: usize) {
        if let Some(part) = self.parts.get_mut(at) {
            part.cursor = None;
            part.shard_ref = None;
            if self.grouped {
                // None of its results were used, so it starts again.
                (part.position, part.buffer) = (None, Buffer::default());
            }
        }
    }

    /// Ends the read, because no more documents are wanted.
    fn end(&mut self) {
        self.close_cursors();
        self.parts.clear();
    }

    /// Closes the cursors on the shards' nodes, which would otherwise keep them until they expire.
    fn close_cursors(&mut self) {
        for part in &mut self.parts {
            if let (Some((node, cursor)), Some(shard_ref)) = (part.cursor.take(), &part.shard_ref) {
                self.client.close_cursor(node, shard_ref.shard, self.scan.namespace.to_string(), cursor);
            }
        }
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
        self.close_cursors();
    }
}

/// Whether documents are too large for one batch of a client. A shard's batch may exceed its size by its last document.
#[inline]
pub(super) fn exceed_batch(documents: &[DocBuf]) -> bool {
    let bytes = documents.iter().map(|document| document.bytes().len());
    documents.len() > 1 && bytes.sum::<usize>() + array_overhead(documents.len() - 1) > BATCH_BYTES_MAX
}

/// Whether a part can continue elsewhere: its shard has moved or was replaced, or its cursor is gone.
fn is_lost(error: &Error) -> bool {
    is_stale(error) || error.code == Code::CURSOR_NOT_FOUND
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
