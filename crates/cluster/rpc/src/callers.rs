//! What a node remembers of those who have called it, and the addresses that it tells members.
//!
//! Always holds: what strangers can make it remember is limited.

use std::collections::BTreeMap;
use std::net::IpAddr;

use base::NodeId;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// Most clusters whose calls are remembered, and most addresses for each. Strangers choose both.
const REMEMBERED_MAX: usize = 8;

/// Longest id of a cluster or address that is remembered: a host name and a port.
const TEXT_BYTES_MAX: usize = 260;

/// What callers of one cluster have said. Nothing of it is proven.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    /// Their cluster.
    pub cluster_id: String,
    /// The node that the first of them expected at this address.
    pub expected: NodeId,
    /// The machine of the first of them.
    pub machine: IpAddr,
    /// Where they are reached, each with the machine that said so.
    pub addresses: BTreeMap<String, IpAddr>,
    /// When the last one called.
    pub last: Instant,
}

/// Who has called this node, and what it tells members.
#[derive(Debug, Default)]
pub struct Callers {
    calls: watch::Sender<Vec<Call>>,
    pub(crate) told: Mutex<BTreeMap<NodeId, String>>,
    pub(crate) newly_told: Notify,
    pub(crate) known: Mutex<BTreeMap<NodeId, String>>,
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
pub(crate) fn is_printable(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:[]%".contains(&byte);
    (1..=TEXT_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const MACHINE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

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
