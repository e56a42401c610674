//! `startSession`: generates a session id. Drivers can also generate it themselves.

use base::Result;
use bson::{Binary, Bson, doc, spec::BinarySubtype};
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    any_fields: true,
    needs: Needs::SignIn,
    audit: Audit::Never,
    ..Spec::sync("startSession", "Generates a session id.", run)
};

fn run(call: &Call<'_>) -> Result<Reply> {
    let id = Binary { subtype: BinarySubtype::Uuid, bytes: call.state.new_session_id().0.to_vec() };
    let mut reply = Reply::new();
    reply.value("id", &Bson::Document(doc! { "id": id }));
    let minutes = call.state.settings.session_minutes();
    reply.i32("timeoutMinutes", minutes);
    Ok(reply.ok())
}
