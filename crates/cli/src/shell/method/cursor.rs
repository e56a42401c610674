//! The methods of a cursor.

use bson::{Document, doc};

use super::{Action, Arguments, Built, HELP, Method, method, scripted};
use crate::shell::Dialect;

/// What a method does with its cursor.
pub(in crate::shell) enum CursorAction {
    /// Sets fields of the command.
    Set(Document),
    Explain(String),
    /// Asks the server for the number of documents, with or without `skip` and `limit`.
    Count {
        is_limited: bool,
    },
}

pub(super) const METHODS: &[Method] = &[
    method("allowDiskUse", "()", "let sorts and groups spill", |call| switch(call, "allowDiskUse")),
    method("batchSize", "(100)", "documents in a batch", |call| set(call, "batchSize")),
    scripted("close", "()", "close the cursor"),
    method("collation", "({locale: \"de\"})", "language rules for comparisons", |call| {
        set(call, "collation")
    }),
    method("comment", "(\"why\")", "a note for the server's logs", |call| set(call, "comment")),
    method("count", "()", "how many documents match; see also size", |call| {
        act(CursorAction::Count { is_limited: call.flag().unwrap_or(call.dialect == Dialect::Mongosh) })
    }),
    method("explain", "(\"executionStats\")", "show the execution plan", |call| {
        act(CursorAction::Explain(call.verbosity()?))
    }),
    scripted("forEach", "(user => print(user.name))", "call a function with each document"),
    scripted("getResumeToken", "()", "where another change stream can continue"),
    scripted("hasNext", "()", "whether a document is left"),
    HELP,
    method("hint", "(\"age_1\")", "use this index", |call| set(call, "hint")),
    scripted("isClosed", "()", "whether the server has no more documents"),
    scripted("isExhausted", "()", "whether all documents were read"),
    scripted("itcount", "()", "read all documents, and count them"),
    method("limit", "(5)", "return at most this many documents", |call| set(call, "limit")),
    scripted("map", "(user => user.name)", "replace each document"),
    method("max", "({age: 65})", "the end of the range in the hinted index", |call| set(call, "max")),
    method("maxAwaitTimeMS", "(1000)", "how long a request waits for new documents", |call| {
        set(call, "maxAwaitTimeMS")
    }),
    method("maxTimeMS", "(1000)", "fail after this many milliseconds", |call| set(call, "maxTimeMS")),
    method("min", "({age: 18})", "the start of the range in the hinted index", |call| set(call, "min")),
    scripted("next", "()", "the next document, or null"),
    method("noCursorTimeout", "()", "keep the cursor while it is idle", |call| {
        switch(call, "noCursorTimeout")
    }),
    scripted("objsLeftInBatch", "()", "the documents that can be read without a request"),
    scripted("pretty", "()", "no effect: documents are always formatted"),
    method("project", "({name: 1})", "the fields to show", |call| set(call, "projection")),
    method("projection", "({name: 1})", "the fields to show", |call| set(call, "projection")),
    method("readConcern", "(\"majority\")", "the level of consistency", |call| {
        act(CursorAction::Set(doc! { "readConcern": { "level": call.string("level")? } }))
    }),
    method("readPref", "(\"secondaryPreferred\")", "which replicas may answer", |call| {
        act(CursorAction::Set(doc! { "$readPreference": { "mode": call.string("mode")? } }))
    }),
    method("returnKey", "()", "return the keys of the index", |call| switch(call, "returnKey")),
    method("showRecordId", "()", "add $recordId to each document", |call| switch(call, "showRecordId")),
    method("size", "()", "how many documents match, after skip and limit", |_| {
        act(CursorAction::Count { is_limited: true })
    }),
    method("skip", "(10)", "skip this many documents", |call| set(call, "skip")),
    method("sort", "({age: -1})", "the order", |call| set(call, "sort")),
    scripted("table", "()", "show everything as a table"),
    method("tailable", "({awaitData: true})", "stay open at the end of a capped collection", |call| {
        let mut fields = call.options(&["awaitData"])?;
        fields.insert("tailable", true);
        act(CursorAction::Set(fields))
    }),
    scripted("toArray", "()", "all documents, without pages"),
    scripted("tryNext", "()", "like next, but it does not wait for a change"),
];

fn act(action: CursorAction) -> Built {
    Ok(Action::Cursor(action))
}

fn set(call: &mut Arguments, field: &'static str) -> Built {
    act(CursorAction::Set(doc! { field: call.value(field)? }))
}

fn switch(call: &mut Arguments, field: &'static str) -> Built {
    act(CursorAction::Set(doc! { field: call.flag().unwrap_or(true) }))
}
