//! `saslContinue`: continues to sign in with a password or a token.

use access::conversation::Payload;
use base::Result;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::checks::authentication::conversation;
use crate::request::fields::{Accepts, Field, required};

const FIELDS: &[Field] = &[required("conversationId", Accepts::Integer), required("payload", Accepts::Any)];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    api_v1: true,
    needs: Needs::Nothing,
    audit: Audit::Never,
    ..Spec::asynchronous("saslContinue", "Continues to sign in with a password or a token.", |call| {
        Box::pin(run(call))
    })
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let id = call.fields.integer("conversationId")?.unwrap_or_default();
    let payload = Payload::read(call.fields.value("payload"))?;
    let interrupt = &call.context.interrupt;
    let fields = conversation::proceed(call.state, call.client, id, payload, interrupt).await?;
    Ok(Reply::from_document(&fields).ok())
}
