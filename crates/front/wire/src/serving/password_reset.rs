//! Gives a user a new password without a client that has signed in.
//!
//! `server` calls it for a request in its data directory. Invariant: no command of a client leads here.

use access::{credentials, passwords};
use base::{Code, Entropy, Error, Result};
use bson::doc;
use catalog::access::{Credentials, EXTERNAL_DATABASE};
use catalog::{Access, AccessChange, AccessName, UserRecord};
use serde::{Deserialize, Serialize};

use crate::WireState;
use crate::checks::audit;

/// A user and the keys that check a new password. The password cannot be computed from them.
#[derive(Debug, Serialize, Deserialize)]
pub struct PasswordReset {
    user: AccessName,
    credentials: Credentials,
    /// The length of the password.
    characters: u16,
}

impl PasswordReset {
    /// Derives the keys. Fails with `BadValue` (2) if the user cannot have this password.
    pub fn new(user: AccessName, password: &str, entropy: &dyn Entropy) -> Result<PasswordReset> {
        if user.database == EXTERNAL_DATABASE {
            return Err(Error::bad_value(
                "users of $external sign in with a certificate, and have no password",
            ));
        }
        let mechanisms = ["SCRAM-SHA-1", "SCRAM-SHA-256"];
        let credentials = credentials::for_password(&user.name, password, &mechanisms, true, entropy)?;
        let characters = u16::try_from(passwords::characters(password)).unwrap_or(u16::MAX);
        Ok(PasswordReset { user, credentials, characters })
    }

    /// Changes the user in the whole cluster, and records that. The user keeps its roles and its mechanisms. Fails with
    /// `UserNotFound` (11).
    pub async fn apply(&self, state: &WireState) -> Result<()> {
        passwords::check_length(self.characters.into(), state.settings.access.password_length_min)?;
        audit::announce_of_node(state, doc! { "command": "resetPassword", "user": self.user.to_string() })
            .await?;
        state.backend.change_access(&|access| self.change(access)).await?;
        tracing::warn!(user = %self.user, "a password was reset through the data directory");
        audit::record_of_node(state, "resetPassword", doc! { "user": self.user.to_string() });
        Ok(())
    }

    fn change(&self, access: &Access) -> Result<AccessChange> {
        let Some(user) = access.users.get(&self.user) else {
            let names: Vec<String> = access.users.keys().map(ToString::to_string).collect();
            let known = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
            let message = format!("there is no user {}. The users are: {known}", self.user);
            return Err(Error::new(Code::USER_NOT_FOUND, message));
        };
        let Credentials { scram_sha_1, scram_sha_256 } = self.credentials.clone();
        let credentials = Credentials {
            scram_sha_1: scram_sha_1.filter(|_| user.credentials.scram_sha_1.is_some()),
            scram_sha_256: scram_sha_256.filter(|_| user.credentials.scram_sha_256.is_some()),
        };
        let users = vec![UserRecord { credentials, ..UserRecord::clone(user) }];
        Ok(AccessChange { users, ..AccessChange::default() })
    }
}
