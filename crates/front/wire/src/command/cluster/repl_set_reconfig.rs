//! `replSetReconfig`: gives a node that was started as `mongod` another address for clients. In a cluster, the catalog decides on members.

use access::action;
use base::{Code, Error, Result};
use document::{DocRef, Value};
use protocol::reply::Reply;

use super::repl_set_initiate::configure;
use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{Accepts, Field, ignored};

const FIELDS: &[Field] = &[ignored("force", Accepts::BoolOrNumber, "the only member is a majority")];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    admin_only: true,
    needs: Needs::Cluster(action("replSetConfigure")),
    audit: Audit::Always,
    ..Spec::asynchronous(
        "replSetReconfig",
        "With `psdb mongod --replSet`: sets the member's address.",
        |call| Box::pin(run(call)),
    )
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let Some(set) = call.state.topology().set.filter(|_| call.state.is_mongod()) else {
        let message = "no such command: 'replSetReconfig'. PSDB does not support it: the catalog places replicas; \
                           use `psdb node` and `psdb shard`";
        return Err(Error::new(Code::COMMAND_NOT_FOUND, message));
    };
    let Some(Value::Document(DocRef::Raw(config))) = call.target.decode() else {
        return Err(Error::bad_value("replSetReconfig needs a configuration"));
    };
    configure(call, &set, config).await?;
    Ok(Reply::new().ok())
}
