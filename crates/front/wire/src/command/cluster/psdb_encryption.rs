//! `psdbEncryption`: asks all encrypted nodes to read their master key again, or to rewrite their data. For `psdb encryption`.
//!
//! The reply has the number of the request, and `psdbHealth` shows how far each node has followed it.

use access::action;
use advice::doctor::encryption::{KeyRequests, REWRITE_SETTING, ROTATION_SETTING};
use base::{Error, Result};
use bson::doc;
use catalog::SettingChange;
use document::Value;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    admin_only: true,
    writes: true,
    audit: Audit::Always,
    needs: Needs::Cluster(action("setParameter")),
    ..Spec::asynchronous(
        "psdbEncryption",
        "Asks encrypted nodes to change their master key, or to rewrite their data. Specific to PSDB.",
        |call| Box::pin(run(call)),
    )
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let last = KeyRequests::of(&call.state.backend.settings());
    let (setting, last) = match call.body().get("psdbEncryption") {
        Some(Value::String("rotate")) => (ROTATION_SETTING, last.rotation),
        Some(Value::String("rewrite")) => (REWRITE_SETTING, last.rewrite),
        _ => {
            return Err(Error::bad_value(
                "psdbEncryption must be \"rotate\" or \"rewrite\"; psdbHealth has the state of each node",
            ));
        }
    };
    // A mere count could repeat, if this node's catalog lags or a recovery has lost a request.
    let request = call.state.clock.wall_ms().max(last.saturating_add(1));
    call.state.change_settings(vec![SettingChange::set(setting, request)?]).await?;
    Ok(Reply::from_document(&doc! { "request": request }).ok())
}
