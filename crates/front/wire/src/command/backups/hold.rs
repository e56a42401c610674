//! `psdbHold`: a backup says how far it is, so that the change logs keep what it needs. With `forget`, the cluster forgets it.

use base::{Error, Result, Timestamp};
use bson::{Bson, doc};
use catalog::Hold;
use monitoring::usage::LatencyKind;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::checks::audit;
use crate::command::rules;
use crate::request::fields::{Accepts, Field, field, missing_field, required};

/// Most bytes of an id, a location or a description of damage.
const TEXT_BYTES_MAX: usize = 4_096;

const FIELDS: &[Field] = &[
    field("damage", Accepts::String),
    field("damaged", Accepts::Any),
    field("encrypted", Accepts::Bool),
    field("follows", Accepts::Bool),
    field("forget", Accepts::Bool),
    field("held", Accepts::Any),
    field("id", Accepts::String),
    required("location", Accepts::String),
    field("restorable", Accepts::Any),
    field("verified", Accepts::Any),
];

const NAME: &str = "psdbHold";

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    admin_only: true,
    writes: true,
    latency: LatencyKind::None,
    needs: Needs::Rule(rules::back_up),
    audit: Audit::When(is_audited),
    ..Spec::asynchronous(NAME, "Tells the cluster how far a backup is. Specific to PSDB.", |call| {
        Box::pin(run(call))
    })
};

/// A backup that follows the cluster reports every few seconds. Its beginning is recorded by `psdbChanges`.
fn is_audited(call: &Call<'_>) -> bool {
    call.fields.bool("forget") == Some(true) || call.fields.bool("follows") != Some(true)
}

async fn run(call: &Call<'_>) -> Result<Reply> {
    let location = text(call, "location")?;
    if call.fields.bool("forget") == Some(true) {
        call.state.backend.forget_backups(&location).await?;
        audit::describe(call, NAME, doc! { "forget": location });
        return Ok(Reply::new().ok());
    }
    let held = time(call, "held")?.ok_or_else(|| missing_field(NAME, "held"))?;
    let (restorable, follows) = (time(call, "restorable")?, call.fields.bool("follows") == Some(true));
    let damage =
        time(call, "damaged")?.map(|found| text(call, "damage").map(|what| (found, what))).transpose()?;
    let verified_ms = match call.fields.value("verified").map(|value| value.to_bson()) {
        None | Some(Bson::Null) => None,
        Some(Bson::DateTime(date)) => Some(date.timestamp_millis()),
        Some(_) => return Err(Error::type_mismatch("'verified' must be a date")),
    };
    let hold = Hold {
        id: text(call, "id")?,
        location,
        held,
        restorable,
        renewed: held,
        follows,
        verified_ms,
        damage,
        is_encrypted: call.fields.bool("encrypted"),
    };
    let mut reply = Reply::new();
    reply.i64("version", call.state.backend.hold(hold).await?);
    Ok(reply.ok())
}

fn text(call: &Call<'_>, name: &str) -> Result<String> {
    match call.fields.str(name).ok_or_else(|| missing_field(NAME, name))? {
        text if text.len() <= TEXT_BYTES_MAX => Ok(text.to_owned()),
        _ => Err(Error::bad_value(format!("'{name}' has more than {TEXT_BYTES_MAX} bytes"))),
    }
}

fn time(call: &Call<'_>, name: &str) -> Result<Option<Timestamp>> {
    match call.fields.value(name).map(|value| value.to_bson()) {
        None | Some(Bson::Null) => Ok(None),
        Some(Bson::Timestamp(time)) => Ok(Some(Timestamp { seconds: time.time, counter: time.increment })),
        Some(_) => Err(Error::type_mismatch(format!("'{name}' must be a timestamp"))),
    }
}
