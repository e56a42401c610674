//! `explain`: the query plan of a command, and its execution statistics.

use base::{Code, Error, Result};
use bson::{Document, doc};
use document::{DocRef, RawDoc, Value};
use monitoring::summary::narrow_fields;
use protocol::reply::Reply;
use query::explain::{EXPLANATION_BYTES_MAX, shorten};
use router::command::{ExplainCommand, FindAndModifyCommand, Verbosity, WriteCommand};

use super::{aggregate, count, distinct, find};
use crate::call::{Audit, Call, Needs, Spec};
use crate::checks::query_settings::{hash, settings_of, shape_of};
use crate::command::audited;
use crate::command::writes::{delete, find_and_modify, update};
use crate::command::{rules, spec_of};
use crate::node::version::MONGODB_VERSION;
use crate::request::fields::{Accepts, Field, field, missing_field, not_an_enumerator};

const FIELDS: &[Field] = &[field("verbosity", Accepts::String)];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    api_v1: true,
    reads_snapshots: true,
    needs: Needs::Rule(rules::explain),
    audit: Audit::Data(audited::explain),
    ..Spec::asynchronous("explain", "The query plan of a command, and its execution statistics.", |call| {
        Box::pin(run(call))
    })
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let verbosity = match call.fields.str("verbosity") {
        Some("queryPlanner") => Verbosity::QueryPlanner,
        Some("executionStats") => Verbosity::ExecutionStats,
        None | Some("allPlansExecution") => Verbosity::AllPlansExecution,
        Some(other) => return Err(not_an_enumerator(other, "explain.verbosity")),
    };
    let inner = inner(call)?;
    let answer = call.state.backend.explain(&call.context, parse(&inner)?, verbosity).await?;
    let command = match call.target.decode() {
        Some(Value::Document(command)) => command.to_document(),
        _ => Document::new(),
    };
    Ok(Reply::from_document(&complete(call, command, with_settings(&inner, answer)?)).ok())
}

/// The explained command.
fn inner<'c>(call: &'c Call<'_>) -> Result<Box<Call<'c>>> {
    let inner = match call.target.decode() {
        Some(Value::Document(DocRef::Raw(inner))) => inner,
        None | Some(Value::Null | Value::Undefined) => return Err(missing_field("explain", "explain")),
        Some(_) => return Err(Error::type_mismatch("explain command requires a nested object")),
    };
    let spec = spec_of(call.state, inner).map_err(|_| {
        let message = format!("Explain failed due to unknown command: {}", name_of(inner));
        Error::new(Code::COMMAND_NOT_FOUND, message)
    })?;
    call.nested(spec, inner)
}

fn parse(inner: &Call<'_>) -> Result<ExplainCommand> {
    let read = |read| Ok(ExplainCommand::Read { namespace: inner.namespace()?, read });
    match inner.spec.name {
        "aggregate" => aggregate::parse(inner).map(ExplainCommand::Aggregate),
        "count" => count::parse(inner).map(ExplainCommand::Count),
        "delete" => only_statement(delete::parse(inner)?),
        "distinct" => {
            let command = distinct::parse(inner)?;
            read(router::command::ReadSpec {
                demand: Some(query::demand::Demand::Values(command.key)),
                ..command.read
            })
        }
        "find" => read(*find::parse(inner)?.read),
        "findAndModify" => {
            let FindAndModifyCommand { namespace, statement, .. } = find_and_modify::parse(inner)?;
            Ok(ExplainCommand::Write { namespace, statement })
        }
        "mapReduce" => super::map_reduce::parse(inner).map(ExplainCommand::Aggregate),
        "update" => only_statement(update::parse(inner)?),
        other => Err(Error::new(Code::ILLEGAL_OPERATION, format!("Cannot explain cmd: {other}"))),
    }
}

/// The statement of a write. Fails with `InvalidLength` (16) if there are several, like MongoDB.
fn only_statement(command: WriteCommand) -> Result<ExplainCommand> {
    let WriteCommand { namespace, mut statements, .. } = command;
    match (statements.pop(), statements.is_empty()) {
        (Some(statement), true) => Ok(ExplainCommand::Write { namespace, statement }),
        _ => Err(Error::new(Code::INVALID_LENGTH, "explained write batches must be of size 1")),
    }
}

/// Adds the hash of the query's shape and its settings, as MongoDB does.
pub(super) fn with_settings(inner: &Call<'_>, mut explanation: Document) -> Result<Document> {
    let Some(shape) = shape_of(inner) else { return Ok(explanation) };
    if let (Some(settings), Ok(planner)) = (settings_of(inner)?, explanation.get_document_mut("queryPlanner"))
    {
        planner.insert("querySettings", settings);
    }
    explanation.insert("queryShapeHash", hash(&shape)?);
    Ok(explanation)
}

/// Adds the explained command and the server to the explanation, as MongoDB does.
pub(super) fn complete(call: &Call<'_>, mut command: Document, mut explanation: Document) -> Document {
    command.insert("$db", call.database);
    explanation.insert("command", command);
    if let Ok(totals) = explanation.get_document_mut("executionStats") {
        narrow_fields(totals);
    }
    let facts = &call.state.facts;
    let options = facts.parsed_options();
    let port = options.get_document("net").ok().and_then(|net| net.get_i32("port").ok());
    explanation.insert(
        "serverInfo",
        doc! { "host": facts.host_name(), "port": port, "version": MONGODB_VERSION, "gitVersion": "" },
    );
    shorten(&mut explanation, EXPLANATION_BYTES_MAX);
    explanation
}

fn name_of(command: RawDoc<'_>) -> String {
    command.iter().next().map(|(name, _)| name.to_owned()).unwrap_or_default()
}
