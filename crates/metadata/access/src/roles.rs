//! Roles with all that they inherit.

use std::collections::BTreeSet;

use base::{Code, Error, Result};
use catalog::access::Restriction;
use catalog::{Access, AccessName};

use crate::builtin;
use crate::privileges::Privileges;

/// These roles and all that they inherit.
pub fn with_inherited<'r>(
    access: &Access,
    roles: impl IntoIterator<Item = &'r AccessName>,
) -> BTreeSet<AccessName> {
    let mut waiting: Vec<AccessName> = roles.into_iter().cloned().collect();
    let mut found = BTreeSet::new();
    while let Some(name) = waiting.pop() {
        if !found.contains(&name) {
            waiting.extend(access.roles.get(&name).into_iter().flat_map(|role| role.roles.iter().cloned()));
            found.insert(name);
        }
    }
    found
}

/// What these roles allow by themselves, without the roles that they inherit.
pub fn privileges<'r>(access: &Access, roles: impl IntoIterator<Item = &'r AccessName>) -> Privileges {
    let mut privileges = Privileges::default();
    for name in roles {
        // A role that was dropped after it was granted allows nothing.
        if !builtin::add_privileges(name, &mut privileges)
            && let Some(role) = access.roles.get(name)
        {
            role.privileges.iter().for_each(|privilege| privileges.add_stored(privilege));
        }
    }
    privileges
}

/// The restrictions of these roles, without those that they inherit. Each list must allow a client.
pub fn restrictions<'a>(
    access: &'a Access,
    roles: impl IntoIterator<Item = &'a AccessName>,
) -> Vec<&'a [Restriction]> {
    let defined = roles.into_iter().filter_map(|name| access.roles.get(name));
    defined.map(|role| role.restrictions.as_slice()).filter(|list| !list.is_empty()).collect()
}

/// Fails with `RoleNotFound` (31) unless all of these roles exist.
pub fn check_exist(access: &Access, roles: &[AccessName]) -> Result<()> {
    let missing = roles.iter().find(|name| !builtin::is_builtin(name) && !access.roles.contains_key(name));
    missing.map_or(Ok(()), |name| Err(not_found(name)))
}

/// `RoleNotFound` (31)
pub fn not_found(name: &AccessName) -> Error {
    Error::new(Code::ROLE_NOT_FOUND, format!("Could not find role: {name}"))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use catalog::RoleRecord;
    use catalog::access::{Privilege, Resource};

    use super::*;
    use crate::action::actions;
    use crate::privileges::Securable;

    fn role(name: &str, collection: &str, inherits: &[&str]) -> RoleRecord {
        let resource = Resource::Collection { database: "shop".into(), collection: collection.into() };
        RoleRecord {
            name: AccessName::new("shop", name),
            privileges: vec![Privilege { resource, actions: vec!["find".into()] }],
            roles: inherits.iter().map(|name| AccessName::new("shop", *name)).collect(),
            restrictions: Vec::new(),
        }
    }

    #[test]
    fn a_role_has_the_privileges_of_all_roles_that_it_inherits() {
        let defined = [
            role("clerk", "orders", &["packer"]),
            role("packer", "parcels", &["clerk", "gone"]),
            role("other", "secrets", &[]),
        ];
        let roles = defined.into_iter().map(|role| (role.name.clone(), Arc::new(role))).collect();
        let access = Access { roles, ..Access::default() };
        let inherited = with_inherited(&access, &[AccessName::new("shop", "clerk")]);
        let privileges = privileges(&access, &inherited);
        let allowed =
            |collection| privileges.allow(Securable::Collection("shop", collection), actions("find"));
        assert_eq!(["orders", "parcels", "secrets"].map(allowed), [true, true, false]);
    }
}
