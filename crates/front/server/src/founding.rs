//! Keeps a node that has lost its data from creating a second cluster at the address of a member.
//!
//! The members of a cluster call a missing one several times a second, and their first bytes name it. So a node that
//! would create a cluster listens first, and holds back its first write a little longer. If it is called before that
//! write, it abandons its empty cluster and joins the callers, who check it like any other node that joins. If it is called
//! later, it serves no clients until an operator decides (`claims`).
//!
//! Invariants: a cluster is either used or abandoned, never both. A call proves nothing, so it never changes data.

use std::sync::Arc;
use std::time::Duration;

use base::{Code, Error};
use router::{ClusterBackend, Router};
use rpc::{Call, Security};
use storage::DataDirectory;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::{info, warn};

use crate::Failure;
use crate::address::is_loopback;
use crate::claims::Claims;
use crate::failure::describe_call;
use crate::options::Settings;
use crate::warnings::Warnings;

/// How long a node listens before it serves an empty cluster. Members call at least every 200 ms.
const LISTEN_BEFORE_SERVING: Duration = Duration::from_millis(300);
/// How long it listens before its first write. A busy member may call late, but a first start must not take a second.
const LISTEN_BEFORE_WRITING: Duration = Duration::from_millis(750);
/// How long a node that was called waits to be told an address of the callers.
const ADDRESS_WAIT: Duration = Duration::from_secs(5);
/// How long after the last call the warning about it ends.
const CALL_SHOWN: Duration = Duration::from_secs(10);
/// The interval for updating that warning.
const WARNING_INTERVAL: Duration = Duration::from_secs(1);

/// What has become of the cluster of a running node.
#[derive(Clone, Debug)]
enum State {
    /// It is empty, and a call ends it.
    Unused,
    /// It stays.
    Kept,
    /// It was abandoned because of this call.
    Abandoned(Call),
}

/// The calls of other clusters to a running node.
pub(crate) struct Founding {
    cluster_id: String,
    security: Arc<Security>,
    /// When the node began to listen.
    opened: Instant,
    state: watch::Sender<State>,
    /// Whether members of another cluster may know this node's address.
    may_be_known: bool,
    /// Whether clients must sign in.
    is_protected: bool,
}

/// Whether members of a cluster may know this node's address. They cannot know a port that the system has just chosen.
fn may_be_known(settings: &Settings) -> bool {
    settings.peer_listen.port() != 0
}

/// For a node that is about to create a cluster: the call of a member, if there is one soon.
pub(crate) async fn listen(settings: &Settings, security: &Security) -> Option<Call> {
    if settings.claimed_by.is_some() || !may_be_known(settings) {
        return settings.claimed_by.clone();
    }
    let mut calls = security.callers().calls();
    let called = timeout(LISTEN_BEFORE_SERVING, calls.wait_for(|calls| !calls.is_empty())).await;
    called.ok()?.ok()?.first().cloned()
}

/// Sets aside the empty cluster that the node has abandoned, if it has.
pub(crate) fn clear_directory(settings: &Settings, directory: &mut DataDirectory) -> Result<(), Failure> {
    if let Some(call) = &settings.claimed_by {
        let reason =
            format!("an empty cluster, created at the address of a member of cluster {}", call.cluster_id);
        let folder = directory.set_aside(&reason)?;
        info!("the empty cluster that this node had created is in {}", folder.display());
    }
    Ok(())
}

/// The addresses through which a node that was called may join its callers without being told to. Fails with advice if
/// there are none.
pub(crate) async fn seeds(call: &Call, security: &Security) -> Result<Vec<String>, Failure> {
    warn!("{}, so this node creates no cluster", describe_call(call));
    let mut calls = security.callers().calls();
    let has_addresses = |known: &Call| known.cluster_id == call.cluster_id && !known.addresses.is_empty();
    let told = match call.addresses.is_empty() {
        true => timeout(ADDRESS_WAIT, calls.wait_for(|calls| calls.iter().any(has_addresses))).await.ok(),
        false => None,
    };
    let told = told.and_then(|calls| calls.ok()?.iter().find(|known| has_addresses(known)).cloned());
    let call = told.as_ref().unwrap_or(call);
    let seeds = allowed(call, security.tls().has_admission()).await;
    match seeds.is_empty() {
        true => Err(Failure::Start(format!(
            "this node cannot rejoin by itself. {}",
            advice(call.addresses.keys())
        ))),
        false => Ok(seeds),
    }
}

/// With the secret, the node recognises its cluster anywhere. Without it, it trusts only this machine, even with
/// `--insecure`: anybody can call.
async fn allowed(call: &Call, has_secret: bool) -> Vec<String> {
    let mut seeds = Vec::new();
    for (address, machine) in &call.addresses {
        if has_secret || machine.is_loopback() && is_loopback(address).await {
            seeds.push(address.clone());
        }
    }
    seeds
}

/// Whether a call stops the clients of a node whose cluster has so many members. Anybody can call, so strangers on other machines must not
/// be able to stop a protected cluster. A node that has created a cluster by mistake is alone, unless others were admitted to it.
fn is_believed(call: &Call, is_protected: bool, members: usize) -> bool {
    !is_protected || members <= 1 || call.machine.is_loopback()
}

/// Tells the operator how a node rejoins the members at these addresses.
pub(crate) fn advice<'a>(mut members: impl Iterator<Item = &'a String>) -> String {
    let member = members.next().map_or("HOST:PORT (the peer address of a member)", String::as_str);
    format!(
        "To rejoin, start it with the same addresses and --join {member}. If the cluster has users or is on other \
         machines, add the --token that 'psdb node invite' prints there. To create a new cluster instead, stop the \
         nodes that call, or choose other addresses"
    )
}

impl Founding {
    /// For a node of this cluster that has listened since `opened`. Call it before the router serves anybody. If the
    /// cluster is unused, this waits until members have had time to call.
    pub(crate) async fn guard(
        router: &Router,
        settings: &Settings,
        security: &Arc<Security>,
        cluster_id: &str,
        opened: Instant,
    ) -> Arc<Founding> {
        let is_unused = may_be_known(settings) && router.is_unused().await.unwrap_or(false);
        let state = watch::Sender::new(if is_unused { State::Unused } else { State::Kept });
        let founding = Arc::new(Founding {
            cluster_id: cluster_id.to_owned(),
            security: security.clone(),
            opened,
            state,
            may_be_known: may_be_known(settings),
            is_protected: settings.auth,
        });
        if is_unused {
            founding.listen_until(opened + LISTEN_BEFORE_SERVING).await;
            let guard = founding.clone();
            router.set_use_check(move || Box::pin(guard.clone().begin_use()));
        }
        founding
    }

    /// The recent calls of other clusters.
    fn strangers<'c>(&self, calls: &'c [Call]) -> impl Iterator<Item = &'c Call> {
        calls.iter().filter(|call| call.cluster_id != self.cluster_id && call.last.elapsed() < CALL_SHOWN)
    }

    /// One of them, always the same.
    fn stranger(&self, calls: &[Call]) -> Option<Call> {
        self.strangers(calls).min_by_key(|call| &call.cluster_id).cloned()
    }

    /// Waits for a call until the deadline, and abandons the cluster if there is one.
    async fn listen_until(&self, deadline: Instant) {
        let mut calls = self.security.callers().calls();
        // Whether the time is over or not, the calls decide.
        let _ = timeout_at(deadline, calls.wait_for(|calls| self.stranger(calls).is_some())).await;
        let call = self.stranger(&calls.borrow());
        if let Some(call) = call {
            self.decide(State::Abandoned(call));
        }
    }

    /// The first decision stands.
    fn decide(&self, decision: State) {
        self.state.send_if_modified(|state| {
            let is_open = matches!(state, State::Unused);
            if is_open {
                *state = decision;
            }
            is_open
        });
    }

    async fn begin_use(self: Arc<Founding>) -> base::Result<()> {
        self.listen_until(self.opened + LISTEN_BEFORE_WRITING).await;
        self.decide(State::Kept);
        let message =
            "this node has the address of a member of another cluster, and stops to rejoin that: retry";
        match self.is_abandoned() {
            true => Err(Error::new(Code::SHUTDOWN_IN_PROGRESS, message)),
            false => Ok(()),
        }
    }

    /// Whether the node has abandoned its cluster, and must serve nobody.
    pub(crate) fn is_abandoned(&self) -> bool {
        matches!(*self.state.borrow(), State::Abandoned(_))
    }

    /// Resolves when the node has abandoned its cluster.
    pub(crate) async fn abandoned(&self) -> Failure {
        let mut state = self.state.subscribe();
        loop {
            if let State::Abandoned(call) = &*state.borrow_and_update() {
                return Failure::Claimed(Box::new(call.clone()));
            }
            state.changed().await.expect("this has the sender");
        }
    }

    /// For the whole life of the node: abandons an unused cluster when another one calls, and records the claim in other cases.
    pub(crate) async fn watch(
        self: Arc<Founding>,
        router: Arc<Router>,
        claims: Arc<Claims>,
        warnings: Arc<Warnings>,
    ) {
        let mut calls = self.security.callers().calls();
        loop {
            let call = self.stranger(&calls.borrow_and_update());
            let Some(call) = call else {
                warnings.clear("called");
                calls.changed().await.expect("the security of the node has the sender");
                continue;
            };
            self.decide(State::Abandoned(call.clone()));
            if self.is_abandoned() {
                return;
            }
            let (recent, members) = (calls.borrow().clone(), router.members().nodes.len());
            self.strangers(&recent)
                .filter(|call| self.may_be_known && is_believed(call, self.is_protected, members))
                .for_each(|call| claims.open(call));
            let text = format!(
                "{}. Clients of that cluster would find other data here. If its member is gone, take this address out of its \
                 connection strings, and remove the member there with 'psdb node remove'",
                describe_call(&call)
            );
            warnings.set("called", text);
            sleep(WARNING_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use base::NodeId;

    use super::*;

    #[tokio::test]
    async fn without_the_secret_a_node_follows_only_callers_on_its_own_machine() {
        let (near, far) = ("127.0.0.1".parse().expect("valid"), "192.0.2.1".parse().expect("valid"));
        let told = [("127.0.0.1:1", near), ("127.0.0.1:2", far), ("192.0.2.1:3", near), ("192.0.2.1:4", far)];
        let call = Call {
            cluster_id: "blue".to_owned(),
            expected: NodeId(1),
            machine: near,
            addresses: told.map(|(address, machine)| (address.to_owned(), machine)).into(),
            last: Instant::now(),
        };
        assert_eq!(allowed(&call, false).await, ["127.0.0.1:1"]);
        assert_eq!(allowed(&call, true).await.len(), 4);
    }

    #[test]
    fn no_other_machine_stops_a_protected_cluster_of_several_nodes() {
        let call = |machine: &str| Call {
            cluster_id: "blue".to_owned(),
            expected: NodeId(1),
            machine: machine.parse().expect("valid"),
            addresses: Default::default(),
            last: Instant::now(),
        };
        let (near, far) = (call("127.0.0.1"), call("192.0.2.1"));
        assert!(!is_believed(&far, true, 2));
        assert!(is_believed(&far, true, 1) && is_believed(&far, false, 2) && is_believed(&near, true, 2));
    }
}
