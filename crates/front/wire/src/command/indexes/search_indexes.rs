//! `createSearchIndexes`, `dropSearchIndex`, `listSearchIndexes` and `updateSearchIndex`: the search indexes of a collection.
//!
//! The router checks definitions, because an update does not name the kind of its index.

use access::{ActionSet, Authority, Securable, action, actions};
use base::limits::INDEXES_MAX;
use base::{Code, Error, Result};
use bson::{Bson, Document, doc};
use catalog::SearchIndexKind;
use catalog::search_index::synonym_sources;
use document::{DocBuf, DocRef, RawDoc};
use protocol::reply::Reply;
use router::command::{AggregateCommand, ReadSpec};
use router::{SearchIndexChange, SearchIndexSelector};

use crate::call::{Audit, Call, Needs, Spec};
use crate::checks::authorization::call_target;
use crate::command::reads::find::first_batch;
use crate::request::fields::{Accepts, Field, Fields, field, required};

/// The fields of each index.
pub(crate) const INDEX: &[Field] = &[
    required("definition", Accepts::Object),
    field("name", Accepts::String),
    field("type", Accepts::String),
];

/// The name of an index that has none.
const DEFAULT_NAME: &str = "default";

pub(crate) const CREATE: Spec = Spec {
    fields: &[required("indexes", Accepts::Array)],
    writes: true,
    needs: Needs::Rule(may_create),
    audit: Audit::Always,
    ..Spec::asynchronous(
        "createSearchIndexes",
        "Creates indexes for `$search` and `$vectorSearch`.",
        |call| Box::pin(create(call)),
    )
};

pub(crate) const DROP: Spec = Spec {
    fields: &[field("id", Accepts::String), field("name", Accepts::String)],
    writes: true,
    needs: Needs::Collection(action("dropSearchIndex")),
    audit: Audit::Always,
    ..Spec::asynchronous("dropSearchIndex", "Drops a search index.", |call| Box::pin(drop_index(call)))
};

pub(crate) const LIST: Spec = Spec {
    fields: &[field("id", Accepts::String), field("name", Accepts::String)],
    needs: Needs::Collection(action("listSearchIndexes")),
    audit: Audit::Never,
    ..Spec::asynchronous("listSearchIndexes", "Lists the search indexes of a collection.", |call| {
        Box::pin(list(call))
    })
};

pub(crate) const UPDATE: Spec = Spec {
    fields: &[
        required("definition", Accepts::Object),
        field("id", Accepts::String),
        field("name", Accepts::String),
    ],
    writes: true,
    needs: Needs::Rule(may_update),
    audit: Audit::Always,
    ..Spec::asynchronous("updateSearchIndex", "Replaces the definition of a search index.", |call| {
        Box::pin(update(call))
    })
};

fn may_create(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    const NEEDED: ActionSet = actions("createSearchIndexes");
    Ok(authority.allows(call_target(call), NEEDED)
        && new_indexes(call)?.iter().all(|(_, _, definition)| may_read_synonyms(call, authority, definition)))
}

fn may_update(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    const NEEDED: ActionSet = actions("updateSearchIndex");
    Ok(authority.allows(call_target(call), NEEDED)
        && may_read_synonyms(call, authority, &new_definition(call)))
}

/// Searches reveal the synonyms, as a view reveals its collection. Whoever may restore a backup can create any user anyway.
fn may_read_synonyms(call: &Call<'_>, authority: &Authority, definition: &Document) -> bool {
    const FIND: ActionSet = actions("find");
    synonym_sources(definition)
        .all(|source| authority.allows(Securable::Collection(call.database, source), FIND))
        || authority.may_restore()
}

fn new_indexes(call: &Call<'_>) -> Result<Vec<(String, SearchIndexKind, Document)>> {
    let indexes = call.documents("indexes")?;
    match indexes.len() {
        0 => Err(Error::bad_value("'indexes' must have at least one search index")),
        1..=INDEXES_MAX => indexes.iter().map(read).collect(),
        count => Err(Error::new(
            Code::CANNOT_CREATE_INDEX,
            format!("{} has too many search indexes: {count}", call.namespace()?),
        )),
    }
}

fn new_definition(call: &Call<'_>) -> Document {
    call.document("definition").map(|definition| definition.to_document()).unwrap_or_default()
}

async fn create(call: &Call<'_>) -> Result<Reply> {
    let created = change_indexes(call, SearchIndexChange::Create(new_indexes(call)?)).await?;
    let created = created.into_iter().map(|(id, name)| Bson::Document(doc! { "id": id, "name": name }));
    let mut reply = Reply::new();
    reply.values("indexesCreated", &created.collect::<Vec<_>>());
    Ok(reply.ok())
}

/// The name, the kind and the definition of an index.
fn read(index: &DocBuf) -> Result<(String, SearchIndexKind, Document)> {
    let fields = Fields::read("createSearchIndexes.indexes", INDEX, index.as_raw())?;
    let kind = match fields.str("type") {
        None => SearchIndexKind::Text,
        Some(name) => SearchIndexKind::find(name)
            .ok_or_else(|| Error::bad_value(format!("unknown type of a search index: {name}")))?,
    };
    let name = fields.str("name").unwrap_or(DEFAULT_NAME).to_owned();
    let definition = fields.element("definition").map(|element| DocRef::Raw(RawDoc::new(element.value)));
    Ok((name, kind, definition.map(DocRef::to_document).unwrap_or_default()))
}

async fn drop_index(call: &Call<'_>) -> Result<Reply> {
    change_indexes(call, SearchIndexChange::Drop(selector(call)?)).await?;
    Ok(Reply::new().ok())
}

async fn update(call: &Call<'_>) -> Result<Reply> {
    change_indexes(call, SearchIndexChange::Update(selector(call)?, new_definition(call))).await?;
    Ok(Reply::new().ok())
}

/// Returns the ids and names of the indexes that were created.
async fn change_indexes(call: &Call<'_>, change: SearchIndexChange) -> Result<Vec<(String, String)>> {
    let backend = &call.state.backend;
    let created = backend.change_search_indexes(&call.context, &call.namespace()?, change).await?;
    Ok(created.into_iter().map(|index| (index.id, index.name)).collect())
}

fn selector(call: &Call<'_>) -> Result<SearchIndexSelector> {
    match (call.fields.str("id"), call.fields.str("name")) {
        (Some(id), None) => Ok(SearchIndexSelector::Id(id.to_owned())),
        (None, Some(name)) => Ok(SearchIndexSelector::Name(name.to_owned())),
        _ => Err(Error::bad_value("give either the 'id' or the 'name' of the search index")),
    }
}

async fn list(call: &Call<'_>) -> Result<Reply> {
    let mut options = Document::new();
    for name in ["id", "name"] {
        if let Some(value) = call.fields.str(name) {
            options.insert(name, value);
        }
    }
    let command = AggregateCommand {
        namespace: call.namespace()?,
        pipeline: vec![doc! { "$listSearchIndexes": options }.into()],
        read: ReadSpec::default(),
        batch_size: None,
    };
    Ok(first_batch(call.state.backend.aggregate(&call.context, command).await?))
}
