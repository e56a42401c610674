//! Browsers as clients: commands that arrive as Extended JSON over HTTP.
//!
//! `server` makes a [`BrowserRequest`] for each request of the console. It is a client connection that lives for one command:
//! it counts towards the limit of connections, `currentOp` lists it, and `dispatch` checks and runs its command as any other.
//!
//! Always holds: a [`Login`] results only from a SCRAM conversation. It is valid while its user exists with the same password,
//! and only from addresses that the user's restrictions allow.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use access::conversation::authentication_failed;
use access::restrictions;
use base::{Code, Error, Interrupt, InterruptReason, Reservation, Result};
use bson::{Bson, Document, doc};
use bytes::Bytes;
use catalog::{AccessName, UserRecord};
use document::DocBuf;
use futures::future::BoxFuture;
use protocol::literal::{self, json};
use protocol::message::{self, MessageError, Request};
use protocol::reply::Reply;
use protocol::sasl::{binary, payload};
use protocol::scram::{Keys, Mechanism, ServerChallenge, first_message, last_message, prepare};
use tokio::sync::Semaphore;

use crate::command::outlives_client;
use crate::dispatch::departure::Departure;
use crate::dispatch::{self, Outcome};
use crate::node::clients::Client;
use crate::node::state::{WireState, stop_requested};

/// The name of the application in `currentOp` and in the log.
const APPLICATION: &str = "psdb console";
/// The memory of one parsed value without its text, in bytes.
const PARSED_VALUE_BYTES: usize = 256;
/// How many copies of a command's text exist while it is converted.
const TEXT_COPIES: usize = 4;

/// Anybody can make the node derive keys from a password, so only one thread does it at a time.
static KEY_DERIVATION: Semaphore = Semaphore::const_new(1);

/// A user who has signed in from a browser.
#[derive(Clone)]
pub struct Login(Arc<UserRecord>);

impl Login {
    /// The user's name and database.
    pub fn user(&self) -> &AccessName {
        &self.0.name
    }
}

/// One request of a browser.
pub struct BrowserRequest {
    state: Arc<WireState>,
    client: Arc<Client>,
    interrupt: Interrupt,
}

/// A reply that counts in the memory budget until the browser has read it.
struct CountedReply {
    text: String,
    _memory: Reservation,
}

impl AsRef<[u8]> for CountedReply {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}

impl BrowserRequest {
    /// Registers a request from `peer` to this node's address `server`. Fails if the node has too many connections.
    pub fn new(state: Arc<WireState>, peer: SocketAddr, server: IpAddr) -> Result<BrowserRequest> {
        let limit = state.settings.connections_max;
        let Some(client) = state.clients.register(peer, server, limit) else {
            state.note_refusal(peer);
            let message = format!(
                "This node has {limit} open connections, the maximum. Use the console of another node."
            );
            return Err(Error::new(Code::HOST_UNREACHABLE, message));
        };
        *client.application.lock() = Some(APPLICATION.to_owned());
        Ok(BrowserRequest { state, client, interrupt: Interrupt::new() })
    }

    /// To be raised when the browser has left. It cancels the request, unless that is a write.
    pub fn interrupt(&self) -> Interrupt {
        self.interrupt.clone()
    }

    /// Whether the cluster has a user who could sign in.
    pub fn has_users(&self) -> bool {
        !self.state.backend.access().users.is_empty()
    }

    /// Gives the request to a user who has signed in earlier. Returns false if the login is not valid for it.
    pub fn resume(&self, Login(earlier): &Login) -> bool {
        let (access, client) = (self.state.backend.access(), &self.client);
        let Some(user) = access.users.get(&earlier.name) else { return false };
        let is_valid = user.id == earlier.id
            && user.credentials == earlier.credentials
            && restrictions::allow(&access, user, client.peer.ip(), client.server_address);
        if is_valid {
            client.identity.sign_in(Arc::clone(user));
        }
        is_valid
    }

    /// Records in the audit log that a user has signed out.
    pub fn sign_out(&self, login: &Login) {
        crate::checks::authentication::sign_out(&self.state, &self.client, &login.user().database);
    }

    /// Signs in with the commands that a driver would send. Fails with `AuthenticationFailed` (18).
    pub fn sign_in(self, user: AccessName, password: String) -> BoxFuture<'static, Result<Login>> {
        Box::pin(async move {
            let mechanism = match self.state.backend.access().users.get(&user) {
                Some(known) if known.credentials.scram_sha_256.is_none() => Mechanism::Sha1,
                _ if !self.state.settings.sign_in.is_enabled(Mechanism::Sha256.name()) => Mechanism::Sha1,
                _ => Mechanism::Sha256,
            };
            let password = prepare(mechanism, &user.name, &password).map_err(|_| authentication_failed())?;
            let nonce = uuid::Uuid::new_v4().simple().to_string();
            let first = first_message(&user.name, &nonce);
            let start = doc! {
                "saslStart": 1, "mechanism": mechanism.name(), "payload": binary(&format!("n,,{first}")),
                "options": { "skipEmptyExchange": true },
            };
            let message = self.sasl_step(&user.database, start).await?;
            let challenge =
                ServerChallenge::read(message.as_bytes(), &nonce).ok_or_else(authentication_failed)?;
            let turn = tokio::select! {
                turn = KEY_DERIVATION.acquire() => turn,
                reason = self.interrupt.raised() => return Err(reason.error()),
            };
            let prove = move || {
                let keys = Keys::derive(mechanism, &password, &challenge.salt, challenge.iterations);
                drop(turn);
                last_message(mechanism, &keys, &first, &message, &challenge).0
            };
            let proof = blocking(Box::new(prove)).await?;
            let finish = doc! { "saslContinue": 1, "conversationId": 1, "payload": binary(&proof) };
            self.sasl_step(&user.database, finish).await?;
            self.client.identity.current().users.first().cloned().map(Login).ok_or_else(authentication_failed)
        })
    }

    /// Runs a command of a SASL conversation, and returns the payload of its reply.
    async fn sasl_step(&self, database: &str, command: Document) -> Result<String> {
        let reply = DocBuf::from_validated(
            self.execute(request_of(database, command)?, base::MemoryAccount::default()).await?.into_body(),
        );
        match reply.as_doc().get("errmsg").and_then(|message| message.as_str()) {
            Some(message) => Err(Error::new(Code::AUTHENTICATION_FAILED, message)),
            None => Ok(String::from_utf8_lossy(payload(&reply)).into_owned()),
        }
    }

    /// Runs `{db, command}`, whose bytes are counted in `memory`. Returns the reply as canonical Extended JSON, also if the
    /// command fails. Fails if the text is no command, or if there is no memory for it.
    pub fn run(self, text: Vec<u8>, memory: Reservation) -> BoxFuture<'static, Result<Bytes>> {
        Box::pin(async move {
            let (request, memory) = blocking(Box::new(move || (parse(&text, &memory), memory))).await?;
            let request = request?;
            memory.set_allocated(request.body.bytes().len());
            let body = DocBuf::from_validated(self.execute(request, memory.account()).await?.into_body());
            memory.set_allocated(TEXT_COPIES * body.bytes().len());
            let text = blocking(Box::new(move || json::canonical(body.as_doc()))).await?;
            memory.set_allocated(text.capacity());
            Ok(Bytes::from_owner(CountedReply { text, _memory: memory }))
        })
    }

    async fn execute(&self, request: Request, account: base::MemoryAccount) -> Result<Reply> {
        let BrowserRequest { state, client, interrupt: left } = self;
        let body = request.body.clone();
        let is_write = outlives_client(body.as_raw());
        let interrupt = &if is_write { Interrupt::new() } else { left.clone() };
        let mut command =
            Box::pin(dispatch::start(state, client, Arc::new(request), String::new(), interrupt, account));
        let mut running = Box::pin(async {
            tokio::select! {
                outcome = &mut command => outcome,
                _ = left.raised(), if is_write => Departure::now().finish(body.as_raw(), interrupt, command).await,
            }
        });
        let mut stopping = state.stopping();
        let outcome = tokio::select! {
            outcome = &mut running => outcome,
            () = stop_requested(&mut stopping) => {
                interrupt.raise(InterruptReason::NodeStops);
                running.await
            }
        };
        match outcome {
            Some(Outcome::Reply(reply)) => Ok(*reply),
            Some(Outcome::Close) | None => Err(no_reply()),
        }
    }
}

impl Drop for BrowserRequest {
    fn drop(&mut self) {
        self.state.clients.remove(self.client.id);
    }
}

/// Computes on a thread that serves no connections. The query threads may be busy with what the operator wants to end.
async fn blocking<T: Send + 'static>(work: Box<dyn FnOnce() -> T + Send>) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(|_| no_reply())
}

fn no_reply() -> Error {
    Error::new(Code::INTERNAL_ERROR, "The command ended without a reply.")
}

fn parse(text: &[u8], memory: &Reservation) -> Result<Request> {
    let values = text.iter().filter(|byte| matches!(byte, b',' | b':' | b'[' | b'{')).count();
    memory.set(TEXT_COPIES * text.len() + PARSED_VALUE_BYTES * values)?;
    let text = std::str::from_utf8(text).map_err(|_| Error::failed_to_parse("The request is not UTF-8."))?;
    let mut fields = literal::parse_document(text)
        .map_err(|error| Error::failed_to_parse(format!("The request is not Extended JSON: {error}")))?;
    match (fields.remove("db"), fields.remove("command")) {
        (Some(Bson::String(database)), Some(Bson::Document(command))) => request_of(&database, command),
        _ => Err(Error::failed_to_parse("The request needs a string 'db' and a document 'command'.")),
    }
}

/// Makes a message of a command and parses it, so that it passes the checks of every other message.
fn request_of(database: &str, mut command: Document) -> Result<Request> {
    command.insert("$db", database);
    let mut message = Reply::new();
    message
        .fields_of(DocBuf::encode(&command).map_err(|error| Error::failed_to_parse(error.message))?.bytes());
    let message = Bytes::from(message::finish_op_msg(message.into_message(), 1, 0, false));
    message::parse_op_msg(&message).map_err(|error| match error {
        MessageError::Refused(error) => Error::failed_to_parse(error.message),
        MessageError::Fatal(reason) => Error::failed_to_parse(reason),
    })
}
