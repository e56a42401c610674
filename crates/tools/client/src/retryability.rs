//! Which commands can be retried if it is unknown whether they were executed.

use document::{DocRef, RawDoc, Value};

/// Whether and how a command without a reply can be retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Retryability {
    /// It cannot be retried, because it could take effect twice.
    Never,
    /// It can be retried, because it does not change anything.
    Read,
    /// It can be retried with the same session and transaction number, so that servers execute it only once.
    Write,
}

impl Retryability {
    /// Decides by the name and the statements of the command.
    pub(crate) fn of(command: RawDoc<'_>) -> Retryability {
        // A caller that sets the transaction number does its own retries.
        if command.get("txnNumber").is_some() {
            return Retryability::Never;
        }
        let name = command.iter().next().map_or("", |(name, _)| name);
        match name {
            "buildInfo" | "collStats" | "count" | "dbStats" | "distinct" | "find" | "hello"
            | "listCollections" | "listDatabases" | "listIndexes" | "ping" | "psdbHealth" | "psdbStatus"
            | "serverStatus" => Retryability::Read,
            "aggregate" if !any(command, "pipeline", writes_to_collection) => Retryability::Read,
            "insert" | "findAndModify" => Retryability::Write,
            "update" if !any(command, "updates", is_multi_update) => Retryability::Write,
            "delete" if !any(command, "deletes", is_multi_delete) => Retryability::Write,
            _ => Retryability::Never,
        }
    }
}

/// Whether a document in an array satisfies a predicate.
fn any(command: RawDoc<'_>, array: &str, has: fn(DocRef<'_>) -> bool) -> bool {
    match command.get(array) {
        Some(Value::Array(items)) => items.iter().filter_map(|item| item.as_document()).any(has),
        _ => false,
    }
}

fn writes_to_collection(stage: DocRef<'_>) -> bool {
    stage.get("$out").is_some() || stage.get("$merge").is_some()
}

fn is_multi_update(statement: DocRef<'_>) -> bool {
    statement.get("multi").is_some_and(|multi| protocol::value::is_truthy(&multi))
}

/// A limit of 0 deletes all matching documents.
fn is_multi_delete(statement: DocRef<'_>) -> bool {
    !statement.get("limit").is_some_and(|limit| protocol::value::is_truthy(&limit))
}

#[cfg(test)]
mod tests {
    use bson::{RawDocumentBuf, rawdoc};

    use super::*;

    #[test]
    fn reads_and_single_document_writes_can_be_retried() {
        let cases: [(RawDocumentBuf, Retryability); 11] = [
            (rawdoc! { "find": "c", "filter": {} }, Retryability::Read),
            (rawdoc! { "aggregate": "c", "pipeline": [{ "$match": {} }] }, Retryability::Read),
            (
                rawdoc! { "aggregate": "c", "pipeline": [{ "$match": {} }, { "$out": "d" }] },
                Retryability::Never,
            ),
            (rawdoc! { "insert": "c", "ordered": false }, Retryability::Write),
            (rawdoc! { "insert": "c", "txnNumber": 7_i64 }, Retryability::Never),
            (
                rawdoc! { "update": "c", "updates": [{ "q": {}, "u": {}, "multi": false }] },
                Retryability::Write,
            ),
            (
                rawdoc! { "update": "c", "updates": [{ "q": {}, "u": {} }, { "multi": true }] },
                Retryability::Never,
            ),
            (rawdoc! { "delete": "c", "deletes": [{ "q": {}, "limit": 1 }] }, Retryability::Write),
            (rawdoc! { "delete": "c", "deletes": [{ "q": {}, "limit": 0 }] }, Retryability::Never),
            (rawdoc! { "reshardCollection": "a.b" }, Retryability::Never),
            (rawdoc! {}, Retryability::Never),
        ];
        for (command, expected) in cases {
            assert_eq!(Retryability::of(RawDoc::new(command.as_bytes())), expected, "{command:?}");
        }
    }
}
