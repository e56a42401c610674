//! Multi-document transactions. All statements of one go to the same node. If that node fails during the commit, another node is asked
//! for the outcome. Repeating a transaction is left to the caller.

use base::Code;
use bson::{Bson, Document, doc};
use document::DocBuf;

use crate::client::Client;
use crate::cursor::DocumentCursor;
use crate::error::{ClientError, ServerError};
use crate::message::{self, Command, WriteSession};
use crate::route::Route;

/// A transaction that reads a snapshot. If it is dropped while it is open, the server aborts it after its time limit, or at
/// once behind a load balancer.
pub struct ClientTransaction {
    client: Client,
    session: WriteSession,
    /// To the node that got the first statement.
    route: Option<Route>,
    /// From the reply to the last statement. With it, any node can find the outcome.
    recovery_token: Option<Bson>,
    is_repeated: bool,
    /// The transient error of all further commands, after a repeated transaction has lost its node.
    loss: Option<ClientError>,
}

impl Client {
    /// A new transaction. It begins with its first statement.
    pub fn transaction(&self) -> ClientTransaction {
        ClientTransaction {
            client: self.clone(),
            session: self.next_session(),
            route: None,
            recovery_token: None,
            is_repeated: false,
            loss: None,
        }
    }
}

impl ClientTransaction {
    /// Says that the caller repeats the transaction after a transient error. If there are other nodes, a statement that loses its node
    /// then fails with such an error.
    pub fn repeated(self) -> ClientTransaction {
        ClientTransaction { is_repeated: self.has_other_nodes(), ..self }
    }

    fn has_other_nodes(&self) -> bool {
        self.client.options().hosts.len() > 1 || self.client.options().load_balanced
    }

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
        self.loss.clone().map_or(Ok(()), Err)?;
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
        let mut command = Command::new(database, body.as_raw(), &[]);
        command.can_move = self.is_repeated;
        self.recovery_token = None;
        match route.send(&command, Some(&self.session)).await {
            Ok(reply) => {
                self.recovery_token = reply.as_doc().get("recoveryToken").map(|token| token.to_bson());
                Ok((reply, route))
            }
            Err(error) if self.is_repeated && is_loss(&error) => {
                Err(self.loss.insert(transient(error)).clone())
            }
            Err(error) => Err(error),
        }
    }

    /// Commits the transaction, and waits until it is fsynced on a majority.
    pub async fn commit(self) -> Result<(), ClientError> {
        self.end(doc! { "commitTransaction": 1, "writeConcern": { "w": "majority", "j": true } }).await
    }

    /// Aborts the transaction.
    pub async fn abort(mut self) {
        self.recovery_token = None;
        // This fails if the server has aborted it already, or will do so because it cannot be reached.
        let _ = self.end(doc! { "abortTransaction": 1, "writeConcern": { "w": 1 } }).await;
    }

    async fn end(mut self, command: Document) -> Result<(), ClientError> {
        self.loss.take().map_or(Ok(()), Err)?;
        let ended = match self.route.take() {
            Some(route) => self.send_end(route, command).await,
            None => Ok(()),
        };
        // Without a reply, the command may still be running in the session.
        if matches!(ended, Ok(()) | Err(ClientError::Refused(_))) {
            self.client.sessions.lock().push(self.session);
        }
        ended
    }

    async fn send_end(&self, route: Route, mut fields: Document) -> Result<(), ClientError> {
        fields.insert("autocommit", false);
        let token = self.recovery_token.clone();
        let body = message::encode(&fields)?;
        let mut command = Command::new("admin", body.as_raw(), &[]);
        command.can_move = token.is_some();
        let ended = route.send(&command, Some(&self.session)).await.map(drop);
        route.set_has_transaction(ended.as_ref().is_err_and(|error| !error.is_transient_in_transaction()));
        // The only node is asked again if it has sent the client away.
        let is_retried = ended
            .as_ref()
            .is_err_and(|error| is_loss(error) && (self.has_other_nodes() || error.code().is_some()));
        let Some(token) = token.filter(|_| is_retried) else { return ended };
        let servers = &self.client.servers;
        let Ok(connection) = servers.connect().await else { return ended };
        fields.insert("recoveryToken", token);
        // A node recognises the retry by its `wtimeout`.
        fields.insert("writeConcern", doc! { "w": "majority", "j": true, "wtimeout": 0 });
        let body = message::encode(&fields)?;
        let command = Command::new("admin", body.as_raw(), &[]);
        Route::of(servers, connection).send(&command, Some(&self.session)).await.map(drop)
    }
}

/// Whether the node has failed, or has sent the client away.
fn is_loss(error: &ClientError) -> bool {
    matches!(error, ClientError::Lost(_) | ClientError::Unreachable(_))
        || error.code() == Some(Code::SHUTDOWN_IN_PROGRESS)
}

/// The loss of a node before the commit, as a server would report it.
fn transient(error: ClientError) -> ClientError {
    let code = error.code().unwrap_or(Code::HOST_UNREACHABLE);
    let reply = doc! { "ok": 0, "code": code.0, "errmsg": error.to_string(), "errorLabels": ["TransientTransactionError"] };
    let refusal = message::encode(&reply).ok().as_ref().and_then(ServerError::in_reply);
    refusal.map_or(error, |refusal| ClientError::Refused(Box::new(refusal)))
}
