//! `findAndModify`: updates or deletes one document and returns it.

use base::{Error, Result};
use monitoring::usage::LatencyKind;
use protocol::reply::Reply;
use router::command::{
    FindAndModifyCommand, FindAndModifyReply, ReadSpec, UpdateSpec, UpdateStatement, WriteStatement,
};

use super::update::{array_filters, update_spec};
use crate::call::{Audit, Call, Needs, Spec};
use crate::command::{audited, rules};
use crate::request::fields::{
    ALLOW_SHARD_KEY_UPDATES, Accepts, BYPASS_EMPTY_TIMESTAMPS, BYPASS_VALIDATION, COLLATION, ENCRYPTION,
    Field, ORIGINAL_COLLATION, ORIGINAL_QUERY, RUNTIME_CONSTANTS, SAMPLE_ID, TIME_SERIES, field, ignored,
};

const ONE_DOCUMENT: &str = "the command returns at most one document";

const FIELDS: &[Field] = &[
    ALLOW_SHARD_KEY_UPDATES,
    ORIGINAL_COLLATION,
    ORIGINAL_QUERY,
    field("arrayFilters", Accepts::Array),
    ignored("batchSize", Accepts::Integer, ONE_DOCUMENT),
    BYPASS_VALIDATION,
    BYPASS_EMPTY_TIMESTAMPS,
    COLLATION,
    ENCRYPTION,
    field("fields", Accepts::Object),
    field("hint", Accepts::Any),
    TIME_SERIES,
    field("let", Accepts::Object),
    field("new", Accepts::BoolOrNumber),
    field("query", Accepts::Object),
    field("remove", Accepts::BoolOrNumber),
    RUNTIME_CONSTANTS,
    SAMPLE_ID,
    ignored("singleBatch", Accepts::BoolOrNumber, ONE_DOCUMENT),
    field("sort", Accepts::Object),
    field("update", Accepts::Any),
    field("upsert", Accepts::BoolOrNumber),
];

pub(crate) const SPEC: Spec = Spec {
    aliases: &["findandmodify"],
    fields: FIELDS,
    writes: true,
    retryable: true,
    api_v1: true,
    latency: LatencyKind::Write,
    needs: Needs::Rule(rules::find_and_modify),
    transactional: true,
    audit: Audit::Data(audited::find_and_modify),
    ..Spec::asynchronous("findAndModify", "Updates or deletes one document and returns it.", |call| {
        Box::pin(run(call))
    })
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let outcome = call.state.backend.find_and_modify(&call.context, parse(call)?).await?;
    Ok(reply(call, &outcome))
}

/// Converts the call to the router's command.
pub(crate) fn parse(call: &Call<'_>) -> Result<FindAndModifyCommand> {
    let target = ReadSpec {
        filter: call.document("query"),
        sort: call.document("sort"),
        projection: call.document("fields"),
        limit: Some(1),
        hint: call.hint()?,
        variables: call.variables()?,
        collation: call.collation()?,
        ..ReadSpec::default()
    };
    Ok(FindAndModifyCommand {
        namespace: call.namespace()?,
        statement: statement(call, target)?,
        return_new: call.fields.bool("new").unwrap_or(false),
    })
}

fn statement(call: &Call<'_>, target: ReadSpec) -> Result<WriteStatement> {
    let flag = |name| call.fields.bool(name).unwrap_or(false);
    let (remove, upsert, return_new) = (flag("remove"), flag("upsert"), flag("new"));
    let update = update_spec(call, call.message(), &call.fields, "update").transpose()?;
    let contradiction = |message: &str| Err(Error::failed_to_parse(message));
    let has_filters = call.fields.element("arrayFilters").is_some();
    match update {
        _ if remove && has_filters => contradiction("Cannot specify arrayFilters and remove=true"),
        Some(UpdateSpec::Pipeline(_)) if has_filters => {
            contradiction("Cannot specify arrayFilters and a pipeline update")
        }
        Some(_) if remove => contradiction("Cannot specify both an update and remove=true"),
        None if !remove => contradiction("Either an update or remove=true must be specified"),
        None if upsert => contradiction("Cannot specify both upsert=true and remove=true"),
        None if return_new => contradiction(
            "Cannot specify both new=true and remove=true; 'remove' always returns the deleted document",
        ),
        None => Ok(WriteStatement::Delete(Box::new(target))),
        Some(update) => {
            let array_filters = array_filters(call.message(), &call.fields, call.spec.name)?;
            let statement = UpdateStatement {
                target,
                update,
                upsert,
                array_filters,
                constants: None,
                failed_move: None,
                new_id: None,
            };
            Ok(WriteStatement::Update(Box::new(statement)))
        }
    }
}

fn reply(call: &Call<'_>, outcome: &FindAndModifyReply) -> Reply {
    let mut reply = Reply::with_capacity(outcome.value.as_ref().map_or(0, |value| value.bytes().len()) + 256);
    reply.effects.written = Some(outcome.n);
    reply.effects.upserted = outcome.updated_existing.map(|_| outcome.upserted.is_some().into());
    reply.begin_document("lastErrorObject");
    reply.count("n", outcome.n);
    if let Some(updated_existing) = outcome.updated_existing {
        reply.bool("updatedExisting", updated_existing);
    }
    if let Some(id) = &outcome.upserted {
        reply.value("upserted", id);
    }
    reply.end();
    match &outcome.value {
        Some(document) => reply.document("value", document),
        None => reply.null("value"),
    }
    if outcome.retried {
        let statement = call.generic.integer("stmtId").ok().flatten().unwrap_or(0);
        reply.i32("retriedStmtId", i32::try_from(statement).unwrap_or(0));
    }
    reply.ok()
}
