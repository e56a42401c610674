//! Changes and definitions as a backup gets and stores them (`docs/internals/formats/BACKUPS.md`).
//!
//! Documents of users are binary values here, so that a record is never nested more deeply than a client accepts. Always holds: backups
//! keep these records for years, so a field never changes its meaning.

use base::{EventPosition, Namespace};
use bson::{Bson, Document, doc};
use catalog::log::{Definition, DefinitionChange};
use document::{DocBuf, DocWriter, Value};
use query::change_log::{Change, Event};

use super::change::Watched;
use super::event::document_key;

/// The record of a document's event.
pub(super) fn of_event(position: EventPosition, wall_ms: i64, collection: &Watched, event: &Event) -> DocBuf {
    let binary = |bytes| Value::Binary { subtype: 0, bytes };
    let (kind, document, checksum) = match &event.change {
        Change::Insert(document) => ("insert", Some(document), None),
        Change::Replace(document) => ("replace", Some(document), None),
        Change::Update { diff, checksum } => ("update", Some(diff), Some(*checksum)),
        Change::Delete => ("delete", None, None),
    };
    let (position, key) = (position.to_bytes(), if kind == "insert" { None } else { document_key(event) });
    let mut out = DocWriter::with_capacity(80 + event.size_bytes());
    out.field("kind", &Value::String(kind));
    out.field("at", &binary(&position));
    out.field("wall", &Value::Int64(wall_ms));
    out.field("id", &Value::Int64(collection.id.get().cast_signed()));
    key.iter().for_each(|key| out.field("key", &binary(key.bytes())));
    document.iter().for_each(|document| out.field("bytes", &binary(document.bytes())));
    checksum.iter().for_each(|checksum| out.field("crc", &Value::Int64((*checksum).into())));
    out.finish().expect("the names are constants")
}

/// The record of a change of the catalog. `None` if a backup does not need it.
pub(super) fn of_change(
    position: EventPosition,
    wall_ms: i64,
    change: &DefinitionChange,
) -> Option<Document> {
    let mut record = match change {
        DefinitionChange::Collection { before, after, is_rewritten } => {
            let mut record = match after {
                Some(after) => of_collection(after),
                None => doc! { "kind": "collection", "id": before.as_ref()?.id.get().cast_signed() },
            };
            // A collection that is brought back has documents without events, like one that was rewritten.
            if let Some(before) = before.as_ref().or(after.as_ref().filter(|_| *is_rewritten)) {
                let name = before.namespace.full_name();
                record.insert(
                    "before",
                    doc! { "name": name, "logged": before.is_logged, "rewritten": is_rewritten },
                );
            }
            record
        }
        DefinitionChange::View { namespace, options, .. } => of_view(namespace, options.as_ref()),
        DefinitionChange::DatabaseDropped(_) | DefinitionChange::ShardEnded { .. } => return None,
    };
    record.insert("at", binary(position.to_bytes().to_vec()));
    record.insert("wall", wall_ms);
    Some(record)
}

/// The record of a collection whose events at these positions were removed on request. For an earlier `psdb backup`, it was rewritten.
pub(super) fn of_forgotten(lost: std::ops::Range<EventPosition>, definition: &Definition) -> Document {
    let mut record = of_collection(definition);
    let (name, end) = (definition.namespace.full_name(), binary(lost.end.to_bytes().to_vec()));
    record.insert("before", doc! { "name": name, "logged": true, "rewritten": true, "forgottenUntil": end });
    record.insert("at", binary(lost.start.to_bytes().to_vec()));
    record
}

pub(crate) fn of_collection(definition: &Definition) -> Document {
    let mut options = definition.options.to_document();
    options
        .extend(definition.options.sorts_sources.map(|sorts| ("psdbSortedSources".to_owned(), sorts.into())));
    let indexes = definition.indexes.iter().skip(1).map(|index| encoded(&index.definition()));
    let mut record = doc! {
        "kind": "collection",
        "id": definition.id.get().cast_signed(),
        "name": definition.namespace.full_name(),
        "options": encoded(&options),
        "indexes": Vec::from_iter(indexes),
        "shardKey": definition.key_pattern.clone(),
        "logged": definition.is_logged,
    };
    if definition.has_unique_ids {
        record.insert("uniqueIds", true);
    }
    record
}

/// `options` is `None` if the view was dropped.
pub(crate) fn of_view(namespace: &Namespace, options: Option<&DocBuf>) -> Document {
    let mut record = doc! { "kind": "view", "name": namespace.full_name() };
    record.extend(options.map(|options| ("options".to_owned(), binary(options.bytes().to_vec()))));
    record
}

pub(crate) fn encoded(document: &Document) -> Bson {
    binary(DocBuf::encode(document).expect("it was decoded from BSON").bytes().to_vec())
}

pub(crate) fn binary(bytes: Vec<u8>) -> Bson {
    Bson::Binary(bson::Binary { subtype: bson::spec::BinarySubtype::Generic, bytes })
}
