//! `killOp`: cancels a running operation of a client of any node.

use access::action;
use base::{Error, Result};
use document::Value;
use protocol::reply::Reply;
use router::{ClientRequest, OperationId};

use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{Accepts, Field, required};

const FIELDS: &[Field] = &[required("op", Accepts::Any)];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    admin_only: true,
    needs: Needs::Cluster(action("killop")),
    audit: Audit::Always,
    ..Spec::asynchronous("killOp", "Cancels a running operation.", |call| Box::pin(run(call)))
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let Some(Value::String(id)) = call.fields.value("op") else {
        return Err(Error::type_mismatch("killOp requires 'op' to be the 'opid' of an operation, a string"));
    };
    let OperationId { node, number } = id.parse()?;
    call.state.backend.client_operations(Some(node), ClientRequest::Kill(number)).await?;
    let mut reply = Reply::new();
    // Like MongoDB, does not tell whether the operation was still running.
    reply.str("info", "attempting to kill op");
    Ok(reply.ok())
}
