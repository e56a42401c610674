//! [`Client`]: runs commands, and retries those for which it is safe.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bson::{Document, RawDocument, RawDocumentBuf};
use document::{DocBuf, RawDoc};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;

use crate::connection_string::ConnectionString;
use crate::cursor::DocumentCursor;
use crate::error::ClientError;
use crate::message::{self, Command, WriteSession};
use crate::retryability::Retryability;
use crate::route::Route;
use crate::servers::{PooledConnection, Servers};
use crate::waiting::observed;

/// The most attempts to run a command. More than two, because a second node may fail shortly after the first one.
const ATTEMPTS_MAX: u32 = 3;
/// A server that refuses a command after this long has retried it itself. Only another server may do better.
const EXHAUSTED_AFTER: Duration = Duration::from_secs(25);

/// A client of the servers in a connection string. Clones share the connections.
#[derive(Clone)]
pub struct Client {
    pub(crate) servers: Arc<Servers>,
    /// The sessions that no write is using.
    pub(crate) sessions: Arc<Mutex<Vec<WriteSession>>>,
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

    /// The highest cluster time of all replies. `None` without [`ConnectionString::gossips_time`], and from a standalone server.
    pub fn cluster_time(&self) -> Option<bson::Timestamp> {
        self.servers.cluster_time.get()
    }

    /// Connects to a server and signs in, without a command.
    pub fn connect(&self) -> BoxFuture<'_, Result<(), ClientError>> {
        async move {
            let hello = message::encode(&bson::doc! { "hello": 1 })?;
            let observer = self.options().wait_observer.as_ref();
            observed(observer, "admin", hello.as_raw(), pin!(self.servers.connect())).await?.release();
            Ok(())
        }
        .boxed()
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
            Ok(self.run(Command::new(database, body.as_raw(), &[])).await?.to_document())
        }
        .boxed()
    }

    /// Like [`Client::run_command`], but with encoded documents. `documents` are those of an `insert`, or the
    /// statements of an `update` that each change one document.
    pub fn run_raw<'c>(
        &'c self,
        database: &'c str,
        body: &'c RawDocument,
        documents: &'c [RawDocumentBuf],
    ) -> BoxFuture<'c, Result<DocBuf, ClientError>> {
        let documents = documents.iter().map(|document| RawDoc::new(document.as_bytes()));
        self.run_borrowed(database, RawDoc::new(body.as_bytes()), documents.collect())
    }

    /// The same for documents that have no buffers of their own.
    pub fn run_borrowed<'c>(
        &'c self,
        database: &'c str,
        body: RawDoc<'c>,
        documents: Vec<RawDoc<'c>>,
    ) -> BoxFuture<'c, Result<DocBuf, ClientError>> {
        async move { self.run(Command::new(database, body, &documents)).await }.boxed()
    }

    /// Runs a command that returns a cursor.
    pub fn open_cursor<'c>(
        &'c self,
        database: &'c str,
        command: Document,
    ) -> BoxFuture<'c, Result<DocumentCursor, ClientError>> {
        async move {
            let body = message::encode(&command)?;
            let (reply, connection) = self.send(Command::new(database, body.as_raw(), &[])).await?;
            DocumentCursor::new(Route::of(&self.servers, connection), body.as_raw(), &reply)
        }
        .boxed()
    }

    async fn run(&self, command: Command<'_>) -> Result<DocBuf, ClientError> {
        let (reply, connection) = self.send(command).await?;
        connection.release();
        Ok(reply)
    }

    /// Sends a command, with retries if they are allowed. Returns the reply and its connection.
    async fn send(&self, command: Command<'_>) -> Result<(DocBuf, PooledConnection<'_>), ClientError> {
        let observer = self.options().wait_observer.as_ref();
        observed(observer, command.database, command.body, pin!(self.send_with_retries(command))).await
    }

    async fn send_with_retries(
        &self,
        mut command: Command<'_>,
    ) -> Result<(DocBuf, PooledConnection<'_>), ClientError> {
        let retryability = self.retryability(&command);
        let (mut session, mut exhausted) = (None, None);
        for attempt in 1.. {
            let mut connection = self.servers.connect().await?;
            let (server, node) = (connection.server, connection.socket.server);
            if let Some((_, error)) = exhausted.take_if(|(tried, _)| *tried == (server, node.service_id)) {
                return Err(ClientError::Refused(error));
            }
            if retryability == Retryability::Write && node.has_retryable_writes {
                session.get_or_insert_with(|| self.next_session());
            }
            let identified = retryability == Retryability::Read || session.is_some();
            let last = attempt == ATTEMPTS_MAX || !identified;
            command.can_move = !last;
            let sent = Instant::now();
            match self.servers.send_command(server, &mut connection.socket, &command, session.as_ref()).await
            {
                Ok(reply) => {
                    self.sessions.lock().extend(session);
                    return Ok((reply, connection));
                }
                Err(ClientError::Refused(error)) => {
                    connection.release();
                    if error.server_is_unavailable() {
                        self.servers.note_lost(server, node, error.message.clone());
                    }
                    if last || !error.is_retryable(retryability) {
                        self.sessions.lock().extend(session);
                        return Err(ClientError::Refused(error));
                    }
                    exhausted =
                        (sent.elapsed() >= EXHAUSTED_AFTER).then_some(((server, node.service_id), error));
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
    pub(crate) fn next_session(&self) -> WriteSession {
        let mut session = self.sessions.lock().pop().unwrap_or_else(WriteSession::new);
        session.transaction_number += 1;
        session
    }
}
