//! `validate`: checks that the indexes of a collection match its documents.

use access::action;
use base::Result;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{Accepts, Field, Unless, ignored, refused};

const NO_REPAIR: &str = "a corrupt replica is replaced with a copy of another one";

const FIELDS: &[Field] = &[
    ignored("background", Accepts::BoolOrNumber, "validation never blocks writes"),
    ignored("checkBSONConformance", Accepts::BoolOrNumber, "always done"),
    ignored("enforceFastCount", Accepts::BoolOrNumber, "always done"),
    refused("fixMultikey", Accepts::BoolOrNumber, Unless::False, NO_REPAIR),
    ignored("full", Accepts::BoolOrNumber, "always done"),
    refused(
        "metadata",
        Accepts::BoolOrNumber,
        Unless::False,
        "documents and indexes are always checked together",
    ),
    refused("repair", Accepts::BoolOrNumber, Unless::False, NO_REPAIR),
];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    any_fields: true,
    needs: Needs::Collection(action("validate")),
    audit: Audit::Always,
    ..Spec::asynchronous("validate", "Checks that the indexes of a collection match its documents.", |call| {
        Box::pin(run(call))
    })
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let answer = call.state.backend.validate(&call.context, call.namespace()?).await?;
    Ok(Reply::from_document(&answer).ok())
}
