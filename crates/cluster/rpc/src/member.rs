//! Finding a cluster and joining it. These calls do not use the streams, because their caller has no id yet.
//!
//! `server` calls them before it starts to serve.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use base::NodeId;
use futures::future::BoxFuture;
use router::peer::PeerFailure;
use tls::Expected;
use tonic::Status;

use crate::connection::{self, Destination};
use crate::grpc::PeerClient;
use crate::messages::member::{Greeting, JoinAnswer, JoinReply, JoinRequest, ReplaceRequest};
use crate::security::Security;

/// Asks the node at `address` (`host:port`) to add this one to its cluster, if `expected` is there. Fails with
/// `Unreachable` if the outcome is unknown, and with `Refused` if this node was not added.
pub fn join<'a>(
    address: &'a str,
    security: &'a Arc<Security>,
    expected: Expected,
    request: JoinRequest,
    timeout: Duration,
) -> BoxFuture<'a, Result<JoinReply, PeerFailure>> {
    Box::pin(async move {
        let joined =
            call(address, security, expected, timeout, async |mut client| client.join(request).await);
        joined.await?.into_reply()
    })
}

/// As [`join`], for a node that takes the place of `former`, and still has that node's certificate.
pub fn replace<'a>(
    address: &'a str,
    security: &'a Arc<Security>,
    expected: Expected,
    former: NodeId,
    successor: JoinRequest,
    timeout: Duration,
) -> BoxFuture<'a, Result<JoinReply, PeerFailure>> {
    Box::pin(async move {
        let request = ReplaceRequest { former, successor };
        let joined =
            call(address, security, expected, timeout, async |mut client| client.replace(request).await);
        joined.await?.into_reply()
    })
}

impl JoinAnswer {
    fn into_reply(self) -> Result<JoinReply, PeerFailure> {
        match self {
            JoinAnswer::Joined(reply) => Ok(reply),
            JoinAnswer::Refused(error) => Err(PeerFailure::Refused { error, primary: None }),
        }
    }
}

/// Asks the node at `address` (`host:port`) to identify itself. Fails with `Unreachable`.
pub fn greet<'a>(
    address: &'a str,
    security: &'a Arc<Security>,
    timeout: Duration,
) -> BoxFuture<'a, Result<Greeting, PeerFailure>> {
    Box::pin(call(address, security, Expected::Anyone, timeout, async |mut client| client.greet().await))
}

/// Whether a node of this cluster answers at `address` with the last release or an earlier one.
pub fn runs_earlier_release<'a>(
    address: &'a str,
    cluster_id: &'a str,
    security: &'a Arc<Security>,
    timeout: Duration,
) -> BoxFuture<'a, bool> {
    let ask = async move |mut client: PeerClient| match client.greet().await {
        // The first release has another name for the service.
        Err(status) => Ok(status.code() == tonic::Code::Unimplemented),
        Ok(greeting) => Ok(greeting.cluster_id.as_deref() == Some(cluster_id) && greeting.versions.is_none()),
    };
    Box::pin(async move { call(address, security, Expected::Anyone, timeout, ask).await.unwrap_or(false) })
}

/// Makes one call on a separate connection.
pub(crate) async fn call<T, F>(
    address: &str,
    security: &Arc<Security>,
    expected: Expected,
    timeout: Duration,
    call: impl FnOnce(PeerClient) -> F,
) -> Result<T, PeerFailure>
where
    F: Future<Output = Result<T, Status>>,
{
    let unreachable = |reason: String| PeerFailure::Unreachable(format!("{address}: {reason}"));
    // What is sent to anyone needs no protection.
    let is_plain_allowed = expected == Expected::Anyone;
    let (address, security) = (address.to_owned(), security.clone());
    let destination =
        Destination { address, security, expected: Some(expected), is_plain_allowed, tunnel: None };
    let answered = async {
        let channel = connection::connect(destination, timeout).await.map_err(unreachable)?;
        let answer = call(PeerClient::new(channel)).await;
        answer.map_err(|status| unreachable(connection::reason_of(status)))
    };
    let late = |_| unreachable(format!("no answer within {} ms", timeout.as_millis()));
    tokio::time::timeout(timeout, answered).await.unwrap_or_else(|elapsed| Err(late(elapsed)))
}
