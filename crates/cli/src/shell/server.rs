//! Where the requests of a script go: a client, a transaction, or nowhere. Tests of the methods put a recorder in their place.

use bson::{Bson, Document, doc};
use client::{Client, ClientError, ClientTransaction};
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use tokio::sync::Mutex;

use crate::execute::{self, Outcome, execute};
use crate::request::{self, Answer, Request};

/// The outcome of a request that is on its way.
pub type Sent<'s> = LocalBoxFuture<'s, Result<Outcome, ClientError>>;

/// The other end of a session.
pub trait Server {
    /// Sends a request to its own database, or else to `database`.
    fn send<'s>(&'s self, database: &'s str, request: Request) -> Sent<'s>;

    /// The client, for what is no request: connecting, signing in, and beginning a transaction.
    fn client(&self) -> Result<&Client, ClientError> {
        Err(NoServer::error())
    }
}

impl Server for Client {
    fn send<'s>(&'s self, database: &'s str, request: Request) -> Sent<'s> {
        execute(self, database, request).boxed_local()
    }

    fn client(&self) -> Result<&Client, ClientError> {
        Ok(self)
    }
}

/// The server of `--nodb`.
pub(super) struct NoServer;

impl NoServer {
    fn error() -> ClientError {
        ClientError::Invalid("this statement needs a server, and --nodb connects to none".to_owned())
    }
}

impl Server for NoServer {
    fn send<'s>(&'s self, _: &'s str, _: Request) -> Sent<'s> {
        std::future::ready(Err(NoServer::error())).boxed_local()
    }
}

/// A transaction of a script. It is empty after its end.
pub(super) struct OpenTransaction(Mutex<Option<ClientTransaction>>);

impl OpenTransaction {
    pub(super) fn new(client: &Client, is_repeated: bool) -> OpenTransaction {
        let transaction = client.transaction();
        OpenTransaction(Mutex::new(Some(if is_repeated { transaction.repeated() } else { transaction })))
    }

    pub(super) async fn commit(&self) -> Result<(), ClientError> {
        self.0.lock().await.take().ok_or_else(has_ended)?.commit().await
    }

    pub(super) async fn abort(&self) {
        if let Some(transaction) = self.0.lock().await.take() {
            transaction.abort().await;
        }
    }

    async fn run(&self, database: &str, mut request: Request) -> Result<Outcome, ClientError> {
        let mut open = self.0.lock().await;
        let transaction = open.as_mut().ok_or_else(has_ended)?;
        let database = request.database.as_deref().unwrap_or(database);
        // Only the commit has a write concern.
        request.command.remove("writeConcern");
        if request.answer == Answer::Field("n") {
            let counted =
                transaction.open_cursor(database, count_as_pipeline(request.command)).await?.next().await?;
            return Ok(Outcome::Value(
                counted.and_then(|mut found| found.remove("n")).unwrap_or(Bson::Int32(0)),
            ));
        }
        if request.answer.is_cursor() {
            return execute::read(transaction.open_cursor(database, request.command).await?, &request.answer)
                .await;
        }
        let ids = execute::add_ids(&mut request.command);
        Ok(execute::interpret(request.answer, transaction.run_command(database, request.command).await?, ids))
    }
}

impl Server for OpenTransaction {
    fn send<'s>(&'s self, database: &'s str, request: Request) -> Sent<'s> {
        self.run(database, request).boxed_local()
    }
}

fn has_ended() -> ClientError {
    ClientError::Invalid("the transaction of this statement has ended".to_owned())
}

/// A transaction does not allow the command `count`.
fn count_as_pipeline(mut count: Document) -> Document {
    let collection = count.remove("count").unwrap_or_default();
    let stages = [("query", "$match"), ("skip", "$skip"), ("limit", "$limit")];
    let stages = stages.into_iter().filter_map(|(field, stage)| Some(doc! { stage: count.remove(field)? }));
    let pipeline = stages.chain([doc! { "$count": "n" }]).map(Bson::Document).collect();
    request::aggregate(collection.as_str().unwrap_or_default(), pipeline, count).command
}
