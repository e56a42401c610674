//! Checks and replies that the write commands share.

use std::collections::BTreeMap;

use base::limits::WRITE_BATCH_MAX;
use base::{Code, Error, Result};
use protocol::message::batch_size_error;
use protocol::reply::{ArrayIndex, Effects, Reply};
use router::command::WriteReply;

use crate::call::Call;

/// Fails with `InvalidLength` (16) if a batch is empty or too long.
pub(crate) fn check_batch_size(statements: usize) -> Result<()> {
    if (1..=WRITE_BATCH_MAX).contains(&statements) { Ok(()) } else { Err(batch_size_error(statements)) }
}

/// Fails if a retryable write has a multi-document statement. A retry could change documents that did not match before.
pub(crate) fn check_retryable(call: &Call<'_>, any_multi: bool, what: &str) -> Result<()> {
    if call.context.txn_number.is_some() && any_multi {
        let message = format!("Cannot use (or request) retryable writes with {what}");
        return Err(Error::new(Code::INVALID_OPTIONS, message));
    }
    Ok(())
}

/// The reply to insert, update or delete if nothing was written, because the first statement failed.
pub(crate) fn refused_write(call: &Call<'_>, error: Error) -> Reply {
    let outcome = WriteReply { write_errors: vec![(0, error)], ..WriteReply::default() };
    write_reply(call, &outcome, call.spec.name == "update")
}

/// The reply to insert, update or delete.
pub(crate) fn write_reply(call: &Call<'_>, outcome: &WriteReply, with_modified: bool) -> Reply {
    let mut reply = Reply::new();
    reply.effects.written = Some(outcome.n);
    reply.count("n", outcome.n);
    if with_modified {
        reply.effects.modified = Some(outcome.n_modified);
        reply.effects.upserted = Some(outcome.upserted.len() as u64);
        reply.count("nModified", outcome.n_modified);
    }
    if !outcome.counts.is_empty() {
        reply.statements = statement_effects(outcome, with_modified);
    }
    if !outcome.upserted.is_empty() {
        reply.begin_array("upserted");
        let mut position = ArrayIndex::default();
        for (index, id) in &outcome.upserted {
            reply.begin_document(position.next());
            reply.count("index", *index as u64);
            reply.value("_id", id);
            reply.end();
        }
        reply.end();
    }
    if !outcome.write_errors.is_empty() {
        count_errors(call, &outcome.write_errors);
        write_errors(&mut reply, &outcome.write_errors);
    }
    if !outcome.retried_statement_ids.is_empty() {
        let ids: Vec<bson::Bson> =
            outcome.retried_statement_ids.iter().map(|id| bson::Bson::Int32(*id)).collect();
        reply.values("retriedStmtIds", &ids);
    }
    reply.ok()
}

/// What each statement has done, if it was executed.
#[cold]
fn statement_effects(outcome: &WriteReply, is_update: bool) -> Vec<(usize, Effects)> {
    let of_update = is_update.then_some(0);
    let nothing =
        Effects { written: Some(0), modified: of_update, upserted: of_update, ..Effects::default() };
    let mut all = BTreeMap::new();
    for count in &outcome.counts {
        let effects = all.entry(count.at).or_insert(nothing);
        effects.written = effects.written.map(|sum| sum + count.n);
        effects.modified = effects.modified.map(|sum| sum + count.n_modified);
    }
    for (at, _) in &outcome.upserted {
        all.entry(*at).or_insert(nothing).upserted = Some(1);
    }
    for (at, error) in &outcome.write_errors {
        all.entry(*at).or_insert(nothing).write_error = Some(error.code);
    }
    Vec::from_iter(all)
}

#[cold]
fn count_errors(call: &Call<'_>, errors: &[(usize, Error)]) {
    let collection = call.target.decode().and_then(|target| target.as_str()).unwrap_or_default();
    let (namespace, now) = (format!("{}.{collection}", call.database), call.state.clock.monotonic());
    for run in errors.chunk_by(|(_, one), (_, next)| one.code == next.code) {
        call.state.monitor.profiler.errors.record(now, call.spec.name, &namespace, run[0].1.code, run.len());
    }
}

fn write_errors(reply: &mut Reply, errors: &[(usize, Error)]) {
    reply.effects.write_error = errors.first().map(|(_, error)| error.code);
    reply.begin_array("writeErrors");
    let mut position = ArrayIndex::default();
    for (index, error) in errors {
        reply.begin_document(position.next());
        reply.count("index", *index as u64);
        reply.i32("code", error.code.0);
        reply.str("errmsg", &error.message);
        if let Some(details) = &error.details {
            reply.fields_of(details);
        }
        reply.end();
    }
    reply.end();
}
