//! Multi-document transactions. All commands of one go to the same server. Nothing is retried: that is left to the caller.

use bson::{Document, doc};
use document::DocBuf;

use crate::client::Client;
use crate::cursor::DocumentCursor;
use crate::error::ClientError;
use crate::message::{self, Command, WriteSession};

/// A transaction that reads a snapshot. If it is dropped while it is open, the server aborts it after its time limit.
pub struct ClientTransaction {
    client: Client,
    session: WriteSession,
    /// The server that got the first statement.
    server: Option<usize>,
}

impl Client {
    /// A new transaction. It begins with its first statement.
    pub fn transaction(&self) -> ClientTransaction {
        ClientTransaction { client: self.clone(), session: self.next_session(), server: None }
    }
}

impl ClientTransaction {
    /// Runs a statement and returns the reply.
    pub async fn run_command(&mut self, database: &str, command: Document) -> Result<Document, ClientError> {
        Ok(self.send(database, command).await?.0.to_document())
    }

    /// Runs a statement that returns a cursor, which can be read until the transaction ends.
    pub async fn open_cursor(
        &mut self,
        database: &str,
        command: Document,
    ) -> Result<DocumentCursor, ClientError> {
        let body = message::encode(&command)?;
        let (reply, server) = self.send(database, command).await?;
        let mut cursor = DocumentCursor::new(self.client.servers.clone(), server, body.as_raw(), &reply)?;
        cursor.transaction_fields = self.session.fields();
        cursor.transaction_fields.insert("autocommit", false);
        Ok(cursor)
    }

    /// Returns the reply and the position of the server that sent it.
    async fn send(&mut self, database: &str, mut command: Document) -> Result<(DocBuf, usize), ClientError> {
        let servers = &self.client.servers;
        let connection = match self.server {
            Some(server) => servers.connect_to(server).await?,
            None => {
                command.extend(doc! { "startTransaction": true, "readConcern": { "level": "snapshot" } });
                servers.connect().await?
            }
        };
        let server = *self.server.insert(connection.server);
        command.insert("autocommit", false);
        let body = message::encode(&command)?;
        let command = Command::new(database, body.as_raw(), &[]);
        Ok((servers.send_command(connection, &command, Some(&self.session)).await?, server))
    }

    /// Commits the transaction, and waits until it is fsynced on a majority.
    pub async fn commit(self) -> Result<(), ClientError> {
        self.end(doc! { "commitTransaction": 1, "writeConcern": { "w": "majority", "j": true } }).await
    }

    /// Aborts the transaction.
    pub async fn abort(self) {
        // This fails if the server has aborted it already, or will do so because it cannot be reached.
        let _ = self.end(doc! { "abortTransaction": 1, "writeConcern": { "w": 1 } }).await;
    }

    async fn end(mut self, command: Document) -> Result<(), ClientError> {
        let ended = match self.server {
            Some(_) => self.run_command("admin", command).await.map(drop),
            None => Ok(()),
        };
        // Without a reply, the command may still be running in the session.
        if matches!(ended, Ok(()) | Err(ClientError::Refused(_))) {
            self.client.sessions.lock().push(self.session);
        }
        ended
    }
}
