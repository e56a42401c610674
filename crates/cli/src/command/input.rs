//! Parses the arguments of the one-shot commands, and sends their requests.

use bson::{Bson, Document};
use client::DocumentCursor;

use crate::connection::{ServerArgs, split_namespace};
use crate::execute::{Outcome, execute};
use crate::failure::Failure;
use crate::literal;
use crate::output;
use crate::request::Request;

/// Parses an argument that is a value.
pub(super) fn value(text: &str, what: &str) -> Result<Bson, Failure> {
    literal::parse(text).map_err(|error| Failure::usage(format!("{what}: {}", error.render(text))))
}

/// Parses an argument that is a document.
pub(super) fn document(text: &str, what: &str) -> Result<Document, Failure> {
    literal::parse_document(text).map_err(|error| Failure::usage(format!("{what}: {}", error.render(text))))
}

/// Parses an argument that is a document or a name.
pub(super) fn document_or_name(text: &str, what: &str) -> Result<Bson, Failure> {
    if text.trim_start().starts_with('{') {
        Ok(document(text, what)?.into())
    } else {
        Ok(Bson::String(text.to_owned()))
    }
}

/// Parses a pipeline. Each argument is a stage, or an array of them.
pub(super) fn stages(arguments: &[String]) -> Result<Vec<Bson>, Failure> {
    let mut stages = Vec::new();
    for text in arguments {
        match value(text, "pipeline")? {
            Bson::Array(many) => stages.extend(many),
            stage => stages.push(stage),
        }
    }
    Ok(stages)
}

/// Sends the request that `build` creates for the collection of `namespace`, and prints the result as JSON lines. The
/// outcome of a write goes to standard error, so that standard output contains only documents.
pub(super) async fn send(
    target: &ServerArgs,
    namespace: &str,
    build: impl FnOnce(&str) -> Request,
) -> Result<(), Failure> {
    let (database, collection) = split_namespace(namespace)?;
    let client = target.connect()?;
    match execute(&client, database, build(collection)).await? {
        Outcome::Cursor(mut cursor) => {
            let printed = print(&mut cursor).await;
            // The reader of the output has closed it: stop.
            cursor.close().await;
            printed
        }
        Outcome::Table(documents) => documents.iter().try_for_each(output::json_line),
        Outcome::Value(value) => output::say(literal::json::line(&value, literal::json::Form::Relaxed)),
        Outcome::Nothing => Ok(()),
        Outcome::Sentence(sentence, _) => {
            output::warn(sentence);
            Ok(())
        }
    }
}

async fn print(cursor: &mut DocumentCursor) -> Result<(), Failure> {
    while let Some(document) = cursor.next().await? {
        output::json_line(&document)?;
    }
    Ok(())
}
