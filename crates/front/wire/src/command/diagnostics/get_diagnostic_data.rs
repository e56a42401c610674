//! `getDiagnosticData`: the metrics of the server in the form in which Prometheus exporters for MongoDB read them.
//!
//! The sample is taken for each request. It has only this node's figures, so it never waits for another node.

use access::action;
use base::Result;
use bson::doc;
use protocol::reply::Reply;

use super::server_status;
use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    admin_only: true,
    needs: Needs::Cluster(action("serverStatus")),
    audit: Audit::Never,
    ..Spec::sync("getDiagnosticData", "The result of `serverStatus`, for monitoring tools.", run)
};

fn run(call: &Call<'_>) -> Result<Reply> {
    let now = || bson::DateTime::from_millis(call.state.clock.wall_ms());
    let data = doc! { "start": now(), "serverStatus": server_status::status(call.state), "end": now() };
    Ok(Reply::from_document(&doc! { "data": data }).ok())
}
