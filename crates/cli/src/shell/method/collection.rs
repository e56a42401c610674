//! The methods of a collection.

use bson::{Bson, Document, doc};

use super::{
    Action, Arguments, Built, HELP, Method, bulk, converted, data, each, first, indexes, method, run,
    run_admin, scripted, send, writes,
};
use crate::execute::number;
use crate::request::{self, Answer, Request};
use crate::shell::value::{Collection, from_integer, is_truthy};

const FIND_OPTIONS: [&str; 20] = [
    "sort",
    "limit",
    "skip",
    "hint",
    "collation",
    "maxTimeMS",
    "let",
    "projection",
    "batchSize",
    "comment",
    "allowDiskUse",
    "min",
    "max",
    "noCursorTimeout",
    "readConcern",
    "readPreference",
    "returnKey",
    "showRecordId",
    "tailable",
    "awaitData",
];
const COUNT_OPTIONS: [&str; 7] =
    ["limit", "skip", "hint", "collation", "maxTimeMS", "comment", "readConcern"];

pub(super) const METHODS: &[Method] = &[
    method("aggregate", "([{$match: {..}}, {$group: {..}}])", "run an aggregation pipeline", |call| {
        aggregate(call, call.collection().into())
    }),
    method(
        "bulkWrite",
        "([{insertOne: {document: {..}}}, {deleteOne: {filter: {..}}}])",
        "several writes",
        bulk::build,
    ),
    method("convertToCapped", "(1048576)", "keep only the newest documents, up to this many bytes", |call| {
        run(doc! { "convertToCapped": call.collection(), "size": call.value("size")? }, Document::new())
    }),
    method("count", "({age: {$gt: 30}})", "the same as countDocuments", count),
    method("countDocuments", "({age: {$gt: 30}})", "count the documents that match", count),
    method("createIndex", "({age: 1}, {unique: true})", "create an index", indexes::create),
    method("createIndexes", "([{age: 1}, {name: 1}])", "create several indexes", indexes::create_many),
    method(
        "createSearchIndex",
        "(\"v\", \"search\", {..})",
        "create a \"search\" or \"vectorSearch\" index",
        indexes::create_for_search,
    ),
    method(
        "createSearchIndexes",
        "([{name, type, definition}])",
        "create several search indexes",
        indexes::create_several_for_search,
    ),
    method("dataSize", "()", "the bytes of the documents", |call| statistic(call, "size")),
    method("deleteMany", "({age: {$lt: 18}})", "delete all documents that match", writes::delete),
    method("deleteOne", "({_id: 1})", "delete the first document that matches", writes::delete),
    method("distinct", "(\"city\", {age: {$gt: 30}})", "the distinct values of a field", |call| {
        let (field, filter) = (call.string("field")?, call.optional_document("filter")?);
        let mut request = request::distinct(&call.collection(), &field, filter);
        request.command.extend(call.any_options()?);
        send(request)
    }),
    method("drop", "()", "delete the collection", |call| {
        let name = call.collection();
        converted(Request::new(doc! { "drop": &name }, Answer::Done(format!("dropped {name}"))), |_| {
            true.into()
        })
    }),
    method("dropIndex", "(\"age_1\")", "delete an index, by name or keys", |call| {
        let index = call.value("index")?;
        indexes::drop(call, index)
    }),
    method(
        "dropIndexes",
        "()",
        "delete all indexes but that on _id, or those in an array of names",
        |call| {
            let index = call.optional().unwrap_or_else(|| "*".into());
            indexes::drop(call, index)
        },
    ),
    method("dropSearchIndex", "(\"v\")", "delete a search index", |call| {
        run(doc! { "dropSearchIndex": call.collection(), "name": call.string("name")? }, Document::new())
    }),
    method("ensureIndex", "({age: 1})", "the same as createIndex", indexes::create),
    method("estimatedDocumentCount", "()", "count all documents", |call| {
        send(request::count(&call.collection(), Document::new(), call.options(&["maxTimeMS"])?))
    }),
    method("exists", "()", "the options of the collection, or null", |call| {
        converted(information(call), first)
    }),
    method("explain", "(\"executionStats\")", "show the execution plan of the method that follows", |call| {
        let verbosity = Some(call.verbosity()?);
        Ok(Action::Collection(Collection { verbosity, ..call.receiver.clone() }))
    }),
    method("find", "({age: {$gt: 30}}, {name: 1})", "the documents that match", find),
    method(
        "findAndModify",
        "({query: {..}, update: {..}})",
        "change a document and show it",
        writes::find_and_modify,
    ),
    method("findOne", "({_id: 1})", "the first document that matches", find),
    method("findOneAndDelete", "({_id: 1})", "delete a document and show it", writes::find_one_and_modify),
    method(
        "findOneAndReplace",
        "({_id: 1}, {..}, {returnDocument: \"after\"})",
        "replace a document and show it",
        writes::find_one_and_modify,
    ),
    method(
        "findOneAndUpdate",
        "({_id: 1}, {$inc: {n: 1}}, {returnDocument: \"after\"})",
        "change a document and show it",
        writes::find_one_and_modify,
    ),
    method("getDB", "()", "the database of the collection", |call| {
        Ok(Action::Database(call.receiver.database.clone()))
    }),
    method("getFullName", "()", "DATABASE.COLLECTION", |call| data(call.receiver.full_name())),
    method("getIndexKeys", "()", "the keys of the indexes", |call| {
        let request =
            Request { answer: Answer::Documents { all: true }, ..request::list_indexes(&call.collection()) };
        converted(request, |indexes| each(&indexes, "key").into())
    }),
    method("getIndexSpecs", "()", "the same as getIndexes", |call| {
        send(request::list_indexes(&call.collection()))
    }),
    method("getIndexes", "()", "list the indexes", |call| send(request::list_indexes(&call.collection()))),
    method("getIndices", "()", "the same as getIndexes", |call| {
        send(request::list_indexes(&call.collection()))
    }),
    scripted("getMongo", "()", "the connection"),
    method("getName", "()", "the name of the collection", |call| data(call.collection())),
    method("getSearchIndexes", "()", "list the search indexes", |call| {
        let filter = call.optional().map_or_else(Document::new, |name| doc! { "name": name });
        let stages = vec![doc! { "$listSearchIndexes": filter }.into()];
        let request = request::aggregate(&call.collection(), stages, Document::new());
        send(Request { answer: Answer::Documents { all: true }, ..request })
    }),
    method("getShardDistribution", "()", "the data and the shards that each node leads", |call| {
        converted(Request::new(doc! { "collStats": call.collection() }, Answer::Reply), distribution)
    }),
    method("getShardVersion", "()", "the version of the shard map", |call| {
        run_admin(doc! { "getShardVersion": call.receiver.full_name() }, Document::new())
    }),
    HELP,
    method("hideIndex", "(\"age_1\")", "keep an index, but let no query use it", |call| {
        indexes::hide(call, true)
    }),
    scripted("initializeOrderedBulkOp", "()", "collect writes for execute(), which ends at an error"),
    scripted("initializeUnorderedBulkOp", "()", "collect writes for execute(), which tries all"),
    method("insert", "({name: \"Ada\"})", "insert one document, or an array of documents", writes::insert),
    method("insertMany", "([{..}, {..}], {ordered: false})", "insert documents", writes::insert),
    method("insertOne", "({name: \"Ada\"})", "insert one document", writes::insert),
    method("isCapped", "()", "whether the collection is capped", |call| {
        converted(information(call), |found| {
            let capped = |options: &Bson| {
                options.as_document().and_then(|all| all.get("capped")).is_some_and(is_truthy)
            };
            each(&found, "options").iter().any(capped).into()
        })
    }),
    method("remove", "({age: {$lt: 18}})", "the same as deleteMany", writes::delete),
    method(
        "renameCollection",
        "(\"people\")",
        "rename; a second argument true drops a collection of that name",
        |call| {
            let name = call.string("name")?;
            let to = format!("{}.{name}", call.receiver.database);
            let command = doc! { "renameCollection": call.receiver.full_name(), "to": to };
            run_admin(command, doc! { "dropTarget": call.flag().unwrap_or(false) })
        },
    ),
    method(
        "replaceOne",
        "({_id: 1}, {..}, {upsert: true})",
        "replace the first document that matches",
        writes::update,
    ),
    method(
        "runCommand",
        "(\"collMod\", {validationLevel: \"off\"})",
        "run a command on the collection",
        |call| run(doc! { call.string("command")?: call.collection() }, call.any_options()?),
    ),
    method("stats", "()", "sizes and counts of the collection", |call| {
        let options = call.number_or_options("scale")?;
        run(doc! { "collStats": call.collection() }, call.check(options, &["scale"])?)
    }),
    method("storageSize", "()", "the bytes of the documents on disk", |call| statistic(call, "storageSize")),
    method("totalIndexSize", "()", "the bytes of the indexes", |call| statistic(call, "totalIndexSize")),
    method("totalSize", "()", "the bytes on disk, with the indexes", |call| statistic(call, "totalSize")),
    method("unhideIndex", "(\"age_1\")", "let queries use a hidden index", |call| indexes::hide(call, false)),
    method(
        "update",
        "({..}, {$set: {..}}, {multi: true})",
        "the older form of updateOne and updateMany",
        writes::update,
    ),
    method("updateMany", "({..}, {$set: {..}})", "change all documents that match", writes::update),
    method(
        "updateOne",
        "({..}, {$set: {..}}, {upsert: true})",
        "change the first document that matches",
        writes::update,
    ),
    method("updateSearchIndex", "(\"v\", {..})", "replace the definition of a search index", |call| {
        let command = doc! { "updateSearchIndex": call.collection(), "name": call.string("name")? };
        run(command, doc! { "definition": call.document("definition")? })
    }),
    method("validate", "()", "check the collection and its indexes", |call| {
        let options = match call.flag() {
            Some(full) => doc! { "full": full },
            None => call.any_options()?,
        };
        run(doc! { "validate": call.collection() }, options)
    }),
    method("watch", "([{$match: {..}}], {fullDocument: \"updateLookup\"})", "a cursor of changes", |call| {
        watch(call, call.collection().into())
    }),
];

fn find(call: &mut Arguments) -> Built {
    let (filter, projection) = (call.optional_document("filter")?, call.optional_document("projection")?);
    let mut options = call.options(&FIND_OPTIONS)?;
    move_read_preference(&mut options);
    if !projection.is_empty() {
        options.insert("projection", projection);
    }
    let mut request = request::find(&call.collection(), filter, options);
    if call.method == "findOne" {
        request.command.extend(doc! { "limit": 1, "singleBatch": true });
        request.answer = Answer::First;
    }
    send(request)
}

fn count(call: &mut Arguments) -> Built {
    send(request::count(&call.collection(), call.optional_document("filter")?, call.options(&COUNT_OPTIONS)?))
}

/// `aggregate([stages], options)` or `aggregate(stage, stage, ...)`. The `source` is a collection, or 1 for a database.
pub(super) fn aggregate(call: &mut Arguments, source: Bson) -> Built {
    let (pipeline, mut options) = match call.next_is_array() {
        true => (call.array("pipeline")?, call.any_options()?),
        false => (call.rest(), Document::new()),
    };
    if let Some(size) = options.remove("batchSize") {
        options.insert("cursor", doc! { "batchSize": size });
    }
    move_read_preference(&mut options);
    let explain = options.remove("explain");
    let mut request = request::aggregate("", pipeline, options);
    request.command.insert("aggregate", source);
    send(match explain {
        Some(Bson::String(verbosity)) => request.explained(&verbosity),
        Some(flag) if is_truthy(&flag) => {
            request.command.insert("explain", true);
            Request { answer: Answer::Reply, ..request }
        }
        _ => request,
    })
}

/// Turns the option of drivers into the field of the protocol.
fn move_read_preference(options: &mut Document) {
    match options.remove("readPreference") {
        Some(Bson::String(mode)) => drop(options.insert("$readPreference", doc! { "mode": mode })),
        Some(other) => drop(options.insert("$readPreference", other)),
        None => {}
    }
}

/// `watch([stages], options)`, both of which are optional.
pub(super) fn watch(call: &mut Arguments, source: Bson) -> Built {
    let mut pipeline = if call.next_is_array() { call.array("pipeline")? } else { Vec::new() };
    let mut of_stream = call.any_options()?;
    let mut take = |names: &[&str]| {
        Document::from_iter(
            names.iter().filter_map(|name| Some(((*name).to_owned(), of_stream.remove(name)?))),
        )
    };
    let mut options = take(&["collation", "comment", "maxAwaitTimeMS"]);
    options.extend(doc! { "aggregate": source, "cursor": take(&["batchSize"]) });
    pipeline.insert(0, doc! { "$changeStream": of_stream }.into());
    send(request::aggregate("", pipeline, options))
}

fn statistic(call: &Arguments, field: &'static str) -> Built {
    send(Request::new(doc! { "collStats": call.collection() }, Answer::Field(field)))
}

/// The entry of the collection in `listCollections`.
fn information(call: &Arguments) -> Request {
    let command = doc! { "listCollections": 1, "filter": { "name": call.collection() }, "cursor": {} };
    Request::new(command, Answer::Documents { all: true })
}

/// A reply to `collStats` in the terms of `mongosh`, in which a shard is a node and a chunk is a shard.
fn distribution(stats: Bson) -> Bson {
    let stats = stats.as_document().cloned().unwrap_or_default();
    let figures = |of: &Document| {
        doc! {
            "data": indicatif::HumanBytes(number(of, "size").unsigned_abs()).to_string(),
            "docs": from_integer(number(of, "count")),
            "chunks": from_integer(number(of, "nchunks")),
        }
    };
    let (mut shown, mut totals) = (Document::new(), figures(&stats));
    for (node, part) in stats.get_document("shards").into_iter().flatten() {
        let Some(part) = part.as_document() else { continue };
        let percent =
            |name| (number(part, name) as f64 / number(&stats, name).max(1) as f64 * 1e4).floor() / 100.0;
        shown.insert(format!("Shard {node}"), figures(part));
        let shares =
            [format!("{} % data", percent("size")), format!("{} % docs in cluster", percent("count"))];
        totals.insert(format!("Shard {node}"), shares.to_vec());
    }
    shown.insert("Totals", totals);
    shown.into()
}
