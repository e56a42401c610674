//! `getClusterParameter` and `setClusterParameter`: the settings that MongoDB keeps for a whole cluster.
//!
//! Only `defaultMaxTimeMS` can be changed: it limits the time of reads that have no `maxTimeMS`. The others always have their
//! defaults.

use access::action;
use base::{Code, Error, Result};
use bson::{Bson, Document, Timestamp, doc};
use catalog::settings::Parameter;
use catalog::{SettingChange, Settings};
use document::{ArrayRef, DocRef, Value};
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::node::settings::{DEFAULT_MAX_TIME_SETTING, default_max_time_ms};
use crate::request::fields::{Accepts, Field, Fields, field, wrong_type};

pub(crate) const GET: Spec = Spec {
    any_fields: true,
    admin_only: true,
    needs: Needs::Cluster(action("getClusterParameter")),
    audit: Audit::Never,
    ..Spec::sync("getClusterParameter", "Parameters of the cluster, by name or all (`'*'`).", get)
};

pub(crate) const SET: Spec = Spec {
    any_fields: true,
    admin_only: true,
    writes: true,
    needs: Needs::Cluster(action("setClusterParameter")),
    audit: Audit::Always,
    ..Spec::asynchronous("setClusterParameter", "Changes `defaultMaxTimeMS`.", |call| Box::pin(set(call)))
};

/// The time limit of reads that have none.
const DEFAULT_MAX_TIME: &str = "defaultMaxTimeMS";
const CHANGE_STREAM_OPTIONS: &str = "changeStreamOptions";
/// The names of all parameters.
const NAMES: [&str; 2] = [CHANGE_STREAM_OPTIONS, DEFAULT_MAX_TIME];

fn get(call: &Call<'_>) -> Result<Reply> {
    let names = match call.target.decode() {
        Some(Value::String("*")) => NAMES.map(str::to_owned).to_vec(),
        Some(Value::String(name)) => vec![name.to_owned()],
        Some(Value::Array(names)) => listed(names)?,
        other => {
            let kind = other.map_or(document::Kind(0), |value| value.kind());
            return Err(wrong_type(call.spec.name, call.spec.name, kind, Accepts::String));
        }
    };
    let settings = call.state.backend.settings();
    let found: Vec<Bson> =
        names.iter().map(|name| shown(&settings, name).map(Bson::Document)).collect::<Result<_>>()?;
    let mut reply = Reply::new();
    reply.values("clusterParameters", &found);
    Ok(reply.ok())
}

fn listed(names: ArrayRef<'_>) -> Result<Vec<String>> {
    if names.is_empty() {
        return Err(Error::bad_value(
            "Must supply at least one cluster parameter name to getClusterParameter",
        ));
    }
    let text = |name: Value<'_>| match name {
        Value::String(name) => Ok(name.to_owned()),
        other => Err(wrong_type("getClusterParameter", "getClusterParameter", other.kind(), Accepts::String)),
    };
    names.iter().map(text).collect()
}

/// A parameter as MongoDB shows it.
fn shown(settings: &Settings, name: &str) -> Result<Document> {
    let mut document = doc! { "_id": name };
    match name {
        DEFAULT_MAX_TIME => {
            let stored = settings.get(DEFAULT_MAX_TIME_SETTING).and_then(Bson::as_document);
            let time = stored.and_then(|stored| stored.get_timestamp("time").ok());
            document.insert("clusterParameterTime", time.unwrap_or(Timestamp { time: 0, increment: 0 }));
            document.insert("readOperations", i64::from(default_max_time_ms(settings)));
        }
        CHANGE_STREAM_OPTIONS => {
            document.insert("preAndPostImages", doc! { "expireAfterSeconds": "off" });
        }
        other => return Err(unknown(other)),
    }
    Ok(document)
}

fn unknown(name: &str) -> Error {
    let advice = Parameter::find(name)
        .map_or("", |_| ". Use setParameter and getParameter, which apply to the whole cluster");
    Error::new(Code::NO_SUCH_KEY, format!("Unknown server parameter: {name}{advice}"))
}

async fn set(call: &Call<'_>) -> Result<Reply> {
    let Some(Value::Document(parameters)) = call.target.decode() else {
        let kind = call.target.decode().map_or(document::Kind(0), |value| value.kind());
        return Err(wrong_type(call.spec.name, call.spec.name, kind, Accepts::Object));
    };
    let mut given = parameters.iter();
    let (Some((name, value)), None) = (given.next(), given.next()) else {
        let message = "setClusterParameter only supports setting exactly one parameter";
        return Err(Error::new(Code::INVALID_OPTIONS, message));
    };
    let limit_ms = match (name, value) {
        (DEFAULT_MAX_TIME, Value::Document(DocRef::Raw(value))) => {
            const FIELDS: &[Field] = &[field("readOperations", Accepts::Integer)];
            Fields::read(DEFAULT_MAX_TIME, FIELDS, value)?.integer("readOperations")?.unwrap_or(0)
        }
        (DEFAULT_MAX_TIME, other) => {
            return Err(wrong_type(call.spec.name, name, other.kind(), Accepts::Object));
        }
        (name, _) if NAMES.contains(&name) => {
            let message = format!(
                "the cluster parameter {name} cannot be changed: images expire with their events, after changeLogRetentionSeconds"
            );
            return Err(Error::new(Code::NOT_IMPLEMENTED, message));
        }
        (name, _) => return Err(unknown(name)),
    };
    if !(0..=i64::from(i32::MAX)).contains(&limit_ms) {
        let message = format!("readOperations must be between 0 and {}, not {limit_ms}", i32::MAX);
        return Err(Error::bad_value(message));
    }
    let now = call.state.new_timestamp();
    let time = Timestamp { time: now.seconds, increment: now.counter };
    let value = doc! { "readOperations": limit_ms, "time": time };
    call.state.change_settings(vec![SettingChange::set(DEFAULT_MAX_TIME_SETTING, value)?]).await?;
    Ok(Reply::new().ok())
}
