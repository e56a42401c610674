//! `delete`: deletes documents.

use base::{Error, Result};
use document::DocBuf;
use monitoring::usage::LatencyKind;
use protocol::reply::Reply;
use router::command::{ReadSpec, WriteCommand, WriteStatement};

use super::batch::{check_batch_size, check_retryable, write_reply};
use crate::call::{Audit, Call, Needs, OpCounter, Spec, hint_of, share};
use crate::command::{audited, rules};
use crate::request::fields::{
    Accepts, BYPASS_EMPTY_TIMESTAMPS, BYPASS_VALIDATION, COLLATION, COLLECTION_UUID, ENCRYPTION, Field,
    Fields, ORIGINAL_COLLATION, ORIGINAL_QUERY, RUNTIME_CONSTANTS, SAMPLE_ID, STATEMENT_IDS, TIME_SERIES,
    collation_of, field, required,
};

const FIELDS: &[Field] = &[
    ORIGINAL_COLLATION,
    ORIGINAL_QUERY,
    BYPASS_VALIDATION,
    BYPASS_EMPTY_TIMESTAMPS,
    COLLECTION_UUID,
    required("deletes", Accepts::Array),
    ENCRYPTION,
    TIME_SERIES,
    field("let", Accepts::Object),
    field("ordered", Accepts::Bool),
    RUNTIME_CONSTANTS,
    STATEMENT_IDS,
];

pub(crate) const STATEMENT: &[Field] = &[
    COLLATION,
    field("hint", Accepts::Any),
    required("limit", Accepts::Integer),
    required("q", Accepts::Object),
    SAMPLE_ID,
];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    writes: true,
    retryable: true,
    api_v1: true,
    op_counter: OpCounter::ByStatement,
    latency: LatencyKind::Write,
    needs: Needs::Rule(rules::delete),
    transactional: true,
    audit: Audit::Data(audited::write),
    ..Spec::asynchronous("delete", "Deletes documents from a collection.", |call| Box::pin(run(call)))
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let command = parse(call)?;
    check_retryable(call, command.statements.iter().any(WriteStatement::is_multi), "limit=0")?;
    call.state.metrics.operations.delete.add(command.statements.len() as u64);
    let outcome = call.state.backend.write(&call.context, command).await?;
    Ok(write_reply(call, &outcome, false))
}

/// Converts the call to the router's command.
pub(crate) fn parse(call: &Call<'_>) -> Result<WriteCommand> {
    let documents = call.documents("deletes")?;
    check_batch_size(documents.len())?;
    let variables = call.variables()?;
    let statements = documents.iter().map(|document| statement(document, &variables));
    Ok(WriteCommand {
        statement_ids: call.statement_ids(documents.len())?,
        ordered: call.fields.bool("ordered").unwrap_or(true),
        counts: documents.len() > 1 && call.state.monitor.profiler.concerns_all(),
        ..WriteCommand::new(call.namespace()?, statements.collect::<Result<_>>()?)
    })
}

fn statement(document: &DocBuf, variables: &Option<DocBuf>) -> Result<WriteStatement> {
    let fields = Fields::read("delete.deletes", STATEMENT, document.as_raw())?;
    let limit = match fields.integer("limit")? {
        Some(0) => None,
        Some(1) => Some(1),
        other => {
            let given = other.unwrap_or_default();
            let message = format!("The limit field in delete objects must be 0 or 1. Got {given}");
            return Err(Error::failed_to_parse(message));
        }
    };
    delete_statement(document, &fields, "q", limit, variables)
}

/// Reads a statement that deletes documents. `fields` are those of `document`, and `filter` is the name of the filter
/// among them.
pub(super) fn delete_statement(
    document: &DocBuf,
    fields: &Fields<'_>,
    filter: &str,
    limit: Option<u64>,
    variables: &Option<DocBuf>,
) -> Result<WriteStatement> {
    Ok(WriteStatement::Delete(Box::new(ReadSpec {
        filter: fields.element(filter).map(|element| share(document.bytes(), element.value)),
        limit,
        hint: hint_of(fields)?,
        variables: variables.clone(),
        collation: collation_of(fields)?,
        ..ReadSpec::default()
    })))
}
