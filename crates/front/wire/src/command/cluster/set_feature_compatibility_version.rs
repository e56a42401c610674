//! `setFeatureCompatibilityVersion`: accepts only the version that the server emulates, which has no effect.

use access::action;
use base::{Code, Error, Result};
use document::Value;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{Accepts, Field, field, ignored};

const MISSING_CONFIRMATION: Code = Code(7_369_100);

/// The emulated version.
pub(super) const FEATURE_VERSION: &str = "8.0";

const FIELDS: &[Field] = &[
    field("confirm", Accepts::Bool),
    ignored("fromConfigServer", Accepts::Bool, "only for communication between MongoDB servers"),
];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    admin_only: true,
    writes: true,
    needs: Needs::Cluster(action("setFeatureCompatibilityVersion")),
    audit: Audit::Always,
    ..Spec::sync("setFeatureCompatibilityVersion", "Accepts the emulated version of MongoDB.", run)
};

fn run(call: &Call<'_>) -> Result<Reply> {
    match call.target.decode() {
        Some(Value::String(FEATURE_VERSION)) => {}
        Some(Value::String(other)) => {
            let message = format!(
                "Invalid feature compatibility version value '{other}': this server has only version '{FEATURE_VERSION}'"
            );
            return Err(Error::bad_value(message));
        }
        _ => {
            return Err(Error::type_mismatch("Command argument must be a version of MongoDB, as a string"));
        }
    }
    if call.fields.bool("confirm") != Some(true) {
        let message = format!(
            "Please re-run this command with 'confirm: true' to acknowledge the change of the version to {FEATURE_VERSION}"
        );
        return Err(Error::new(MISSING_CONFIRMATION, message));
    }
    Ok(Reply::new().ok())
}
