//! Who has signed in on a connection.
//!
//! Signing in replaces [`SignedIn`] as a whole, so that a running command keeps the users that it started with.

use std::sync::Arc;

use catalog::{Access, UserRecord};
use parking_lot::Mutex;

use crate::oidc::Principal;

/// The users of a connection.
#[derive(Debug, Default)]
pub struct Identity {
    users: Mutex<Arc<SignedIn>>,
}

/// The users who have signed in, as they were then: at most one of each database.
#[derive(Debug, Default)]
pub struct SignedIn {
    /// In the order in which they signed in.
    pub users: Vec<Arc<UserRecord>>,
    /// The token with which one of them has signed in.
    pub(crate) token: Option<Arc<Principal>>,
}

impl Identity {
    /// The users who are signed in now.
    #[inline]
    pub fn current(&self) -> Arc<SignedIn> {
        Arc::clone(&self.users.lock())
    }

    /// Adds a user, who replaces the one of the same database.
    pub fn sign_in(&self, user: Arc<UserRecord>) {
        self.sign_in_with(user, None);
    }

    /// The same for a user who may have shown a token. The user of an earlier token leaves with it.
    pub fn sign_in_with(&self, user: Arc<UserRecord>, token: Option<Principal>) {
        let mut current = self.users.lock();
        let others = current.users.iter().filter(|other| other.name.database != user.name.database);
        let others =
            others.filter(|other| current.token.as_ref().is_none_or(|token| token.name != other.name));
        let users = others.chain([&user]).cloned().collect();
        *current = Arc::new(SignedIn { users, token: token.map(Arc::new) });
    }

    /// Removes the user of a database.
    pub fn sign_out(&self, database: &str) {
        let mut current = self.users.lock();
        let users = current.users.iter().filter(|other| other.name.database != database).cloned().collect();
        let token = current.token.clone().filter(|token| token.name.database != database);
        *current = Arc::new(SignedIn { users, token });
    }
}

impl SignedIn {
    /// The users as they are now. One who was dropped and created again has to sign in again.
    pub fn existing<'a>(&'a self, access: &'a Access) -> impl Iterator<Item = &'a Arc<UserRecord>> {
        let claimed = self.token.as_ref().and_then(|token| token.claimed.as_ref());
        self.users.iter().filter_map(move |user| {
            let stored = || access.users.get(&user.name).filter(|found| found.id == user.id);
            claimed.filter(|claimed| claimed.name == user.name).or_else(stored)
        })
    }
}
