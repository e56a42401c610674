//! `bulkWrite`: operations of different kinds, sent as batches of `insert`, `update` and `delete` in their order.
//!
//! Always holds: all operations are checked before the first is sent, and an error says which one has failed and what was written.

use base::limits::MESSAGE_BYTES_MAX;
use bson::{Bson, Document, doc};
use client::ClientError;

use super::writes::{self, DELETE_OPTIONS, UPDATE_OPTIONS};
use super::{Action, Arguments, Built};
use crate::execute::{Outcome, add_ids, number};
use crate::literal::print;
use crate::request::{Answer, Request};
use crate::shell::Dialect;
use crate::shell::server::Server;
use crate::shell::value::{Stop, from_integer};

const BATCH_OPERATIONS_MAX: usize = 10_000;
/// A command is one document, which may have a third of a message.
const BATCH_BYTES_MAX: usize = MESSAGE_BYTES_MAX / 6;
const OPERATIONS: &str = "insertOne, updateOne, updateMany, replaceOne, deleteOne or deleteMany";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Insert,
    Update,
    Delete,
}

/// Consecutive operations of one kind.
struct Batch {
    kind: Kind,
    /// The position of each of its operations among all.
    places: Vec<usize>,
    statements: Vec<Document>,
    bytes: usize,
}

pub(in crate::shell) struct BulkWrite {
    method: String,
    dialect: Dialect,
    collection: String,
    is_ordered: bool,
    options: Document,
    batches: Vec<Batch>,
}

#[derive(Default)]
struct Totals {
    inserted_ids: Document,
    upserted_ids: Document,
    matched: i64,
    modified: i64,
    deleted: i64,
}

pub(super) fn build(call: &mut Arguments) -> Built {
    let operations = call.array("operations")?.into_iter().enumerate();
    let statements =
        operations.map(|(place, operation)| statement(call, place, operation)).collect::<Result<_, _>>()?;
    in_batches(call, statements)
}

/// `insertMany` with any number of documents.
pub(super) fn insert(call: &mut Arguments, documents: Vec<Bson>) -> Built {
    let statements = documents.into_iter().enumerate().map(|(place, document)| match document {
        Bson::Document(document) => Ok((Kind::Insert, document)),
        _ => Err(call.error(&format!("needs a document {{..}} as element {place}"))),
    });
    let statements = statements.collect::<Result<_, _>>()?;
    in_batches(call, statements)
}

pub(super) fn exceeds_batch(documents: &[Bson]) -> bool {
    let bytes: usize = documents.iter().filter_map(Bson::as_document).map(encoded_bytes).sum();
    documents.len() > BATCH_OPERATIONS_MAX || (documents.len() > 1 && bytes > BATCH_BYTES_MAX)
}

fn encoded_bytes(document: &Document) -> usize {
    document.to_vec().map_or(0, |encoded| encoded.len())
}

fn in_batches(call: &mut Arguments, statements: Vec<(Kind, Document)>) -> Built {
    let (mut own, options) = writes::options(call, &["ordered"])?;
    let is_ordered = writes::take_flag(call, &mut own, "ordered")?.unwrap_or(true);
    let mut batches: Vec<Batch> = Vec::new();
    let mut statements = Vec::from_iter(statements.into_iter().enumerate());
    // `mongosh` sends unordered operations by their kind, and the data that they leave depends on that.
    if !is_ordered && call.dialect == Dialect::Mongosh {
        statements.sort_by_key(|(_, (kind, _))| *kind);
    }
    for (place, (kind, statement)) in statements {
        let bytes = encoded_bytes(&statement);
        let has_room = |batch: &&mut Batch| {
            batch.kind == kind
                && batch.statements.len() < BATCH_OPERATIONS_MAX
                && batch.bytes + bytes < BATCH_BYTES_MAX
        };
        match batches.last_mut().filter(has_room) {
            Some(batch) => {
                batch.statements.push(statement);
                batch.places.push(place);
                batch.bytes += bytes;
            }
            None => batches.push(Batch { kind, places: vec![place], statements: vec![statement], bytes }),
        }
    }
    if batches.is_empty() {
        return Err(call.error("needs at least one operation"));
    }
    Ok(Action::Bulk(BulkWrite {
        method: call.method.clone(),
        dialect: call.dialect,
        collection: call.collection(),
        is_ordered,
        options,
        batches,
    }))
}

fn statement(call: &Arguments, position: usize, operation: Bson) -> Result<(Kind, Document), String> {
    let malformed = || call.error(&format!("needs one of {OPERATIONS} as operation {position}"));
    let Bson::Document(operation) = operation else { return Err(malformed()) };
    let (1, Some((name, Bson::Document(mut fields)))) = (operation.len(), operation.into_iter().next())
    else {
        return Err(malformed());
    };
    let label = format!("{name} (operation {position} of bulkWrite)");
    let names: &[&str] = match name.as_str() {
        // As in the drivers, the document may also stand directly in the operation.
        "insertOne" => return Ok((Kind::Insert, fields.get_document("document").cloned().unwrap_or(fields))),
        "updateOne" | "updateMany" => &["filter", "update"],
        "replaceOne" => &["filter", "replacement"],
        "deleteOne" | "deleteMany" => &["filter"],
        _ => return Err(malformed()),
    };
    let values = names.iter().map_while(|name| fields.remove(name)).collect();
    let mut own = Arguments::new(&label, values, call.dialect, call.receiver.clone());
    let (mut statement, multi) = (doc! { "q": own.document("filter")? }, name.ends_with("Many"));
    let Some(change) = names.get(1) else {
        statement.insert("limit", i32::from(!multi));
        statement.extend(own.check(fields, &DELETE_OPTIONS)?);
        return Ok((Kind::Delete, statement));
    };
    let update = own.value(change)?;
    writes::check_update(&own, &update, name == "replaceOne")?;
    statement.extend(doc! { "u": update, "multi": multi });
    statement.extend(own.check(fields, &UPDATE_OPTIONS)?);
    Ok((Kind::Update, statement))
}

impl BulkWrite {
    /// Sends the batches, and returns the result in the form of `mongosh`.
    pub(in crate::shell) async fn run(self, server: &dyn Server, database: &str) -> Result<Outcome, Stop> {
        let (mut totals, mut failure, mut errors) = (Totals::default(), None, Vec::new());
        for Batch { kind, places, statements, .. } in self.batches {
            let (name, field) = match kind {
                Kind::Insert => ("insert", "documents"),
                Kind::Update => ("update", "updates"),
                Kind::Delete => ("delete", "deletes"),
            };
            let mut command = doc! { name: &self.collection, field: statements, "ordered": self.is_ordered };
            command.extend(self.options.clone());
            let ids = add_ids(&mut command);
            let (reply, error) = match server.send(database, Request::new(command, Answer::Reply)).await {
                Ok(Outcome::Value(Bson::Document(reply))) => (reply, None),
                Ok(_) => (Document::new(), None),
                Err(ClientError::Refused(error)) => (error.reply.to_document(), Some(error)),
                Err(other) => return Err(other.into()),
            };
            let failed = Vec::from_iter(positions(&reply, "writeErrors").map(|(position, _)| position));
            let place = |position: usize| places.get(position).copied().unwrap_or_default();
            for (position, error) in positions(&reply, "writeErrors") {
                let mut error = error.clone();
                error.insert("index", from_integer(place(position) as i64));
                errors.push(error);
            }
            totals.add(kind, &place, &reply, ids, &failed);
            if let Some(error) = error {
                failure.get_or_insert((place(failed.first().copied().unwrap_or(0)), error));
                if self.is_ordered || failed.is_empty() {
                    break;
                }
            }
        }
        let counts = totals.counts();
        let mut result = doc! { "acknowledged": true };
        if failure.is_none() && self.method != "bulkWrite" {
            let sentence = format!("inserted {} documents", totals.inserted_ids.len());
            result.insert("insertedIds", totals.inserted_ids);
            return Ok(Outcome::Sentence(sentence, result.into()));
        }
        result.extend(counts.clone());
        result.extend(doc! { "insertedIds": totals.inserted_ids, "upsertedIds": totals.upserted_ids });
        let Some((place, mut error)) = failure else { return Ok(Outcome::Value(result.into())) };
        let mut written = doc! { "writeErrors": errors, "result": result };
        match self.dialect {
            Dialect::Mongosh => drop(written.insert("name", "MongoBulkWriteError")),
            Dialect::Psdb => {
                let counts = print::document_line(&counts);
                error.message =
                    format!("operation {place} of {}: {}. Written: {counts}", self.method, error.message);
            }
        }
        Err(Stop::Bulk(error, Box::new(written)))
    }
}

/// The entries of a list in a reply, each with the position of its statement, in ascending order.
fn positions<'r>(reply: &'r Document, list: &str) -> impl Iterator<Item = (usize, &'r Document)> + use<'r> {
    let entries = reply.get_array(list).into_iter().flatten().filter_map(Bson::as_document);
    let mut all =
        Vec::from_iter(entries.map(|entry| (usize::try_from(number(entry, "index")).unwrap_or(0), entry)));
    all.sort_by_key(|(position, _)| *position);
    all.into_iter()
}

impl Totals {
    fn add(
        &mut self,
        kind: Kind,
        place: &dyn Fn(usize) -> usize,
        reply: &Document,
        ids: Vec<Bson>,
        failed: &[usize],
    ) {
        let count = number(reply, "n");
        match kind {
            Kind::Insert => {
                let written = ids
                    .into_iter()
                    .enumerate()
                    .filter(|(position, _)| failed.binary_search(position).is_err());
                let written = written.take(usize::try_from(count).unwrap_or(0));
                self.inserted_ids.extend(written.map(|(position, id)| (place(position).to_string(), id)));
            }
            Kind::Update => {
                self.matched += count;
                self.modified += number(reply, "nModified");
                for (position, upserted) in positions(reply, "upserted") {
                    self.matched -= 1;
                    self.upserted_ids.insert(place(position).to_string(), upserted.get("_id"));
                }
            }
            Kind::Delete => self.deleted += count,
        }
    }

    fn counts(&self) -> Document {
        doc! {
            "insertedCount": from_integer(self.inserted_ids.len() as i64),
            "matchedCount": from_integer(self.matched),
            "modifiedCount": from_integer(self.modified),
            "deletedCount": from_integer(self.deleted),
            "upsertedCount": from_integer(self.upserted_ids.len() as i64),
        }
    }
}
