//! A change as the document that a client gets, with MongoDB's fields in MongoDB's order.

use base::HistoryId;
use base::limits::DOCUMENT_BYTES_MAX;
use base::{Code, Error, Result};
use bson::Bson;
use document::value::RawElement;
use document::{DocBuf, DocWriter, ShardKey, Value, diff};
use query::change_log::{self, Event};
use query::transaction::TransactionId;

use super::change::{Change, DefinitionEvent, Watched, What};
use super::definitions::uuid;
use super::options::{Image, Shown};
use super::token::{self, Kind, StreamPlace};

/// The `uid` of a session without a user: the SHA-256 of nothing.
const NO_USER: [u8; 32] = [
    0xe3, 0xb0, 0xc4, 0x42, 0x98, 0xfc, 0x1c, 0x14, 0x9a, 0xfb, 0xf4, 0xc8, 0x99, 0x6f, 0xb9, 0x24, 0x27,
    0xae, 0x41, 0xe4, 0x64, 0x9b, 0x93, 0x4c, 0xa4, 0x95, 0x99, 0x1b, 0x78, 0x52, 0xb8, 0x55,
];
/// The usual bytes of an event besides its documents.
const HEAD_BYTES: usize = 320;
/// The bytes of a fragment's `_id` and `splitEvent`, at most.
const FRAGMENT_HEAD_BYTES: usize = 192;

/// The event of a change. `looked_up` is the current version of an updated document. Fails with `NoMatchingDocument` (47) if a
/// required image is missing.
pub(super) fn of_change(
    change: &Change,
    history: HistoryId,
    shown: Shown,
    looked_up: Option<&DocBuf>,
) -> Result<DocBuf> {
    let make = || match &change.what {
        What::Document { collection, event, transaction } => {
            of_document(change, history, shown, (collection, event, *transaction), looked_up)
        }
        What::Definition(event) => of_definition(change, history, shown, event),
        What::Raw(record) => Ok(record.clone()),
    };
    let is_plain = match &change.what {
        What::Document { event: Event { change: change_log::Change::Insert(_), .. }, .. } => {
            !shown.is_expanded
        }
        _ => shown == Shown::default(),
    };
    match change.plain.get() {
        _ if !is_plain => make(),
        Some(plain) => Ok(plain.clone()),
        None => make().map(|made| change.plain.get_or_init(|| made).clone()),
    }
}

/// The `invalidate` after a change.
pub(super) fn invalidate(change: &Change, history: HistoryId) -> Result<DocBuf> {
    let mut out = DocWriter::with_capacity(HEAD_BYTES);
    put_operation(&mut out, change, history, (Kind::Invalidate, "invalidate"), None);
    finish(out)
}

fn put_operation(
    out: &mut DocWriter,
    change: &Change,
    history: HistoryId,
    (kind, operation): (Kind, &str),
    shown_uuid: Option<[u8; 16]>,
) {
    put(out, "_id", Some(&token::of(StreamPlace::new(change.position, kind), history)));
    out.field("operationType", &Value::String(operation));
    let time =
        bson::Timestamp { time: change.position.time.seconds, increment: change.position.time.counter };
    out.field("clusterTime", &Value::from(&Bson::Timestamp(time)));
    if let Some(bytes) = shown_uuid {
        out.field("collectionUUID", &Value::from(&uuid(bytes)));
    }
    out.field("wallTime", &Value::from(&Bson::DateTime(bson::DateTime::from_millis(change.wall_ms))));
}

fn put(out: &mut DocWriter, name: &str, document: Option<&DocBuf>) {
    out.field(name, &document.map_or(Value::Null, |document| Value::Document(document.as_doc())));
}

fn put_namespace(out: &mut DocWriter, name: &[u8], database: &str, collection: Option<&str>) {
    out.nested(name, false, |out| {
        out.field("db", &Value::String(database));
        collection.iter().for_each(|collection| out.field("coll", &Value::String(collection)));
    });
}

fn finish(out: DocWriter) -> Result<DocBuf> {
    out.finish().ok_or_else(|| Error::new(Code::BSON_OBJECT_TOO_LARGE, "A change event cannot be encoded"))
}

fn of_document(
    change: &Change,
    history: HistoryId,
    shown: Shown,
    (collection, event, transaction): (&Watched, &Event, Option<TransactionId>),
    looked_up: Option<&DocBuf>,
) -> Result<DocBuf> {
    let (operation, document) = match &event.change {
        change_log::Change::Insert(document) => ("insert", Some(document)),
        change_log::Change::Replace(document) => ("replace", Some(document)),
        change_log::Change::Update { .. } => ("update", None),
        change_log::Change::Delete => ("delete", None),
    };
    let mut out = DocWriter::with_capacity(HEAD_BYTES + event.size_bytes());
    if let Some(TransactionId { session, number }) = transaction {
        out.field("txnNumber", &Value::Int64(number));
        let user = bson::Binary { subtype: bson::spec::BinarySubtype::Generic, bytes: NO_USER.to_vec() };
        out.field("lsid", &Value::from(&bson::bson!({ "id": uuid(session.0), "uid": user })));
    }
    put_operation(
        &mut out,
        change,
        history,
        (Kind::Event, operation),
        shown.is_expanded.then_some(collection.uuid),
    );
    match (document, operation, shown.after) {
        (Some(_), ..) => put(&mut out, "fullDocument", document),
        (None, "update", Image::Lookup) => put(&mut out, "fullDocument", looked_up),
        (None, "update", Image::WhenAvailable | Image::Required) => {
            put(&mut out, "fullDocument", required(event.after(), shown.after, "post", collection)?.as_ref());
        }
        _ => {}
    }
    put_namespace(&mut out, b"ns", &collection.namespace.database, Some(&collection.namespace.collection));
    put(&mut out, "documentKey", document_key(event).as_ref());
    if let change_log::Change::Update { diff, .. } = &event.change {
        put(&mut out, "updateDescription", Some(&diff::describe(diff.as_raw(), shown.is_expanded)?));
    }
    if shown.before != Image::Off && operation != "insert" {
        put(
            &mut out,
            "fullDocumentBeforeChange",
            required(event.before.as_ref(), shown.before, "pre", collection)?,
        );
    }
    finish(out)
}

/// The `documentKey` of an event.
pub(super) fn document_key(event: &Event) -> Option<DocBuf> {
    event.key.clone().or_else(|| Some(ShardKey::on_id().document_key(event.after()?.as_raw())))
}

fn required<T>(image: Option<T>, wanted: Image, which: &str, collection: &Watched) -> Result<Option<T>> {
    if image.is_some() || wanted != Image::Required {
        return Ok(image);
    }
    let message = format!(
        "Change stream was configured to require a {which}-image for all events that can have one, but the {which}-image was not found for \
         an event of {}. Enable changeStreamPreAndPostImages of the collection",
        collection.namespace
    );
    Err(Error::new(Code::NO_MATCHING_DOCUMENT, message))
}

fn of_definition(
    change: &Change,
    history: HistoryId,
    shown: Shown,
    event: &DefinitionEvent,
) -> Result<DocBuf> {
    let mut out = DocWriter::with_capacity(HEAD_BYTES);
    if let Some(to) = &event.to {
        put_namespace(&mut out, b"to", &to.database, Some(&to.collection));
    }
    put_operation(
        &mut out,
        change,
        history,
        (Kind::Event, event.operation),
        event.uuid.filter(|_| shown.is_expanded),
    );
    put_namespace(&mut out, b"ns", &event.database, event.collection.as_deref());
    if shown.is_expanded {
        let details = DocBuf::encode(&event.details)?;
        let mut fields = details.as_raw().iter();
        std::iter::from_fn(|| fields.next_element()).for_each(|field| out.element(&field));
    }
    finish(out)
}

/// Divides an event into fragments that each fit into a document (`$changeStreamSplitLargeEvent`). Fails with
/// `BSONObjectTooLarge` (10334) if one field does not.
pub(super) fn split(
    event: &DocBuf,
    place: StreamPlace,
    history: HistoryId,
) -> Result<Vec<(StreamPlace, DocBuf)>> {
    let mut fields = event.as_raw().iter();
    let mut fields: Vec<_> =
        std::iter::from_fn(|| fields.next_element()).filter(|field| field.name != b"_id").collect();
    let size = |field: &RawElement<'_>| field.name.len() + field.value.len() + 2;
    // The smallest first, so that the first fragment says what the event is about.
    fields.sort_by_key(|field| (size(field), field.name));
    let (mut groups, mut left): (Vec<Vec<RawElement<'_>>>, usize) = (Vec::new(), 0);
    for field in fields {
        let bytes = size(&field);
        match groups.last_mut().filter(|_| bytes <= left) {
            Some(group) => group.push(field),
            None => {
                groups.push(vec![field]);
                left = DOCUMENT_BYTES_MAX - FRAGMENT_HEAD_BYTES;
            }
        }
        left = left.saturating_sub(bytes);
    }
    let count = i32::try_from(groups.len()).unwrap_or(i32::MAX);
    let fragment = |(number, group): (i32, Vec<RawElement<'_>>)| {
        let place = StreamPlace { fragment: number.unsigned_abs(), ..place };
        let mut out = DocWriter::with_capacity(FRAGMENT_HEAD_BYTES);
        put(&mut out, "_id", Some(&token::of(place, history)));
        out.field("splitEvent", &Value::from(&bson::bson!({ "fragment": number, "of": count })));
        group.iter().for_each(|field| out.element(field));
        Ok((place, document::pipeline::Row::Raw(finish(out)?).into_docbuf()?))
    };
    (1..).zip(groups).map(fragment).collect()
}
