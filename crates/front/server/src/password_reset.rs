//! Resets a forgotten password through the data directory of a running node.
//!
//! The command leaves a request there. The node looks for one regularly, changes the user in the catalog, and leaves its answer.
//! Invariants: the files never contain the password. A request expires, so one in a backup of the directory does nothing.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base::Entropy;
use catalog::AccessName;
use serde::{Deserialize, Serialize};
use storage::directory::Mailbox;
use wire::{PasswordReset, WireState};

use crate::system::now_ms;
use crate::{Failure, OsEntropy, stopped};

const REQUEST_FILE: &str = "password-reset.request";
const ANSWER_FILE: &str = "password-reset.answer";
/// How often the node looks for a request.
const REQUEST_INTERVAL: Duration = Duration::from_millis(500);
/// How often the command looks for the answer.
const ANSWER_INTERVAL: Duration = Duration::from_millis(50);
/// How long the command waits. That is longer than the node waits for a quorum.
const LIFETIME_MS: i64 = 60_000;

#[derive(Serialize, Deserialize)]
struct Request {
    /// A random number that the answer repeats.
    id: i64,
    expires_ms: i64,
    reset: PasswordReset,
}

#[derive(Serialize, Deserialize)]
struct Answer {
    id: i64,
    error: Option<String>,
}

/// Asks the node that runs on the directory `data` to give a user a new password. On return, the whole cluster has it.
pub async fn reset_password(data: &Path, database: &str, user: &str, password: &str) -> Result<(), Failure> {
    stopped::check_owner(data)?;
    let reset = PasswordReset::new(AccessName::new(database, user), password, &OsEntropy);
    let reset = reset.map_err(|error| Failure::Options(error.message))?;
    let request =
        Request { id: OsEntropy.next_u64().cast_signed(), expires_ms: now_ms() + LIFETIME_MS, reset };
    let (requests, answers) = (Mailbox::new(data, REQUEST_FILE), Mailbox::new(data, ANSWER_FILE));
    let data = data.display();
    if !requests.is_attended() {
        return Err(Failure::Start(format!(
            "no node runs on {data}: start it as usual, and repeat this command"
        )));
    }
    requests.put(&document::record::to_vec(&request))?;
    while now_ms() < request.expires_ms && requests.is_attended() {
        tokio::time::sleep(ANSWER_INTERVAL).await;
        let answer = answers.take()?.and_then(|answer| document::record::from_slice::<Answer>(&answer).ok());
        if let Some(answer) = answer.filter(|answer| answer.id == request.id) {
            return answer.error.map_or(Ok(()), |error| Err(Failure::Start(error)));
        }
    }
    let outcome =
        if requests.take()?.is_some() { "is unchanged" } else { "may be either the old or the new one" };
    Err(Failure::Start(format!(
        "the node on {data} has not answered, and the password {outcome}. The node must be ready, must run this release, and must \
         not be read-only"
    )))
}

/// Answers requests for as long as the node serves.
pub(crate) async fn answer_requests(data: PathBuf, state: Arc<WireState>) {
    loop {
        tokio::time::sleep(REQUEST_INTERVAL).await;
        if let Err(error) = answer_request(&data, &state).await {
            tracing::warn!(%error, "cannot answer a request to reset a password");
        }
    }
}

async fn answer_request(data: &Path, state: &WireState) -> Result<(), String> {
    let requests = Mailbox::new(data, REQUEST_FILE);
    let Some(request) = on_disk(move || requests.take()).await? else { return Ok(()) };
    let Request { id, expires_ms, reset } = document::record::from_slice(&request)?;
    if now_ms() >= expires_ms {
        return Err("it has expired".to_owned());
    }
    let answer = Answer { id, error: reset.apply(state).await.err().map(|error| error.message) };
    let answers = Mailbox::new(data, ANSWER_FILE);
    on_disk(move || answers.put(&document::record::to_vec(&answer))).await
}

/// A stalled disk must not block a thread that serves clients.
async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> storage::Result<T> + Send + 'static,
) -> Result<T, String> {
    tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?.map_err(|fault| fault.message)
}
