//! Multi-document transactions. All commands of one go to the same node. Nothing is retried: that is left to the caller.

use bson::{Document, doc};
use document::DocBuf;

use crate::client::Client;
use crate::cursor::DocumentCursor;
use crate::error::ClientError;
use crate::message::{self, Command, WriteSession};
use crate::route::Route;

/// A transaction that reads a snapshot. If it is dropped while it is open, the server aborts it after its time limit, or at
/// once behind a load balancer.
pub struct ClientTransaction {
    client: Client,
    session: WriteSession,
    /// To the node that got the first statement.
    route: Option<Route>,
}

impl Client {
    /// A new transaction. It begins with its first statement.
    pub fn transaction(&self) -> ClientTransaction {
        ClientTransaction { client: self.clone(), session: self.next_session(), route: None }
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
        let (reply, route) = self.send(database, command).await?;
        let mut cursor = DocumentCursor::new(route.clone(), body.as_raw(), &reply)?;
        cursor.transaction_fields = self.session.fields();
        cursor.transaction_fields.insert("autocommit", false);
        Ok(cursor)
    }

    /// Returns the reply and the route to the node that sent it.
    async fn send(&mut self, database: &str, mut command: Document) -> Result<(DocBuf, &Route), ClientError> {
        let servers = &self.client.servers;
        let route = match &mut self.route {
            Some(route) => route,
            none => {
                command.extend(doc! { "startTransaction": true, "readConcern": { "level": "snapshot" } });
                let route = Route::of(servers, servers.connect().await?);
                route.set_has_transaction(true);
                none.insert(route)
            }
        };
        command.insert("autocommit", false);
        let body = message::encode(&command)?;
        let command = Command::new(database, body.as_raw(), &[]);
        Ok((route.send(&command, Some(&self.session)).await?, route))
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
        let ended = match self.route {
            Some(_) => self.run_command("admin", command).await.map(drop),
            None => Ok(()),
        };
        if let Some(route) = &self.route {
            route
                .set_has_transaction(ended.as_ref().is_err_and(|error| !error.is_transient_in_transaction()));
        }
        // Without a reply, the command may still be running in the session.
        if matches!(ended, Ok(()) | Err(ClientError::Refused(_))) {
            self.client.sessions.lock().push(self.session);
        }
        ended
    }
}
