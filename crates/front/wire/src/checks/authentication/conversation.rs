//! `saslStart` and `saslContinue` on a connection.
//!
//! A connection has at most one [`Conversation`]. Each command takes it from the connection, and puts it back only if
//! it succeeds and more messages follow. So no message can be tried twice.

use std::sync::Arc;

use access::conversation::{CONVERSATION_ID, Conversation, Payload, Start, Step, authentication_failed};
use access::credentials::credential;
use base::{Code, Error, Interrupt, Result};
use bson::doc;
use catalog::access::{Access, AccessName, ScramCredential, UserRecord};
use protocol::sasl::OIDC;
use protocol::scram::{Challenge, Mechanism};

use super::{sign_in, token};
use crate::checks::audit;
use crate::node::clients::{Awaited, Client};
use crate::node::state::WireState;

/// Begins a conversation, which replaces an earlier one. Returns the fields of the reply. `access` must be current.
pub(crate) async fn start(
    state: &WireState,
    client: &Client,
    access: &Access,
    start: Start<'_>,
) -> Result<bson::Document> {
    drop(client.conversation.lock().take());
    state.settings.sign_in.check(start.mechanism)?;
    if start.mechanism == OIDC && !state.issuers.is_empty() {
        return token::start(state, client, start).await;
    }
    let (conversation, reply) =
        start.answer(access, &state.settings.cluster_secret, state.entropy.as_ref())?;
    *client.conversation.lock() = Some(Awaited::Password(Box::new(conversation)));
    Ok(reply)
}

/// Continues the conversation of a connection. Returns the fields of the reply.
pub(crate) async fn proceed(
    state: &WireState,
    client: &Client,
    id: i64,
    payload: Payload,
    interrupt: &Interrupt,
) -> Result<bson::Document> {
    let conversation = client.conversation.lock().take();
    let Some(conversation) = conversation else {
        return Err(Error::new(Code::PROTOCOL_ERROR, "No SASL session state found"));
    };
    if id != i64::from(CONVERSATION_ID) {
        return Err(Error::new(Code::PROTOCOL_ERROR, "sasl: Mismatched conversation id"));
    }
    let Awaited::Password(conversation) = conversation else {
        return token::finish(state, client, &payload).await;
    };
    let Conversation { mechanism, user: name, skips_last_message, step } = *conversation;
    let (user, message) = match step {
        Step::Proof { challenge, salt } => {
            let attempt = Attempt { mechanism, name: &name, challenge, salt, message: &payload.bytes };
            attempt.check(state, client, interrupt).await?
        }
        Step::Last(user) => {
            sign_in(state, client, user, mechanism.name(), None)?;
            return Ok(payload.reply(String::new(), true));
        }
    };
    if skips_last_message {
        sign_in(state, client, user, mechanism.name(), None)?;
    } else {
        let step = Step::Last(user);
        let conversation = Conversation { mechanism, user: name, skips_last_message, step };
        *client.conversation.lock() = Some(Awaited::Password(Box::new(conversation)));
    }
    Ok(payload.reply(message, skips_last_message))
}

/// A proof to check.
struct Attempt<'a> {
    mechanism: Mechanism,
    name: &'a AccessName,
    challenge: Challenge,
    /// The salt that the client was given.
    salt: Vec<u8>,
    message: &'a [u8],
}

impl Attempt<'_> {
    /// Returns the user and the server's signature if the proof is right. Waits before if there were many wrong ones.
    async fn check(
        self,
        state: &WireState,
        client: &Client,
        interrupt: &Interrupt,
    ) -> Result<(Arc<UserRecord>, String)> {
        let source = state.throttle.source(self.name, client.peer.ip());
        let Some(wait) = state.throttle.wait(source, state.clock.monotonic()) else {
            self.record_failure(state, client, "too many attempts");
            let message = "Authentication failed. There were too many attempts: try again in some seconds";
            return Err(Error::new(Code::AUTHENTICATION_FAILED, message));
        };
        if !wait.is_zero() {
            tokio::select! {
                () = tokio::time::sleep(wait) => {}
                reason = interrupt.raised() => return Err(reason.error()),
            }
        }
        let access = state.backend.access();
        let user = access.users.get(self.name);
        let credential = user
            .and_then(|user| credential(self.mechanism, &user.credentials))
            .filter(|credential| credential.salt.bytes == self.salt);
        let (stored_key, server_key) = keys(credential);
        let signature = self.challenge.check(self.message, stored_key, server_key);
        match (user, credential, signature) {
            (Some(user), Some(_), Some(signature)) => {
                state.throttle.succeeded(source);
                Ok((Arc::clone(user), signature))
            }
            _ => {
                state.throttle.failed(source, state.clock.monotonic());
                state.metrics.sign_in_failures.add(1);
                self.record_failure(state, client, "wrong password or unknown user");
                Err(authentication_failed())
            }
        }
    }

    fn record_failure(&self, state: &WireState, client: &Client, reason: &str) {
        let detail =
            doc! { "user": self.name.to_string(), "mechanism": self.mechanism.name(), "error": reason };
        audit::record(state, client, "authenticate", detail);
    }
}

/// The stored keys. Without a credential, keys that no proof can match, so that checking takes the same time.
fn keys(credential: Option<&ScramCredential>) -> (&[u8], &[u8]) {
    match credential {
        Some(credential) => (&credential.stored_key.bytes, &credential.server_key.bytes),
        None => (&[0; 32], &[0; 32]),
    }
}
