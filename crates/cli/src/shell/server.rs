//! What statements need from a server. Tests of the language put a recorder in its place.

use client::{Client, ClientError};
use futures::FutureExt;
use futures::future::BoxFuture;

use crate::execute::{Outcome, execute};
use crate::request::Request;

/// The other end of a session.
pub trait Server {
    /// Sends a request to its own database, or else to `database`.
    fn send<'s>(&'s self, database: &'s str, request: Request)
    -> BoxFuture<'s, Result<Outcome, ClientError>>;

    /// Sends further requests as this user of `database`. After an error, the former user remains.
    fn sign_in(
        &mut self,
        database: String,
        user: String,
        password: String,
    ) -> BoxFuture<'_, Result<(), ClientError>>;
}

impl Server for Client {
    fn send<'s>(
        &'s self,
        database: &'s str,
        request: Request,
    ) -> BoxFuture<'s, Result<Outcome, ClientError>> {
        execute(self, database, request).boxed()
    }

    fn sign_in(
        &mut self,
        database: String,
        user: String,
        password: String,
    ) -> BoxFuture<'_, Result<(), ClientError>> {
        let mut options = self.options().clone();
        options.set_credentials(database, user, password);
        options.wait_observer = Some(crate::waiting::observer(&options));
        async move {
            let client = Client::new(options);
            client.connect().await?;
            *self = client;
            Ok(())
        }
        .boxed()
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
    fn send<'s>(&'s self, _: &'s str, _: Request) -> BoxFuture<'s, Result<Outcome, ClientError>> {
        std::future::ready(Err(NoServer::error())).boxed()
    }

    fn sign_in(&mut self, _: String, _: String, _: String) -> BoxFuture<'_, Result<(), ClientError>> {
        std::future::ready(Err(NoServer::error())).boxed()
    }
}
