//! `connectionStatus`: the users of the connection, with their roles and privileges.

use base::Result;
use bson::{Bson, doc};
use catalog::access::{Privilege, role_documents};
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{Accepts, Field, field};

const FIELDS: &[Field] = &[field("showPrivileges", Accepts::BoolOrNumber)];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    needs: Needs::Nothing,
    audit: Audit::Never,
    ..Spec::sync("connectionStatus", "The authenticated users of the connection.", run)
};

fn run(call: &Call<'_>) -> Result<Reply> {
    let authority = call.state.authority(call.client);
    let users = authority.users.iter().map(|user| &user.name);
    let users = users.map(|name| Bson::Document(doc! { "user": &name.name, "db": &name.database }));
    let mut reply = Reply::new();
    reply.begin_document("authInfo");
    reply.values("authenticatedUsers", &users.collect::<Vec<_>>());
    reply.values("authenticatedUserRoles", &role_documents(&*authority.roles));
    if call.fields.bool("showPrivileges") == Some(true) {
        // Those of a client that may create the first user are not a user's.
        let privileges = if authority.users.is_empty() { Vec::new() } else { authority.privileges.list() };
        let privileges = privileges.iter().map(|privilege| Bson::Document(Privilege::to_document(privilege)));
        reply.values("authenticatedUserPrivileges", &privileges.collect::<Vec<_>>());
    }
    reply.end();
    Ok(reply.ok())
}
