//! How nodes tell each other where they are.
//!
//! A node whose link is down introduces itself: it says who it is, whom it expects, and where it is reached. A member
//! that proves its name with its certificate gets the addresses that the callee knows. Of any other caller the callee
//! only records the [`Call`], which tells a node without data that its address belongs to a cluster.
//!
//! Always holds: an introduction admits nobody, and a caller without a certificate of the cluster learns nothing.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use base::NodeId;
use futures::future::BoxFuture;
use minicbor::{Decode, Encode};
use parking_lot::Mutex;
use router::peer::PeerFailure;
use tls::Expected;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::hello::Identity;
use crate::member::call;
use crate::security::{Caller, Security};

/// Most clusters whose calls are remembered, and most addresses for each. Strangers choose both.
const REMEMBERED_MAX: usize = 8;
/// Longest id of a cluster or address that is remembered: a host name and a port.
const TEXT_BYTES_MAX: usize = 260;

/// What a node says about itself.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct Introduction {
    #[n(0)]
    pub(crate) cluster_id: String,
    #[n(1)]
    pub(crate) from: NodeId,
    /// The node that the sender expects to reach.
    #[n(2)]
    pub(crate) to: NodeId,
    /// Where other nodes reach the sender, `host:port`.
    #[n(3)]
    pub(crate) address: String,
}

/// The answer to an introduction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct KnownAddresses {
    #[n(0)]
    pub(crate) members: BTreeMap<NodeId, String>,
}

/// What callers of one cluster have said. Nothing of it is proven.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    /// Their cluster.
    pub cluster_id: String,
    /// The node that the first of them expected at this address.
    pub expected: NodeId,
    /// The machine of the first of them.
    pub machine: IpAddr,
    /// Where they are reached, each with the machine that said so. Programs of cluster version 3 do not say it.
    pub addresses: BTreeMap<String, IpAddr>,
    /// When the last one called.
    pub last: Instant,
}

/// Who has called this node, and what it tells members.
#[derive(Debug, Default)]
pub struct Callers {
    calls: watch::Sender<Vec<Call>>,
    told: Mutex<BTreeMap<NodeId, String>>,
    newly_told: Notify,
    known: Mutex<BTreeMap<NodeId, String>>,
}

impl Callers {
    /// The calls, by cluster. Those of this node's own cluster are among them.
    pub fn calls(&self) -> watch::Receiver<Vec<Call>> {
        self.calls.subscribe()
    }

    /// The addresses with which members have last introduced themselves.
    pub fn told(&self) -> BTreeMap<NodeId, String> {
        self.told.lock().clone()
    }

    /// Waits until [`Callers::told`] changes. Only one caller may wait at a time. Changes since the last call count.
    pub async fn newly_told(&self) {
        self.newly_told.notified().await;
    }

    /// Sets the addresses that members get in return for an introduction.
    pub fn set_known(&self, addresses: BTreeMap<NodeId, String>) {
        *self.known.lock() = addresses;
    }

    /// Records that somebody on `machine` expects a node of a cluster here.
    pub(crate) fn note(&self, cluster_id: &str, expected: NodeId, machine: IpAddr, address: Option<&str>) {
        if !is_printable(cluster_id) {
            return;
        }
        let machine = machine.to_canonical();
        self.calls.send_modify(|calls| {
            let known = calls.iter().position(|call| call.cluster_id == cluster_id);
            let mut call = known.map(|position| calls.remove(position)).unwrap_or_else(|| Call {
                cluster_id: cluster_id.to_owned(),
                expected,
                machine,
                addresses: BTreeMap::new(),
                last: Instant::now(),
            });
            call.last = Instant::now();
            let has_room = call.addresses.len() < REMEMBERED_MAX;
            if let Some(address) = address.filter(|address| has_room && is_printable(address)) {
                call.addresses.insert(address.to_owned(), machine);
            }
            calls.truncate(REMEMBERED_MAX - 1);
            calls.insert(0, call);
        });
    }
}

/// Whether text from the network may be an id or an address, and is safe in a log and in a command for the operator.
fn is_printable(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:[]%".contains(&byte);
    (1..=TEXT_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed)
}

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
            match client.introduce(introduction).await {
                // A program of cluster version 3, whose certificate was checked all the same.
                Err(status) if status.code() == tonic::Code::Unimplemented => Ok(KnownAddresses::default()),
                answer => answer,
            }
        });
        Ok(answered.await?.members)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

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

    #[test]
    fn little_is_remembered_of_strangers() {
        let callers = Callers::default();
        for number in 0..100 {
            callers.note(&format!("cluster-{number}"), NodeId(1), MACHINE, None);
            callers.note("blue", NodeId(1), MACHINE, Some(&format!("host:{number}")));
        }
        callers.note("two\nlines", NodeId(1), MACHINE, None);
        callers.note("green", NodeId(1), MACHINE, Some("two words"));
        let calls = callers.calls().borrow().clone();
        assert_eq!(calls.len(), REMEMBERED_MAX);
        let newest: Vec<_> =
            calls.iter().map(|call| (call.cluster_id.as_str(), call.addresses.len())).collect();
        assert_eq!(newest[..2], [("green", 0), ("blue", REMEMBERED_MAX)]);
    }
}
