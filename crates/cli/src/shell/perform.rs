//! Performs the action of a method, and describes its result for `js/database.js` and `js/cursor.js`.

use std::rc::Rc;

use bson::{Bson, Document, doc};

use super::cursor::Cursor;
use super::method::{Action, CursorAction};
use super::server::Server;
use super::value::{Collection, Stop};
use crate::execute::Outcome;
use crate::request::{Answer, Request};

/// The result of a method.
pub(super) enum Performed {
    /// A `value`, perhaps with the `sentence` or the `table` that `psdb shell` prints for it. Or the names of a database or a collection.
    Described(Document),
    Cursor(Box<Cursor>),
}

/// Performs a method of a database, a collection, `sh` or `rs`.
pub(super) async fn action(
    server: Rc<dyn Server>,
    receiver: Collection,
    action: Action,
) -> Result<Performed, Stop> {
    let Collection { database, verbosity, .. } = receiver;
    Ok(Performed::Described(match (action, verbosity) {
        (Action::Value(value), _) => doc! { "value": value },
        (Action::Database(database), _) => doc! { "database": database },
        (Action::Collection(Collection { database, name, verbosity }), _) => {
            doc! { "database": database, "name": name, "verbosity": verbosity }
        }
        (Action::Send(request, None), verbosity) if request.answer == (Answer::Documents { all: false }) => {
            return Ok(Performed::Cursor(Box::new(Cursor::new(server, database, request, verbosity))));
        }
        (Action::Send(request, _), Some(verbosity)) => {
            send(&*server, &database, request.explained(&verbosity)).await?
        }
        (Action::Send(request, convert), None) => {
            let mut result = send(&*server, &database, request).await?;
            if let (Some(convert), Some(value)) = (convert, result.get_mut("value")) {
                *value = convert(std::mem::take(value));
            }
            result
        }
        (Action::Bulk(bulk), None) => describe(bulk.run(&*server, &database).await?).await?,
        (Action::Bulk(_) | Action::Cursor(_), _) => {
            return Err("this method cannot be explained".to_owned().into());
        }
    }))
}

/// Performs a method of a cursor. The result has no `value` if it is the cursor itself.
pub(super) async fn on_cursor(cursor: &mut Cursor, action: CursorAction) -> Result<Document, Stop> {
    let request = match action {
        CursorAction::Set(fields) => {
            if !fields.into_iter().all(|(field, value)| cursor.set(&field, value)) {
                return Err("the cursor cannot be changed after it was read from".to_owned().into());
            }
            return Ok(Document::new());
        }
        CursorAction::Explain(verbosity) => cursor.request.clone().explained(&verbosity),
        CursorAction::Count { is_limited } => {
            let request = cursor
                .count(is_limited)
                .ok_or_else(|| "only a find can be counted so; use itcount()".to_owned())?;
            cursor.verbosity.iter().fold(request, |request, verbosity| request.explained(verbosity))
        }
    };
    send(&*cursor.server, &cursor.database, request).await
}

async fn send(server: &dyn Server, database: &str, request: Request) -> Result<Document, Stop> {
    describe(server.send(database, request).await?).await
}

async fn describe(outcome: Outcome) -> Result<Document, Stop> {
    Ok(match outcome {
        Outcome::Cursor(cursor) => doc! { "value": cursor.collect().await? },
        Outcome::Table(documents) => doc! { "value": documents.clone(), "table": documents },
        Outcome::Value(value) => doc! { "value": value },
        Outcome::Sentence(sentence, value) => doc! { "value": value, "sentence": sentence },
        Outcome::Nothing => doc! { "value": Bson::Null },
    })
}
