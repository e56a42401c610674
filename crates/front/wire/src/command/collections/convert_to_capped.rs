//! `convertToCapped`: makes a collection a capped one.

use access::action;
use base::{Code, Error, Result};
use catalog::CappedLimits;
use protocol::reply::Reply;

use super::collection_options::{saturating, size_bytes};
use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{Accepts, Field, field};

const FIELDS: &[Field] = &[field("size", Accepts::Any)];

pub(crate) const SPEC: Spec = Spec {
    any_fields: true,
    fields: FIELDS,
    writes: true,
    needs: Needs::Collection(action("convertToCapped")),
    audit: Audit::Always,
    ..Spec::asynchronous(
        "convertToCapped",
        "Makes a collection a capped one. Only its index on _id remains.",
        |call| Box::pin(run(call)),
    )
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let (namespace, limits) = (call.namespace()?, limits(call)?);
    call.state.backend.convert_to_capped(&call.context, namespace, limits).await?;
    Ok(Reply::new().ok())
}

/// The limits of the new capped collection: `size` alone. Fails with `InvalidOptions` (72) if it is not a positive number, and with
/// `BadValue` (2) if it is too large.
pub(super) fn limits(call: &Call<'_>) -> Result<CappedLimits> {
    match call.fields.value("size").filter(|size| size.is_number() && saturating(size) > 0) {
        Some(size) => Ok(CappedLimits { size_bytes: size_bytes("size", &size)?, documents_max: None }),
        None => {
            let message = format!("{} needs a 'size' greater than 0, in bytes", call.spec.name);
            Err(Error::new(Code::INVALID_OPTIONS, message))
        }
    }
}
