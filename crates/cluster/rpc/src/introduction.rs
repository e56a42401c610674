//! How nodes tell each other where they are.
//!
//! A node whose link is down introduces itself: it says who it is, whom it expects, and where it is reached. A member
//! that proves its name with its certificate gets the addresses that the callee knows. Of any other caller the callee
//! only records the [`crate::Call`], which tells a node without data that its address belongs to a cluster.
//!
//! Always holds: an introduction admits nobody, and a caller without a certificate of the cluster learns nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::NodeId;
use futures::future::BoxFuture;
use router::peer::PeerFailure;
use tls::Expected;

use crate::callers::is_printable;
use crate::member::call;
use crate::messages::hello::Identity;
use crate::messages::introduction::{Introduction, KnownAddresses};
use crate::security::{Caller, Security};

/// Answers an introduction. `own` is the identity of this node, if it has one.
pub(crate) fn answer(
    own: Option<Identity>,
    security: &Security,
    introduction: Introduction,
    caller: &Caller,
) -> KnownAddresses {
    let Introduction { cluster_id, from, to, address } = introduction;
    let callers = security.callers();
    let is_for_this_node = own.is_some_and(|own| own.cluster_id == cluster_id && own.node == to);
    if is_for_this_node
        && from != to
        && security.is_member(caller, &cluster_id, from)
        && is_printable(&address)
    {
        if callers.told.lock().insert(from, address.clone()) != Some(address) {
            callers.newly_told.notify_one();
        }
        return KnownAddresses { members: callers.known.lock().clone() };
    }
    if let Some(machine) = caller.address {
        callers.note(&cluster_id, to, machine, Some(&address));
    }
    KnownAddresses::default()
}

/// A member of a cluster that introduces itself.
#[derive(Clone, Debug)]
pub struct Introducer {
    /// Who it is.
    pub identity: Identity,
    /// Where other nodes reach it, `host:port`.
    pub address: String,
    /// Its certificates.
    pub security: Arc<Security>,
    /// The timeout of each introduction.
    pub timeout: Duration,
}

impl Introducer {
    /// Introduces this node to the member `to` at `address`, and returns the addresses that this member knows. Fails
    /// with `Unreachable` unless the certificate there is that of `to`.
    pub fn meet<'a>(
        &'a self,
        to: NodeId,
        address: &'a str,
    ) -> BoxFuture<'a, Result<BTreeMap<NodeId, String>, PeerFailure>> {
        let expected = self.security.expected(&self.identity, to);
        Box::pin(self.send(to, address, expected.unwrap_or(Expected::Anyone)))
    }

    /// Tells whoever is at `address` that the cluster expects its member `to` there.
    pub fn claim<'a>(&'a self, to: NodeId, address: &'a str) -> BoxFuture<'a, Result<(), PeerFailure>> {
        Box::pin(async move { self.send(to, address, Expected::Anyone).await.map(drop) })
    }

    async fn send(
        &self,
        to: NodeId,
        address: &str,
        expected: Expected,
    ) -> Result<BTreeMap<NodeId, String>, PeerFailure> {
        let (cluster_id, from) = (self.identity.cluster_id.clone(), self.identity.node);
        let introduction = Introduction { cluster_id, from, to, address: self.address.clone() };
        let answered = call(address, &self.security, expected, self.timeout, async |mut client| {
            client.introduce(introduction).await
        });
        Ok(answered.await?.members)
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use base::BootId;
    use tls::NodeTls;

    use super::*;

    const MACHINE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    #[test]
    fn a_caller_without_a_certificate_learns_nothing_and_moves_no_member() {
        let security = Security::new(NodeTls::new(None, 0).expect("a node without a certificate"));
        security.callers().set_known(BTreeMap::from([(NodeId(3), "three:1".to_owned())]));
        let own = Identity { cluster_id: "blue".to_owned(), node: NodeId(1), boot: BootId(1) };
        let (cluster_id, address) = ("blue".to_owned(), "two:1".to_owned());
        let introduction = Introduction { cluster_id, from: NodeId(2), to: NodeId(1), address };
        let caller = Caller { address: Some(MACHINE), ..Caller::default() };
        assert_eq!(answer(Some(own), &security, introduction, &caller), KnownAddresses::default());
        assert_eq!(security.callers().told(), BTreeMap::new());
    }
}
