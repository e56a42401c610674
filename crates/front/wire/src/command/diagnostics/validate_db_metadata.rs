//! `validateDBMetadata`: lists the indexes that a client with `apiStrict: true` could not have created. Version 1 of the API has
//! neither text indexes nor sparse ones. All other definitions are in it.

use access::action;
use base::namespace::check_database;
use base::{Code, Error, Namespace, Result};
use bson::{Bson, Document, doc};
use catalog::IndexSpec;
use document::RawDoc;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::command::collections::list_collections::is_gone;
use crate::request::fields::{Accepts, Field, Fields, field, required};

const FIELDS: &[Field] = &[
    required("apiParameters", Accepts::Object),
    field("collection", Accepts::String),
    field("db", Accepts::String),
];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    needs: Needs::Cluster(action("validate")),
    audit: Audit::Never,
    ..Spec::asynchronous("validateDBMetadata", "Lists the indexes that are not in an API version.", |call| {
        Box::pin(run(call))
    })
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let is_strict = is_strict(call)?;
    let database = call.fields.str("db");
    database.map(check_database).transpose()?;
    if let Some(collection) = call.fields.str("collection") {
        Namespace::new(database.unwrap_or("admin"), collection)?;
    }
    let errors = if is_strict { errors(call, database).await? } else { Vec::new() };
    let mut reply = Reply::new();
    reply.value("apiVersionErrors", &Bson::Array(errors));
    Ok(reply.ok())
}

/// Whether the parameters refuse anything. Other versions than 1 do not exist, so nothing is checked for them.
fn is_strict(call: &Call<'_>) -> Result<bool> {
    const PARAMETERS: &[Field] = &[
        field("deprecationErrors", Accepts::Bool),
        field("strict", Accepts::Bool),
        required("version", Accepts::String),
    ];
    let Some(parameters) = call.fields.element("apiParameters") else { return Ok(false) };
    let fields = Fields::read("validateDBMetadata.apiParameters", PARAMETERS, RawDoc::new(parameters.value))?;
    if let Some(name) = fields.first_null(&[]) {
        return Err(Error::type_mismatch(format!(
            "Field '{name}' should be a boolean value, but found: null"
        )));
    }
    Ok(fields.str("version") == Some("1") && fields.bool("strict") == Some(true))
}

/// An error for each such index of the given database, or of all.
async fn errors(call: &Call<'_>, database: Option<&str>) -> Result<Vec<Bson>> {
    let backend = &call.state.backend;
    let databases = match database {
        Some(database) => vec![database.to_owned()],
        None => backend.list_databases(&call.context).await?.into_iter().map(|known| known.name).collect(),
    };
    let wanted = call.fields.str("collection");
    let mut errors = Vec::new();
    for database in databases {
        let collections = backend.list_collections(&call.context, &database).await?;
        let is_wanted = |name: &str| wanted.is_none_or(|wanted| wanted == name);
        for collection in collections.into_iter().filter(|it| it.view.is_none() && is_wanted(&it.name)) {
            let namespace = Namespace { database: database.clone(), collection: collection.name };
            let indexes = match backend.list_indexes(&call.context, namespace.clone()).await {
                Err(error) if is_gone(&error) => continue,
                indexes => indexes?,
            };
            let refused = indexes.iter().filter(|index| !is_in_api(index));
            errors.extend(refused.map(|index| Bson::Document(error(&namespace, index))));
        }
    }
    Ok(errors)
}

/// Whether version 1 of the API has such indexes.
fn is_in_api(index: &IndexSpec) -> bool {
    !index.options.sparse && index.properties().all(|properties| properties.is_in_stable_api)
}

fn error(namespace: &Namespace, index: &IndexSpec) -> Document {
    let code = Code::API_STRICT_ERROR;
    doc! {
        "ns": namespace.to_string(),
        "code": code.0,
        "codeName": code.name(),
        "errmsg": format!("The index with name {} is not allowed in API version 1.", index.name),
    }
}
