//! The arguments that commands have in common which create and change users or roles. A property that is not given stays as
//! it is.

use access::Authority;
use base::Result;
use bson::{Binary, spec::BinarySubtype};
use catalog::access::{Privilege, Restriction};
use catalog::{AccessName, RoleRecord, UserRecord};

use super::privileges::{check_within, given_privileges, may_grant_privileges};
use super::restrictions::given_restrictions;
use super::{given_roles, may_grant, may_restrict};
use crate::call::Call;

/// The properties of a user, except how to sign in.
pub(super) struct UserArguments {
    pub(super) roles: Option<Vec<AccessName>>,
    custom_data: Option<Binary>,
    restrictions: Option<Vec<Restriction>>,
}

impl UserArguments {
    pub(super) fn read(call: &Call<'_>) -> Result<UserArguments> {
        let custom_data = call.document("customData");
        Ok(UserArguments {
            roles: given_roles(call)?,
            custom_data: custom_data.map(|data| binary(BinarySubtype::Generic, data.bytes())),
            restrictions: given_restrictions(call)?,
        })
    }

    pub(super) fn apply(&self, user: &mut UserRecord) {
        replace(&mut user.roles, self.roles.as_ref());
        replace(&mut user.restrictions, self.restrictions.as_ref());
        if self.custom_data.is_some() {
            user.custom_data.clone_from(&self.custom_data);
        }
    }
}

/// The properties of a role.
pub(super) struct RoleArguments {
    privileges: Option<Vec<Privilege>>,
    roles: Option<Vec<AccessName>>,
    restrictions: Option<Vec<Restriction>>,
}

impl RoleArguments {
    /// Fails if the role called `name` cannot have the privileges.
    pub(super) fn read(call: &Call<'_>, name: &AccessName) -> Result<RoleArguments> {
        let privileges = given_privileges(call)?.map(|privileges| privileges.list());
        check_within(name, privileges.as_deref().unwrap_or_default())?;
        Ok(RoleArguments { privileges, roles: given_roles(call)?, restrictions: given_restrictions(call)? })
    }

    /// Whether a client may give these properties to a role.
    pub(super) fn may_assign(call: &Call<'_>, authority: &Authority) -> Result<bool> {
        let privileges = given_privileges(call)?.unwrap_or_default().list();
        Ok(may_grant(authority, &given_roles(call)?.unwrap_or_default())
            && may_grant_privileges(authority, &privileges)
            && may_restrict(call, authority))
    }

    /// The roles to inherit.
    pub(super) fn inherited(&self) -> &[AccessName] {
        self.roles.as_deref().unwrap_or_default()
    }

    pub(super) fn apply(&self, role: &mut RoleRecord) {
        replace(&mut role.privileges, self.privileges.as_ref());
        replace(&mut role.roles, self.roles.as_ref());
        replace(&mut role.restrictions, self.restrictions.as_ref());
    }
}

/// Replaces a property if there is a new value.
fn replace<T: Clone>(property: &mut T, new: Option<&T>) {
    if let Some(new) = new {
        property.clone_from(new);
    }
}

pub(super) fn binary(subtype: BinarySubtype, bytes: &[u8]) -> Binary {
    Binary { subtype, bytes: bytes.to_vec() }
}
