//! `configureFailPoint`: fault injection for tests. Exists only if test commands are enabled.

use base::{Error, Result};
use document::Value;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{Accepts, Field, field, required};

const FIELDS: &[Field] = &[field("data", Accepts::Object), required("mode", Accepts::StringOrObject)];

pub(crate) const SPEC: Spec = Spec {
    any_fields: true,
    fields: FIELDS,
    admin_only: true,
    test_only: true,
    needs: Needs::Nothing,
    audit: Audit::Always,
    ..Spec::sync(
        "configureFailPoint",
        "Sets the fail point `failCommand` or `failGetMoreAfterCursorCheckout`, for the test suites of drivers.",
        run,
    )
};

fn run(call: &Call<'_>) -> Result<Reply> {
    let Some(Value::String(name)) = call.target.decode() else {
        return Err(Error::type_mismatch(
            "configureFailPoint requires the name of a fail point, as a string",
        ));
    };
    let mode = call.fields.value("mode").unwrap_or(Value::Null);
    let data = call.document("data");
    let entered = call.state.fail_points.configure(name, &mode, data.as_ref().map(|data| data.as_raw()))?;
    let mut reply = Reply::new();
    reply.i64("count", entered);
    Ok(reply.ok())
}
