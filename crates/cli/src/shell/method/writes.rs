//! The methods of a collection that change documents.

use bson::{Bson, Document, doc};

use super::{Arguments, Built, bulk, send};
use crate::request::{self, Answer, Request};
use crate::shell::Dialect;

/// The options that belong to a write command, and not to one of its statements.
pub(super) const COMMAND_OPTIONS: [&str; 5] =
    ["bypassDocumentValidation", "comment", "let", "maxTimeMS", "writeConcern"];
pub(super) const UPDATE_OPTIONS: [&str; 5] = ["upsert", "arrayFilters", "hint", "collation", "sort"];
pub(super) const DELETE_OPTIONS: [&str; 2] = ["hint", "collation"];

/// Takes the options of a write: its `own`, and those of the command.
pub(super) fn options(call: &mut Arguments, own: &[&str]) -> Result<(Document, Document), String> {
    let (mut of_method, mut of_command) = (Document::new(), Document::new());
    for (name, value) in call.options(&[own, &COMMAND_OPTIONS].concat())? {
        if own.contains(&name.as_str()) { &mut of_method } else { &mut of_command }.insert(name, value);
    }
    Ok((of_method, of_command))
}

/// Removes an option that must be true or false.
pub(super) fn take_flag(
    call: &Arguments,
    options: &mut Document,
    name: &str,
) -> Result<Option<bool>, String> {
    match options.remove(name) {
        None => Ok(None),
        Some(Bson::Boolean(flag)) => Ok(Some(flag)),
        Some(Bson::Int32(flag @ (0 | 1))) => Ok(Some(flag == 1)),
        Some(_) => Err(call.error(&format!("needs true or false as {name}"))),
    }
}

fn send_with(mut request: Request, options: Document) -> Built {
    request.command.extend(options);
    send(request)
}

pub(super) fn insert(call: &mut Arguments) -> Built {
    let documents = match call.method.as_str() {
        "insertOne" => vec![call.document("document")?.into()],
        "insertMany" => call.array("documents")?,
        _ => match call.value("document")? {
            Bson::Array(documents) => documents,
            document @ Bson::Document(_) => vec![document],
            _ => return Err(call.error("needs a document {..} or an array of documents")),
        },
    };
    if call.method != "insertOne" && (call.dialect == Dialect::Mongosh || bulk::exceeds_batch(&documents)) {
        return bulk::insert(call, documents);
    }
    let (mut own, of_command) = options(call, &["ordered"])?;
    let ordered = take_flag(call, &mut own, "ordered")?.unwrap_or(true);
    send_with(request::insert(&call.collection(), documents, ordered), of_command)
}

/// Fails unless `update` is a whole document exactly if the method `replaces`.
pub(super) fn check_update(call: &Arguments, update: &Bson, replaces: bool) -> Result<(), String> {
    let is_whole = update.as_document().is_some_and(|u| !u.keys().next().is_some_and(|k| k.starts_with('$')));
    match (replaces, is_whole) {
        (true, false) => Err(call.error("takes a whole document; use updateOne for operators such as $set")),
        (false, true) => {
            Err(call.error("takes operators such as {$set: {..}}; use replaceOne for a whole document"))
        }
        _ => Ok(()),
    }
}

pub(super) fn update(call: &mut Arguments) -> Built {
    let (filter, update) = (call.document("filter")?, call.value("update")?);
    check_update(call, &update, call.method == "replaceOne")?;
    let legacy: &[&str] = if call.method == "update" { &["multi"] } else { &[] };
    let (mut own, of_command) = options(call, &[&UPDATE_OPTIONS, legacy].concat())?;
    let multi = take_flag(call, &mut own, "multi")?.unwrap_or(call.method == "updateMany");
    send_with(request::update(&call.collection(), filter, update, multi, own), of_command)
}

pub(super) fn delete(call: &mut Arguments) -> Built {
    let filter = call.document("filter")?;
    let (flag, legacy): (_, &[&str]) =
        if call.method == "remove" { (call.flag(), &["justOne"]) } else { (None, &[]) };
    let (mut own, of_command) = options(call, &[&DELETE_OPTIONS, legacy].concat())?;
    let just_one = take_flag(call, &mut own, "justOne")?.or(flag).unwrap_or(call.method == "deleteOne");
    send_with(request::delete(&call.collection(), filter, !just_one, own), of_command)
}

/// `findOneAndUpdate`, `findOneAndReplace` and `findOneAndDelete`.
pub(super) fn find_one_and_modify(call: &mut Arguments) -> Built {
    let mut command = doc! { "findAndModify": call.collection(), "query": call.document("filter")? };
    if call.method == "findOneAndDelete" {
        command.insert("remove", true);
    } else {
        let update = call.value("update")?;
        check_update(call, &update, call.method == "findOneAndReplace")?;
        command.insert("update", update);
    }
    let known = [&UPDATE_OPTIONS[..], &["projection", "returnDocument", "returnNewDocument", "new"]].concat();
    let (mut own, of_command) = options(call, &known)?;
    let after = own.remove("returnDocument") == Some(Bson::String("after".to_owned()));
    let flags = [take_flag(call, &mut own, "returnNewDocument")?, take_flag(call, &mut own, "new")?];
    if flags.contains(&Some(true)) || after {
        command.insert("new", true);
    }
    if let Some(projection) = own.remove("projection") {
        command.insert("fields", projection);
    }
    command.extend(own);
    send_with(Request::new(command, Answer::Field("value")), of_command)
}

pub(super) fn find_and_modify(call: &mut Arguments) -> Built {
    let fields = call.document("options")?;
    // The server takes null for no filter at all.
    if fields.get_document("query").is_err() {
        return Err(call.error("needs the field query, as a document"));
    }
    send_with(Request::new(doc! { "findAndModify": call.collection() }, Answer::Field("value")), fields)
}
