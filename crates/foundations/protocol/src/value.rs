//! How both sides read the values in commands and replies.

use document::Value;
use document::number::Number;

/// MongoDB's conversion to a boolean: everything is true except false, zero, null and undefined.
#[inline]
pub fn is_truthy(value: &Value<'_>) -> bool {
    match value {
        Value::Boolean(flag) => *flag,
        Value::Null | Value::Undefined => false,
        value => Number::of(value).is_none_or(|number| number.compare(Number::Int(0)).is_ne()),
    }
}
