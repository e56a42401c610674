//! `aggregate`: runs a pipeline on a collection and returns a cursor.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::{Code, Error, Namespace, Result};
use bson::Bson;
use document::number::arithmetic::Numeric;
use document::pipeline::{PipelineTarget, check_target};
use document::{ArrayRef, Value};
use monitoring::usage::LatencyKind;
use protocol::reply::Reply;
use router::OperationContext;
use router::command::{AggregateCommand, ExplainCommand, ReadSpec, Verbosity};

use super::find::first_batch;
use super::{explain, map_reduce};
use crate::call::{Audit, Call, Needs, Spec};
use crate::checks::authorization;
use crate::checks::query_settings::{allowed_indexes, check_allowed};
use crate::command::audited;
use crate::request::fields::{
    Accepts, BYPASS_VALIDATION, COLLATION, COLLECTION_UUID, ENCRYPTION, Field, QUERY_SETTINGS,
    QUERY_STATISTICS, REQUEST_RESUME_TOKEN, RESUME_AFTER, RUNTIME_CONSTANTS, SAMPLE_ID, START_AT, Unless,
    duplicate_field, field, ignored, refused, required,
};

/// Why fields are refused that MongoDB servers use to distribute a pipeline among themselves.
const SERVERS: &str = "only for communication between MongoDB servers";

/// Fields that accept any type are checked by `check_types`, because null is an error in them.
const FIELDS: &[Field] = &[
    refused("$_externalDataSources", Accepts::Array, Unless::Empty, "pipelines can only read collections"),
    refused("$_isClusterQueryWithoutShardKeyCmd", Accepts::BoolOrNumber, Unless::False, SERVERS),
    refused("$_isHybridSearch", Accepts::BoolOrNumber, Unless::False, SERVERS),
    refused("$_passthroughToShard", Accepts::Object, Unless::Null, SERVERS),
    refused("$_requestReshardingResumeToken", Accepts::BoolOrNumber, Unless::False, SERVERS),
    REQUEST_RESUME_TOKEN,
    RESUME_AFTER,
    START_AT,
    field("allowDiskUse", Accepts::Any),
    BYPASS_VALIDATION,
    COLLATION,
    COLLECTION_UUID,
    field("cursor", Accepts::Any),
    ENCRYPTION,
    refused("exchange", Accepts::Object, Unless::Null, SERVERS),
    field("explain", Accepts::Any),
    ignored("fromMongos", Accepts::BoolOrNumber, "only for communication between MongoDB servers"),
    field("hint", Accepts::Any),
    QUERY_STATISTICS,
    refused("isMapReduceCommand", Accepts::BoolOrNumber, Unless::False, SERVERS),
    field("let", Accepts::Object),
    refused("needsMerge", Accepts::BoolOrNumber, Unless::False, SERVERS),
    required("pipeline", Accepts::Array),
    QUERY_SETTINGS,
    RUNTIME_CONSTANTS,
    SAMPLE_ID,
];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    api_v1: true,
    reads_snapshots: true,
    latency: LatencyKind::Read,
    needs: Needs::Rule(authorization::pipeline::aggregate),
    transactional: true,
    audit: Audit::Data(audited::aggregate),
    ..Spec::asynchronous("aggregate", "Runs a pipeline on a collection.", |call| Box::pin(run(call)))
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    check_types(call)?;
    let explain = call.fields.bool("explain") == Some(true);
    if !explain && call.fields.element("cursor").is_none() {
        return Err(Error::failed_to_parse(
            "The 'cursor' option is required, except for aggregate with the explain argument",
        ));
    }
    let command = parse(call)?;
    if explain {
        let explained = ExplainCommand::Aggregate(command);
        let answer = call.state.backend.explain(&call.context, explained, Verbosity::QueryPlanner).await?;
        let answer = explain::with_settings(call, answer)?;
        let own = call.body().to_document();
        return Ok(Reply::from_document(&explain::complete(call, own, answer)).ok());
    }
    check_allowed(call)?;
    let inputs = authorization::pipeline::inputs(call)?.map(Arc::new);
    // For `$merge` and `$out`.
    let bypasses_validator = call.fields.bool("bypassDocumentValidation") == Some(true);
    let context = OperationContext { inputs, bypasses_validator, ..call.context.clone() };
    let outcome = call.state.backend.aggregate(&context, command).await?;
    Ok(first_batch(outcome))
}

/// Converts the call to the router's command.
pub(crate) fn parse(call: &Call<'_>) -> Result<AggregateCommand> {
    check_unique_options(call)?;
    let pipeline = call.values("pipeline");
    check_stages(&pipeline)?;
    if pipeline.iter().filter_map(filter_of).any(has_where) {
        return Err(Error::bad_value("$where is not allowed in this context. Use $expr with $function"));
    }
    check_read_concern(call, &pipeline)?;
    pipeline.iter().try_for_each(check_joins_no_stream)?;
    if call.generic.bool("apiStrict") == Some(true) {
        pipeline.iter().try_for_each(check_is_stable)?;
    }
    let namespace = namespace(call)?;
    let has_collection = !call.target.decode().is_some_and(|target| target.is_number());
    let collection = Some(namespace.collection.as_str()).filter(|_| has_collection);
    check_target(&pipeline, PipelineTarget { database: Some(call.database), collection })?;
    let allowed_indexes = allowed_indexes(call, &namespace)?;
    Ok(AggregateCommand {
        namespace,
        pipeline,
        read: ReadSpec {
            hint: call.hint()?,
            variables: call.variables()?,
            memory_only: call.is_memory_only(),
            collation: call.collation()?,
            allowed_indexes,
            ..ReadSpec::default()
        },
        batch_size: call.cursor_batch_size()?,
    })
}

/// The collection that `$out`, `$merge` or `mapReduce` writes. `None` for other pipelines and commands, and for `explain`.
pub(crate) fn output(call: &Call<'_>) -> Option<Namespace> {
    if call.spec.name == map_reduce::SPEC.name {
        return map_reduce::output(call);
    }
    if call.spec.name != SPEC.name || call.fields.bool("explain") == Some(true) {
        return None;
    }
    let last = call.fields.value("pipeline")?.as_array()?.iter().last()?;
    let target = match last.as_document()?.iter().next()? {
        ("$merge", Value::Document(options)) => options.get("into")?,
        ("$merge" | "$out", target) => target,
        _ => return None,
    };
    let Value::Document(names) = target else { return call.namespace_of(Some(target)).ok() };
    let database = names.get("db").and_then(|database| database.as_str()).unwrap_or(call.database);
    Namespace::new(database, names.get("coll")?.as_str()?).ok()
}

/// Fails with 40413 if a stage has an option twice. The pipeline as owned values would have only the last one.
fn check_unique_options(call: &Call<'_>) -> Result<()> {
    let pipeline = call.fields.value("pipeline").and_then(|pipeline| pipeline.as_array());
    for stage in pipeline.into_iter().flat_map(ArrayRef::iter) {
        let stage = stage.as_document().and_then(|stage| stage.iter().next());
        let Some((name @ ("$merge" | "$out" | "$unionWith"), Value::Document(options))) = stage else {
            continue;
        };
        let mut known = BTreeSet::new();
        if let Some((twice, _)) = options.iter().find(|(option, _)| !known.insert(*option)) {
            return Err(duplicate_field(name, twice));
        }
    }
    Ok(())
}

fn check_stages(pipeline: &[Bson]) -> Result<()> {
    if pipeline.iter().all(|stage| matches!(stage, Bson::Document(_))) {
        return Ok(());
    }
    Err(Error::type_mismatch("Each element of the 'pipeline' array must be an object"))
}

/// The filter of a `$match` or a `$geoNear`.
fn filter_of(stage: &Bson) -> Option<&Bson> {
    let stage = stage.as_document()?;
    stage.get("$match").or_else(|| stage.get("$geoNear")?.as_document()?.get("query"))
}

/// Whether a filter has `$where`. The stage `$match` itself accepts it, because `mapReduce` and the reads of views run as pipelines.
fn has_where(filter: &Bson) -> bool {
    filter.as_document().into_iter().flatten().any(|(name, value)| match (name.as_str(), value) {
        ("$and" | "$or" | "$nor", Bson::Array(branches)) => branches.iter().any(has_where),
        (name, _) => name == "$where",
    })
}

/// Fails if the pipeline of a `$lookup` or a `$unionWith` begins with `$changeStream`, which would never end.
fn check_joins_no_stream(stage: &Bson) -> Result<()> {
    let Some((name, Bson::Document(options))) = stage.as_document().and_then(|stage| stage.iter().next())
    else {
        return Ok(());
    };
    let (code, inner) = match (name.as_str(), options.get_array("pipeline")) {
        ("$lookup", Ok(inner)) => (Code::NOT_ALLOWED_IN_LOOKUP, inner),
        ("$unionWith", Ok(inner)) => (Code::NOT_ALLOWED_IN_UNION, inner),
        _ => return Ok(()),
    };
    if inner.first().and_then(Bson::as_document).is_some_and(|first| first.contains_key("$changeStream")) {
        return Err(Error::new(code, format!("$changeStream is not allowed within a {name}'s sub-pipeline")));
    }
    inner.iter().try_for_each(check_joins_no_stream)
}

/// Fails with `TypeMismatch` (14) for options of another type, and for null.
fn check_types(call: &Call<'_>) -> Result<()> {
    for name in ["allowDiskUse", "explain"] {
        if let Some(other) = call.fields.value(name).filter(|value| !matches!(value, Value::Boolean(_))) {
            let kind = other.kind().name();
            let message = format!("Field '{name}' should be a boolean value, but found: {kind}");
            return Err(Error::type_mismatch(message));
        }
    }
    if call.fields.value("cursor").is_some_and(|cursor| cursor.as_document().is_none()) {
        return Err(Error::type_mismatch("cursor field must be missing or an object"));
    }
    if call.fields.bool("explain") != Some(true) {
        return Ok(());
    }
    if call.generic.element("writeConcern").is_some() {
        let message = "Aggregation explain does not support the 'writeConcern' option";
        return Err(Error::failed_to_parse(message));
    }
    match call.generic.bool("apiStrict") {
        Some(true) => Err(not_stable("aggregate.explain")),
        _ => Ok(()),
    }
}

/// Fails with `APIStrictError` (323) for stages that API version 1 does not have.
fn check_is_stable(stage: &Bson) -> Result<()> {
    const UNSTABLE: [&str; 17] = [
        "$changeStreamSplitLargeEvent",
        "$currentOp",
        "$indexStats",
        "$listClusterCatalog",
        "$listLocalSessions",
        "$listSearchIndexes",
        "$listSessions",
        "$planCacheStats",
        "$querySettings",
        "$queryStats",
        "$rankFusion",
        "$score",
        "$scoreFusion",
        "$search",
        "$searchMeta",
        "$shardedDataDistribution",
        "$vectorSearch",
    ];
    let Some((name, argument)) = stage.as_document().and_then(|stage| stage.iter().next()) else {
        return Ok(());
    };
    let options = argument.as_document();
    match name.as_str() {
        name if UNSTABLE.contains(&name) => Err(not_stable(name)),
        "$collStats" if options.is_some_and(|options| options.keys().any(|option| option != "count")) => {
            Err(not_stable("$collStats with other options than 'count'"))
        }
        "$changeStream" => {
            let unstable = ["showExpandedEvents", "showRawUpdateDescription", "showSystemEvents"];
            let given =
                unstable.into_iter().find(|name| options.is_some_and(|options| options.contains_key(name)));
            given.map_or(Ok(()), |option| Err(not_stable(&format!("$changeStream.{option}"))))
        }
        "$lookup" | "$unionWith" => {
            let inner = options.and_then(|options| options.get_array("pipeline").ok());
            inner.into_iter().flatten().try_for_each(check_is_stable)
        }
        "$facet" => {
            let facets = options.into_iter().flat_map(bson::Document::values);
            facets.filter_map(Bson::as_array).flatten().try_for_each(check_is_stable)
        }
        _ => Ok(()),
    }
}

fn not_stable(what: &str) -> Error {
    let message = format!("{what} is not allowed with 'apiStrict: true' in API Version 1");
    Error::new(Code::API_STRICT_ERROR, message)
}

/// Fails with `InvalidOptions` (72) if a pipeline that writes has the read concern `linearizable`, if one that shows the
/// state of a server has another one than `local`, and if a change stream has another one than `majority`.
fn check_read_concern(call: &Call<'_>, pipeline: &[Bson]) -> Result<()> {
    const LOCAL: [&str; 4] = ["$currentOp", "$listLocalSessions", "$listSearchIndexes", "$planCacheStats"];
    let Some(concern) = call.document("readConcern") else { return Ok(()) };
    let level = concern.as_raw().get("level");
    let Some(level) = level.and_then(|level| level.as_str()) else { return Ok(()) };
    let mut stages = pipeline.iter().filter_map(|stage| stage.as_document()?.keys().next());
    let message = match (stages.clone().next_back().map(String::as_str), level) {
        _ if level != "majority" && stages.clone().next().is_some_and(|first| first == "$changeStream") => {
            format!(
                "Aggregation stage $changeStream cannot run with the read concern '{level}'. Use 'majority', or none"
            )
        }
        (_, "local") => return Ok(()),
        (Some(name @ ("$merge" | "$out")), "linearizable") => {
            format!("{name} cannot be used with a 'linearizable' read concern level")
        }
        _ => match stages.find(|name| LOCAL.contains(&name.as_str())) {
            Some(name) => format!(
                "Aggregation stage {name} cannot run with a readConcern other than 'local'. Current readConcern: {level}"
            ),
            None => return Ok(()),
        },
    };
    Err(Error::new(Code::INVALID_OPTIONS, message))
}

/// The collection, or for a pipeline on a whole database the pseudo-collection that its cursor belongs to.
fn namespace(call: &Call<'_>) -> Result<Namespace> {
    match call.target.decode() {
        Some(target) if target.is_number() => {
            if Numeric::of(&target).map(Numeric::to_f64) != Some(1.0) {
                let message =
                    "Invalid command format: the 'aggregate' field must specify a collection name or 1";
                return Err(Error::bad_value(message));
            }
            Ok(Namespace { database: call.database.to_owned(), collection: "$cmd.aggregate".to_owned() })
        }
        Some(target) if target.as_str().is_none() => {
            let message = format!("collection name has invalid type {}", target.kind().name());
            Err(Error::type_mismatch(message))
        }
        _ => call.namespace(),
    }
}
