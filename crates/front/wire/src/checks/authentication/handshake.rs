//! Signing in as a part of the first `hello`, which saves clients a round trip.
//!
//! The client asks for the mechanisms of its user with `saslSupportedMechs`, and sends the command with which it would
//! sign in as `speculativeAuthenticate`. If that command fails, the reply does not mention it, and the client sends it
//! again after the handshake.

use access::conversation::{Payload, Start};
use access::credentials::credential;
use base::{Code, Error, Result};
use bson::{Bson, Document};
use catalog::access::{Access, AccessName, EXTERNAL_DATABASE};
use document::{DocRef, Value};
use protocol::sasl::X509;
use protocol::scram::Mechanism;

use super::{conversation, current_access, with_certificate};
use crate::call::Call;

const UNKNOWN_SPECULATIVE_COMMAND: Code = Code(51_769);

/// The fields that signing in adds to the reply to `hello`.
pub(crate) async fn reply(call: &Call<'_>) -> Result<Document> {
    let mut reply = Document::new();
    let user = call.fields.value("saslSupportedMechs").map(|user| user_name(&user)).transpose()?;
    let command = call.fields.value("speculativeAuthenticate").and_then(|command| command.as_document());
    if user.is_none() && command.is_none() {
        return Ok(reply);
    }
    let access = current_access(call.state).await;
    if let Some(user) = user {
        reply.insert("saslSupportedMechs", mechanisms_of(call, &access, &user));
    }
    if let Some(command) = command
        && let Some(fields) = run(call, &access, command).await?
    {
        reply.insert("speculativeAuthenticate", fields);
    }
    Ok(reply)
}

/// Reads `database.user`, or a document with the fields `db` and `user`.
fn user_name(value: &Value<'_>) -> Result<AccessName> {
    let name = match value {
        Value::Document(name) => text(*name, "db").zip(text(*name, "user")),
        other => other.as_str().and_then(|text| text.split_once('.')),
    };
    let (database, user) =
        name.ok_or_else(|| Error::bad_value("UserName must contain a '.' separated database.user pair"))?;
    Ok(AccessName::new(database, user))
}

/// The mechanisms with which a user can sign in. A user who does not exist has all, as most others.
fn mechanisms_of(call: &Call<'_>, access: &Access, user: &AccessName) -> Vec<Bson> {
    let known = access.users.get(user);
    let has = |mechanism: &Mechanism| {
        user.database != EXTERNAL_DATABASE
            && call.state.settings.sign_in.is_enabled(mechanism.name())
            && known.is_none_or(|known| credential(*mechanism, &known.credentials).is_some())
    };
    Mechanism::ALL
        .into_iter()
        .filter(has)
        .map(|mechanism| Bson::String(mechanism.name().to_owned()))
        .collect()
}

/// Runs the command inside `speculativeAuthenticate`. Returns `None` if the client cannot sign in with it.
async fn run(call: &Call<'_>, access: &Access, command: DocRef<'_>) -> Result<Option<Document>> {
    let Some((name, _)) = command.iter().next() else {
        return Err(Error::bad_value("hello.speculativeAuthenticate must be a non-empty Object"));
    };
    let database = text(command, "db").unwrap_or_default();
    let mechanism = text(command, "mechanism").unwrap_or_default();
    match name {
        "saslStart" => {
            let Ok(payload) = Payload::read(command.get("payload")) else { return Ok(None) };
            let options = command.get("options").and_then(|options| options.as_document());
            let skips_last_message = options.is_some_and(|options| {
                matches!(options.get("skipEmptyExchange"), Some(Value::Boolean(true)))
            });
            let start = Start { database, mechanism, payload, skips_last_message, is_speculative: true };
            Ok(conversation::start(call.state, call.client, access, start).await.ok())
        }
        "authenticate" if mechanism != X509 || call.client.certificate.is_none() => Ok(None),
        "authenticate" => {
            // Drivers leave the database out here.
            let database = text(command, "db").unwrap_or(EXTERNAL_DATABASE);
            let user = with_certificate(call.state, call.client, database, text(command, "user")).await;
            Ok(user.ok().map(|user| bson::doc! { "dbname": database, "user": user }))
        }
        other => {
            let message = format!("hello.speculativeAuthenticate unknown command: {other}");
            Err(Error::new(UNKNOWN_SPECULATIVE_COMMAND, message))
        }
    }
}

fn text<'d>(document: DocRef<'d>, name: &str) -> Option<&'d str> {
    document.get(name).and_then(|value| value.as_str())
}
