//! The methods of a cursor.

use bson::{Bson, doc};

use super::{Action, Arguments, Built, HELP, Method, method};
use crate::request::Answer;

/// What a method does with its cursor.
pub(in crate::shell) enum CursorAction {
    Keep,
    /// Sets a field of the command.
    Set(&'static str, Bson),
    /// Says how the documents are returned.
    Present(Answer),
    Explain(String),
    /// Asks the server for the number of documents, with or without `skip` and `limit`.
    Count {
        is_limited: bool,
    },
    Next,
    HasNext,
    /// Reads all documents, and counts them.
    Exhaust,
    Close,
}

pub(super) const METHODS: &[Method] = &[
    method("allowDiskUse", "()", "let sorts and groups spill", |call| switch(call, "allowDiskUse")),
    method("batchSize", "(100)", "documents in a batch", |call| set(call, "batchSize")),
    method("close", "()", "close the cursor", |_| act(CursorAction::Close)),
    method("collation", "({locale: \"de\"})", "language rules for comparisons", |call| {
        set(call, "collation")
    }),
    method("comment", "(\"why\")", "a note for the server's logs", |call| set(call, "comment")),
    method("count", "()", "how many documents match, regardless of skip and limit", |call| {
        act(CursorAction::Count { is_limited: call.flag().unwrap_or(false) })
    }),
    method("explain", "(\"executionStats\")", "show the execution plan", |call| {
        act(CursorAction::Explain(call.verbosity()?))
    }),
    method("hasNext", "()", "whether a document is left", |_| act(CursorAction::HasNext)),
    HELP,
    method("hint", "(\"age_1\")", "use this index", |call| set(call, "hint")),
    method("itcount", "()", "read all documents, and count them", |_| act(CursorAction::Exhaust)),
    method("limit", "(5)", "return at most this many documents", |call| set(call, "limit")),
    method("max", "({age: 65})", "the end of the range in the hinted index", |call| set(call, "max")),
    method("maxTimeMS", "(1000)", "fail after this many milliseconds", |call| set(call, "maxTimeMS")),
    method("min", "({age: 18})", "the start of the range in the hinted index", |call| set(call, "min")),
    method("next", "()", "the next document, or null", |_| act(CursorAction::Next)),
    method("noCursorTimeout", "()", "keep the cursor while it is idle", |call| {
        switch(call, "noCursorTimeout")
    }),
    method("pretty", "()", "no effect: documents are always formatted", |_| act(CursorAction::Keep)),
    method("project", "({name: 1})", "the fields to show", |call| set(call, "projection")),
    method("projection", "({name: 1})", "the fields to show", |call| set(call, "projection")),
    method("readConcern", "(\"majority\")", "the level of consistency", |call| {
        act(CursorAction::Set("readConcern", doc! { "level": call.string("level")? }.into()))
    }),
    method("readPref", "(\"secondaryPreferred\")", "which replicas may answer", |call| {
        act(CursorAction::Set("$readPreference", doc! { "mode": call.string("mode")? }.into()))
    }),
    method("returnKey", "()", "return the keys of the index", |call| switch(call, "returnKey")),
    method("showRecordId", "()", "add $recordId to each document", |call| switch(call, "showRecordId")),
    method("size", "()", "how many documents match, after skip and limit", |_| {
        act(CursorAction::Count { is_limited: true })
    }),
    method("skip", "(10)", "skip this many documents", |call| set(call, "skip")),
    method("sort", "({age: -1})", "the order", |call| set(call, "sort")),
    method("table", "()", "show everything as a table", |_| act(CursorAction::Present(Answer::Table))),
    method("toArray", "()", "all documents, without pages", |_| {
        act(CursorAction::Present(Answer::Documents { all: true }))
    }),
    method("tryNext", "()", "the same as next", |_| act(CursorAction::Next)),
];

fn act(action: CursorAction) -> Built {
    Ok(Action::Cursor(action))
}

fn set(call: &mut Arguments, field: &'static str) -> Built {
    act(CursorAction::Set(field, call.value(field)?))
}

fn switch(call: &mut Arguments, field: &'static str) -> Built {
    act(CursorAction::Set(field, call.flag().unwrap_or(true).into()))
}
