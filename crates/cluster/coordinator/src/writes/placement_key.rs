//! Writes whose filter gives the placement key one value (`query::placement_key`).
//!
//! Every attempt at such a statement first goes to its *home shard*, the shard of the value. The home executes it like a write with a shard
//! key, unless it has a note of strays. Only after that refusal does the router ask other shards.
//!
//! Always holds: a note is never removed. So after one refusal, the home executes no attempt at the statement without a ballot.

use std::collections::{BTreeMap, BTreeSet};

use base::{Result, ShardId};
use catalog::CollectionRecord;
use cluster::OperationContext;
use cluster::command::{UpdateSpec, WriteCommand, WriteReply, WriteStatement};
use cluster::peer::{Operation, OperationReply};
use cluster::resolve::ShardRef;
use document::Value;
use document::filter::is_operator_document;
use shard::client::ShardCall;

use super::reply::{merge, not_as_refused};
use crate::dispatch::Dispatcher;
use crate::route::Request;
use crate::route::placement_key::{count_refusal, home_of, needs_all_shards};

/// Sends the statements at these positions to their homes, all at once. Leaves those that have none, or that it has refused.
pub(super) async fn send_home(
    dispatcher: &Dispatcher,
    cx: &OperationContext,
    command: &WriteCommand,
    statements: &mut Vec<(usize, Request)>,
    reply: &mut WriteReply,
) -> Result<()> {
    let mut parts = BTreeMap::<ShardId, (ShardRef, Vec<usize>, Vec<u64>)>::new();
    for (at, request) in statements.iter_mut() {
        // Such an upsert inserts in a second step, after it has matched nothing.
        let is_later = command.statements.get(*at).is_some_and(|own| own.is_multi() && own.may_insert());
        if let Some((home, hash)) = home_of(request, &dispatcher.topology(cx)).filter(|_| !is_later) {
            let (_, positions, hashes) = parts.entry(home.shard).or_insert((home, Vec::new(), Vec::new()));
            positions.push(*at);
            hashes.push(hash);
            request.home = None;
        }
    }
    let mut calls = Vec::with_capacity(parts.len());
    for (home, positions, hashes) in parts.values() {
        let mut part = command.part(positions);
        part.statements.iter_mut().zip(hashes).for_each(|(statement, hash)| mark(statement, *hash));
        calls.push(ShardCall::new(home.clone(), Operation::Write(part)));
    }
    let (parts, mut done) = (Vec::from_iter(parts.into_values()), BTreeSet::new());
    let mut take = |at: usize, mut part: WriteReply| {
        let (_, positions, _) = &parts[at];
        done.extend(positions.iter().copied());
        let refused = part.write_errors.extract_if(.., |(_, error)| needs_all_shards(error));
        for at in refused.filter_map(|(at, _)| positions.get(at)) {
            done.remove(at);
            count_refusal(cx);
        }
        merge(reply, part, positions);
    };
    let sent = dispatcher.write_all(cx, calls, &mut take).await;
    statements.retain(|(at, _)| !done.contains(at));
    sent.map_err(|error| not_as_refused(error, reply))
}

/// The same for a `findAndModify`. `None` if other shards must be asked.
pub(super) async fn find_and_modify(
    dispatcher: &Dispatcher,
    cx: &OperationContext,
    request: &Request,
    write: &Operation,
) -> Result<Option<OperationReply>> {
    let (Some((home, hash)), Operation::FindAndModify(command)) =
        (home_of(request, &dispatcher.topology(cx)), write)
    else {
        return Ok(None);
    };
    let mut command = command.clone();
    mark(&mut command.statement, hash);
    match dispatcher.call_shard(cx, &home, Operation::FindAndModify(command)).await {
        Err(error) if needs_all_shards(&error) => {
            count_refusal(cx);
            Ok(None)
        }
        done => done.map(Some),
    }
}

/// Whether a statement may give a document another value of the placement key than its filter has.
pub(super) fn may_change_value(record: &CollectionRecord, statement: &WriteStatement) -> bool {
    let (Some(path), WriteStatement::Update(statement)) = (record.placement_key(), statement) else {
        return false;
    };
    let UpdateSpec::Document(update) = &statement.update else { return true };
    let given = statement.target.filter.as_ref().and_then(|filter| filter.as_doc().get(path));
    let is_given = |value: Value<'_>| given.is_some_and(|given| given.to_bson() == value.to_bson());
    let is_related = |written: &str| written.split('.').next() == path.split('.').next();
    if !is_operator_document(update.as_doc()) {
        return !update.as_doc().get(path).is_some_and(is_given);
    }
    update.as_doc().iter().any(|(operator, fields)| {
        let keeps = |(written, value)| {
            !is_related(written) || operator == "$set" && written == path && is_given(value)
        };
        operator == "$rename"
            || operator != "$setOnInsert" && !fields.as_document().is_some_and(|all| all.iter().all(keeps))
    })
}

fn mark(statement: &mut WriteStatement, hash: u64) {
    if let Some(target) = statement.target_mut() {
        target.placed = Some(vec![hash]);
    }
}
