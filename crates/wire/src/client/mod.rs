//! A client of the wire protocol with a connection pool for each server.
//!
//! Used by `cli` and `server`; no other part of this crate depends on it. Commands and replies are plain documents: helpers for
//! specific commands belong to the caller.
//!
//! ## How a command runs
//!
//! 1. [`servers`] selects the available server with the fewest running commands, and a connection to it.
//!    [`sign_in`] signs new connections in.
//! 2. [`message`] encodes the command as one OP_MSG. [`socket`] sends it and reads the reply.
//! 3. If the connection fails or the server is shutting down, the command may or may not have been executed.
//!    [`retryability`] says which commands can be retried: reads, and single-document writes. Those carry a session id
//!    and a transaction number, so that servers execute them only once.
//!
//! A failed server is not selected until a background task has reached it again. Commands have no time limit by
//! default. While a reply is outstanding, the client sends `hello` on another connection, to distinguish a slow command
//! from a lost server.
//!
//! Replies are validated (sizes, nesting, request id) before they are read. A connection is never reused after a
//! missing or invalid reply.
//!
//! Follows the MongoDB specifications "Server Selection", "Retryable Reads" and "Retryable Writes", restricted to
//! servers that are routers, standalone, or primaries.

mod connection_string;
mod cursor;
mod error;
mod message;
mod retryability;
mod servers;
pub(crate) mod sign_in;
mod socket;
mod tls_options;
mod transaction;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bson::{Document, RawDocument, RawDocumentBuf};
use document::{DocBuf, RawDoc};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;

pub use connection_string::{ConnectionString, HostPort};
pub use cursor::DocumentCursor;
pub use error::{ClientError, ServerError};
use message::{Command, WriteSession};
use retryability::Retryability;
use servers::Servers;
pub use transaction::ClientTransaction;

/// The most attempts to run a command. More than two, because a second node may fail shortly after the first one.
const ATTEMPTS_MAX: u32 = 3;
/// A server that refuses a command after this long has retried it itself. Only another server may do better.
const EXHAUSTED_AFTER: Duration = Duration::from_secs(25);

/// A client of the servers in a connection string. Clones share the connections.
#[derive(Clone)]
pub struct Client {
    servers: Arc<Servers>,
    /// The sessions that no write is using.
    sessions: Arc<Mutex<Vec<WriteSession>>>,
}

impl Client {
    /// Creates a client. It connects when the first command is run.
    pub fn new(options: ConnectionString) -> Client {
        Client { servers: Arc::new(Servers::new(options)), sessions: Arc::default() }
    }

    /// The connection string of the client.
    pub fn options(&self) -> &ConnectionString {
        self.servers.options()
    }

    /// Runs a command and returns the reply. Fails with [`ClientError::Refused`] if the reply has an error, including
    /// that of a single statement or of the write concern.
    pub fn run_command<'c>(
        &'c self,
        database: &'c str,
        command: Document,
    ) -> BoxFuture<'c, Result<Document, ClientError>> {
        async move {
            let body = message::encode(&command)?;
            Ok(self.send(Command::new(database, body.as_raw(), &[])).await?.0.to_document())
        }
        .boxed()
    }

    /// Like [`Client::run_command`], but with encoded documents. `documents` are those of an `insert`, and empty
    /// otherwise.
    pub fn run_raw<'c>(
        &'c self,
        database: &'c str,
        body: &'c RawDocument,
        documents: &'c [RawDocumentBuf],
    ) -> BoxFuture<'c, Result<DocBuf, ClientError>> {
        let body = RawDoc::new(body.as_bytes());
        async move { Ok(self.send(Command::new(database, body, documents)).await?.0) }.boxed()
    }

    /// Runs a command that returns a cursor.
    pub fn open_cursor<'c>(
        &'c self,
        database: &'c str,
        command: Document,
    ) -> BoxFuture<'c, Result<DocumentCursor, ClientError>> {
        async move {
            let body = message::encode(&command)?;
            let (reply, server) = self.send(Command::new(database, body.as_raw(), &[])).await?;
            DocumentCursor::new(self.servers.clone(), server, body.as_raw(), &reply)
        }
        .boxed()
    }

    /// Sends a command, with retries if they are allowed. Returns the reply and the position of the server that sent
    /// it.
    async fn send(&self, command: Command<'_>) -> Result<(DocBuf, usize), ClientError> {
        let retryability = self.retryability(&command);
        let (mut session, mut exhausted) = (None, None);
        for attempt in 1.. {
            let connection = self.servers.connect().await?;
            if let Some((_, error)) = exhausted.take_if(|(server, _)| *server == connection.server) {
                return Err(ClientError::Refused(error));
            }
            if retryability == Retryability::Write && connection.socket.server.has_retryable_writes {
                session.get_or_insert_with(|| self.next_session());
            }
            let identified = retryability == Retryability::Read || session.is_some();
            let last = attempt == ATTEMPTS_MAX || !identified;
            let (server, sent) = (connection.server, Instant::now());
            match self.servers.send_command(connection, &command, session.as_ref()).await {
                Ok(reply) => {
                    self.sessions.lock().extend(session);
                    return Ok((reply, server));
                }
                Err(ClientError::Refused(error)) => {
                    if error.server_is_unavailable() {
                        self.servers.mark_failed(server, error.message.clone());
                    }
                    if last || !error.is_retryable(retryability) {
                        self.sessions.lock().extend(session);
                        return Err(ClientError::Refused(error));
                    }
                    exhausted = (sent.elapsed() >= EXHAUSTED_AFTER).then_some((server, error));
                }
                Err(ClientError::Lost(_)) if !last => {}
                // The session is not reused, because its last write may still be running.
                Err(error) => return Err(error),
            }
        }
        unreachable!("the last attempt returns")
    }

    fn retryability(&self, command: &Command<'_>) -> Retryability {
        let options = self.servers.options();
        match Retryability::of(command.body) {
            Retryability::Read if !options.retry_reads => Retryability::Never,
            Retryability::Write if !options.retry_writes => Retryability::Never,
            allowed => allowed,
        }
    }

    /// A session with a new transaction number.
    fn next_session(&self) -> WriteSession {
        let mut session = self.sessions.lock().pop().unwrap_or_else(WriteSession::new);
        session.transaction_number += 1;
        session
    }
}
