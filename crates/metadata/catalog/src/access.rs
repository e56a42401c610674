//! Users and roles, as the catalog stores them.
//!
//! Whoever changes them reads [`Access`], computes the new records, and sends them with the version that it has read
//! ([`crate::Command::ChangeAccess`]). The catalog refuses the change if there was another one since. Which actions a
//! role allows is decided by whoever checks a command, not here.

mod shown;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use base::UserId;
use serde::{Deserialize, Serialize};
use storage::KvBatch;

pub use self::shown::{restriction_documents, role_documents};
use crate::record::encode;

pub use base::namespace::EXTERNAL_DATABASE;

/// The first byte of a user's key.
pub(crate) const USER_TAG: u8 = b'u';
/// The first byte of a role's key.
pub(crate) const ROLE_TAG: u8 = b'r';
/// The key of the version of all users and roles.
pub(crate) const ACCESS_VERSION_KEY: &[u8] = b"a";

/// The name of a user or a role. It is unique within its database.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AccessName {
    /// The database.
    pub database: String,
    /// The name in the database.
    pub name: String,
}

impl AccessName {
    /// The name `name` in `database`.
    pub fn new(database: impl Into<String>, name: impl Into<String>) -> AccessName {
        AccessName { database: database.into(), name: name.into() }
    }

    fn key(&self, tag: u8) -> Vec<u8> {
        // Databases have no NUL in their names.
        [&[tag], self.database.as_bytes(), b"\0", self.name.as_bytes()].concat()
    }

    fn from_key(key: &[u8]) -> Option<AccessName> {
        let (database, name) = std::str::from_utf8(key).ok()?.split_once('\0')?;
        Some(AccessName::new(database, name))
    }
}

impl fmt::Display for AccessName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.name, self.database)
    }
}

/// What the server needs to check a SCRAM proof (RFC 5802, section 3). The password cannot be computed from it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScramCredential {
    /// The number of iterations of PBKDF2.
    pub iterations: u32,
    /// The salt.
    pub salt: bson::Binary,
    /// `StoredKey`.
    pub stored_key: bson::Binary,
    /// `ServerKey`.
    pub server_key: bson::Binary,
}

/// Never shows the keys, because records are logged.
impl fmt::Debug for ScramCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ScramCredential")
    }
}

/// How a user can authenticate. Users of the database `$external` have no SCRAM credentials, but a certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credentials {
    /// For SCRAM-SHA-1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scram_sha_1: Option<ScramCredential>,
    /// For SCRAM-SHA-256.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scram_sha_256: Option<ScramCredential>,
}

/// From where a user may connect. Each entry of a list is an address or a range in CIDR notation; an empty list allows
/// all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restriction {
    /// The addresses of the client.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub client_source: Vec<String>,
    /// The addresses of this server that the client may use.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub server_address: Vec<String>,
}

/// A user.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct UserRecord {
    /// Its name.
    pub name: AccessName,
    /// Its random UUID. A user that is created again under the same name has another one.
    pub id: bson::Binary,
    /// How it can authenticate.
    pub credentials: Credentials,
    /// Its roles.
    pub roles: Vec<AccessName>,
    /// `customData`, as the bytes of a BSON document.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub custom_data: Option<bson::Binary>,
    /// The user may connect if one of these allows it, or if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restrictions: Vec<Restriction>,
}

impl UserRecord {
    /// Its id. All zeros if the record has none.
    pub fn user_id(&self) -> UserId {
        UserId(self.id.bytes.as_slice().try_into().unwrap_or_default())
    }
}

/// What a privilege is about, as in MongoDB's resource documents.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Resource {
    /// `{db, collection}`. An empty name stands for all.
    Collection {
        /// The database.
        database: String,
        /// The collection.
        collection: String,
    },
    /// `{cluster: true}`
    Cluster,
    /// `{anyResource: true}`
    Any,
}

/// Actions that a role allows on a resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Privilege {
    /// The resource.
    pub resource: Resource,
    /// The names of the actions, sorted.
    pub actions: Vec<String>,
}

/// A role that a user has defined. The built-in roles have no record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleRecord {
    /// Its name.
    pub name: AccessName,
    /// What it allows by itself.
    pub privileges: Vec<Privilege>,
    /// The roles whose privileges it has, too.
    pub roles: Vec<AccessName>,
    /// From where users with the role may connect, in addition to their own restrictions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restrictions: Vec<Restriction>,
}

/// New and removed users and roles.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct AccessChange {
    /// Users to create or replace.
    pub users: Vec<UserRecord>,
    /// Users to remove.
    pub removed_users: Vec<AccessName>,
    /// Roles to create or replace.
    pub roles: Vec<RoleRecord>,
    /// Roles to remove.
    pub removed_roles: Vec<AccessName>,
}

impl AccessChange {
    pub(crate) fn write(&self, batch: &mut KvBatch, version: u64) {
        self.users.iter().for_each(|user| batch.put(user.name.key(USER_TAG), encode(user)));
        self.roles.iter().for_each(|role| batch.put(role.name.key(ROLE_TAG), encode(role)));
        self.removed_users.iter().for_each(|name| batch.delete(name.key(USER_TAG)));
        self.removed_roles.iter().for_each(|name| batch.delete(name.key(ROLE_TAG)));
        batch.put(ACCESS_VERSION_KEY, encode(&AccessVersion { version }));
    }
}

/// The stored form of [`Access::version`].
#[derive(Serialize, Deserialize)]
pub(crate) struct AccessVersion {
    pub(crate) version: u64,
}

/// All users and roles.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// The number of changes of users and roles.
    pub version: u64,
    /// The users.
    pub users: BTreeMap<AccessName, Arc<UserRecord>>,
    /// The roles that users have defined.
    pub roles: BTreeMap<AccessName, Arc<RoleRecord>>,
}

impl Access {
    /// Whether a change would have no effect, because it was already made. A request that is repeated after its reply
    /// was lost finds this.
    pub(crate) fn includes(&self, change: &AccessChange) -> bool {
        let AccessChange { users, removed_users, roles, removed_roles } = change;
        users.iter().all(|user| self.users.get(&user.name).is_some_and(|known| **known == *user))
            && roles.iter().all(|role| self.roles.get(&role.name).is_some_and(|known| **known == *role))
            && !removed_users.iter().any(|name| self.users.contains_key(name))
            && !removed_roles.iter().any(|name| self.roles.contains_key(name))
    }

    /// Removes what a key of the catalog stands for.
    pub(crate) fn remove(&mut self, tag: u8, key: &[u8]) {
        let Some(name) = AccessName::from_key(key) else { return };
        match tag {
            USER_TAG => drop(self.users.remove(&name)),
            _ => drop(self.roles.remove(&name)),
        }
    }
}

#[cfg(test)]
mod tests;
