//! `dropRole`: removes a role, also from all users and roles that have it.

use access::{action, roles};
use base::Result;
use protocol::reply::Reply;

use super::{change, check_not_builtin, name_detail, named, remove_roles};
use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    writes: true,
    needs: Needs::Database(action("dropRole")),
    audit: Audit::Always,
    ..Spec::asynchronous("dropRole", "Removes a role.", |call| Box::pin(run(call)))
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let name = named(call)?;
    check_not_builtin(&name)?;
    change(call, name_detail("role", &name), &|access| {
        roles::check_exist(access, std::slice::from_ref(&name))?;
        Ok(remove_roles(access, |role| *role == name))
    })
    .await?;
    Ok(Reply::new().ok())
}
