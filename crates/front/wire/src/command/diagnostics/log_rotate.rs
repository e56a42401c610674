//! `logRotate`: opens the audit log again, so that its file can be renamed before. The server logs to standard error, which
//! the program that has started it rotates. A node that was started as `mongod` rotates the file of `--logpath`.

use access::action;
use base::{Code, Error, Result};
use document::Value;
use futures::FutureExt;
use futures::future::BoxFuture;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::node::facts::ProcessRequest;
use crate::request::fields::{Accepts, missing_field, wrong_type};

pub(crate) const SPEC: Spec = Spec {
    admin_only: true,
    needs: Needs::Cluster(action("logRotate")),
    audit: Audit::Always,
    ..Spec::asynchronous("logRotate", "Opens the audit log again.", run)
};

fn run<'c>(call: &'c Call<'_>) -> BoxFuture<'c, Result<Reply>> {
    rotate(call).boxed()
}

async fn rotate(call: &Call<'_>) -> Result<Reply> {
    let name = call.spec.name;
    let (of_server, of_audit) = match call.target.decode() {
        Some(Value::String("server")) => (true, false),
        Some(Value::String("audit")) => (false, true),
        Some(Value::String(other)) => {
            return Err(Error::new(Code::NO_SUCH_KEY, format!("Unknown log type '{other}' for rotation")));
        }
        Some(number) if number.is_number() => (true, true),
        None | Some(Value::Null | Value::Undefined) => return Err(missing_field(name, name)),
        Some(other) => return Err(wrong_type(name, name, other.kind(), Accepts::StringOrNumber)),
    };
    if of_server && call.state.is_mongod() {
        call.state.facts.request(ProcessRequest::RotateLog);
    }
    if let Some(log) = call.state.audit_log().filter(|_| of_audit) {
        log.reopen();
        let flushed = log.clone();
        // Fails only if the runtime is shutting down.
        let _ = tokio::task::spawn_blocking(move || flushed.flush()).await;
        if let Some(error) = log.rotation_error() {
            return Err(Error::new(Code::OPERATION_FAILED, error));
        }
    }
    Ok(Reply::new().ok())
}
