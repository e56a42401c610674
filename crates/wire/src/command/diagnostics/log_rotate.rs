//! `logRotate`: opens the audit log again, so that its file can be renamed before. The server logs to standard error, which
//! the program that has started it rotates.

use access::action;
use base::{Code, Error, Result};
use document::Value;
use protocol::reply::Reply;

use crate::call::{Call, Needs, Spec};
use crate::fields::{Accepts, missing_field, wrong_type};

pub(crate) const SPEC: Spec = Spec {
    admin_only: true,
    needs: Needs::Cluster(action("logRotate")),
    ..Spec::sync("logRotate", "Opens the audit log again.", run)
};

fn run(call: &Call<'_>) -> Result<Reply> {
    let name = call.spec.name;
    match call.target.decode() {
        Some(Value::String("server")) => return Ok(Reply::new().ok()),
        Some(Value::String("audit")) => {}
        Some(Value::String(other)) => {
            return Err(Error::new(Code::NO_SUCH_KEY, format!("Unknown log type '{other}' for rotation")));
        }
        Some(number) if number.is_number() => {}
        None | Some(Value::Null | Value::Undefined) => return Err(missing_field(name, name)),
        Some(other) => return Err(wrong_type(name, name, other.kind(), Accepts::StringOrNumber)),
    }
    if let Some(log) = call.state.audit_log() {
        log.reopen();
    }
    Ok(Reply::new().ok())
}
