//! `whatsmyuri`: the address of the client as seen by the server.

use base::Result;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    any_fields: true,
    needs: Needs::Nothing,
    audit: Audit::Never,
    ..Spec::sync("whatsmyuri", "The address of the client as seen by the server.", run)
};

fn run(call: &Call<'_>) -> Result<Reply> {
    let mut reply = Reply::new();
    reply.str("you", &call.client.peer.to_string());
    Ok(reply.ok())
}
