//! `saslStart`: begins to sign in with a password or a token.

use access::conversation::{Payload, Start};
use base::{Error, Result};
use document::{RawDoc, Value};
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::checks::authentication::{conversation, current_access};
use crate::request::fields::{Accepts, Field, field, ignored, required};

const FIELDS: &[Field] = &[
    ignored("autoAuthorize", Accepts::Any, "every user who signs in has its roles"),
    required("mechanism", Accepts::String),
    field("options", Accepts::Object),
    required("payload", Accepts::Any),
];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    api_v1: true,
    needs: Needs::Nothing,
    audit: Audit::Never,
    ..Spec::asynchronous("saslStart", "Begins to sign in with a password or a token.", |call| {
        Box::pin(run(call))
    })
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let start = Start {
        database: call.database,
        mechanism: call.fields.str("mechanism").unwrap_or_default(),
        payload: Payload::read(call.fields.value("payload"))?,
        skips_last_message: skips_last_message(call)?,
        is_speculative: false,
    };
    let access = current_access(call.state).await;
    let fields = conversation::start(call.state, call.client, &access, start).await?;
    Ok(Reply::from_document(&fields).ok())
}

/// `options: {skipEmptyExchange}`. Like MongoDB, ignores other options.
fn skips_last_message(call: &Call<'_>) -> Result<bool> {
    let options = call.fields.element("options");
    match options.and_then(|options| RawDoc::new(options.value).get("skipEmptyExchange")) {
        None => Ok(false),
        Some(Value::Boolean(skips)) => Ok(skips),
        Some(_) => Err(Error::bad_value("skipEmptyExchange must be boolean")),
    }
}
