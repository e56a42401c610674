//! `psdbReshard`: pauses or resumes a reshard. For `psdb reshard`.

use access::action;
use base::{Code, Error, Result};
use futures::FutureExt;
use futures::future::BoxFuture;
use protocol::reply::Reply;

use super::full_namespace::full_namespace;
use crate::call::{Call, Needs, Spec};
use crate::fields::{Accepts, Field, field};

const FIELDS: &[Field] = &[field("pause", Accepts::Bool), field("resume", Accepts::Bool)];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    admin_only: true,
    needs: Needs::FullNamespace(action("reshardCollection")),
    ..Spec::asynchronous("psdbReshard", "Pauses or resumes a `reshardCollection`. Specific to PSDB.", run)
};

fn run<'c>(call: &'c Call<'_>) -> BoxFuture<'c, Result<Reply>> {
    async move {
        let wanted = |name| call.fields.bool(name) == Some(true);
        let paused = match (wanted("pause"), wanted("resume")) {
            (true, false) => true,
            (false, true) => false,
            _ => {
                let message = "psdbReshard requires exactly one of: pause, resume";
                return Err(Error::new(Code::INVALID_OPTIONS, message));
            }
        };
        call.state.backend.pause_reshard(&call.context, &full_namespace(call)?, paused).await?;
        Ok(Reply::new().ok())
    }
    .boxed()
}
