//! `timeseries`: the fields of a time series collection.

use base::{Error, Result};
use catalog::{TimeSeries, TimeSpacing};
use document::RawDoc;
use protocol::value::is_truthy;

use super::{invalid, saturating};
use crate::call::Call;
use crate::request::fields::{Accepts, Field, Fields, field, required};

/// The fields of `timeseries` in `create`.
pub(crate) const TIME_SERIES: &[Field] = &[
    field("bucketMaxSpanSeconds", Accepts::Integer),
    field("bucketRoundingSeconds", Accepts::Integer),
    field("granularity", Accepts::String),
    field("metaField", Accepts::String),
    required("timeField", Accepts::String),
];

/// The fields of `timeseries` in `collMod`.
pub(crate) const SPACING: &[Field] = &[
    field("bucketMaxSpanSeconds", Accepts::Integer),
    field("bucketRoundingSeconds", Accepts::Integer),
    field("granularity", Accepts::String),
];

/// Fields of `create` that a time series cannot have.
const INCOMPATIBLE: [&str; 7] = [
    "capped",
    "changeStreamPreAndPostImages",
    "clusteredIndex",
    "idIndex",
    "validationAction",
    "validationLevel",
    "validator",
];

/// `timeseries` of `create`.
pub(crate) fn time_series(call: &Call<'_>) -> Result<Option<TimeSeries>> {
    let Some(element) = call.fields.element("timeseries") else { return Ok(None) };
    let fields = Fields::read("create.timeseries", TIME_SERIES, RawDoc::new(element.value))?;
    let is_given = |name: &str| match name {
        "capped" | "clusteredIndex" => call.fields.value(name).is_some_and(|value| is_truthy(&value)),
        _ => call.fields.element(name).is_some(),
    };
    if let Some(name) = INCOMPATIBLE.into_iter().find(|name| is_given(name)) {
        return invalid(format!("'timeseries' is not allowed with '{name}'"));
    }
    let time_field = field_name("timeField", fields.str("timeField").unwrap_or_default())?;
    let meta_field = fields.str("metaField").map(|name| field_name("metaField", name)).transpose()?;
    if meta_field.as_deref() == Some("_id") || meta_field.as_ref() == Some(&time_field) {
        return invalid("'metaField' cannot be \"_id\" or the same as 'timeField'");
    }
    let spacing = SpacingFields::of(&fields)?.spacing()?;
    Ok(Some(TimeSeries { time_field, meta_field, spacing }))
}

fn field_name(option: &str, name: &str) -> Result<String> {
    if name.contains('\0') {
        return Err(Error::bad_value(format!("'{option}' cannot contain a null byte")));
    }
    if name.contains('.') {
        return invalid(format!("'{option}' must be a top-level field name, without '.'"));
    }
    Ok(name.to_owned())
}

/// The fields that tell the interval between measurements.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SpacingFields {
    granularity: Option<TimeSpacing>,
    /// `bucketMaxSpanSeconds`
    span: Option<u32>,
    /// `bucketRoundingSeconds`
    rounding: Option<u32>,
}

impl SpacingFields {
    /// Reads `timeseries` of `collMod`.
    pub(crate) fn read(document: RawDoc<'_>) -> Result<SpacingFields> {
        SpacingFields::of(&Fields::read("collMod.timeseries", SPACING, document)?)
    }

    fn of(fields: &Fields<'_>) -> Result<SpacingFields> {
        let granularity = fields.str("granularity");
        let granularity = granularity.map(|name| TimeSpacing::named(fields.owner, name));
        let seconds = |name: &str| {
            fields.value(name).map(|value| TimeSpacing::seconds(name, saturating(&value))).transpose()
        };
        let (span, rounding) = (seconds("bucketMaxSpanSeconds")?, seconds("bucketRoundingSeconds")?);
        Ok(SpacingFields { granularity: granularity.transpose()?, span, rounding })
    }

    /// The interval of a new collection.
    fn spacing(&self) -> Result<TimeSpacing> {
        TimeSpacing::choose(self.granularity, self.span, self.rounding)
    }

    /// The interval of a collection that has `current`. It never becomes shorter.
    pub(crate) fn change(&self, current: TimeSpacing) -> Result<TimeSpacing> {
        if let SpacingFields { granularity: None, span: None, rounding: None } = self {
            return Ok(current);
        }
        let new = self.spacing()?;
        match new.span_seconds().cmp(&current.span_seconds()) {
            std::cmp::Ordering::Less => invalid("the interval between measurements can only be increased"),
            std::cmp::Ordering::Equal => Ok(current),
            std::cmp::Ordering::Greater => Ok(new),
        }
    }
}
