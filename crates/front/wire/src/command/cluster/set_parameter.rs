//! `setParameter`: changes server parameters, on all nodes of the cluster. See `catalog::settings`.

use access::action;
use base::{Code, Error, Result};
use bson::Bson;
use catalog::settings::{BACKGROUND_MIB_PER_SECOND, LOG_LEVEL, Parameter};
use catalog::{CompressorName, SettingChange};
use document::Value;
use protocol::reply::Reply;
use protocol::value::is_truthy;

use super::get_parameter::{Constant, LOG_COMPONENTS, constants, is_fixed, log_components};
use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{integral, saturating};

pub(crate) const SPEC: Spec = Spec {
    // The names of the fields are those of the parameters.
    any_fields: true,
    admin_only: true,
    needs: Needs::Cluster(action("setParameter")),
    audit: Audit::Always,
    ..Spec::asynchronous("setParameter", "Changes server parameters, on all nodes.", |call| {
        Box::pin(run(call))
    })
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let mut changes = Vec::new();
    let mut first = None;
    for (name, value) in call.body().iter().skip(1).filter(|(name, _)| !call.generic.declares(name)) {
        let (previous, change) = assignment(call, name, &value)?;
        changes.extend(change);
        first.get_or_insert(previous);
    }
    let Some(previous) = first else {
        return Err(Error::new(Code::INVALID_OPTIONS, "no option found to set: name a parameter"));
    };
    if !changes.is_empty() {
        call.state.change_settings(changes).await?;
    }
    let mut reply = Reply::new();
    reply.value("was", &previous);
    Ok(reply.ok())
}

/// The current value of a parameter, and the change that gives it `value`, if it needs one.
fn assignment(call: &Call<'_>, name: &str, value: &Value<'_>) -> Result<(Bson, Option<SettingChange>)> {
    if let Some(constant) = constants().into_iter().find(|constant| constant.name == name) {
        check_unchanged(&constant, value)?;
        return Ok((constant.value, None));
    }
    let settings = call.state.backend.settings();
    if name == LOG_COMPONENTS {
        let level = parse(&Parameter::Number(LOG_LEVEL), &verbosity(value)?)?;
        return Ok((log_components(&settings), Some(SettingChange::set(LOG_LEVEL.name, level)?)));
    }
    let parameter = Parameter::find(name).ok_or_else(|| unknown(call, name))?;
    Ok((settings.parameter(parameter), Some(SettingChange::set(name, parse(parameter, value)?)?)))
}

/// Fails with `InvalidOptions` (72) for another value than the constant has.
fn check_unchanged(constant: &Constant, given: &Value<'_>) -> Result<()> {
    let Constant { name, value, advice } = constant;
    let is_same = match value {
        Bson::Boolean(flag) => is_truthy(given) == *flag,
        number => saturating(given) == saturating(&Value::from(number)),
    };
    match is_same {
        true => Ok(()),
        false => {
            Err(Error::new(Code::INVALID_OPTIONS, format!("{name} is always {value} in PSDB: {advice}")))
        }
    }
}

/// The level in `{verbosity: level}`. Fails with `BadValue` (2) for anything else, such as the level of a component.
fn verbosity<'v>(components: &Value<'v>) -> Result<Value<'v>> {
    let mut fields = components.as_document().into_iter().flat_map(|document| document.iter());
    match (fields.next(), fields.next()) {
        (Some(("verbosity", level)), None) => Ok(level),
        _ => Err(Error::bad_value(format!(
            "the log of PSDB has one level for all components: set {LOG_COMPONENTS} to {{verbosity: LEVEL}}"
        ))),
    }
}

/// Converts a value to the type of a parameter, as MongoDB does. Fails with `BadValue` (2) if it is out of range.
fn parse(parameter: &Parameter, value: &Value<'_>) -> Result<Bson> {
    match parameter {
        Parameter::Flag(_) => Ok(Bson::Boolean(is_truthy(value))),
        Parameter::BlockCompressor => match value {
            Value::String(name) => Ok(CompressorName::parse(name)?.as_str().into()),
            other => {
                let (name, kind) = (parameter.name(), other.kind().name());
                Err(Error::bad_value(format!(
                    "Invalid value for parameter {name}: expected a string, not {kind}"
                )))
            }
        },
        Parameter::Number(number) => {
            let given = match value {
                Value::Boolean(flag) => i64::from(*flag),
                // Cut to 0, the lowest ceiling would be none.
                Value::Double(rate)
                    if number.name == BACKGROUND_MIB_PER_SECOND.name
                        && (rate.is_nan() || *rate > 0.0 && *rate < 1.0) =>
                {
                    let name = number.name;
                    return Err(Error::bad_value(format!(
                        "Invalid value for parameter {name}: the lowest ceiling is 1, and 0 means none"
                    )));
                }
                value if value.is_number() => integral("setParameter", number.name, value)?,
                other => {
                    let (name, kind) = (number.name, other.kind().name());
                    let message =
                        format!("Invalid value for parameter {name}: expected a number, not {kind}");
                    return Err(Error::bad_value(message));
                }
            };
            number.check(given).map(Bson::Int32)
        }
    }
}

fn unknown(call: &Call<'_>, name: &str) -> Error {
    let message = match is_fixed(call, name) {
        true => format!("not allowed to change [{name}] at runtime"),
        false => {
            format!("attempted to set unrecognized parameter [{name}]: {{getParameter: '*'}} lists them")
        }
    };
    Error::new(Code::INVALID_OPTIONS, message)
}
