//! `saslContinue`: continues to sign in with a password or a token.

use access::conversation::Payload;
use base::Result;
use futures::FutureExt;
use futures::future::BoxFuture;
use protocol::reply::Reply;

use crate::authentication::conversation;
use crate::call::{Audit, Call, Needs, Spec};
use crate::fields::{Accepts, Field, required};

const FIELDS: &[Field] = &[required("conversationId", Accepts::Integer), required("payload", Accepts::Any)];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    api_v1: true,
    needs: Needs::Nothing,
    audit: Audit::Never,
    ..Spec::asynchronous("saslContinue", "Continues to sign in with a password or a token.", run)
};

fn run<'c>(call: &'c Call<'_>) -> BoxFuture<'c, Result<Reply>> {
    async move {
        let id = call.fields.integer("conversationId")?.unwrap_or_default();
        let payload = Payload::read(call.fields.value("payload"))?;
        let interrupt = &call.context.interrupt;
        let fields = conversation::proceed(call.state, call.client, id, payload, interrupt).await?;
        Ok(Reply::from_document(&fields).ok())
    }
    .boxed()
}
