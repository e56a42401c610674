//! `getCmdLineOpts`: the command line of the server and its effective options.

use access::action;
use base::Result;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    admin_only: true,
    needs: Needs::Cluster(action("getCmdLineOpts")),
    audit: Audit::Never,
    ..Spec::sync("getCmdLineOpts", "The command line of the server and its effective options.", run)
};

fn run(call: &Call<'_>) -> Result<Reply> {
    let mut reply = Reply::new();
    reply.strings("argv", call.state.facts.arguments().iter().map(String::as_str));
    reply.value("parsed", &bson::Bson::Document(call.state.facts.parsed_options()));
    Ok(reply.ok())
}
