//! `_isSelf`: identifies the process, so that a client can tell whether two addresses lead to the same node.

use base::Result;
use bson::Bson;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    any_fields: true,
    needs: Needs::Nothing,
    audit: Audit::Never,
    ..Spec::sync("_isSelf", "The `processId` that `hello` reports.", run)
};

fn run(call: &Call<'_>) -> Result<Reply> {
    let mut reply = Reply::new();
    reply.value("id", &Bson::ObjectId(call.state.process_id));
    Ok(reply.ok())
}
