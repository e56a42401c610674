//! `expireAfterSeconds` of a collection: how long after its time a document is deleted. The time is that of a measurement, or the
//! date in `_id`.

use base::{Error, Result};
use document::Value;

use super::{invalid, saturating};
use crate::call::Call;
use crate::request::fields::{Accepts, wrong_type};

/// `expireAfterSeconds` of `create`. `has_times` tells whether the documents of the collection have times.
pub(crate) fn expiry(call: &Call<'_>, has_times: bool) -> Result<Option<u64>> {
    let Some(value) = call.fields.value("expireAfterSeconds") else { return Ok(None) };
    if !has_times {
        return invalid(
            "'expireAfterSeconds' is only supported on time-series collections or when the 'clusteredIndex' option is specified",
        );
    }
    seconds(&value, now_s(call)).map(Some)
}

/// `expireAfterSeconds` of `collMod`. It is only valid for some collections, so it is checked when the collection is known.
#[derive(Clone, Debug)]
pub(crate) struct ExpiryField {
    value: bson::Bson,
    now_s: i64,
}

impl ExpiryField {
    /// `None` if the command does not have the field.
    pub(crate) fn read(call: &Call<'_>) -> Result<Option<ExpiryField>> {
        let Some(value) = call.fields.value("expireAfterSeconds") else { return Ok(None) };
        if !value.is_number() && !matches!(value, Value::String(_)) {
            return Err(wrong_type("collMod", "expireAfterSeconds", value.kind(), Accepts::StringOrNumber));
        }
        Ok(Some(ExpiryField { value: value.to_bson(), now_s: now_s(call) }))
    }

    /// The new value. `None` if documents do not expire any more.
    pub(crate) fn value(&self) -> Result<Option<u64>> {
        match Value::from(&self.value) {
            Value::String("off") => Ok(None),
            Value::String(other) => {
                invalid(format!("'expireAfterSeconds' must be a number or 'off', not '{other}'"))
            }
            number => seconds(&number, self.now_s).map(Some),
        }
    }
}

fn now_s(call: &Call<'_>) -> i64 {
    call.state.clock.wall_ms() / 1_000
}

/// Fails with `InvalidOptions` (72) if no document could ever expire, because the time would be before 1970.
fn seconds(value: &Value<'_>, now_s: i64) -> Result<u64> {
    let given = saturating(value);
    let seconds = u64::try_from(given).map_err(|_| {
        let message = "TTL index 'expireAfterSeconds' option cannot be less than 0";
        Error::new(base::Code::INVALID_OPTIONS, message)
    })?;
    if given > now_s {
        return invalid(format!(
            "TTL index 'expireAfterSeconds' option cannot exceed time since last epoch ({now_s}s), found {given}"
        ));
    }
    Ok(seconds)
}
