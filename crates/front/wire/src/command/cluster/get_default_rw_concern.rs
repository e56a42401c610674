//! `getDefaultRWConcern`: the default read and write concern.

use access::action;
use base::{Code, Error, Result};
use protocol::reply::Reply;

use super::default_concerns::DefaultConcerns;
use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{Accepts, Field, field};

const FIELDS: &[Field] = &[field("inMemory", Accepts::BoolOrNumber)];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    admin_only: true,
    needs: Needs::Cluster(action("getDefaultRWConcern")),
    audit: Audit::Never,
    ..Spec::sync("getDefaultRWConcern", "The default read and write concern.", run)
};

fn run(call: &Call<'_>) -> Result<Reply> {
    if call.write_concern.is_some() {
        let message = format!("Command {} does not support writeConcern", call.spec.name);
        return Err(Error::new(Code::INVALID_OPTIONS, message));
    }
    let mut reply = Reply::new();
    DefaultConcerns::read(&call.state.backend.settings()).show(call, &mut reply);
    if call.fields.bool("inMemory") == Some(true) {
        reply.bool("inMemory", true);
    }
    Ok(reply.ok())
}
