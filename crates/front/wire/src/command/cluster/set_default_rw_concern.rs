//! `setDefaultRWConcern`: changes the default read and write concern of the cluster.

use access::action;
use base::{Code, Error, Result};
use document::{DocBuf, RawDoc};
use protocol::reply::Reply;

use super::default_concerns::{DefaultConcerns, parse_read_concern};
use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{Accepts, Field, field};
use crate::request::write_concern::{Nodes, WriteConcern};

const FIELDS: &[Field] =
    &[field("defaultReadConcern", Accepts::Object), field("defaultWriteConcern", Accepts::Object)];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    admin_only: true,
    writes: true,
    needs: Needs::Cluster(action("setDefaultRWConcern")),
    audit: Audit::Always,
    ..Spec::asynchronous("setDefaultRWConcern", "Changes the default read and write concern.", |call| {
        Box::pin(run(call))
    })
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let (read, write) = (call.document("defaultReadConcern"), call.document("defaultWriteConcern"));
    if read.is_none() && write.is_none() {
        let message =
            "At least one of the \"defaultReadConcern\" or \"defaultWriteConcern\" fields must be present";
        return Err(Error::bad_value(message));
    }
    let before = DefaultConcerns::read(&call.state.backend.settings());
    let mut after = before.clone();
    if let Some(read) = read {
        after.read = parse_read_concern(read.as_raw())?;
    }
    if let Some(write) = write {
        after.write = write_concern(call, &write, before.write.is_some())?;
    }
    if after != before {
        let change = after.change(call)?;
        call.state.change_settings(vec![change]).await?;
    }
    let mut reply = Reply::new();
    after.show(call, &mut reply);
    Ok(reply.ok())
}

/// Reads a default write concern. An empty one is only accepted as long as there is none.
fn write_concern(call: &Call<'_>, given: &DocBuf, is_set: bool) -> Result<Option<WriteConcern>> {
    let document: RawDoc<'_> = given.as_raw();
    if given.as_doc().is_empty() {
        let message = "The global default write concern cannot be unset once it is set.";
        return if is_set { Err(Error::new(Code::ILLEGAL_OPERATION, message)) } else { Ok(None) };
    }
    let concern = WriteConcern::parse(document)?;
    match concern.nodes {
        None => Err(Error::bad_value("The default write concern must have 'w'")),
        Some(Nodes::Number(0)) => {
            Err(Error::bad_value("The default write concern must be acknowledged: w > 0"))
        }
        Some(_) => concern.check(call.state.backend.copies_max()).map(|()| Some(concern)),
    }
}
