//! `revokePrivilegesFromRole`: removes privileges from a role. A privilege on a whole database stays when one on a
//! collection is revoked.

use access::{Privileges, action};
use base::Result;
use protocol::reply::Reply;

use super::privileges::{PRIVILEGES, some_privileges};
use super::{change, change_role, name_detail, named};
use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    fields: PRIVILEGES,
    writes: true,
    needs: Needs::Database(action("revokeRole")),
    audit: Audit::Always,
    ..Spec::asynchronous("revokePrivilegesFromRole", "Removes privileges from a role.", |call| {
        Box::pin(run(call))
    })
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let (name, revoked) = (named(call)?, some_privileges(call)?);
    change(call, name_detail("role", &name), &|access| {
        change_role(access, &name, |role| {
            let mut privileges = Privileges::default();
            role.privileges.iter().for_each(|privilege| privileges.add_stored(privilege));
            revoked.iter().for_each(|privilege| privileges.remove_stored(privilege));
            role.privileges = privileges.list();
            Ok(())
        })
    })
    .await?;
    Ok(Reply::new().ok())
}
