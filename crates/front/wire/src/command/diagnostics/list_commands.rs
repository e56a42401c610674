//! `listCommands`: lists all commands.

use base::Result;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::command::TABLE;

pub(crate) const SPEC: Spec = Spec {
    any_fields: true,
    needs: Needs::Nothing,
    audit: Audit::Never,
    ..Spec::sync("listCommands", "Lists all commands with their descriptions.", run)
};

fn run(call: &Call<'_>) -> Result<Reply> {
    let mut reply = Reply::new();
    reply.begin_document("commands");
    for spec in TABLE.iter().filter(|spec| !spec.test_only || call.state.settings.test_commands) {
        reply.begin_document(spec.name);
        reply.str("help", spec.summary);
        reply.bool("requiresAuth", !matches!(spec.needs, Needs::Nothing));
        reply.bool("secondaryOk", false);
        reply.bool("adminOnly", spec.admin_only);
        reply.strings("apiVersions", spec.api_v1.then_some("1"));
        reply.strings("aliases", spec.aliases.iter().copied());
        reply.end();
    }
    reply.end();
    Ok(reply.ok())
}
