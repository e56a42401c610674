//! The events of a record of the catalog's log, as MongoDB names them.
//!
//! Always holds: the events of a record are numbered before any is left out, so that their tokens are the same in every stream.

use base::Namespace;
use base::namespace::RESTORE_PREFIX;
use bson::{Bson, Document, doc};
use catalog::log::{Definition, DefinitionChange};
use catalog::{CollectionOptions, IndexSpec};
use cluster::command::Scope;
use document::DocBuf;

use super::change::{Audience, DefinitionEvent};

/// An event before a scope has selected it.
struct Made {
    event: DefinitionEvent,
    /// Whether a stream on its collection only ends.
    is_break: bool,
}

/// The events that a scope includes, each with its number.
pub(super) fn events_in(scope: &Scope, changes: &[DefinitionChange]) -> Vec<(u64, DefinitionEvent)> {
    let renamed: Vec<&Namespace> = changes.iter().filter_map(new_name).collect();
    let mut all = Vec::new();
    for change in changes {
        match change {
            DefinitionChange::Collection { before, after, is_rewritten } => {
                match (before.as_deref(), after.as_deref()) {
                    (None, Some(new)) if new.is_watchable() => add_creation(new, &mut all),
                    // The rename that has replaced it says so.
                    (Some(old), None) if old.is_watchable() && !renamed.contains(&&old.namespace) => {
                        all.push(Made { is_break: *is_rewritten, ..made("drop", old) })
                    }
                    (Some(old), Some(new)) => add_changes(old, new, *is_rewritten, changes, &mut all),
                    _ => {}
                }
            }
            DefinitionChange::View { namespace, existed, options } => {
                all.push(of_view(namespace, *existed, options.as_ref()))
            }
            DefinitionChange::DatabaseDropped(database) => {
                let namespace = Namespace { database: database.clone(), collection: String::new() };
                all.push(Made {
                    event: DefinitionEvent { collection: None, ..named("dropDatabase", &namespace) },
                    is_break: false,
                });
            }
            DefinitionChange::ShardEnded { .. } => {}
        }
    }
    // Last, so that no drop of the same name follows, and the other events have the numbers that earlier releases gave them.
    all.extend(changes.iter().filter_map(arrival));
    (0..).zip(all).filter_map(|(number, made)| Some((number, select(scope, made)?))).collect()
}

/// A collection that appears with its documents, as after an undo, is renamed from a temporary name. MongoDB shows `$out` in that way, and
/// has no other event that all streams get.
fn arrival(change: &DefinitionChange) -> Option<Made> {
    let DefinitionChange::Collection { before: None, after: Some(new), is_rewritten: true } = change else {
        return None;
    };
    let mut temporary = new.as_ref().clone();
    temporary.namespace.collection = format!("{RESTORE_PREFIX}{}", new.id.get());
    renamed(&temporary, new, &[])
}

/// `options` is `None` if the view was dropped.
fn of_view(namespace: &Namespace, existed: bool, options: Option<&DocBuf>) -> Made {
    let (operation, details) = match options.map(DocBuf::to_document) {
        None => ("drop", Document::new()),
        Some(options) if existed => ("modify", described(options)),
        Some(options) => ("create", doc! { "operationDescription": options, "nsType": "view" }),
    };
    let event = DefinitionEvent { details, audience: Audience::Expanded, ..named(operation, namespace) };
    Made { event, is_break: false }
}

fn select(scope: &Scope, Made { mut event, is_break }: Made) -> Option<DefinitionEvent> {
    let Some(collection) = &event.collection else {
        event.ends_stream = matches!(scope, Scope::Database(_));
        return scope.includes_database(&event.database).then_some(event);
    };
    let namespace = Namespace { database: event.database.clone(), collection: collection.clone() };
    if !scope.includes(&namespace) && !event.to.as_ref().is_some_and(|to| scope.includes(to)) {
        return None;
    }
    if matches!(scope, Scope::Collection(_)) {
        // Only a collection has a UUID.
        event.uuid?;
        event.ends_stream = is_break || matches!(event.operation, "drop" | "rename");
        event.audience = if is_break { Audience::Nobody } else { event.audience };
    }
    Some(event)
}

fn new_name(change: &DefinitionChange) -> Option<&Namespace> {
    let DefinitionChange::Collection { before: Some(old), after: Some(new), .. } = change else {
        return None;
    };
    (old.namespace != new.namespace).then_some(&new.namespace)
}

fn named(operation: &'static str, namespace: &Namespace) -> DefinitionEvent {
    let is_plain = matches!(operation, "drop" | "rename" | "dropDatabase");
    DefinitionEvent {
        operation,
        database: namespace.database.clone(),
        collection: Some(namespace.collection.clone()),
        uuid: None,
        to: None,
        details: Document::new(),
        audience: if is_plain { Audience::All } else { Audience::Expanded },
        ends_stream: false,
    }
}

fn made(operation: &'static str, collection: &Definition) -> Made {
    Made {
        event: DefinitionEvent { uuid: Some(collection.uuid), ..named(operation, &collection.namespace) },
        is_break: false,
    }
}

fn with_details(operation: &'static str, collection: &Definition, details: Document) -> Made {
    let Made { event, is_break } = made(operation, collection);
    Made { event: DefinitionEvent { details, ..event }, is_break }
}

fn described(description: Document) -> Document {
    doc! { "operationDescription": description }
}

fn add_creation(new: &Definition, all: &mut Vec<Made>) {
    let mut description = new.options.to_document();
    if new.options.clustered_index.is_none() {
        description
            .extend(new.indexes.first().map(|index| ("idIndex".to_owned(), index.definition().into())));
    }
    all.push(with_details(
        "create",
        new,
        doc! { "operationDescription": description, "nsType": "collection" },
    ));
    if !new.key_pattern.is_empty() {
        all.push(sharded(new));
    }
}

fn sharded(new: &Definition) -> Made {
    let description =
        doc! { "shardKey": new.key_pattern.clone(), "unique": false, "presplitHashedZones": false };
    with_details("shardCollection", new, described(description))
}

fn add_changes(
    old: &Definition,
    new: &Definition,
    is_rewritten: bool,
    record: &[DefinitionChange],
    all: &mut Vec<Made>,
) {
    if old.namespace != new.namespace {
        all.extend(renamed(old, new, record));
    } else if is_rewritten || old.is_watchable() != new.is_watchable() {
        let first = all.len();
        all.extend(old.is_watchable().then(|| made("drop", old)));
        if new.is_watchable() {
            add_creation(new, all);
        }
        all.iter_mut().skip(first).take(1).for_each(|made| made.is_break = true);
    } else if new.is_watchable() {
        add_index_changes(old, new, all);
        if old.options != new.options {
            all.push(modified(old, new, changed_options(&old.options, &new.options), None));
        }
        match (old.key_pattern.is_empty(), old.key_pattern == new.key_pattern) {
            (_, true) => {}
            (true, false) => all.push(sharded(new)),
            (false, false) => {
                let keys = doc! { "shardKey": new.key_pattern.clone(), "oldShardKey": old.key_pattern.clone(), "unique": false };
                all.push(with_details("reshardCollection", new, described(keys)));
            }
        }
    }
}

/// A collection without a log is shown only if it replaces one that had a log.
fn renamed(old: &Definition, new: &Definition, record: &[DefinitionChange]) -> Option<Made> {
    let replaced = record.iter().find_map(|change| match change {
        DefinitionChange::Collection { before: Some(target), after: None, .. }
            if target.namespace == new.namespace =>
        {
            Some(target)
        }
        _ => None,
    });
    if !new.is_watchable() {
        return replaced.filter(|target| target.is_watchable()).map(|target| made("drop", target));
    }
    let mut description = doc! { "to": { "db": &new.namespace.database, "coll": &new.namespace.collection } };
    description.extend(replaced.map(|target| ("dropTarget".to_owned(), uuid(target.uuid))));
    let Made { event, is_break } = with_details("rename", old, described(description));
    Some(Made { event: DefinitionEvent { to: Some(new.namespace.clone()), ..event }, is_break })
}

fn add_index_changes(old: &Definition, new: &Definition, all: &mut Vec<Made>) {
    for was in &old.indexes {
        match new.indexes.iter().find(|index| index.id == was.id) {
            None => {
                all.push(with_details("dropIndexes", new, described(doc! { "indexes": [was.definition()] })))
            }
            Some(now) if now != was => {
                let (before, after) = (was.definition(), now.definition());
                let mut index = doc! { "name": &now.name };
                index.extend(differences(&before, &after));
                let mut former = differences(&after, &before);
                former.retain(|(name, _)| index.contains_key(name));
                all.push(modified(old, new, doc! { "index": index }, Some(former.into_iter().collect())));
            }
            Some(_) => {}
        }
    }
    let added = new.indexes.iter().filter(|index| old.indexes.iter().all(|was| was.id != index.id));
    let added: Vec<Document> = added.map(IndexSpec::definition).collect();
    if !added.is_empty() {
        all.push(with_details("createIndexes", new, described(doc! { "indexes": added })));
    }
}

/// The fields that `after` has with another value, as `collMod` has them: integers are long, and a flag that is gone is false.
fn differences(before: &Document, after: &Document) -> Vec<(String, Bson)> {
    let changed = after.iter().filter(|(name, value)| before.get(name) != Some(value));
    let cleared =
        before.iter().filter(|(name, value)| !after.contains_key(name) && **value == Bson::Boolean(true));
    let cleared = cleared.map(|(name, _)| (name.clone(), Bson::Boolean(false)));
    let long =
        |value: &Bson| value.as_i32().map_or_else(|| value.clone(), |number| Bson::Int64(number.into()));
    changed.map(|(name, value)| (name.clone(), long(value))).chain(cleared).collect()
}

/// The options as `collMod` would set them.
fn changed_options(old: &CollectionOptions, new: &CollectionOptions) -> Document {
    let (before, after) = (old.to_document(), new.to_document());
    let rename = |(name, value): (String, Bson)| match name.as_str() {
        "size" => ("cappedSize".to_owned(), value),
        "max" => ("cappedMax".to_owned(), value),
        _ => (name, value),
    };
    let mut changed: Document = differences(&before, &after).into_iter().map(rename).collect();
    let cleared = [
        ("validator", Bson::from(Document::new())),
        ("storageEngine", Document::new().into()),
        ("expireAfterSeconds", "off".into()),
        ("changeStreamPreAndPostImages", doc! { "enabled": false }.into()),
    ];
    for (name, value) in cleared {
        if before.contains_key(name) && !after.contains_key(name) {
            changed.insert(name, value);
        }
    }
    changed
}

fn modified(old: &Definition, new: &Definition, description: Document, index: Option<Document>) -> Made {
    let mut options = doc! { "uuid": uuid(old.uuid) };
    options.extend(old.options.to_document());
    let mut before = doc! { "collectionOptions": options };
    before.extend(index.map(|index| ("indexOptions".to_owned(), index.into())));
    with_details("modify", new, doc! { "operationDescription": description, "stateBeforeChange": before })
}

/// A UUID as BSON.
pub(super) fn uuid(bytes: [u8; 16]) -> Bson {
    Bson::Binary(bson::Binary { subtype: bson::spec::BinarySubtype::Uuid, bytes: bytes.to_vec() })
}
