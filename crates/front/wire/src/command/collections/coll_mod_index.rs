//! The field `index` of `collMod`: changes the options of an index.

use base::{Code, Error, Result};
use document::{RawDoc, Value};
use protocol::reply::Reply;
use router::command::{ChangeIndexCommand, IndexChange, IndexSelector};

use crate::call::Call;
use crate::command::indexes::selector::selector_of_key;
use crate::request::fields::{Accepts, Field, Fields, field, saturating};

/// The fields of `index`.
pub(crate) const INDEX: &[Field] = &[
    field("expireAfterSeconds", Accepts::Integer),
    field("hidden", Accepts::BoolOrNumber),
    field("keyPattern", Accepts::Object),
    field("name", Accepts::String),
    field("prepareUnique", Accepts::BoolOrNumber),
    field("unique", Accepts::BoolOrNumber),
];

/// Reads `index` and `dryRun`. `None` if the command changes no index.
pub(super) fn parse(call: &Call<'_>) -> Result<Option<ChangeIndexCommand>> {
    let refuse = |message: &str| Err(Error::new(Code::INVALID_OPTIONS, message));
    let dry_run = call.fields.bool("dryRun").unwrap_or(false);
    let Some(element) = call.fields.element("index") else {
        return if dry_run { refuse("dry run mode requires an index to become unique") } else { Ok(None) };
    };
    let fields = Fields::read("collMod.index", INDEX, RawDoc::new(element.value))?;
    let index = match (fields.str("name"), fields.value("keyPattern")) {
        (Some(name), None) => IndexSelector::Names(vec![name.to_owned()]),
        (None, Some(Value::Document(key))) => selector_of_key(key)?,
        (Some(_), Some(_)) => return refuse("Cannot specify both key pattern and name."),
        _ => return refuse("Must specify either index name or key pattern."),
    };
    let change = IndexChange {
        expire_after_s: fields.value("expireAfterSeconds").map(|value| seconds(&value)).transpose()?,
        hidden: fields.bool("hidden"),
        prepare_unique: fields.bool("prepareUnique"),
        unique: match fields.bool("unique") {
            Some(false) => return Err(Error::bad_value("Cannot make index non-unique")),
            unique => unique.is_some(),
        },
    };
    if change == IndexChange::default() {
        return refuse("no expireAfterSeconds, hidden, unique, or prepareUnique field");
    }
    if dry_run && change != (IndexChange { unique: true, ..IndexChange::default() }) {
        return refuse("dry run mode only applies to an index that becomes unique");
    }
    Ok(Some(ChangeIndexCommand { namespace: call.namespace()?, index, change, dry_run }))
}

/// Changes the index, and adds the options before and after to the reply.
pub(super) async fn run(call: &Call<'_>, command: ChangeIndexCommand, reply: &mut Reply) -> Result<()> {
    let change = command.change;
    let changed = call.state.backend.change_index(&call.context, command).await?;
    let (before, after) = (&changed.before, &changed.after);
    if change.expire_after_s.is_some() {
        let seconds = [("expireAfterSeconds_old", before), ("expireAfterSeconds_new", after)];
        for (name, options) in seconds {
            if let Some(seconds) = options.expire_after_s {
                reply.value(name, &i64::from(seconds).into());
            }
        }
    }
    if before.hidden != after.hidden {
        reply.bool("hidden_old", before.hidden);
        reply.bool("hidden_new", after.hidden);
    }
    if change.prepare_unique.is_some() && before.prepare_unique != after.prepare_unique {
        reply.bool("prepareUnique_old", before.prepare_unique);
        reply.bool("prepareUnique_new", after.prepare_unique);
    }
    if before.unique != after.unique {
        reply.bool("unique_new", after.unique);
    }
    Ok(())
}

/// `expireAfterSeconds` of `collMod`. Unlike `createIndexes`, it accepts too large numbers as the largest possible one.
fn seconds(value: &Value<'_>) -> Result<i32> {
    let seconds = saturating(value);
    if seconds < 0 {
        let message = "TTL index 'expireAfterSeconds' option cannot be less than 0";
        return Err(Error::new(Code::INVALID_OPTIONS, message));
    }
    Ok(i32::try_from(seconds).unwrap_or(i32::MAX))
}
