//! `psdbMove`: cancels the move of a replica, whether a user or the balancer has started it. For `psdb shard move
//! --cancel`.

use access::action;
use base::{Code, Error, Result};
use protocol::reply::Reply;

use super::full_namespace::{full_namespace, selector};
use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{Accepts, Field, field};

const FIELDS: &[Field] =
    &[field("bounds", Accepts::Array), field("cancel", Accepts::Bool), field("find", Accepts::Object)];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    admin_only: true,
    needs: Needs::FullNamespace(action("moveChunk")),
    audit: Audit::Always,
    ..Spec::asynchronous(
        "psdbMove",
        "Cancels the move of a replica to another node. Specific to PSDB.",
        |call| Box::pin(run(call)),
    )
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    if call.fields.bool("cancel") != Some(true) {
        let message = "psdbMove can only cancel moves: it requires cancel: true";
        return Err(Error::new(Code::INVALID_OPTIONS, message));
    }
    let (namespace, shard) = (full_namespace(call)?, selector(call, &["find"])?);
    let node = call.state.backend.cancel_move(&namespace, &shard).await?;
    let mut reply = Reply::new();
    reply.str("staysOn", &node);
    Ok(reply.ok())
}
