//! `update`: updates documents.

use base::{Code, Error, Result};
use bytes::Bytes;
use document::pipeline::check_stage;
use document::{DocBuf, RawDoc, Value};
use monitoring::usage::LatencyKind;
use protocol::reply::Reply;
use router::command::{ReadSpec, UpdateSpec, UpdateStatement, WriteCommand, WriteStatement};
use router::config_database::CONFIG_DATABASE;

use super::batch::{check_batch_size, check_retryable, write_reply};
use super::config_writes;
use super::empty_timestamps::fill_in_time;
use crate::call::{Audit, Call, Needs, OpCounter, Spec, hint_of, share};
use crate::command::{audited, rules};
use crate::request::fields::{
    ALLOW_SHARD_KEY_UPDATES, Accepts, BYPASS_EMPTY_TIMESTAMPS, BYPASS_VALIDATION, COLLATION, COLLECTION_UUID,
    ENCRYPTION, Field, Fields, ORIGINAL_COLLATION, ORIGINAL_QUERY, RUNTIME_CONSTANTS, SAMPLE_ID,
    STATEMENT_IDS, TIME_SERIES, Unless, collation_of, field, missing_field, refused, required,
};

const CONSTANTS_WITHOUT_PIPELINE: Code = Code(51_198);

const FIELDS: &[Field] = &[
    ORIGINAL_COLLATION,
    ORIGINAL_QUERY,
    BYPASS_VALIDATION,
    BYPASS_EMPTY_TIMESTAMPS,
    COLLECTION_UUID,
    ENCRYPTION,
    TIME_SERIES,
    field("let", Accepts::Object),
    field("ordered", Accepts::Bool),
    RUNTIME_CONSTANTS,
    STATEMENT_IDS,
    required("updates", Accepts::Array),
];

pub(crate) const STATEMENT: &[Field] = &[
    ALLOW_SHARD_KEY_UPDATES,
    field("arrayFilters", Accepts::Array),
    field("c", Accepts::Object),
    COLLATION,
    field("hint", Accepts::Any),
    field("multi", Accepts::Bool),
    required("q", Accepts::Object),
    SAMPLE_ID,
    field("sort", Accepts::Object),
    required("u", Accepts::Any),
    field("upsert", Accepts::Bool),
    refused("upsertSupplied", Accepts::Bool, Unless::False, "an upsert inserts the result of u"),
];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    writes: true,
    retryable: true,
    api_v1: true,
    op_counter: OpCounter::ByStatement,
    latency: LatencyKind::Write,
    needs: Needs::Rule(rules::update),
    transactional: true,
    audit: Audit::Data(audited::write),
    ..Spec::asynchronous("update", "Updates documents of a collection.", |call| Box::pin(run(call)))
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let command = parse(call)?;
    check_retryable(call, command.statements.iter().any(WriteStatement::is_multi), "multi=true")?;
    call.state.metrics.operations.update.add(command.statements.len() as u64);
    let outcome = match command.namespace.database == CONFIG_DATABASE {
        true => config_writes::run(call, &command).await?,
        false => call.state.backend.write(&call.context, command).await?,
    };
    Ok(write_reply(call, &outcome, true))
}

/// Converts the call to the router's command.
pub(crate) fn parse(call: &Call<'_>) -> Result<WriteCommand> {
    let documents = call.documents("updates")?;
    check_batch_size(documents.len())?;
    let variables = call.variables()?;
    let statements = documents.iter().map(|document| statement(call, document, &variables));
    Ok(WriteCommand {
        statement_ids: call.statement_ids(documents.len())?,
        ordered: call.fields.bool("ordered").unwrap_or(true),
        counts: documents.len() > 1 && call.state.monitor.profiler.concerns_all(),
        ..WriteCommand::new(call.namespace()?, statements.collect::<Result<_>>()?)
    })
}

/// The names of the fields of a statement that `update` and `bulkWrite` call differently.
pub(super) struct StatementNames {
    pub(super) filter: &'static str,
    pub(super) update: &'static str,
    pub(super) constants: &'static str,
}

fn statement(call: &Call<'_>, document: &DocBuf, variables: &Option<DocBuf>) -> Result<WriteStatement> {
    const NAMES: StatementNames = StatementNames { filter: "q", update: "u", constants: "c" };
    let fields = Fields::read("update.updates", STATEMENT, document.as_raw())?;
    let statement = update_statement(call, document, &fields, &NAMES, variables)?;
    // As in MongoDB, an unknown stage is an error of the command, and all others are errors of their statement.
    if let WriteStatement::Update(update) = &statement
        && let UpdateSpec::Pipeline(stages) = &update.update
    {
        stages.iter().try_for_each(|stage| check_stage(stage.as_doc()))?;
    }
    Ok(statement)
}

/// Reads a statement that updates documents. `fields` are those of `document`.
pub(super) fn update_statement(
    call: &Call<'_>,
    document: &DocBuf,
    fields: &Fields<'_>,
    names: &StatementNames,
    variables: &Option<DocBuf>,
) -> Result<WriteStatement> {
    let share = |name: &str| fields.element(name).map(|element| share(document.bytes(), element.value));
    let is_multi = fields.bool("multi").unwrap_or(false);
    let target = ReadSpec {
        filter: share(names.filter),
        sort: share("sort"),
        limit: (!is_multi).then_some(1),
        hint: hint_of(fields)?,
        variables: variables.clone(),
        collation: collation_of(fields)?,
        ..ReadSpec::default()
    };
    if is_multi && target.sort.is_some() {
        return Err(Error::failed_to_parse("Cannot specify sort with multi=true"));
    }
    let statement = UpdateStatement {
        target,
        update: update_spec(call, document.bytes(), fields, names.update)
            .unwrap_or_else(|| Err(missing_field(fields.owner, names.update)))?,
        upsert: fields.bool("upsert").unwrap_or(false),
        array_filters: array_filters(document.bytes(), fields, fields.owner)?,
        constants: share(names.constants),
        failed_move: None,
        new_id: None,
    };
    if statement.constants.is_some() && !matches!(statement.update, UpdateSpec::Pipeline(_)) {
        let message = "Constant values may only be specified for pipeline updates";
        return Err(Error::new(CONSTANTS_WITHOUT_PIPELINE, message));
    }
    Ok(WriteStatement::Update(Box::new(statement)))
}

/// Reads the update in the field `name`: a document or a pipeline.
pub(crate) fn update_spec(
    call: &Call<'_>,
    body: &Bytes,
    fields: &Fields<'_>,
    name: &str,
) -> Option<Result<UpdateSpec>> {
    let element = fields.element(name)?;
    Some(match element.decode()? {
        Value::Array(_) => documents(body, fields.owner, name, element.value).map(UpdateSpec::Pipeline),
        Value::Document(_) => {
            let document = share(body, element.value);
            let is_replacement =
                document.as_doc().iter().next().is_none_or(|(first, _)| !first.starts_with('$'));
            Ok(UpdateSpec::Document(if is_replacement { fill_in_time(call, document) } else { document }))
        }
        _ => Err(Error::failed_to_parse("Update argument must be either an object or an array")),
    })
}

/// Reads `arrayFilters`.
pub(crate) fn array_filters(body: &Bytes, fields: &Fields<'_>, owner: &str) -> Result<Vec<DocBuf>> {
    match fields.element("arrayFilters") {
        Some(element) => documents(body, owner, "arrayFilters", element.value),
        None => Ok(Vec::new()),
    }
}

fn documents(body: &Bytes, owner: &str, name: &str, array: &[u8]) -> Result<Vec<DocBuf>> {
    let mut found = Vec::new();
    let mut elements = RawDoc::new(array).iter();
    while let Some(element) = elements.next_element() {
        if element.tag != 0x03 {
            let kind = element.decode().map_or(document::Kind(0), |value| value.kind()).name();
            let message = format!(
                "BSON field '{owner}.{name}.{}' is the wrong type '{kind}', expected type 'object'",
                found.len()
            );
            return Err(Error::new(Code::TYPE_MISMATCH, message));
        }
        found.push(share(body, element.value));
    }
    Ok(found)
}
