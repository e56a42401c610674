//! The fields with which both commands choose statements.

use base::namespace::check_database;
use base::{Error, Namespace, Result};
use document::Value;
use router::command::Scope;
use router::command::history::{Choice, Moment};

use crate::call::Call;
use crate::request::fields::{Accepts, Field, field};

pub(super) const APPLICATION: Field = field("application", Accepts::String);
pub(super) const LIMIT: Field = field("limit", Accepts::Integer);
pub(super) const SINCE: Field = field("since", Accepts::Any);
pub(super) const UNTIL: Field = field("until", Accepts::Any);
pub(super) const USER: Field = field("user", Accepts::String);

/// No author has a longer name.
const NAME_BYTES_MAX: usize = 256;

/// The statements that have written in a scope, with any id.
pub(super) fn read(call: &Call<'_>, scope: Option<Value<'_>>) -> Result<Choice> {
    let name = |field| match call.fields.str(field) {
        Some(name) if name.len() > NAME_BYTES_MAX => Err(Error::bad_value(format!(
            "The history keeps {NAME_BYTES_MAX} bytes of the name of the {field}"
        ))),
        name => Ok(name.map(str::to_owned)),
    };
    let (since, until) = (moment(call, SINCE.name)?, moment(call, UNTIL.name)?);
    let (user, application) = (name(USER.name)?, name(APPLICATION.name)?);
    Ok(Choice {
        scope: scope_of(scope)?,
        ids: Vec::new(),
        loops: Vec::new(),
        user,
        application,
        since,
        until,
    })
}

fn scope_of(given: Option<Value<'_>>) -> Result<Scope> {
    match given {
        Some(Value::String(name)) if name.contains('.') => Namespace::parse(name).map(Scope::Collection),
        Some(Value::String(name)) => check_database(name).map(|()| Scope::Database(name.to_owned())),
        None | Some(Value::Int32(1) | Value::Int64(1) | Value::Double(1.0)) => Ok(Scope::Everything),
        _ => Err(Error::bad_value(
            "The scope is the name of a database, the full name of a collection, or 1 for the cluster",
        )),
    }
}

pub(super) fn moment(call: &Call<'_>, name: &str) -> Result<Option<Moment>> {
    match call.fields.value(name) {
        None => Ok(None),
        Some(Value::DateTime(ms)) => Ok(Some(Moment::Date(ms))),
        Some(Value::Timestamp(time)) => Ok(Some(Moment::Time(time))),
        Some(_) => Err(Error::type_mismatch(format!("'{name}' must be a date or a timestamp"))),
    }
}

/// `limit`, within its bounds.
pub(super) fn limit(call: &Call<'_>, default: u64, max: u64) -> Result<u64> {
    match call.fields.non_negative(LIMIT.name)?.unwrap_or(default) {
        limit if limit > max => Err(Error::bad_value(format!("'limit' must be at most {max}"))),
        limit => Ok(limit),
    }
}
