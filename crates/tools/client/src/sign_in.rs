//! Signs a connection in, with a password (SCRAM), with the client's certificate or with a token.
//!
//! Deriving keys from a password takes several milliseconds, so it runs on a thread for blocking work, and all
//! connections of a client share the result. The server must prove that it knows the user, too. The password is never
//! part of an error or of the debug output.

use std::num::NonZeroU32;

use bson::{Document, doc};
use document::{DocBuf, Value};
use parking_lot::Mutex;
use protocol::reply::Reply;
use protocol::sasl::{EXTERNAL_DATABASE, OIDC, X509, binary, payload};
use protocol::scram::{Keys, Mechanism, ServerChallenge, first_message, last_message, prepare};
use tokio::io::AsyncReadExt;
use uuid::Uuid;

use crate::error::{ClientError, ServerError};
use crate::sign_in_options::{Method, SignInOptions, TokenSource};
use crate::socket::Socket;

/// No more is read of the file of a token. Servers refuse a token of this size.
const TOKEN_FILE_BYTES_MAX: u64 = 128 * 1024;

/// The keys of the password that were derived last.
#[derive(Default)]
pub(crate) struct KeyCache {
    keys: Mutex<Option<(KeySource, Keys)>>,
}

/// Everything but the password that keys depend on.
#[derive(Clone, PartialEq, Eq)]
struct KeySource {
    mechanism: Mechanism,
    salt: Vec<u8>,
    iterations: NonZeroU32,
}

impl KeyCache {
    async fn keys(&self, source: KeySource, password: String) -> Result<Keys, ClientError> {
        if let Some((_, keys)) = self.keys.lock().as_ref().filter(|(known, _)| *known == source) {
            return Ok(keys.clone());
        }
        let KeySource { mechanism, salt, iterations } = source.clone();
        let derive = move || Keys::derive(mechanism, &password, &salt, iterations);
        let derived = tokio::task::spawn_blocking(derive).await;
        let keys = derived.map_err(|_| ClientError::Lost("signing in was interrupted".to_owned()))?;
        *self.keys.lock() = Some((source, keys.clone()));
        Ok(keys)
    }
}

/// Signs a new connection in, if the connection string has a user. Fails with [`ClientError::Refused`] if the server
/// refuses the user.
pub(crate) async fn sign_in(
    socket: &mut Socket,
    options: &SignInOptions,
    cache: &KeyCache,
) -> Result<(), ClientError> {
    match options.method.unwrap_or(Method::Password(socket.mechanism)) {
        _ if !options.is_given() => Ok(()),
        Method::Certificate => {
            let mut command = doc! { "authenticate": 1, "mechanism": X509 };
            if let Some(user) = &options.user {
                command.insert("user", user);
            }
            send(socket, EXTERNAL_DATABASE, command).await.map(drop)
        }
        Method::Token => {
            let step = crate::message::encode(&doc! { "jwt": token(options).await?.trim() })?;
            let payload =
                bson::Binary { subtype: bson::spec::BinarySubtype::Generic, bytes: step.bytes().to_vec() };
            send(socket, EXTERNAL_DATABASE, doc! { "saslStart": 1, "mechanism": OIDC, "payload": payload })
                .await
                .map(drop)
        }
        Method::Password(mechanism) => with_password(socket, options, mechanism, cache).await,
    }
}

async fn token(options: &SignInOptions) -> Result<String, ClientError> {
    match &options.token {
        None => Err(ClientError::Invalid(format!(
            "{OIDC} needs a token: set PSDB_OIDC_TOKEN_FILE or PSDB_OIDC_TOKEN"
        ))),
        Some(TokenSource::Text(token)) => Ok(token.clone()),
        Some(TokenSource::File(path)) => {
            let unreadable =
                |error| ClientError::Invalid(format!("cannot read the token in {}: {error}", path.display()));
            let (file, mut token) = (tokio::fs::File::open(path).await.map_err(unreadable)?, String::new());
            file.take(TOKEN_FILE_BYTES_MAX).read_to_string(&mut token).await.map_err(unreadable)?;
            Ok(token)
        }
    }
}

async fn with_password(
    socket: &mut Socket,
    options: &SignInOptions,
    mechanism: Mechanism,
    cache: &KeyCache,
) -> Result<(), ClientError> {
    let user = options.user.as_deref().unwrap_or_default();
    let Some(password) = &options.password else {
        return Err(ClientError::Invalid(format!("the password of {user} is missing")));
    };
    let password = prepare(mechanism, user, password).map_err(|error| ClientError::Invalid(error.message))?;
    let source = options.source();
    let nonce = Uuid::new_v4().simple().to_string();
    let first = first_message(user, &nonce);
    let begin = doc! {
        "saslStart": 1, "mechanism": mechanism.name(), "payload": binary(&format!("n,,{first}")),
        "options": { "skipEmptyExchange": true },
    };
    let reply = send(socket, source, begin).await?;
    let id = conversation_id(&reply);
    let message = payload(&reply);
    let challenge = ServerChallenge::read(message, &nonce).ok_or_else(invalid_reply)?;
    let key_source = KeySource { mechanism, salt: challenge.salt.clone(), iterations: challenge.iterations };
    let keys = cache.keys(key_source, password).await?;
    let message = std::str::from_utf8(message).map_err(|_| invalid_reply())?;
    let (last, signature) = last_message(mechanism, &keys, &first, message, &challenge);
    let proceed =
        |message: &str| doc! { "saslContinue": 1, "conversationId": id, "payload": binary(message) };
    let reply = send(socket, source, proceed(&last)).await?;
    if payload(&reply) != signature.as_bytes() {
        let reason = "the server does not know the user's password: it may be a false one";
        return Err(ClientError::Lost(reason.to_owned()));
    }
    // Servers that do not support `skipEmptyExchange` expect an empty message.
    let is_done = reply.as_doc().get("done").is_some_and(|done| protocol::value::is_truthy(&done));
    if is_done { Ok(()) } else { send(socket, source, proceed("")).await.map(drop) }
}

async fn send(socket: &mut Socket, database: &str, mut command: Document) -> Result<DocBuf, ClientError> {
    command.insert("$db", database);
    let message = Reply::from_document(&command).into_message();
    let reply = socket.exchange(message).await.map_err(ClientError::Lost)?;
    match ServerError::in_reply(&reply) {
        None => Ok(reply),
        Some(error) => Err(ClientError::Refused(Box::new(error))),
    }
}

fn conversation_id(reply: &DocBuf) -> i32 {
    match reply.as_doc().get("conversationId") {
        Some(Value::Int32(id)) => id,
        _ => 1,
    }
}

fn invalid_reply() -> ClientError {
    ClientError::Lost("the server's challenge is invalid".to_owned())
}
