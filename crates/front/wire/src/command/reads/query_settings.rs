//! `setQuerySettings` and `removeQuerySettings`: restrict the indexes that queries of one shape use, or refuse such queries
//! (`crate::checks::query_settings`).

use access::action;
use base::{Code, Error, Result};
use bson::{Bson, Document, doc};
use catalog::SettingChange;
use catalog::settings::QUERY_SETTINGS;
use document::{DocRef, Kind, RawDoc, Value};
use protocol::reply::Reply;
use router::command::Hint;

use super::{aggregate, distinct, find};
use crate::call::{Audit, Call, Needs, Spec};
use crate::checks::query_settings::{hash, is_by_id, shape_of};
use crate::command::spec_of;
use crate::request::fields::{Accepts, Field, Fields, field, missing_field, required, wrong_type};

const NO_QUERY_SHAPE: Code = Code(7_746_402);
const SETTINGS_ALL_DEFAULT: Code = Code(7_746_604);
const SETTINGS_ON_ID_LOOKUP: Code = Code(7_746_606);
const DUPLICATE_INDEX_HINTS: Code = Code(7_746_608);
const SETTINGS_ON_INTERNAL_DATABASE: Code = Code(8_584_900);
const HINT_MISSING_DATABASE: Code = Code(8_727_500);
const HINT_MISSING_COLLECTION: Code = Code(8_727_501);
const SETTINGS_EMPTY: Code = Code(8_727_502);

const SET_FIELDS: &[Field] = &[required("settings", Accepts::Object)];

/// The fields of `settings`.
pub(crate) const SETTINGS: &[Field] = &[
    field("comment", Accepts::Any),
    field("indexHints", Accepts::Any),
    field("queryFramework", Accepts::String),
    field("reject", Accepts::Bool),
];

/// The fields of a document in `indexHints`.
pub(crate) const INDEX_HINT: &[Field] =
    &[required("allowedIndexes", Accepts::Array), required("ns", Accepts::Object)];

/// Databases whose queries cannot have settings.
const INTERNAL: [&str; 3] = ["admin", "config", "local"];
/// Hexadecimal digits of a hash.
const HASH_DIGITS: usize = 64;

pub(crate) const SET: Spec = Spec {
    fields: SET_FIELDS,
    admin_only: true,
    needs: Needs::Cluster(action("querySettings")),
    audit: Audit::Always,
    ..Spec::asynchronous(
        "setQuerySettings",
        "Restricts the indexes of queries of one shape, or refuses them.",
        |call| Box::pin(set(call)),
    )
};

pub(crate) const REMOVE: Spec = Spec {
    admin_only: true,
    needs: Needs::Cluster(action("querySettings")),
    audit: Audit::Always,
    ..Spec::asynchronous("removeQuerySettings", "Removes the settings of queries of one shape.", |call| {
        Box::pin(remove(call))
    })
};

/// The queries that a command is about.
struct QuerySelector {
    hash: String,
    /// An example with its shape. `None` if the client has given the hash.
    example: Option<(Document, Document)>,
}

async fn set(call: &Call<'_>) -> Result<Reply> {
    let target = target(call)?;
    let name = format!("{QUERY_SETTINGS}{}", target.hash);
    let stored = call.state.backend.settings();
    let mut stored = stored.get(&name).and_then(Bson::as_document).cloned().unwrap_or_default();
    if let Some((query, shape)) = target.example {
        if query.get_str("$db").is_ok_and(|database| INTERNAL.contains(&database)) {
            let message = "setQuerySettings command cannot be used on internal databases";
            return Err(Error::new(SETTINGS_ON_INTERNAL_DATABASE, message));
        }
        if is_by_id(&shape) {
            let message = "setQuerySettings command cannot be used on find queries eligible for IDHACK";
            return Err(Error::new(SETTINGS_ON_ID_LOOKUP, message));
        }
        stored.insert("representativeQuery", query);
        stored.insert("debugQueryShape", shape);
    }
    let old = stored.get_document("settings").cloned().unwrap_or_default();
    let settings = merged(call, &old)?;
    stored.insert("settings", settings.clone());
    call.state.change_settings(vec![SettingChange::set(name, stored.clone())?]).await?;
    let mut answer = doc! { "queryShapeHash": target.hash, "settings": settings };
    if let Ok(query) = stored.get_document("representativeQuery") {
        answer.insert("representativeQuery", query.clone());
    }
    Ok(Reply::from_document(&answer).ok())
}

async fn remove(call: &Call<'_>) -> Result<Reply> {
    let name = format!("{QUERY_SETTINGS}{}", target(call)?.hash);
    if call.state.backend.settings().get(&name).is_some() {
        call.state.change_settings(vec![SettingChange::reset(name)]).await?;
    }
    Ok(Reply::new().ok())
}

/// Reads the first field: an example of the queries, or the hash of their shape.
fn target(call: &Call<'_>) -> Result<QuerySelector> {
    match call.target.decode() {
        Some(Value::String("")) => Err(Error::new(
            Code::INVALID_LENGTH,
            format!("the hash of a query shape has {HASH_DIGITS} digits"),
        )),
        Some(Value::String(hash)) => {
            if hash.len() != HASH_DIGITS || !hash.bytes().all(|digit| digit.is_ascii_hexdigit()) {
                return Err(Error::bad_value("Hash input is not a hex string"));
            }
            Ok(QuerySelector { hash: hash.to_ascii_uppercase(), example: None })
        }
        Some(Value::Document(DocRef::Raw(query))) => of_query(call, query),
        other => {
            let kind = other.map_or(Kind(0), |value| value.kind());
            Err(wrong_type(call.spec.name, call.spec.name, kind, Accepts::StringOrObject))
        }
    }
}

fn of_query(call: &Call<'_>, query: RawDoc<'_>) -> Result<QuerySelector> {
    let shown = DocRef::Raw(query).to_document();
    let spec = spec_of(call.state, query).ok();
    let spec =
        spec.filter(|spec| matches!(spec.name, "aggregate" | "distinct" | "find")).ok_or_else(|| {
            Error::new(NO_QUERY_SHAPE, format!("QueryShape can not be computed for command: {shown}"))
        })?;
    let query = call.nested(spec, query)?;
    if query.generic.element("$db").is_none() {
        return Err(missing_field(spec.name, "$db"));
    }
    // Only validated.
    match spec.name {
        "aggregate" => drop(aggregate::parse(&query)?),
        "distinct" => drop(distinct::parse(&query)?.read.parse_filter(&Default::default())?),
        _ => drop(find::parse(&query)?.read.parse_filter(&Default::default())?),
    }
    let shape = shape_of(&query).unwrap_or_default();
    Ok(QuerySelector { hash: hash(&shape)?, example: Some((shown, shape)) })
}

/// The settings after the command. A field that the command does not have keeps its value.
fn merged(call: &Call<'_>, old: &Document) -> Result<Document> {
    let given = call.document("settings").ok_or_else(|| missing_field(call.spec.name, "settings"))?;
    let given = Fields::read_with("setQuerySettings.settings", SETTINGS, given.as_raw(), |_| Ok(()))?;
    if SETTINGS.iter().all(|field| given.element(field.name).is_none()) {
        let message = "settings field in setQuerySettings command cannot be empty";
        return Err(Error::new(SETTINGS_EMPTY, message));
    }
    if let Some(other) = given.str("queryFramework").filter(|name| !matches!(*name, "classic" | "sbe")) {
        let message = format!("Invalid value for 'queryFramework': expected classic or sbe, but got {other}");
        return Err(Error::bad_value(message));
    }
    let mut settings = Document::new();
    for name in ["indexHints", "queryFramework", "reject", "comment"] {
        let value = match given.value(name) {
            Some(hints) if name == "indexHints" => {
                Some(index_hints(&hints)?).filter(|hints| !hints.is_empty()).map(Bson::Array)
            }
            Some(value) => {
                Some(value.to_bson()).filter(|value| *value != Bson::Boolean(false) || name != "reject")
            }
            None => old.get(name).cloned(),
        };
        settings.extend(value.map(|value| (name.to_owned(), value)));
    }
    if settings.keys().all(|name| name == "comment") {
        let message = "the resulting settings cannot be empty or contain only default values";
        return Err(Error::new(SETTINGS_ALL_DEFAULT, message));
    }
    Ok(settings)
}

/// Reads `indexHints`: one document, or one for each collection. Those without an index are left out.
fn index_hints(given: &Value<'_>) -> Result<Vec<Bson>> {
    let given: Vec<Value<'_>> = match given {
        Value::Array(hints) => hints.iter().collect(),
        Value::Document(_) => vec![*given],
        _ => return Err(Error::failed_to_parse("'indexHints' must be an object or an array")),
    };
    let mut hints: Vec<Bson> = Vec::new();
    for hint in given {
        let Value::Document(DocRef::Raw(hint)) = hint else {
            return Err(wrong_type("setQuerySettings.settings", "indexHints", hint.kind(), Accepts::Object));
        };
        let fields = Fields::read("setQuerySettings.settings.indexHints", INDEX_HINT, hint)?;
        let names = fields.value("ns").and_then(|names| names.as_document());
        let name = |field: &str, code| {
            let name = names.and_then(|names| names.get(field)).and_then(|name| name.as_str());
            let message = format!("invalid index hint: 'ns.{field}' field is missing");
            name.ok_or_else(|| Error::new(code, message))
        };
        let names =
            doc! { "db": name("db", HINT_MISSING_DATABASE)?, "coll": name("coll", HINT_MISSING_COLLECTION)? };
        let indexes = fields.value("allowedIndexes").and_then(|indexes| indexes.as_array());
        let indexes: Vec<Value<'_>> = indexes.into_iter().flat_map(|indexes| indexes.iter()).collect();
        for index in &indexes {
            Hint::parse(index)?;
        }
        if hints
            .iter()
            .filter_map(Bson::as_document)
            .any(|other| other.get_document("ns").is_ok_and(|others| *others == names))
        {
            let message = format!("Collection {names} has already index hints specified");
            return Err(Error::new(DUPLICATE_INDEX_HINTS, message));
        }
        if !indexes.is_empty() {
            let indexes: Vec<Bson> = indexes.iter().map(Value::to_bson).collect();
            hints.push(doc! { "ns": names, "allowedIndexes": indexes }.into());
        }
    }
    Ok(hints)
}
