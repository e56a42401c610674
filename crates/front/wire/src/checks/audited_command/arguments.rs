//! The arguments of an administrative command, as the audit log shows them.
//!
//! Always holds: a string, document or array is hidden unless its field is listed here. So the field of a new command reveals nothing.

use access::audit::shortened;
use bson::{Bson, Document};
use document::Value;

use crate::call::Call;

const HIDDEN: &str = "###";
/// About the most bytes of one argument.
const ARGUMENT_BYTES_MAX: usize = 4_096;
/// What a value counts in addition to its text.
const VALUE_BYTES: usize = 8;
/// Some commands accept any number of fields.
const ARGUMENTS_MAX: usize = 32;

/// The arguments that have only names and settings, at any depth.
#[rustfmt::skip]
const SHOWN: &[&str] = &[
    "authenticationRestrictions", "blockCompressor", "cancelDrain", "changeStreamPreAndPostImages", "defaultReadConcern",
    "defaultWriteConcern", "drain", "expireAfterSeconds", "home", "id", "index", "key", "killAllSessions", "location",
    "logComponentVerbosity", "mechanisms", "name", "only", "op", "placementKey", "privileges", "remove", "roles", "setClusterParameter",
    "storageEngine", "survive", "timeseries", "to", "toCollection", "usersInfo", "validationAction", "validationLevel", "viewOn",
];

/// The commands whose `id` is that of a backup or an index. Elsewhere it is the `_id` of a document, which is hidden even if it is a number.
const WITH_OWN_ID: [&str; 3] = ["dropSearchIndex", "psdbHold", "updateSearchIndex"];

/// The command without the fields that all commands have. Of stages only the names are shown, and of indexes no filters.
pub(super) fn shown(call: &Call<'_>) -> Document {
    let own = call.body().iter().filter(|(name, _)| !call.generic.declares(name)).take(ARGUMENTS_MAX);
    let shown = own.enumerate().map(|(position, (name, value))| {
        let mut left_bytes = ARGUMENT_BYTES_MAX;
        let mut copied = |is_shown: IsShown| copy(value, is_shown, &mut left_bytes);
        let value = match name {
            "id" if !WITH_OWN_ID.contains(&call.spec.name) => HIDDEN.into(),
            "as" | "scope" if call.spec.name == "psdbUndo" => copied(|_, _| false),
            "pipeline" => copied(|_, _| false),
            "indexes" => copied(is_setting),
            _ if is_setting(name, &value) || position == 0 && value.as_str().is_some() => copied(|_, _| true),
            _ => HIDDEN.into(),
        };
        (shortened(name), value)
    });
    shown.collect()
}

/// Selects the fields of a document.
type IsShown = fn(&str, &Value<'_>) -> bool;

fn is_setting(name: &str, value: &Value<'_>) -> bool {
    SHOWN.contains(&name) || value.is_number() || matches!(value, Value::Boolean(_))
}

fn copy(value: Value<'_>, is_shown: IsShown, left_bytes: &mut usize) -> Bson {
    *left_bytes = left_bytes.saturating_sub(VALUE_BYTES + value.as_str().map_or(0, str::len));
    match value {
        Value::String(text) => shortened(text).into(),
        Value::Array(values) => {
            let mut copied = Vec::from_iter(
                values.iter().map_while(|value| (*left_bytes > 0).then(|| copy(value, is_shown, left_bytes))),
            );
            copied.extend((copied.len() < values.len()).then(|| "...".into()));
            copied.into()
        }
        Value::Document(fields) => {
            let mut copied = Document::new();
            for (name, value) in fields.iter() {
                *left_bytes = left_bytes.saturating_sub(VALUE_BYTES + name.len());
                if *left_bytes == 0 {
                    copied.insert("...", HIDDEN);
                    break;
                }
                copied.insert(
                    name,
                    if is_shown(name, &value) { copy(value, |_, _| true, left_bytes) } else { HIDDEN.into() },
                );
            }
            copied.into()
        }
        Value::Boolean(_) | Value::Int32(_) | Value::Int64(_) | Value::Double(_) => value.to_bson(),
        _ => HIDDEN.into(),
    }
}
