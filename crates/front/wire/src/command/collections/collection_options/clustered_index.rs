//! `clusteredIndex`: requests a collection that is stored in the order of `_id`, which every collection is.

use base::{Code, Error, Result};
use document::{RawDoc, Value};
use protocol::value::is_truthy;

use super::{invalid, saturating};
use crate::call::Call;
use crate::request::fields::{Accepts, Field, Fields, field, required, wrong_type};

const CLUSTERED_NOT_UNIQUE: Code = Code(5_979_700);
const INVALID_CLUSTERED_INDEX: Code = Code(5_979_703);
const CLUSTERED_WRONG_VERSION: Code = Code(5_979_704);
const CLUSTERED_AND_CAPPED: Code = Code(6_049_200);
const MAX_WITHOUT_CAPPED: Code = Code(6_049_204);

/// The fields of `clusteredIndex`.
pub(crate) const CLUSTERED_INDEX: &[Field] = &[
    required("key", Accepts::Object),
    field("name", Accepts::String),
    required("unique", Accepts::BoolOrNumber),
    field("v", Accepts::Integer),
];

/// The name of the clustered index, if the command requests one.
pub(crate) fn clustered_index(call: &Call<'_>) -> Result<Option<String>> {
    let refuse = |code, message: &str| Err(Error::new(code, message));
    let Some(element) = call.fields.element("clusteredIndex") else { return Ok(None) };
    let value = element.decode().unwrap_or(Value::Null);
    if matches!(value, Value::Null | Value::Undefined) {
        return Err(wrong_type("create", "clusteredIndex", value.kind(), Accepts::Object));
    }
    if call.fields.bool("capped") == Some(true) {
        return refuse(CLUSTERED_AND_CAPPED, "a capped collection cannot have a clustered index");
    }
    match value {
        Value::Document(_) => {}
        Value::Boolean(_) | Value::Int32(_) | Value::Int64(_) | Value::Double(_) | Value::Decimal128(_) => {
            return match is_truthy(&value) {
                true => {
                    refuse(INVALID_CLUSTERED_INDEX, "'clusteredIndex' must be {key: {_id: 1}, unique: true}")
                }
                false => Ok(None),
            };
        }
        other => return Err(wrong_type("create", "clusteredIndex", other.kind(), Accepts::Object)),
    }
    let fields = Fields::read("create.clusteredIndex", CLUSTERED_INDEX, RawDoc::new(element.value))?;
    if call.fields.element("max").is_some() {
        return refuse(MAX_WITHOUT_CAPPED, "'max' is only allowed for capped collections");
    }
    if call.fields.element("idIndex").is_some() {
        return invalid("'clusteredIndex' is not allowed with 'idIndex'");
    }
    if fields.bool("unique") != Some(true) {
        return refuse(CLUSTERED_NOT_UNIQUE, "the clustered index must be unique");
    }
    if fields.value("v").is_some_and(|version| saturating(&version) != 2) {
        return refuse(CLUSTERED_WRONG_VERSION, "the version of the clustered index must be 2");
    }
    let key = fields.value("key").and_then(|key| key.as_document());
    let is_of_id = key.is_some_and(|key| {
        let mut parts = key.iter();
        matches!(parts.next(), Some(("_id", order)) if saturating(&order) == 1) && parts.next().is_none()
    });
    if !is_of_id {
        let message = "the key of the clustered index must be {_id: 1}";
        return Err(Error::new(Code::INVALID_INDEX_SPECIFICATION_OPTION, message));
    }
    Ok(Some(fields.str("name").unwrap_or("_id_").to_owned()))
}
