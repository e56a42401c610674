//! The schedule of a write: when its statements are sent, and the request of each.
//!
//! Always holds: a statement with an equality on the shard key goes only to the shards that own the documents, unless it is
//! repeated [`after_reshard`]. Any other upsert may insert into any shard, so a retry must look for its record in all of them.

use std::ops::Range;
use std::sync::Arc;

use base::Result;
use catalog::{CollectionRecord, ShardPlacement};
use cluster::command::{FindAndModifyCommand, ReadSpec, UpdateSpec, WriteCommand, WriteStatement};
use cluster::peer::Operation;
use cluster::resolve::{ShardRef, owner_of, shard_key, sole_shard};
use document::Value;
use document::update::has_equalities;

use super::{Kind, Request, placement_key};

/// A transaction with a snapshot must save this many requests to pay for that, and for its two entries in each shard.
pub(crate) const SAVED_REQUESTS_MIN: usize = 6;

/// How a command is executed.
pub(crate) enum WriteRoute<'a> {
    /// The command goes to one shard as it is. A `findAndModify` may have to search for that shard.
    Whole(Destination),
    /// Each statement has a destination of its own.
    Divided(Schedule, Destinations<'a>),
}

/// When the statements of a divided command are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Schedule {
    /// In order, up to the first that fails.
    InOrder,
    /// To all shards at once. Statements for several shards follow. In a transaction, an error repeats them in order.
    AtOnce,
    /// In order, and in batches that are committed as internal transactions where that pays.
    Batches,
}

/// The shards that a statement goes to.
pub(crate) enum Destination {
    One(ShardRef),
    /// All of them, or for [`Kind::Probe`] the one that has the document.
    Several(Request),
}

/// The positions of statements, each with its destination. It is lazy, because it parses their filters.
#[derive(Clone)]
pub(crate) struct Destinations<'a> {
    pub(crate) record: &'a Arc<CollectionRecord>,
    pub(crate) command: &'a WriteCommand,
    pub(crate) positions: Range<usize>,
    /// Whether the schedule is [`Schedule::Batches`]. A batch searches all shards, so no other attempt at its statements may ask only one.
    pub(crate) has_batches: bool,
}

/// The route of a write whose collation is filled in. Fails if the filter of a `findAndModify` is invalid.
pub(crate) fn schedule<'a>(
    record: &'a Arc<CollectionRecord>,
    write: &'a Operation,
    in_transaction: bool,
) -> Result<WriteRoute<'a>> {
    let command = match (sole_shard(record), write) {
        (Some(shard), _) => return Ok(WriteRoute::Whole(Destination::One(shard))),
        (_, Operation::FindAndModify(FindAndModifyCommand { statement, .. })) => {
            return destination(record, statement).map(WriteRoute::Whole);
        }
        (_, Operation::Write(command)) => command,
        (_, other) => unreachable!("{other:?} is not a write"),
    };
    let statements = &command.statements;
    let has_batches = || {
        statements.iter().all(|statement| statement.target().is_none())
            || statements.len() >= SAVED_REQUESTS_MIN && record.options.time_series.is_none()
    };
    let schedule = match (statements.len(), in_transaction, command.ordered) {
        (..2, _, _) => Schedule::InOrder,
        (_, true, _) if may_move(record, statements) => Schedule::InOrder,
        (_, true, true) if are_independent(record, statements) => Schedule::AtOnce,
        (_, false, true) if has_batches() => Schedule::Batches,
        (_, _, true) => Schedule::InOrder,
        (_, _, false) => Schedule::AtOnce,
    };
    Ok(WriteRoute::Divided(
        schedule,
        Destinations {
            record,
            command,
            positions: 0..statements.len(),
            has_batches: schedule == Schedule::Batches,
        },
    ))
}

impl Iterator for Destinations<'_> {
    type Item = (usize, Result<Destination>);

    fn next(&mut self) -> Option<Self::Item> {
        let at = self.positions.next()?;
        let mut found = destination(self.record, self.command.statements.get(at)?);
        if let Ok(Destination::Several(request @ Request { kind: Kind::Probe, .. })) = &mut found {
            request.home.take_if(|_| self.has_batches);
        }
        Some((at, found))
    }
}

/// Fails if the statement's filter or shard key is invalid.
pub(crate) fn destination(record: &Arc<CollectionRecord>, statement: &WriteStatement) -> Result<Destination> {
    let target = match statement {
        WriteStatement::Insert(document) => {
            let hash = shard_key(record).hash(document.as_doc()).or_else(|error| {
                // An array in `_id` gets the error that it gets without shards.
                document.as_doc().get("_id").iter().try_for_each(document::validate::check_id).and(Err(error))
            })?;
            return Ok(Destination::One(owner_of(record, hash)));
        }
        WriteStatement::Update(update) => &update.target,
        WriteStatement::Delete(target) => target,
    };
    let kind = if statement.is_multi() { Kind::WriteMany } else { Kind::Probe };
    let mut request = placement_key::request_of_write(kind, record, statement, target)?;
    widen_for_upsert(&mut request, statement)?;
    // An upsert with `$expr` must fail even if it matches, which only a probe shows.
    if request.keys.is_some() && statement.may_insert() {
        request.may_look_up &= !target.parse_filter(&target.parse_variables())?.has_expression();
    }
    Ok(match request.shards.len() {
        1 => Destination::One(request.shards.remove(0)),
        _ => Destination::Several(request),
    })
}

/// Adds the shards in which another attempt at the statement may have inserted.
pub(crate) fn widen_for_upsert(request: &mut Request, statement: &WriteStatement) -> Result<()> {
    let record = request.record();
    if let Some(read) = statement.target().filter(|_| statement.may_insert())
        && request.shards.len() < record.shard_map.shards.len()
        && (request.shards.len() > 1 || !fixes_shard_key(record, read)?)
    {
        *request = Request::of_all(request.kind, record);
    }
    Ok(())
}

/// Whether a filter has an equality on each field of the shard key. The usual filters show that without being parsed.
fn fixes_shard_key(record: &CollectionRecord, read: &ReadSpec) -> Result<bool> {
    let is_literal = |path: &String| match read.filter.as_ref().and_then(|filter| filter.as_doc().get(path)) {
        Some(Value::Document(fields)) => fields.iter().next().is_none_or(|(name, _)| !name.starts_with('$')),
        Some(Value::Regex { .. }) | None => false,
        Some(_) => true,
    };
    Ok(record.shard_key.iter().all(is_literal)
        || has_equalities(&read.parse_filter(&read.parse_variables())?, &record.shard_key))
}

/// The destination of a statement for many documents that the shards of `tried` may have executed. Only one target of a reshard inherits
/// the counts of a source, and it need not own the documents. So the statement goes to all shards if those have changed.
pub(crate) fn after_reshard(
    record: &Arc<CollectionRecord>,
    tried: Option<&CollectionRecord>,
    own: Destination,
) -> Destination {
    let (shards, id) = (&record.shard_map.shards, |placement: &ShardPlacement| placement.shard);
    let asked = match &own {
        Destination::One(_) => 1,
        Destination::Several(request) => request.shards.len(),
    };
    let has_changed =
        |tried: &CollectionRecord| tried.shard_map.shards.iter().map(id).ne(shards.iter().map(id));
    match asked < shards.len() && tried.is_some_and(has_changed) {
        true => Destination::Several(Request::of_all(Kind::WriteMany, record)),
        false => own,
    }
}

/// Whether a statement may move a document to another shard.
pub(crate) fn may_move(record: &CollectionRecord, statements: &[WriteStatement]) -> bool {
    let is_in_key = |name: &str| record.shard_key.iter().any(|path| path.split('.').next() == Some(name));
    let may_change_key = |statement: &WriteStatement| match statement {
        WriteStatement::Update(update) => match &update.update {
            UpdateSpec::Revert(edits) => edits.iter().any(|edit| is_in_key(edit.top())),
            _ => true,
        },
        _ => false,
    };
    record.moves_documents() && statements.iter().any(may_change_key)
}

/// Whether the order of statements matters only within each shard, as long as none fails.
fn are_independent(record: &Arc<CollectionRecord>, statements: &[WriteStatement]) -> bool {
    let shares_keys = || record.global_indexes().next().is_some();
    statements.iter().all(|statement| match statement {
        WriteStatement::Insert(_) => true,
        _ => !shares_keys() && matches!(destination(record, statement), Ok(Destination::One(_))),
    })
}
