//! `authenticate`: signs in with the client's certificate.

use base::{Error, Result};
use protocol::reply::Reply;
use protocol::sasl::X509;

use crate::call::{Audit, Call, Needs, Spec};
use crate::checks::authentication::with_certificate;
use crate::request::fields::{Accepts, Field, field, required};

const FIELDS: &[Field] = &[required("mechanism", Accepts::String), field("user", Accepts::String)];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    api_v1: true,
    needs: Needs::Nothing,
    audit: Audit::Never,
    ..Spec::asynchronous("authenticate", "Signs in with the client's certificate.", |call| {
        Box::pin(run(call))
    })
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let mechanism = call.fields.str("mechanism").unwrap_or_default();
    if mechanism != X509 {
        return Err(Error::bad_value(format!("Unsupported mechanism: {mechanism}")));
    }
    let expected = call.fields.str("user");
    let user = with_certificate(call.state, call.client, call.database, expected).await?;
    let mut reply = Reply::new();
    reply.str("dbname", call.database);
    reply.str("user", &user);
    Ok(reply.ok())
}
