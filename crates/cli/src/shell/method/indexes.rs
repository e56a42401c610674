//! The methods of a collection that change its indexes.

use bson::{Bson, Document, doc};

use super::{Arguments, Built, converted, run, send};
use crate::request::{self, Answer, Request};

pub(super) fn create(call: &mut Arguments) -> Built {
    let request = request::create_index(&call.collection(), call.document("keys")?, call.any_options()?);
    let name = super::first(names(&request));
    converted(request, |_| name)
}

pub(super) fn create_many(call: &mut Arguments) -> Built {
    let (patterns, options) = (call.array("keys")?, call.any_options()?);
    let index = |keys: &Bson| Some(request::index(keys.as_document()?.clone(), options.clone()));
    let indexes = patterns.iter().map(index).collect::<Option<Vec<_>>>();
    let indexes = indexes.ok_or_else(|| call.error("needs documents {..} as keys"))?;
    let request =
        Request::new(doc! { "createIndexes": call.collection(), "indexes": indexes }, Answer::Reply);
    let names = names(&request);
    converted(request, |_| names)
}

fn names(request: &Request) -> Bson {
    request.command.get("indexes").map_or_else(Vec::new, |indexes| super::each(indexes, "name")).into()
}

pub(super) fn drop(call: &Arguments, index: Bson) -> Built {
    send(Request::new(
        doc! { "dropIndexes": call.collection(), "index": index },
        Answer::Done("dropped".into()),
    ))
}

pub(super) fn hide(call: &mut Arguments, hidden: bool) -> Built {
    let index = call.value("index")?;
    let field = if index.as_str().is_some() { "name" } else { "keyPattern" };
    run(doc! { "collMod": call.collection(), "index": { field: index, "hidden": hidden } }, Document::new())
}

/// `createSearchIndex(NAME, TYPE, DEFINITION)`, of which the first two are optional, or one document with these fields.
pub(super) fn create_for_search(call: &mut Arguments) -> Built {
    let index = match call.rest().as_slice() {
        [Bson::Document(model)] if model.contains_key("definition") => model.clone(),
        [Bson::Document(definition)] => doc! { "name": "default", "definition": definition },
        [name, Bson::Document(definition)] => doc! { "name": name, "definition": definition },
        [name, kind, Bson::Document(definition)] => {
            doc! { "name": name, "type": kind, "definition": definition }
        }
        _ => return Err(call.error("needs a name, a type and a definition {..}")),
    };
    let command = doc! { "createSearchIndexes": call.collection(), "indexes": [index] };
    converted(Request::new(command, Answer::Field("indexesCreated")), |created| {
        super::first(super::each(&created, "name").into())
    })
}

/// `createSearchIndexes([{name, type, definition}, ..])`
pub(super) fn create_several_for_search(call: &mut Arguments) -> Built {
    let command = match call.rest().as_slice() {
        [indexes @ Bson::Array(_)] => doc! { "createSearchIndexes": call.collection(), "indexes": indexes },
        _ => return Err(call.error("needs an array of {name, type, definition}")),
    };
    converted(Request::new(command, Answer::Field("indexesCreated")), |created| {
        super::each(&created, "name").into()
    })
}
