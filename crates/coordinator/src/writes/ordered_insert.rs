//! Ordered inserts into several shards (`docs/decisions/033-ordered-inserts.md`).
//!
//! Runs of documents are committed as transactions. These need no snapshot: this node validates the documents, and each shard
//! checks their keys when it prepares or commits. A run that fails is divided, until its documents are inserted one by one.
//!
//! Always holds: the documents that were inserted are the first ones of the command, whatever fails.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use base::{Code, Result, ShardId};
use catalog::{CollectionRecord, CollectionState};
use cluster::Cluster;
use cluster::command::{WriteCommand, WriteReply, WriteStatement};
use cluster::context::read_time::ReadTime;
use cluster::context::transaction::WriteBuffer;
use cluster::resolve::{ShardRef, owner_of, shard_key};
use cluster::retry::is_stale;
use document::DocBuf;
use query::transaction::RetriedOutcome;
use shard::ShardService;

use super::reply::merge;
use super::route::Destinations;
use super::statements::Sender;
use crate::transactions::{NotCommitted, Transactions, own_context};

/// Most documents of a run, and their bytes.
const RUN_MAX: usize = 20_000;
const RUN_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Most documents of a run for each shard of the collection. Other writes of a shard wait while it writes its part.
const RUN_PER_SHARD_MAX: usize = 2_000;
/// Most documents that are inserted one by one after they have failed together. A longer run is divided first.
const ONE_BY_ONE_MAX: usize = 32;
/// Most documents that are validated on the threads that serve connections.
const SERVING_THREAD_MAX: usize = 2_000;

/// What has become of a run.
enum Attempt {
    Inserted(WriteReply),
    /// Nothing was inserted: the documents have too many index entries for a transaction.
    TooLarge,
    /// Nothing was inserted: a document is invalid, was inserted before or is being written by others, or a shard has changed.
    Refused,
}

/// One attempt at an ordered command of inserts.
pub(super) struct OrderedInsert<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) shards: &'a ShardService,
    pub(super) transactions: &'a Transactions,
    pub(super) sender: Sender<'a>,
}

impl OrderedInsert<'_> {
    /// Inserts the documents of an ordered command, up to the first that fails.
    pub(super) async fn run(self, routed: &Arc<CollectionRecord>, reply: &mut WriteReply) -> Result<()> {
        let Sender { cx, command, .. } = self.sender;
        let mut length_max = RUN_MAX.min(RUN_PER_SHARD_MAX * routed.shard_map.shards.len());
        let (mut start, mut length) = (0, length_max);
        while start < command.statements.len() && reply.write_errors.is_empty() {
            cx.check(self.cluster.clock.monotonic())?;
            let record = self.current_record(routed);
            let run = run_from(command, start, length);
            let attempt = match by_shard(&record, command, run.clone()) {
                Some(parts) if parts.len() == 1 => None,
                Some(parts) => Some(self.insert_together(&record, parts).await?),
                None => Some(Attempt::Refused),
            };
            match attempt {
                Some(Attempt::Inserted(done)) => {
                    merge(reply, done, &[]);
                    length = length_max.min(2 * length);
                }
                Some(failed) if run.len() > ONE_BY_ONE_MAX => {
                    length = ONE_BY_ONE_MAX.max(run.len() / 4);
                    if matches!(failed, Attempt::TooLarge) {
                        length_max = length;
                    }
                    continue;
                }
                // A single shard keeps the order itself. A short run that has failed is sent document by document.
                _ => {
                    let destinations = Destinations { record: &record, command, positions: run.clone() };
                    self.sender.run_in_order(destinations, reply).await?;
                }
            }
            start = run.end;
        }
        Ok(())
    }

    /// The collection by which a command was routed, with its current shards and options. A long insert outlasts splits.
    fn current_record(&self, routed: &Arc<CollectionRecord>) -> Arc<CollectionRecord> {
        let catalog = self.cluster.catalog_copy();
        let current = catalog
            .collection(routed.id)
            .filter(|record| record.state == CollectionState::Active && record.namespace == routed.namespace);
        Arc::clone(current.unwrap_or(routed))
    }

    /// Inserts the documents at these positions of the command in one transaction.
    async fn insert_together(
        &self,
        record: &CollectionRecord,
        parts: Vec<(ShardRef, Vec<usize>)>,
    ) -> Result<Attempt> {
        let Sender { cx, command, .. } = self.sender;
        let mut positions: Vec<usize> = parts.iter().flat_map(|(_, part)| part).copied().collect();
        positions.sort_unstable();
        if positions.len() > SERVING_THREAD_MAX {
            self.cluster.offload(cx).await;
        }
        let writes = WriteBuffer::of_inserts(record, self.cluster.memory_of(cx).reservation());
        let own = own_context(cx, &ReadTime::new(self.cluster.clock.tick(), Vec::new()), writes);
        let mut reply = WriteReply::default();
        for (shard_ref, part) in &parts {
            match self.shards.writer.write_here(&own, Some(shard_ref), &command.part(part)).await {
                Ok(done) if done.write_errors.is_empty() => merge(&mut reply, done, part),
                Ok(_) => return Ok(Attempt::Refused),
                Err(error) if error.code == Code::TRANSACTION_TOO_LARGE => return Ok(Attempt::TooLarge),
                Err(error) => return Err(error),
            }
        }
        let statements = positions.into_iter().map(|at| command.statement_id(at)).collect();
        match self.transactions.commit_for_command(cx, &own, statements, RetriedOutcome::Inserted).await {
            Ok(()) => Ok(Attempt::Inserted(reply)),
            Err(NotCommitted::Aborted(error)) => match error.code {
                Code::TRANSACTION_TOO_LARGE => Ok(Attempt::TooLarge),
                // The commit has tried for as long as a command may.
                _ if is_stale(&error) => Err(error),
                _ => Ok(Attempt::Refused),
            },
            Err(NotCommitted::Unknown(error)) => Err(error),
        }
    }
}

fn inserted(statement: &WriteStatement) -> Option<&DocBuf> {
    match statement {
        WriteStatement::Insert(document) => Some(document),
        WriteStatement::Update(_) | WriteStatement::Delete(_) => None,
    }
}

/// The positions from `start` on that are inserted together: at most `length`, and at least one.
fn run_from(command: &WriteCommand, start: usize, length: usize) -> Range<usize> {
    let mut bytes = 0;
    let documents = command.statements.iter().skip(start).take(length).filter_map(inserted);
    let fit = documents.take_while(|document| {
        bytes += document.bytes().len();
        bytes <= RUN_BYTES_MAX
    });
    start..start + fit.count().max(1)
}

/// The positions of a run for each shard. `None` if a document has no valid shard key.
fn by_shard(
    record: &Arc<CollectionRecord>,
    command: &WriteCommand,
    run: Range<usize>,
) -> Option<Vec<(ShardRef, Vec<usize>)>> {
    let key = shard_key(record);
    let mut parts: BTreeMap<ShardId, (ShardRef, Vec<usize>)> = BTreeMap::new();
    for at in run {
        let shard_ref = owner_of(record, key.hash(inserted(command.statements.get(at)?)?.as_doc()).ok()?);
        parts.entry(shard_ref.shard).or_insert_with(|| (shard_ref, Vec::new())).1.push(at);
    }
    Some(parts.into_values().collect())
}
