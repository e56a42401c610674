//! Chooses how a write reaches its shards.
//!
//! [`WriteRoute::choose`] is the only place that decides this. It sends nothing, and each attempt calls it with the current shard map.
//! Always holds: a statement with an equality on the shard key goes only to the shards that own the documents.

#[cfg(test)]
mod tests;

use std::ops::Range;
use std::sync::Arc;

use base::Result;
use base::versions::Feature;
use catalog::CollectionRecord;
use cluster::command::{FindAndModifyCommand, WriteCommand, WriteStatement};
use cluster::peer::Operation;
use cluster::resolve::{ShardRef, owner_of, shard_key, shards_of_read, sole_shard};

/// A run must save this many requests to pay for its snapshot and its two entries in each shard.
pub(super) const RUN_MIN: usize = 6;

/// How a command is executed.
pub(super) enum WriteRoute<'a> {
    /// One shard gets the command as it is.
    Whole(ShardRef),
    /// The statement of a `findAndModify` goes to the one of these shards that has its document.
    Seek(&'a WriteStatement, Vec<ShardRef>),
    /// Each statement has a destination of its own.
    Divided(Schedule, Destinations<'a>),
}

/// When the statements of a divided command are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Schedule {
    /// In order, up to the first that fails.
    InOrder,
    /// To all shards at once. Statements for several shards follow one by one.
    Concurrent,
    /// The same, but consecutive statements share their search if they can.
    SharedSearches,
    /// Ordered inserts: runs of them are committed as transactions.
    InsertRuns,
    /// Ordered updates and deletes: runs of them are committed as transactions where that pays.
    Runs,
    /// In a transaction: at once, and again in order if one fails, which tells the first error.
    Speculative,
    /// In a transaction: one by one, so that each finds the documents that earlier ones have moved to other shards.
    WithMoves,
}

/// The shards that a statement goes to.
pub(super) enum Destination {
    /// One shard.
    One(ShardRef),
    /// All of these.
    Many(Vec<ShardRef>),
    /// The one of these that has the document.
    Seek(Vec<ShardRef>),
}

/// The positions of statements, each with its destination. It is lazy, because it parses their filters.
#[derive(Clone)]
pub(super) struct Destinations<'a> {
    pub(super) record: &'a Arc<CollectionRecord>,
    pub(super) command: &'a WriteCommand,
    pub(super) positions: Range<usize>,
}

impl<'a> WriteRoute<'a> {
    /// The route of a write whose collation is filled in. `has` tells what the cluster can do, and is asked only if that matters.
    /// Fails if the filter of a `findAndModify` is invalid.
    pub(super) fn choose(
        record: &'a Arc<CollectionRecord>,
        write: &'a Operation,
        in_transaction: bool,
        has: impl Fn(Feature) -> bool,
    ) -> Result<WriteRoute<'a>> {
        if let Some(shard_ref) = sole_shard(record) {
            return Ok(WriteRoute::Whole(shard_ref));
        }
        let command = match write {
            Operation::Write(command) => command,
            Operation::FindAndModify(FindAndModifyCommand { statement, .. }) => {
                return Ok(match destination(record, statement)? {
                    Destination::One(shard_ref) => WriteRoute::Whole(shard_ref),
                    Destination::Many(shard_refs) | Destination::Seek(shard_refs) => {
                        WriteRoute::Seek(statement, shard_refs)
                    }
                });
            }
            other => unreachable!("{other:?} is not a write"),
        };
        let statements = &command.statements;
        let only_inserts =
            || statements.iter().all(|statement| matches!(statement, WriteStatement::Insert(_)));
        let schedule = match (in_transaction, command.ordered, statements.len()) {
            (true, _, _) if may_move(record, statements) => Schedule::WithMoves,
            (true, false, 2..) => Schedule::Speculative,
            (true, true, 2..) if are_independent(record, statements) => Schedule::Speculative,
            (false, true, 2..) if only_inserts() && has(Feature::InsertsWithoutSnapshot) => {
                Schedule::InsertRuns
            }
            (false, true, RUN_MIN..) if record.options.time_series.is_none() && has(Feature::OrderedRuns) => {
                Schedule::Runs
            }
            (false, false, 2..) if !only_inserts() && has(Feature::JointCommands) => Schedule::SharedSearches,
            (_, true, _) => Schedule::InOrder,
            (_, false, _) => Schedule::Concurrent,
        };
        Ok(WriteRoute::Divided(schedule, Destinations { record, command, positions: 0..statements.len() }))
    }
}

impl Iterator for Destinations<'_> {
    type Item = (usize, Result<Destination>);

    fn next(&mut self) -> Option<Self::Item> {
        let at = self.positions.next()?;
        Some((at, destination(self.record, self.command.statements.get(at)?)))
    }
}

fn destination(record: &Arc<CollectionRecord>, statement: &WriteStatement) -> Result<Destination> {
    let target = match statement {
        WriteStatement::Insert(document) => {
            return Ok(Destination::One(owner_of(record, shard_key(record).hash(document.as_doc())?)));
        }
        WriteStatement::Update(update) => &update.target,
        WriteStatement::Delete(target) => target,
    };
    let mut shard_refs = shards_of_read(record, target)?;
    Ok(match (shard_refs.len(), statement.is_multi()) {
        (1, _) => Destination::One(shard_refs.remove(0)),
        (_, true) => Destination::Many(shard_refs),
        (_, false) => Destination::Seek(shard_refs),
    })
}

/// Whether a statement may move a document to another shard.
fn may_move(record: &CollectionRecord, statements: &[WriteStatement]) -> bool {
    record.shard_key != ["_id"]
        && statements.iter().any(|statement| matches!(statement, WriteStatement::Update(_)))
}

/// Whether the order of statements matters only within each shard, as long as none fails.
fn are_independent(record: &Arc<CollectionRecord>, statements: &[WriteStatement]) -> bool {
    let shares_keys = || record.global_indexes().next().is_some();
    statements.iter().all(|statement| match statement {
        WriteStatement::Insert(_) => true,
        _ => !shares_keys() && matches!(destination(record, statement), Ok(Destination::One(_))),
    })
}
