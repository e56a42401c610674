//! `mapReduce`: runs as a pipeline, and needs the privileges of that pipeline.
//!
//! The stages select the documents, list what the map function emits for each, group these pairs with the reduce function, finalize
//! the values, and write them with `$out` or `$merge`.

use access::Authority;
use access::audit_filter::DataAccess;
use base::limits::DOCUMENT_BYTES_MAX;
use base::{Code, Error, Namespace, Result};
use bson::{Bson, Document, bson, doc};
use document::pipeline::{PipelineTarget, check_target};
use document::script::source_of;
use document::{ArrayRef, RawDoc, Value};
use monitoring::usage::LatencyKind;
use protocol::reply::Reply;
use protocol::value::is_truthy;
use router::OperationContext;
use router::command::{AggregateCommand, CursorReply, GetMoreCommand, ReadSpec};

use crate::call::{Audit, Call, Needs, Spec};
use crate::checks::authorization;
use crate::request::fields::{Accepts, BYPASS_VALIDATION, COLLATION, Field, field, ignored, required};

/// The most that an array adds to each of its documents.
const ELEMENT_BYTES: usize = 9;

const FIELDS: &[Field] = &[
    BYPASS_VALIDATION,
    COLLATION,
    field("finalize", Accepts::Any),
    ignored("jsMode", Accepts::BoolOrNumber, "MongoDB ignores it too"),
    field("limit", Accepts::Integer),
    required("map", Accepts::Any),
    required("out", Accepts::Any),
    field("query", Accepts::Object),
    required("reduce", Accepts::Any),
    field("scope", Accepts::Object),
    field("sort", Accepts::Object),
    ignored("verbose", Accepts::BoolOrNumber, "MongoDB ignores it too"),
];

pub(crate) const SPEC: Spec = Spec {
    aliases: &["mapreduce"],
    fields: FIELDS,
    latency: LatencyKind::Read,
    needs: Needs::Rule(is_allowed),
    audit: Audit::Data(accesses),
    ..Spec::asynchronous("mapReduce", "Groups documents with functions in JavaScript.", |call| {
        Box::pin(run(call))
    })
};

/// The collection that gets the results.
struct Output<'a> {
    /// `replace`, `merge` or `reduce`.
    action: &'a str,
    database: Option<&'a str>,
    collection: &'a str,
}

impl Output<'_> {
    /// The stage that writes the results. `reduce_again` combines a result with a stored one.
    fn stage(&self, call: &Call<'_>, reduce_again: Vec<Bson>) -> Bson {
        let into = doc! { "db": self.database.unwrap_or(call.database), "coll": self.collection };
        match self.action {
            "replace" => bson!({ "$out": into }),
            "merge" => bson!({ "$merge": { "into": into, "whenMatched": "replace" } }),
            _ => bson!({ "$merge": { "into": into, "whenMatched": reduce_again } }),
        }
    }
}

async fn run(call: &Call<'_>) -> Result<Reply> {
    let bypasses_validator = call.fields.bool("bypassDocumentValidation") == Some(true);
    let context = OperationContext { bypasses_validator, ..call.context.clone() };
    let first = call.state.backend.aggregate(&context, parse(call)?).await?;
    let result = match parse_output(call.fields.value("out"))? {
        None => return inline(call, first).await,
        Some(Output { database: None, collection, .. }) => bson!(collection),
        Some(Output { database: Some(database), collection, .. }) => {
            bson!({ "db": database, "collection": collection })
        }
    };
    Ok(Reply::from_document(&doc! { "result": result }).ok())
}

/// The reply with all documents of the cursor.
async fn inline(call: &Call<'_>, mut read: CursorReply) -> Result<Reply> {
    let (backend, memory, mut results) = (&call.state.backend, call.reservation(), Vec::new());
    loop {
        let bytes: usize = read.batch.iter().map(|result| ELEMENT_BYTES + result.bytes().len()).sum();
        let fits = match memory.used() + bytes > DOCUMENT_BYTES_MAX {
            true => Err(Error::new(
                Code::BSON_OBJECT_TOO_LARGE,
                "The inline results exceed 16 MiB. Name a collection in 'out'",
            )),
            false => memory.grow(bytes),
        };
        if let Err(error) = fits {
            backend.kill_cursors(&call.context, read.cursor.as_slice(), &|_| true).await?;
            return Err(error);
        }
        results.append(&mut read.batch);
        let Some(cursor) = read.cursor else { break };
        let more = GetMoreCommand { cursor, namespace: read.namespace, batch_size: None };
        read = backend.get_more(&call.context, more).await?;
    }
    let mut reply = Reply::new();
    reply.documents("results", &results);
    Ok(reply.ok())
}

/// Converts the call to the router's command.
pub(crate) fn parse(call: &Call<'_>) -> Result<AggregateCommand> {
    let (pipeline, namespace) = (stages(call)?, call.namespace()?);
    check_target(
        &pipeline,
        PipelineTarget { database: Some(call.database), collection: Some(&namespace.collection) },
    )?;
    let read =
        ReadSpec { variables: call.system_variables()?, collation: call.collation()?, ..ReadSpec::default() };
    Ok(AggregateCommand { namespace, pipeline, read, batch_size: None })
}

fn stages(call: &Call<'_>) -> Result<Vec<Bson>> {
    // The code that releases without scripts have for this command.
    call.state.backend.scripts(&call.context).check(SPEC.name, Code::COMMAND_NOT_FOUND)?;
    let code = |name: &str| {
        let source = call.fields.value(name).as_ref().and_then(source_of).map(Bson::JavaScriptCode);
        source.ok_or_else(|| Error::bad_value(format!("'{name}' must be of string or code type")))
    };
    let given = |name: &str| call.document(name).map(|document| document.to_document());
    let scope = given("scope").unwrap_or_default();
    let function = |name: &str, arguments: Bson| -> Result<Document> {
        Ok(doc! { "body": code(name)?, "args": arguments, "lang": "js", "_scope": scope.clone() })
    };
    let set_value = |function: Document| bson!({ "$project": { "value": { "$function": function } } });
    let finalize = match call.fields.value("finalize") {
        None | Some(Value::Null) => None,
        Some(_) => Some(set_value(function("finalize", bson!(["$_id", "$value"]))?)),
    };
    let mut map = function("map", bson!(["$$ROOT"]))?;
    map.insert("_emits", true);
    let reduce = doc! { "eval": code("reduce")?, "data": ["$emits.k", "$emits.v"], "scope": scope.clone() };

    let mut stages = Vec::from_iter(given("query").map(|query| bson!({ "$match": query })));
    stages.extend(given("sort").map(|sort| bson!({ "$sort": sort })));
    stages.extend(call.fields.integer("limit")?.map(|limit| bson!({ "$limit": limit.max(0) })));
    stages.push(bson!({ "$project": { "_id": 0, "emits": { "$function": map } } }));
    stages.push(bson!({ "$unwind": "$emits" }));
    stages.push(bson!({ "$group": { "_id": "$emits.k", "value": { "$_internalJsReduce": reduce } } }));
    stages.extend(finalize.clone());
    let Some(output) = parse_output(call.fields.value("out"))? else { return Ok(stages) };
    let mut reduce_again = vec![set_value(function("reduce", bson!(["$_id", ["$value", "$$new.value"]]))?)];
    reduce_again.extend(finalize);
    stages.push(output.stage(call, reduce_again));
    Ok(stages)
}

/// Parses `out`. `None` if the reply has the results.
fn parse_output(out: Option<Value<'_>>) -> Result<Option<Output<'_>>> {
    let options = match out {
        Some(Value::String(collection)) => {
            return Ok(Some(Output { action: "replace", database: None, collection }));
        }
        Some(Value::Document(options)) => options,
        _ => return Err(Error::bad_value("'out' must be either a string or an object")),
    };
    let (mut target, mut database) = (None, None);
    for (name, value) in options.iter() {
        match (name, value) {
            ("inline", _) if is_truthy(&value) && options.iter().count() == 1 => return Ok(None),
            ("replace" | "merge" | "reduce", Value::String(collection)) if target.is_none() => {
                target = Some((name, collection))
            }
            ("db", Value::String(given)) => database = Some(given),
            // Both hold for every collection.
            ("sharded" | "nonAtomic", Value::Boolean(true)) => {}
            _ => return Err(Error::bad_value(format!("'out' cannot have this value of '{name}'"))),
        }
    }
    let (action, collection) =
        target.ok_or_else(|| Error::bad_value("'out' requires 'replace', 'merge' or 'reduce'"))?;
    Ok(Some(Output { action, database, collection }))
}

/// Whether the command with this body writes a collection.
pub(crate) fn has_output(body: RawDoc<'_>) -> bool {
    matches!(parse_output(body.get("out")), Ok(Some(_)))
}

/// The collection that the command writes.
pub(super) fn output(call: &Call<'_>) -> Option<Namespace> {
    let output = parse_output(call.fields.value("out")).ok()??;
    Namespace::new(output.database.unwrap_or(call.database), output.collection).ok()
}

/// A pipeline that reads and writes the same collections in the same way.
fn outline(call: &Call<'_>) -> Vec<Bson> {
    let output = parse_output(call.fields.value("out")).ok().flatten();
    Vec::from_iter(output.map(|output| output.stage(call, Vec::new())))
}

fn is_allowed(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    Ok(authorization::pipeline::check_stages(call, Some(authority), ArrayRef::Tree(&outline(call))).is_some())
}

fn accesses(call: &Call<'_>) -> Vec<DataAccess> {
    let input = call.target.decode().and_then(|name| name.as_str());
    authorization::pipeline::accesses(call.database, input, ArrayRef::Tree(&outline(call)))
}
