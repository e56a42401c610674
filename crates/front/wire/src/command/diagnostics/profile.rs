//! `profile`: changes and shows what the profiler records of operations on a database. See `profiler`.

use access::{ActionSet, Authority, Securable, actions};
use base::{Error, Result};
use document::{DocRef, Kind, RawDoc, Value};
use monitoring::profiler::{Config, DatabaseConfig, OperationFilter};
use protocol::reply::Reply;
use router::config_database::PROFILE_COLLECTION;

use crate::call::{Audit, Call, Needs, Spec};
use crate::command::audited;
use crate::request::fields::{Accepts, Field, field, integral, missing_field, wrong_type};

const FIELDS: &[Field] = &[
    field("filter", Accepts::Any),
    field("sampleRate", Accepts::Integer),
    field("slowms", Accepts::Integer),
];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    needs: Needs::Rule(needs),
    audit: Audit::When(|call| audited::has_setting(call) || level(call) != Ok(-1)),
    ..Spec::asynchronous("profile", "Changes or shows which operations `system.profile` contains.", |call| {
        Box::pin(run(call))
    })
};

const ENABLE: ActionSet = actions("enableProfiler");
const FIND: ActionSet = actions("find");

/// Who may read the entries may also see the settings.
fn needs(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    let only_shows =
        level(call)? == -1 && FIELDS.iter().all(|field| call.fields.element(field.name).is_none());
    Ok(authority.allows(Securable::Database(call.database), ENABLE)
        || (only_shows && authority.allows(Securable::Collection(call.database, PROFILE_COLLECTION), FIND)))
}

async fn run(call: &Call<'_>) -> Result<Reply> {
    let before = call.state.monitor.profiler.config_of(&call.state.backend.settings());
    let own = before.database(call.database);
    let reply = describe(&before, &own);
    let mut after = call.state.monitor.profiler.config_of(&call.state.backend.settings());
    let mut changed = own.clone();
    // Like MongoDB, ignores other levels.
    if let level @ 0..=2 = level(call)? {
        changed.level = level;
    }
    if let Some(slow_ms) = call.fields.integer("slowms")? {
        after.slow_ms = i32::try_from(slow_ms).map_err(|_| Error::bad_value("slowms is out of range"))?;
    }
    if let Some(rate) = call.fields.value("sampleRate").and_then(|rate| number(&rate)) {
        if !(0.0..=1.0).contains(&rate) {
            let message = format!("'sampleRate' must be between 0.0 and 1.0 inclusive, not {rate}");
            return Err(Error::bad_value(message));
        }
        after.sample_rate = rate;
    }
    match call.fields.value("filter") {
        None => {}
        Some(Value::String("unset")) => changed.filter = None,
        Some(Value::Document(DocRef::Raw(filter))) => changed.filter = Some(parse_filter(filter)?),
        Some(_) => return Err(Error::bad_value("Expected an object, or the string 'unset'.")),
    }
    let changes = after.changes(call.database, &changed)?;
    if changes != before.changes(call.database, &own)? {
        call.state.change_settings(changes).await?;
    }
    Ok(reply.ok())
}

/// The level in the command. Fractions are truncated.
fn level(call: &Call<'_>) -> Result<i32> {
    match call.target.decode() {
        None | Some(Value::Null | Value::Undefined) => Err(missing_field(call.spec.name, call.spec.name)),
        Some(level) if level.is_number() => {
            Ok(i32::try_from(integral(call.spec.name, call.spec.name, &level)?).unwrap_or(i32::MAX))
        }
        Some(other) => {
            let kind: Kind = other.kind();
            Err(wrong_type(call.spec.name, call.spec.name, kind, Accepts::Integer))
        }
    }
}

fn number(value: &Value<'_>) -> Option<f64> {
    match value {
        Value::Int32(number) => Some(f64::from(*number)),
        Value::Int64(number) => Some(*number as f64),
        Value::Double(number) => Some(*number),
        Value::Decimal128(number) => number.to_string().parse().ok(),
        _ => None,
    }
}

fn parse_filter(filter: RawDoc<'_>) -> Result<OperationFilter> {
    OperationFilter::parse(&DocRef::Raw(filter).to_document())
}

/// The settings before the command.
fn describe(config: &Config, own: &DatabaseConfig) -> Reply {
    let mut reply = Reply::new();
    reply.i32("was", own.level);
    reply.i32("slowms", config.slow_ms);
    reply.f64("sampleRate", config.sample_rate);
    if let Some(filter) = &own.filter {
        reply.value("filter", &bson::Bson::Document(filter.shown.clone()));
    }
    reply
}
