//! `shutdown`: stops a node that was started as `mongod`, as its launchers expect. Other nodes belong to a service manager, and their
//! clients do not choose which one they reach (`docs/decisions/032-deliberate-refusals.md`).

use access::action;
use base::{Code, Error, Result};
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::node::facts::ProcessRequest;
use crate::request::fields::{Accepts, Field, ignored};

const ALONE: &str = "there is no secondary to wait for";
const FIELDS: &[Field] =
    &[ignored("force", Accepts::BoolOrNumber, ALONE), ignored("timeoutSecs", Accepts::Integer, ALONE)];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    admin_only: true,
    needs: Needs::Cluster(action("shutdown")),
    audit: Audit::Always,
    ..Spec::sync("shutdown", "With `psdb mongod`: stops the node. Others stop on SIGTERM.", run)
};

fn run(call: &Call<'_>) -> Result<Reply> {
    if !call.state.is_mongod() {
        let message = "no such command: 'shutdown'. PSDB does not support it: send SIGTERM to the process";
        return Err(Error::new(Code::COMMAND_NOT_FOUND, message));
    }
    if !call.state.settings.authorization && !call.client.peer.ip().to_canonical().is_loopback() {
        return Err(Error::new(
            Code::UNAUTHORIZED,
            "without --auth, only a client on localhost may stop the node",
        ));
    }
    call.state.facts.request(ProcessRequest::Stop);
    Ok(Reply::new().ok())
}
