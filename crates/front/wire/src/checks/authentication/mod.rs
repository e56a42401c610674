//! Checks who clients are: passwords with SCRAM, certificates, and the tokens of identity providers ([`token`]).
//!
//! A client signs in with `saslStart` and `saslContinue` ([`conversation`]) or with `authenticate`. It may begin in its
//! first `hello` ([`handshake`]). The result is in [`access::identity::Identity`]. What a user may do is decided in
//! `authorization`.
//!
//! Always holds: a connection belongs to at most one user; secrets are never logged; wrong proofs are slowed down
//! ([`access::throttle`]).

mod token;
pub(crate) mod conversation;
pub(crate) mod handshake;

use std::sync::Arc;
use std::time::Duration;

use access::conversation::authentication_failed;
use access::oidc::Principal;
use access::{certificate, restrictions};
use base::{Code, Error, Result};
use bson::doc;
use catalog::Access;
use catalog::access::{AccessName, EXTERNAL_DATABASE, UserRecord};
use protocol::sasl::{OIDC, X509};

use crate::checks::audit;
use crate::node::clients::Client;
use crate::node::state::WireState;

const ALREADY_AUTHENTICATED: Code = Code(5_626_701);
const AUTHENTICATED_ON_OTHER_DATABASE: Code = Code(5_626_702);

/// How long a client waits for the current users. After that, it is checked with those that this node knows.
const CURRENT_ACCESS_WAIT: Duration = Duration::from_secs(1);

/// The names of the mechanisms that this node offers.
pub(crate) fn mechanisms(state: &WireState) -> impl Iterator<Item = &'static str> {
    state
        .settings
        .sign_in
        .mechanisms
        .iter()
        .copied()
        .filter(|name| *name != OIDC || !state.issuers.is_empty())
}

/// Signs a client in with its certificate. `user` is the name that the client expects, if it sent one. Returns the name
/// of the user.
pub(crate) async fn with_certificate(
    state: &WireState,
    client: &Client,
    database: &str,
    user: Option<&str>,
) -> Result<String> {
    let failed = |code, message: &str| {
        let detail = doc! { "user": user.unwrap_or_default(), "mechanism": X509, "error": message };
        audit::record(state, client, "authenticate", detail);
        Error::new(code, message)
    };
    state.settings.sign_in.check(X509).map_err(|error| failed(error.code, &error.message))?;
    let Some(subject) = client.certificate.as_deref().and_then(certificate::subject) else {
        let message = "No verified subject name available from client";
        return Err(failed(Code::AUTHENTICATION_FAILED, message));
    };
    if database != EXTERNAL_DATABASE {
        let message = "X.509 authentication must always use the $external database.";
        return Err(failed(Code::PROTOCOL_ERROR, message));
    }
    if user.is_some_and(|user| user != subject) {
        let message = "There is no x.509 client certificate matching the user.";
        return Err(failed(Code::AUTHENTICATION_FAILED, message));
    }
    let access = current_access(state).await;
    let Some(record) = access.users.get(&AccessName::new(EXTERNAL_DATABASE, &subject)) else {
        let message = format!("Could not find user \"{subject}\" for db \"{EXTERNAL_DATABASE}\"");
        return Err(failed(Code::USER_NOT_FOUND, &message));
    };
    sign_in(state, client, Arc::clone(record), X509, None)?;
    Ok(subject)
}

/// Signs the user of a database out.
pub(crate) fn sign_out(state: &WireState, client: &Client, database: &str) {
    if client.identity.current().users.iter().any(|user| user.name.database == database) {
        audit::record(state, client, "logout", doc! { "database": database });
    }
    client.identity.sign_out(database);
}

/// The current users and roles. If the catalog's leader does not answer soon, those that this node knows.
pub(crate) async fn current_access(state: &WireState) -> Arc<Access> {
    match tokio::time::timeout(CURRENT_ACCESS_WAIT, state.backend.current_access()).await {
        Ok(Ok(access)) => access,
        Ok(Err(_)) | Err(_) => state.backend.access(),
    }
}

/// Gives a connection to a user who has proved who it is. Fails if the user may not connect from there, or if the
/// connection belongs to another user.
fn sign_in(
    state: &WireState,
    client: &Client,
    user: Arc<UserRecord>,
    mechanism: &str,
    token: Option<Principal>,
) -> Result<()> {
    let access = state.backend.access();
    let mut detail = doc! { "user": user.name.to_string(), "mechanism": mechanism };
    if let Some(token) = &token {
        detail.insert("claims", &token.logged_claims);
    }
    let failed = |error: Error, reason: &str| {
        let mut detail = detail.clone();
        detail.insert("error", reason);
        audit::record(state, client, "authenticate", detail);
        Err(error)
    };
    if !restrictions::allow(&access, &user, client.peer.ip(), client.server_address) {
        return failed(authentication_failed(), "the user may not connect from this address");
    }
    if let Some(earlier) = other_user(client, &access, &user.name) {
        return failed(already_signed_in(&earlier, &user.name), "the connection belongs to another user");
    }
    client.identity.sign_in_with(user, token);
    audit::record(state, client, "authenticate", detail);
    Ok(())
}

/// The user to whom the connection belongs, unless it is `name` or was dropped.
fn other_user(client: &Client, access: &Access, name: &AccessName) -> Option<AccessName> {
    let current = client.identity.current();
    let other = current.existing(access).find(|user| user.name != *name);
    other.map(|user| user.name.clone())
}

/// MongoDB's errors for a second user of a connection.
fn already_signed_in(earlier: &AccessName, user: &AccessName) -> Error {
    if earlier.database == user.database {
        let message = format!(
            "Client has attempted to authenticate on multiple databases.Already authenticated as: {earlier}"
        );
        return Error::new(AUTHENTICATED_ON_OTHER_DATABASE, message);
    }
    let message = format!(
        "Each client connection may only be authenticated once. Previously authenticated as: {earlier}"
    );
    Error::new(ALREADY_AUTHENTICATED, message)
}
