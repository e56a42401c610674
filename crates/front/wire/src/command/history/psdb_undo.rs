//! `psdbUndo`: takes statements back, or shows what that would do.

use std::collections::BTreeSet;

use access::{Authority, actions};
use base::{Code, Error, Namespace, Result, StatementId};
use bson::{Bson, Document, doc};
use document::{DocBuf, Value};
use protocol::reply::Reply;
use router::command::history::{Choice, LoopId, Moment, UndoCommand};

use super::choice::{self, APPLICATION, LIMIT, SINCE, UNTIL, USER};
use crate::call::{Audit, Call, Needs, Spec};
use crate::checks::audit::{self, LINE_COLLECTIONS_MAX};
use crate::request::fields::{Accepts, BYPASS_VALIDATION, Field, field};

const FIELDS: &[Field] = &[
    APPLICATION,
    field("as", Accepts::String),
    field("asOf", Accepts::Any),
    field("atomic", Accepts::Bool),
    BYPASS_VALIDATION,
    field("dryRun", Accepts::Bool),
    field("force", Accepts::Bool),
    LIMIT,
    field("merge", Accepts::Bool),
    field("partial", Accepts::Bool),
    field("removeAnyway", Accepts::Bool),
    field("scope", Accepts::String),
    SINCE,
    field("skip", Accepts::Integer),
    UNTIL,
    USER,
];

/// The fewest digits of an id, and the most ids.
const DIGITS_MIN: usize = 4;
const IDS_MAX: usize = 1_000;
/// How many conflicts a reply lists.
const LIMIT_DEFAULT: u64 = 1_000;
const LIMIT_MAX: u64 = 100_000;
/// The fields of the reply that the audit log has too.
const AUDITED: [&str; 12] = [
    "undo",
    "dryRun",
    "statementCount",
    "collections",
    "reverted",
    "reinserted",
    "removed",
    "conflictCount",
    "overwritten",
    "outcome",
    "withheld",
    "merged",
];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    admin_only: true,
    writes: true,
    needs: Needs::Rule(is_allowed),
    audit: Audit::Always,
    ..Spec::asynchronous(
        "psdbUndo",
        "Takes statements back, and keeps later writes. Specific to PSDB.",
        |call| Box::pin(run(call)),
    )
};

/// The router checks each collection.
fn is_allowed(_: &Call<'_>, authority: &Authority) -> Result<bool> {
    Ok(authority.privileges.allow_one_somewhere(const { actions("psdbUndo") }))
}

async fn run(call: &Call<'_>) -> Result<Reply> {
    let outcome = call.state.backend.undo(&call.context, parse(call)?, call.authority.clone()).await;
    describe_for_audit(call, outcome.as_ref().ok());
    let mut reply = Reply::new();
    reply.fields(&outcome?);
    Ok(reply.ok())
}

/// Gives the audit line the counts of a reply, and the collections. An undo that has failed has no reply, and may have written to all
/// collections that it has read.
fn describe_for_audit(call: &Call<'_>, reply: Option<&Document>) {
    let list = |name: &'static str| reply.and_then(|reply| reply.get_array(name).ok()).into_iter().flatten();
    let field_of =
        |rows, name: &'static str| list(rows).filter_map(move |row| row.as_document()?.get_str(name).ok());
    let mut detail = Document::from_iter(
        AUDITED.iter().filter_map(|name| Some(((*name).to_owned(), reply?.get(name)?.clone()))),
    );
    detail.insert("statements", Vec::from_iter(field_of("statements", "statement")));
    let written = BTreeSet::from_iter(list("namespaces").filter_map(Bson::as_str));
    let (surveyed, known) = (call.context.offload.collections(), call.state.backend.known_collections());
    let surveyed = known.iter().filter(|record| surveyed.contains(&record.id));
    let mut read = BTreeSet::from_iter(surveyed.map(|record| record.namespace.full_name()));
    read.extend(written.iter().copied().chain(field_of("conflicts", "collection")).map(str::to_owned));
    let is_written = |name: &&String| {
        call.fields.bool("dryRun") != Some(true) && (reply.is_none() || written.contains(name.as_str()))
    };
    let read = Vec::from_iter(read);
    let mut lines = read.chunks(LINE_COLLECTIONS_MAX).map(|names| {
        doc! { "reads": names.to_vec(), "writes": Vec::from_iter(names.iter().filter(is_written).cloned()) }
    });
    detail.extend(lines.next().unwrap_or_default());
    for mut further in lines {
        further.insert("undo", detail.get("undo").cloned());
        audit::record(call.state, call.client, "psdbUndoCollections", further);
    }
    audit::describe(call, SPEC.name, detail);
}

fn parse(call: &Call<'_>) -> Result<UndoCommand> {
    let mut choice = choice::read(call, call.fields.value("scope"))?;
    add_ids(&mut choice, call.target.decode())?;
    if choice.ids.is_empty() && choice.loops.is_empty() && choice.since.is_none() {
        return Err(Error::new(
            Code::INVALID_OPTIONS,
            "An undo needs the ids of statements, or the time 'since' which it chooses them",
        ));
    }
    let as_of = match choice::moment(call, "asOf")? {
        Some(Moment::Date(_)) => {
            return Err(Error::type_mismatch("'asOf' must be the timestamp from a preview"));
        }
        Some(Moment::Time(time)) => Some(time),
        None => None,
    };
    let is_set = |name| call.fields.bool(name) == Some(true);
    if is_set("removeAnyway") && !is_set("dryRun") && as_of.is_none() {
        let message =
            "'removeAnyway' needs the 'asOf' of a preview (dryRun), which shows what cannot come back";
        return Err(Error::new(Code::INVALID_OPTIONS, message));
    }
    let (skip, limit) =
        (call.fields.non_negative("skip")?.unwrap_or(0), choice::limit(call, LIMIT_DEFAULT, LIMIT_MAX)?);
    let own = call.body().iter().filter(|(name, _)| *name == SPEC.name || call.fields.declares(name));
    Ok(UndoCommand {
        choice,
        as_of,
        is_dry_run: is_set("dryRun"),
        is_forced: is_set("force"),
        is_partial: is_set("partial"),
        removes_anyway: is_set("removeAnyway"),
        merges: is_set("merge"),
        is_atomic: call.fields.bool("atomic"),
        new_name: call.fields.str("as").map(Namespace::parse).transpose()?,
        listed: skip..skip.saturating_add(limit),
        fields: DocBuf::encode(&own.map(|(name, value)| (name.to_owned(), value.to_bson())).collect())?,
    })
}

fn add_ids(choice: &mut Choice, given: Option<Value<'_>>) -> Result<()> {
    let mut add = |id: Value<'_>| {
        let text = id.as_str().filter(|text| text.len() >= DIGITS_MIN).unwrap_or_default();
        match (StatementId::range(text), LoopId::parse(text)) {
            (Some(range), _) => choice.ids.push(range),
            (_, Some(id)) => choice.loops.push(id),
            (None, None) => {
                return Err(Error::bad_value(format!(
                    "The id of a statement is a string of {DIGITS_MIN} to {} hexadecimal digits. The id of a loop cannot be shortened",
                    StatementId::DIGITS
                )));
            }
        }
        Ok(())
    };
    match given {
        Some(Value::Int32(1) | Value::Int64(1) | Value::Double(1.0)) => Ok(()),
        Some(Value::Array(ids)) if (1..=IDS_MAX).contains(&ids.len()) => ids.iter().try_for_each(add),
        Some(Value::Array(_)) => Err(Error::bad_value(format!("An undo takes from 1 to {IDS_MAX} ids"))),
        id => add(id.unwrap_or(Value::Null)),
    }
}
