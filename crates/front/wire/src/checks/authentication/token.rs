//! `MONGODB-OIDC`, as in the drivers' specification "Authentication". Each payload is a BSON document.
//!
//! A client that has a token sends `{jwt}` with `saslStart`. A person's client first sends `{n}` with an optional name, learns where
//! to get a token, and sends `{jwt}` with `saslContinue`. When the token has expired, commands fail with error 391 before they have
//! any effect (`call`), and the client signs in again on the same connection.
//!
//! Always holds: each token of a user gives the same user, who therefore keeps its sessions and cursors.

use std::sync::Arc;

use access::conversation::{Payload, Start};
use access::oidc::{Principal, Refusal, Token};
use base::{Code, Error, Result};
use bson::{Document, doc};
use catalog::UserRecord;
use catalog::access::EXTERNAL_DATABASE;
use document::{DocBuf, RawDoc};
use protocol::sasl::OIDC;

use super::sign_in;
use crate::checks::audit;
use crate::node::clients::{Awaited, Client};
use crate::node::state::WireState;

/// Answers `saslStart`. Returns the fields of the reply.
pub(super) async fn start(state: &WireState, client: &Client, start: Start<'_>) -> Result<Document> {
    if start.database != EXTERNAL_DATABASE {
        return Err(Error::new(
            Code::MECHANISM_UNAVAILABLE,
            format!("{OIDC} needs the database {EXTERNAL_DATABASE}"),
        ));
    }
    let Some(question) = document_in(&start.payload).filter(|step| step.get("jwt").is_none()) else {
        return finish(state, client, &start.payload).await;
    };
    let provider =
        state.settings.access.providers.of_person(question.get("n").and_then(|name| name.as_str()));
    let provider = provider.ok_or_else(|| {
        failed(state, client, Document::new(), "no identity provider for people matches the user's name")
    })?;
    *client.conversation.lock() = Some(Awaited::Token);
    Ok(start.payload.reply(DocBuf::encode(&provider.directions())?.bytes().to_vec(), false))
}

/// Signs in with the token of a payload. Returns the fields of the reply.
pub(super) async fn finish(state: &WireState, client: &Client, payload: &Payload) -> Result<Document> {
    let mut bearer = Document::new();
    let checked = check(state, payload, &mut bearer).await;
    let (user, principal) = checked.map_err(|reason| {
        failed(state, client, bearer, &format!("the token is refused, because {reason}"))
    })?;
    sign_in(state, client, user, OIDC, Some(principal))?;
    Ok(payload.reply(Vec::new(), true))
}

/// `bearer` gets the user and the claims for the audit log, but only from a token with a valid signature.
async fn check(
    state: &WireState,
    payload: &Payload,
    bearer: &mut Document,
) -> Result<(Arc<UserRecord>, Principal), Refusal> {
    let text = document_in(payload).and_then(|step| step.get("jwt")?.as_str());
    // Tokens from files often end with a line feed.
    let token = Token::parse(text.ok_or("the payload is not a document with the string jwt")?.trim())?;
    let provider = state.settings.access.providers.of_token(&token)?;
    let keys = state.issuers.get(&provider.issuer).expect("each issuer has a cache");
    let verified = keys.verify(&token).await.ok_or("no known key of its issuer has signed it")?;
    bearer.extend(provider.user_name(&verified).map(|name| ("user".to_owned(), name.to_string().into())));
    bearer.insert("claims", provider.logged_claims(&verified));
    let principal = provider.principal(verified, state.clock.wall_ms())?;
    let user =
        principal.claimed.clone().or_else(|| state.backend.access().users.get(&principal.name).cloned());
    Ok((user.ok_or("its user does not exist in $external")?, principal))
}

fn document_in(payload: &Payload) -> Option<RawDoc<'_>> {
    document::validate::validate(&payload.bytes).ok().map(|()| RawDoc::new(&payload.bytes))
}

fn failed(state: &WireState, client: &Client, bearer: Document, reason: &str) -> Error {
    state.metrics.sign_in_failures.add(1);
    let mut detail = doc! { "user": "", "mechanism": OIDC, "error": reason };
    detail.extend(bearer);
    audit::record(state, client, "authenticate", detail);
    Error::new(Code::AUTHENTICATION_FAILED, format!("Authentication failed: {reason}."))
}
