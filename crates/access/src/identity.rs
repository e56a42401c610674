//! Who has signed in on a connection.
//!
//! Signing in replaces [`SignedIn`] as a whole, so that a running command keeps the users that it started with.

use std::sync::Arc;

use parking_lot::Mutex;

/// The users of a connection.
#[derive(Debug, Default)]
pub struct Identity {
    users: Mutex<Arc<SignedIn>>,
}

/// The users who have signed in, as they were then: at most one of each database.
#[derive(Debug, Default)]
pub struct SignedIn {
    /// In the order in which they signed in.
    pub users: Vec<Arc<catalog::UserRecord>>,
}

impl Identity {
    /// The users who are signed in now.
    #[inline]
    pub fn current(&self) -> Arc<SignedIn> {
        Arc::clone(&self.users.lock())
    }

    /// Adds a user, who replaces the one of the same database.
    pub fn sign_in(&self, user: Arc<catalog::UserRecord>) {
        self.replace(&user.name.database, Some(Arc::clone(&user)));
    }

    /// Removes the user of a database.
    pub fn sign_out(&self, database: &str) {
        self.replace(database, None);
    }

    fn replace(&self, database: &str, user: Option<Arc<catalog::UserRecord>>) {
        let mut current = self.users.lock();
        let others = current.users.iter().filter(|other| other.name.database != database);
        let users = others.cloned().chain(user).collect();
        *current = Arc::new(SignedIn { users });
    }
}
