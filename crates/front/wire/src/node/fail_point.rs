//! Fail points, with which the test suites of drivers inject faults.
//!
//! `configureFailPoint` sets them. It exists only if test commands are enabled. `dispatch` checks them before each
//! command, which costs one atomic load if none is set.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::{Code, Error, Result};
use bson::{Bson, Document};
use document::{RawDoc, Value};
use parking_lot::Mutex;

use crate::request::fields::{Accepts, Field, Fields, field, ignored, integral};

/// Fails a `getMore` that has taken its cursor, as an error of its execution does.
const FAIL_GET_MORE: &str = "failGetMoreAfterCursorCheckout";
const NAMES: [&str; 2] = ["failCommand", FAIL_GET_MORE];

/// The fail points of a node.
#[derive(Debug, Default)]
pub(crate) struct FailPoints {
    enabled: AtomicBool,
    /// Those that are set, by name.
    points: Mutex<BTreeMap<&'static str, FailCommand>>,
}

#[derive(Clone, Debug)]
struct FailCommand {
    mode: Mode,
    commands: Vec<String>,
    application: Option<String>,
    fault: Fault,
    /// How often it was triggered.
    entered: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Always,
    Times(i64),
    Skip(i64),
}

/// The faults that a fail point injects into a command.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Fault {
    /// Delay the command.
    pub(crate) delay: Option<Duration>,
    /// Close the connection instead of running the command.
    pub(crate) close_connection: bool,
    /// Return this error instead of running the command.
    pub(crate) error: Option<Error>,
    /// The error closes the cursor of a `getMore`, and has the labels of that cursor's errors.
    pub(crate) has_taken_cursor: bool,
    /// The error labels, instead of those that the server would add.
    pub(crate) labels: Option<Vec<String>>,
    /// Run the command, and add this write concern error to the reply.
    pub(crate) write_concern_error: Option<Document>,
}

impl FailPoints {
    /// Sets or clears a fail point. Returns how often the previous one was triggered.
    pub(crate) fn configure(&self, name: &str, mode: &Value<'_>, data: Option<RawDoc<'_>>) -> Result<i64> {
        let Some(name) = NAMES.into_iter().find(|known| *known == name) else {
            let message = format!("Fail point {name} not found");
            return Err(Error::new(Code::FAIL_POINT_SET_FAILED, message));
        };
        let point = Mode::parse(mode)?.map(|mode| FailCommand::parse(name, mode, data)).transpose()?;
        let mut points = self.points.lock();
        let previous = match point {
            Some(point) => points.insert(name, point),
            None => points.remove(name),
        };
        self.enabled.store(!points.is_empty(), Ordering::Release);
        Ok(previous.map_or(0, |point| point.entered))
    }

    /// The faults to inject into a command, if any.
    pub(crate) fn check(&self, command: &str, application: impl Fn() -> Option<String>) -> Option<Fault> {
        if !self.enabled.load(Ordering::Acquire) || command == "configureFailPoint" {
            return None;
        }
        self.points.lock().values_mut().find_map(|point| {
            let named = point.commands.iter().any(|name| name == command);
            if !named
                || point.application.is_some() && point.application != application()
                || !point.mode.applies()
            {
                return None;
            }
            point.entered += 1;
            Some(point.fault.clone())
        })
    }
}

impl Mode {
    /// Returns `None` for "off".
    fn parse(mode: &Value<'_>) -> Result<Option<Mode>> {
        const FIELDS: &[Field] = &[field("skip", Accepts::Integer), field("times", Accepts::Integer)];
        match mode {
            Value::String("off") => Ok(None),
            Value::String("alwaysOn") => Ok(Some(Mode::Always)),
            Value::Document(document::DocRef::Raw(counted)) => {
                let fields = Fields::read("configureFailPoint.mode", FIELDS, *counted)?;
                match (fields.integer("times")?, fields.integer("skip")?) {
                    (Some(times), None) => Ok(Some(Mode::Times(times))),
                    (None, Some(skip)) => Ok(Some(Mode::Skip(skip))),
                    _ => Err(Error::bad_value("the mode of a fail point requires either 'times' or 'skip'")),
                }
            }
            _ => Err(Error::bad_value(
                "the mode of a fail point must be 'off', 'alwaysOn', {times: n} or {skip: n}",
            )),
        }
    }

    fn applies(&mut self) -> bool {
        match self {
            Mode::Always => true,
            Mode::Times(left) if *left > 0 => {
                *left -= 1;
                true
            }
            Mode::Times(_) => false,
            Mode::Skip(left) if *left > 0 => {
                *left -= 1;
                false
            }
            Mode::Skip(_) => true,
        }
    }
}

const DATA: &[Field] = &[
    field("appName", Accepts::String),
    field("blockConnection", Accepts::Bool),
    field("blockTimeMS", Accepts::Integer),
    field("closeConnection", Accepts::Bool),
    ignored("errmsg", Accepts::String, "the message names the fail point"),
    field("errorCode", Accepts::Integer),
    field("errorExtraInfo", Accepts::Object),
    field("errorLabels", Accepts::Array),
    field("failCommands", Accepts::Array),
    ignored("failInternalCommands", Accepts::Bool, "there are no internal commands"),
    ignored("namespace", Accepts::String, "the fail point selects commands by name only"),
    field("writeConcernError", Accepts::Object),
];

impl FailCommand {
    fn parse(name: &str, mode: Mode, data: Option<RawDoc<'_>>) -> Result<FailCommand> {
        let owner = "configureFailPoint.data";
        let fields =
            data.map_or_else(|| Ok(Fields::empty(owner, DATA)), |data| Fields::read(owner, DATA, data))?;
        let strings = |name: &str| -> Option<Vec<String>> {
            let array = fields.value(name)?.as_array()?;
            Some(array.iter().filter_map(|value| value.as_str().map(str::to_owned)).collect())
        };
        let labels = strings("errorLabels");
        let has_taken_cursor = name == FAIL_GET_MORE;
        let code = fields.integer("errorCode")?.or(has_taken_cursor.then_some(Code::INTERNAL_ERROR.0.into()));
        let error = code.map(|code| fail_command_error(name, code, &fields)).transpose()?;
        let write_concern_error = fields.value("writeConcernError").and_then(|value| value.as_document());
        let block_ms =
            fields.value("blockTimeMS").map(|value| integral(owner, "blockTimeMS", &value)).transpose()?;
        let blocks = fields.bool("blockConnection") == Some(true);
        let delay =
            block_ms.and_then(|ms| u64::try_from(ms).ok()).filter(|_| blocks).map(Duration::from_millis);
        let fault = Fault {
            delay,
            close_connection: fields.bool("closeConnection") == Some(true),
            error,
            has_taken_cursor,
            labels,
            write_concern_error: write_concern_error.map(|error| complete(error.to_document())),
        };
        Ok(FailCommand {
            mode,
            commands: if has_taken_cursor {
                vec!["getMore".to_owned()]
            } else {
                strings("failCommands").unwrap_or_default()
            },
            application: fields.str("appName").map(str::to_owned),
            fault,
            entered: 0,
        })
    }
}

fn fail_command_error(name: &str, code: i64, fields: &Fields<'_>) -> Result<Error> {
    let code = i32::try_from(code).map_err(|_| Error::bad_value("errorCode is out of range"))?;
    let error = Error::new(Code(code), format!("Failing command via '{name}' failpoint"));
    let extra = fields.element("errorExtraInfo").map(|element| element.value.to_vec());
    Ok(match extra {
        Some(details) => error.with_details(details),
        None => error,
    })
}

/// Adds `codeName` to an error that has only a code.
fn complete(mut error: Document) -> Document {
    if let (Some(Bson::Int32(code)), false) = (error.get("code"), error.contains_key("codeName")) {
        let name = Code(*code).name();
        error.insert("codeName", name);
    }
    error
}
