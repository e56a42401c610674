//! What the users of a connection may do.
//!
//! An [`Authority`] is computed once for each version of the users and roles, and kept with the connection. So a check
//! costs little, and a revoked right ends as soon as this node's copy of the catalog has the change.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use base::{Clock, Code, Error, Result, SessionId, UserId};
use catalog::{Access, AccessName, UserRecord};
use parking_lot::Mutex;
use ring::digest::{Context, SHA256, digest};

use crate::action::{ActionSet, action, actions};
use crate::identity::SignedIn;
use crate::privileges::{Privileges, Securable};
use crate::roles;

/// What the users of a connection may do, for one version of the users and roles.
#[derive(Debug, Default)]
pub struct Authority {
    access_version: u64,
    signed_in: Arc<SignedIn>,
    /// The users as they are now, without those who were dropped.
    pub users: Vec<Arc<UserRecord>>,
    /// Their roles, with all that these inherit.
    pub roles: Arc<BTreeSet<AccessName>>,
    /// The privileges of these roles.
    pub privileges: Privileges,
    /// Whether the client may run commands without signing in, because there are no users yet.
    is_excepted: bool,
    owner: Option<SessionOwner>,
}

/// The authority of a connection when it was last needed.
#[derive(Debug, Default)]
pub struct AuthorityCache(Mutex<Arc<Authority>>);

impl AuthorityCache {
    /// The current authority of the connection whose cache this is, from `peer` to this node's `server_address`.
    #[inline]
    pub fn current(
        &self,
        access: &Access,
        signed_in: Arc<SignedIn>,
        peer: IpAddr,
        server_address: IpAddr,
    ) -> Arc<Authority> {
        let mut cached = self.0.lock();
        if cached.access_version != access.version || !Arc::ptr_eq(&cached.signed_in, &signed_in) {
            *cached = Arc::new(Authority::new(access, signed_in, peer, server_address));
        }
        Arc::clone(&cached)
    }
}

impl Authority {
    fn new(access: &Access, signed_in: Arc<SignedIn>, peer: IpAddr, server_address: IpAddr) -> Authority {
        let users: Vec<Arc<UserRecord>> = signed_in.existing(access).cloned().collect();
        let roles = Arc::new(roles::with_inherited(access, users.iter().flat_map(|user| &user.roles)));
        let mut privileges = roles::privileges(access, &*roles);
        let is_excepted = users.is_empty() && localhost_exception(peer, server_address, access);
        if is_excepted {
            add_first_steps(&mut privileges);
        }
        let owner = users.first().map(|user| SessionOwner::new(user));
        Authority { access_version: access.version, signed_in, users, roles, privileges, is_excepted, owner }
    }

    /// Whether the client may run commands that need a user.
    #[inline]
    pub fn is_known(&self) -> bool {
        !self.users.is_empty() || self.is_excepted
    }

    /// Whether the client has signed in with a token that is no longer valid.
    #[inline]
    pub fn needs_new_token(&self, clock: &dyn Clock) -> bool {
        self.signed_in.token.as_ref().is_some_and(|token| !token.is_valid(clock.wall_ms()))
    }

    /// Whether this user is signed in.
    pub fn is_user(&self, name: &AccessName) -> bool {
        self.users.iter().any(|user| user.name == *name)
    }

    /// Whether all of `actions` are allowed.
    #[inline]
    pub fn allows(&self, target: Securable<'_>, actions: ActionSet) -> bool {
        self.privileges.allow(target, actions) || self.is_restoring(target)
    }

    /// Whether it may change the documents of any collection.
    pub fn may_write(&self) -> bool {
        const WRITE: ActionSet = actions("insert remove update");
        self.privileges.allow_one_somewhere(WRITE)
    }

    /// Whoever may restore a backup may do anything with the collections that a restore fills.
    fn is_restoring(&self, target: Securable<'_>) -> bool {
        matches!(target, Securable::Collection(_, name) if name.starts_with(base::namespace::RESTORE_PREFIX))
            && self.may_restore()
    }

    /// Whether it may restore a backup, which can have any user. `applyOps` alone does not do: `dbAdminAnyDatabase` has that too.
    pub fn may_restore(&self) -> bool {
        const APPLY: ActionSet = actions("applyOps");
        const MAKE_USERS: ActionSet = actions("createUser dropUser grantRole");
        self.privileges.allow(Securable::Cluster, APPLY)
            && self.privileges.allow(Securable::Database(""), MAKE_USERS)
    }

    /// The user to whom cursors and sessions of the connection belong.
    #[inline]
    pub fn user(&self) -> Option<UserId> {
        self.owner.as_ref().map(|owner| owner.user)
    }

    /// The name of [`Authority::user`].
    #[inline]
    pub fn user_name(&self) -> Option<Arc<AccessName>> {
        self.owner.as_ref().map(|owner| Arc::clone(&owner.name))
    }

    /// The session that a client calls `id`. Every user has sessions of their own, so equal ids of two users are
    /// different sessions. `digest` selects those of another user, which needs the privilege to end any session. Fails
    /// with `Unauthorized` (13) without it.
    pub fn session(&self, id: SessionId, digest: Option<&[u8]>) -> Result<SessionId> {
        let Some(owner) = &self.owner else { return Ok(id) };
        match digest.filter(|digest| *digest != owner.digest) {
            None => Ok(owner.session(id)),
            Some(digest) if self.allows(Securable::Cluster, KILL_ANY_SESSION) => Ok(session_of(digest, id)),
            Some(_) => {
                let message = "not authorized to use the session of another user";
                Err(Error::new(Code::UNAUTHORIZED, message))
            }
        }
    }
}

/// Whether a client may create the first user without signing in: there are no users and roles yet, and the client is
/// on this machine.
fn localhost_exception(peer: IpAddr, server_address: IpAddr, access: &Access) -> bool {
    let peer = peer.to_canonical();
    // Both ends of a connection have the same address only if it does not leave the machine.
    let is_local = peer.is_loopback() || peer == server_address.to_canonical();
    is_local && access.users.is_empty() && access.roles.is_empty()
}

const KILL_ANY_SESSION: ActionSet = ActionSet::of(action("killAnySession"));

/// What a client may do before there are users: create the first one, and look at the state of the cluster.
fn add_first_steps(privileges: &mut Privileges) {
    use catalog::access::{EXTERNAL_DATABASE, Resource};
    const CREATE: ActionSet = actions("createRole createUser grantRole");
    let on =
        |database: &str| Resource::Collection { database: database.to_owned(), collection: String::new() };
    privileges.add(&on("admin"), CREATE);
    privileges.add(&on(EXTERNAL_DATABASE), CREATE);
    privileges.add(&Resource::Cluster, actions("listShards replSetConfigure replSetGetStatus"));
}

/// The user to whom the sessions of a connection belong.
#[derive(Debug)]
struct SessionOwner {
    user: UserId,
    name: Arc<AccessName>,
    /// The SHA-256 digest of the name, as MongoDB's `uid`.
    digest: [u8; 32],
    /// The last session, as the client calls it and as the cluster does. Clients use one for many commands.
    last: Mutex<Option<(SessionId, SessionId)>>,
}

impl SessionOwner {
    fn new(user: &UserRecord) -> SessionOwner {
        SessionOwner {
            user: user.user_id(),
            name: Arc::new(user.name.clone()),
            digest: user_digest(&user.name),
            last: Mutex::default(),
        }
    }

    fn session(&self, id: SessionId) -> SessionId {
        let mut last = self.last.lock();
        match *last {
            Some((known, session)) if known == id => session,
            _ => {
                let session = session_of(&self.digest, id);
                *last = Some((id, session));
                session
            }
        }
    }
}

/// The digest of a user's name that is part of MongoDB's session ids.
pub fn user_digest(name: &AccessName) -> [u8; 32] {
    digest(&SHA256, name.to_string().as_bytes()).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// The cluster's id for a user's session.
fn session_of(user_digest: &[u8], id: SessionId) -> SessionId {
    let mut context = Context::new(&SHA256);
    context.update(user_digest);
    context.update(&id.0);
    let hash = context.finish();
    SessionId(*hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_ids_of_two_users_are_different_sessions() {
        let owner = |name| SessionOwner {
            user: UserId([0; 16]),
            name: Arc::new(AccessName::new("admin", name)),
            digest: user_digest(&AccessName::new("admin", name)),
            last: Mutex::default(),
        };
        let (alice, bob, id) = (owner("alice"), owner("bob"), SessionId([7; 16]));
        assert_eq!(alice.session(id), alice.session(id));
        assert_ne!(alice.session(id), bob.session(id));
        assert_ne!(alice.session(id), alice.session(SessionId([8; 16])));
    }
}
