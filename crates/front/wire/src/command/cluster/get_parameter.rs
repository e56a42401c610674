//! `getParameter`: the server parameters, by name or all of them.
//!
//! Those that `setParameter` changes are declared in `catalog::settings`. The others follow from how the server was
//! started, or are always the same.

use access::action;
use base::{Code, Error, Result};
use bson::{Bson, doc};
use catalog::settings::{LOG_LEVEL, PARAMETERS, Settings};
use document::{DocRef, Value};
use protocol::reply::Reply;

use super::set_feature_compatibility_version::FEATURE_VERSION;
use crate::call::{Audit, Call, Needs, Spec};
use crate::checks::authentication;
use crate::request::fields::{Accepts, Field, Fields, field};

pub(crate) const SPEC: Spec = Spec {
    any_fields: true,
    admin_only: true,
    needs: Needs::Cluster(action("getParameter")),
    audit: Audit::Never,
    ..Spec::sync("getParameter", "Server parameters, by name or all (`'*'`).", run)
};

/// The version of the format in which MongoDB stores users. `mongodump` and `mongorestore` check it.
const USER_FORMAT_VERSION: i32 = 5;

/// The log level in the form that the helpers of `mongosh` use. The log has no components with levels of their own.
pub(super) const LOG_COMPONENTS: &str = "logComponentVerbosity";

/// A parameter that MongoDB can change while it runs, and that has one value in PSDB.
pub(crate) struct Constant {
    pub(crate) name: &'static str,
    pub(crate) value: Bson,
    /// What to do instead of changing it.
    pub(crate) advice: &'static str,
}

/// The fields of `{getParameter: {...}}`.
const OPTIONS: &[Field] = &[
    field("allParameters", Accepts::BoolOrNumber),
    field("setAt", Accepts::String),
    field("showDetails", Accepts::BoolOrNumber),
];

/// A server parameter, and when it can be set.
struct Parameter {
    name: &'static str,
    value: Bson,
    at_runtime: bool,
    at_startup: bool,
}

fn run(call: &Call<'_>) -> Result<Reply> {
    let target = call.target.decode();
    let options = match &target {
        Some(Value::Document(DocRef::Raw(options))) => Fields::read("getParameter", OPTIONS, *options)?,
        _ => Fields::empty("getParameter", OPTIONS),
    };
    let all = matches!(target, Some(Value::String("*"))) || options.bool("allParameters") == Some(true);
    let set_at = options.str("setAt");
    if let Some(other) = set_at.filter(|when| !matches!(*when, "runtime" | "startup")) {
        let message = format!("setAt must be 'startup' or 'runtime', not '{other}'");
        return Err(Error::bad_value(message));
    }
    let is_wanted = |parameter: &Parameter| match (all, set_at) {
        (false, _) => call.body().get(parameter.name).is_some(),
        (true, Some("runtime")) => parameter.at_runtime,
        (true, Some(_)) => parameter.at_startup,
        (true, None) => true,
    };
    let mut found = parameters(call);
    found.retain(is_wanted);
    if found.is_empty() {
        return Err(Error::new(Code::INVALID_OPTIONS, "no option found to get"));
    }
    let mut reply = Reply::new();
    for Parameter { name, value, at_runtime, at_startup } in found {
        let shown = match options.bool("showDetails") {
            Some(true) => Bson::Document(
                doc! { "value": value, "settableAtRuntime": at_runtime, "settableAtStartup": at_startup },
            ),
            _ => value,
        };
        reply.value(name, &shown);
    }
    Ok(reply.ok())
}

/// All parameters, sorted by name.
fn parameters(call: &Call<'_>) -> Vec<Parameter> {
    let settings = call.state.backend.settings();
    let changeable = PARAMETERS.iter().map(|parameter| Parameter {
        name: parameter.name(),
        value: settings.parameter(parameter),
        at_runtime: true,
        at_startup: false,
    });
    let constants = constants().map(|Constant { name, value, .. }| Parameter {
        name,
        value,
        at_runtime: false,
        at_startup: false,
    });
    let mut all: Vec<Parameter> = fixed(call).into_iter().chain(constants).chain(changeable).collect();
    all.push(Parameter {
        name: LOG_COMPONENTS,
        value: log_components(&settings),
        at_runtime: true,
        at_startup: false,
    });
    all.sort_by_key(|parameter| parameter.name);
    all
}

/// The value of [`LOG_COMPONENTS`].
pub(super) fn log_components(settings: &Settings) -> Bson {
    Bson::Document(doc! { "verbosity": settings.number(LOG_LEVEL) })
}

/// The parameters for which `setParameter` accepts only the value that they have.
pub(crate) fn constants() -> [Constant; 4] {
    let cursor_timeout_ms = i64::try_from(base::limits::CURSOR_IDLE_MS_MAX).unwrap_or(i64::MAX);
    let lifetime_s = i32::try_from(base::limits::TRANSACTION_LIFETIME.as_secs()).unwrap_or(i32::MAX);
    let constant = |name, value, advice| Constant { name, value, advice };
    [
        constant("allowDiskUseByDefault", Bson::Boolean(true), "set allowDiskUse to false in the command"),
        constant(
            "cursorTimeoutMillis",
            Bson::Int64(cursor_timeout_ms),
            "use a smaller batchSize to keep a cursor in use",
        ),
        constant(
            "notablescan",
            Bson::Boolean(false),
            "use psdbSlowQueries to find queries that need an index",
        ),
        constant(
            "transactionLifetimeLimitSeconds",
            Bson::Int32(lifetime_s),
            "divide the work into shorter transactions",
        ),
    ]
}

/// The parameters that `setParameter` cannot change.
fn fixed(call: &Call<'_>) -> [Parameter; 6] {
    let constant = |name, value| Parameter { name, value, at_runtime: false, at_startup: false };
    let mechanisms = authentication::mechanisms(call.state).map(|name| Bson::String(name.to_owned()));
    let timeout_minutes = call.state.settings.session_minutes();
    let test_commands = Bson::Boolean(call.state.settings.test_commands);
    [
        constant("authSchemaVersion", Bson::Int32(USER_FORMAT_VERSION)),
        constant("authenticationMechanisms", Bson::Array(mechanisms.collect())),
        Parameter { at_startup: true, ..constant("enableTestCommands", test_commands) },
        constant("featureCompatibilityVersion", Bson::Document(doc! { "version": FEATURE_VERSION })),
        constant("localLogicalSessionTimeoutMinutes", Bson::Int32(timeout_minutes)),
        constant("requireApiVersion", Bson::Boolean(false)),
    ]
}

/// Whether a parameter exists that `setParameter` cannot change.
pub(super) fn is_fixed(call: &Call<'_>, name: &str) -> bool {
    fixed(call).iter().any(|parameter| parameter.name == name)
}
