//! Sends a request and reads its reply.
//!
//! The shell's session and the one-shot commands use it, and differ only in how they print the outcome.

use bson::oid::ObjectId;
use bson::{Bson, Document, doc};
use client::{Client, ClientError, DocumentCursor};

use crate::request::{Answer, Request};

/// The outcome of a request.
pub enum Outcome {
    /// Documents, which are fetched from the server as needed.
    Cursor(Box<DocumentCursor>),
    /// All documents, to be printed as a table.
    Table(Vec<Document>),
    /// One value.
    Value(Bson),
    /// No document was found.
    Nothing,
    /// A message such as `inserted 1 document`, and the same facts as `mongosh` returns them.
    Sentence(String, Bson),
}

/// Sends `request`. `database` is the current one.
pub async fn execute(client: &Client, database: &str, mut request: Request) -> Result<Outcome, ClientError> {
    let database = request.database.take().unwrap_or_else(|| database.to_owned());
    // With `explain: true`, the reply to an aggregation is its plan and not a cursor.
    let explains = request.command.get_bool("explain").is_ok_and(|explain| explain);
    if request.answer.is_cursor() && !explains {
        return read(client.open_cursor(&database, request.command).await?, &request.answer).await;
    }
    let ids = if request.answer == Answer::Inserted { add_ids(&mut request.command) } else { Vec::new() };
    Ok(interpret(request.answer, client.run_command(&database, request.command).await?, ids))
}

/// The outcome of a reply that is no cursor. `ids` are those of inserted documents.
pub fn interpret(answer: Answer, mut reply: Document, ids: Vec<Bson>) -> Outcome {
    match answer {
        Answer::Field("databases") => {
            let databases = reply.get_array("databases").into_iter().flatten();
            Outcome::Table(databases.filter_map(Bson::as_document).cloned().collect())
        }
        Answer::Field(name) => match reply.remove(name) {
            None | Some(Bson::Null) => Outcome::Nothing,
            Some(value) => Outcome::Value(value),
        },
        Answer::Done(done) => Outcome::Sentence(done, without_session_fields(reply)),
        Answer::Inserted | Answer::Updated | Answer::Deleted => {
            Outcome::Sentence(report(&answer, &reply, &ids), details(&answer, &reply, ids).into())
        }
        Answer::Reply => Outcome::Value(without_session_fields(reply)),
        Answer::Documents { .. } | Answer::First | Answer::Table => Outcome::Value(reply.into()),
    }
}

/// The outcome of a reply that is a cursor.
pub async fn read(mut cursor: DocumentCursor, answer: &Answer) -> Result<Outcome, ClientError> {
    Ok(match answer {
        Answer::First => cursor.next().await?.map_or(Outcome::Nothing, |found| Outcome::Value(found.into())),
        Answer::Table => Outcome::Table(cursor.collect().await?),
        _ => Outcome::Cursor(Box::new(cursor)),
    })
}

/// Adds an `_id` to every document of an `insert` that has none, as the first field, and returns all ids.
pub fn add_ids(command: &mut Document) -> Vec<Bson> {
    let Ok(documents) = command.get_array_mut("documents") else {
        return Vec::new();
    };
    let mut ids = Vec::with_capacity(documents.len());
    for document in documents.iter_mut().filter_map(Bson::as_document_mut) {
        if !document.contains_key("_id") {
            let mut with_id = Document::new();
            with_id.insert("_id", ObjectId::new());
            with_id.extend(std::mem::take(document));
            *document = with_id;
        }
        ids.extend(document.get("_id").cloned());
    }
    ids
}

/// Describes the outcome of a write.
fn report(answer: &Answer, reply: &Document, ids: &[Bson]) -> String {
    let n = number(reply, "n");
    match answer {
        Answer::Inserted => {
            let shown = match ids {
                [id] => format!(", _id {}", crate::literal::print::line(id)),
                _ => String::new(),
            };
            format!("inserted {}{shown}", documents(n))
        }
        Answer::Updated => {
            let upserted = reply.get_array("upserted").map_or(&[][..], Vec::as_slice);
            let id = upserted.first().and_then(|u| u.as_document()?.get("_id"));
            match id {
                Some(id) => format!("inserted {}, _id {}", documents(1), crate::literal::print::line(id)),
                None => format!("matched {}, modified {}", documents(n), number(reply, "nModified")),
            }
        }
        _ => format!("deleted {}", documents(n)),
    }
}

/// The outcome of a write as a document.
fn details(answer: &Answer, reply: &Document, ids: Vec<Bson>) -> Document {
    let count = |name| reply.get(name).cloned().unwrap_or(Bson::Int32(0));
    let upserted = reply.get_array("upserted").ok().and_then(|all| all.first()?.as_document()?.get("_id"));
    let mut details = doc! { "acknowledged": true };
    details.extend(match (answer, ids.as_slice()) {
        (Answer::Inserted, [id]) => doc! { "insertedId": id, "insertedIds": { "0": id } },
        (Answer::Inserted, _) => {
            let numbered = ids.into_iter().enumerate().map(|(index, id)| (index.to_string(), id));
            doc! { "insertedIds": Document::from_iter(numbered) }
        }
        (Answer::Updated, _) => doc! {
            "insertedId": upserted,
            "matchedCount": if upserted.is_some() { Bson::Int32(0) } else { count("n") },
            "modifiedCount": count("nModified"),
            "upsertedCount": i32::from(upserted.is_some()),
        },
        _ => doc! { "deletedCount": count("n") },
    });
    details
}

fn documents(count: i64) -> String {
    if count == 1 { "1 document".to_owned() } else { format!("{count} documents") }
}

/// Reads a number of a reply, whatever its type.
pub fn number(document: &Document, name: &str) -> i64 {
    match document.get(name) {
        Some(Bson::Int32(number)) => i64::from(*number),
        Some(Bson::Int64(number)) => *number,
        Some(Bson::Double(number)) => *number as i64,
        _ => 0,
    }
}

/// A reply without the fields of the protocol.
fn without_session_fields(mut reply: Document) -> Bson {
    for name in ["$clusterTime", "operationTime"] {
        reply.remove(name);
    }
    reply.into()
}
