//! Looks for trivial passwords among the stored ones, for `psdbDoctor`.
//!
//! Always holds: it takes at most one core, and tries each password once in the life of the process.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::Interrupt;
use catalog::access::Credentials;
use catalog::{Access, AccessName};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

/// The credentials that were tried, and whether their password was guessed.
#[derive(Default)]
pub struct PasswordGuesses(Arc<Mutex<BTreeMap<AccessName, (Credentials, bool)>>>);

/// The users with a trivial password.
#[derive(Default)]
pub struct Guessed {
    pub(crate) users: Vec<String>,
    /// The number of users for whom the time did not suffice. The next call continues with them.
    pub(crate) untried: usize,
}

impl PasswordGuesses {
    /// Begins with no further user after `time_max`.
    pub async fn run(&self, access: Arc<Access>, time_max: Duration, interrupt: Interrupt) -> Guessed {
        let deadline = Instant::now() + time_max;
        let nothing = Guessed { users: Vec::new(), untried: access.users.len() };
        let Ok(mut tried) = timeout_at(deadline, Arc::clone(&self.0).lock_owned()).await else {
            return nothing;
        };
        let guess = move || {
            tried.retain(|name, (known, _)| {
                access.users.get(name).is_some_and(|user| user.credentials == *known)
            });
            for (name, user) in &access.users {
                if !tried.contains_key(name) && Instant::now() < deadline && interrupt.check().is_ok() {
                    tried.insert(
                        name.clone(),
                        (user.credentials.clone(), access::passwords::is_guessed(user)),
                    );
                }
            }
            let guessed = tried.iter().filter(|(_, (_, is_guessed))| *is_guessed);
            Guessed {
                users: guessed.map(|(name, _)| name.to_string()).collect(),
                untried: access.users.len() - tried.len(),
            }
        };
        // From a task, because a thread that a query thread starts inherits its low priority, and Tokio uses it again.
        tokio::spawn(async { tokio::task::spawn_blocking(guess).await }).await.flatten().unwrap_or(nothing)
    }
}
