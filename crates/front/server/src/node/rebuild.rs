//! Rebuilds a whole node whose data directory is damaged, old or a copy.
//!
//! 1. A fault of kind `Corruption` ends the node, and so does the fence (`rpc::Fence`). The process executes its program
//!    again, with the reason in its environment. That closes every file and ends every thread, also those stuck on the disk.
//! 2. Before it opens an engine, the node shows its certificate to a member, and asks to be replaced. The cluster agrees if no
//!    other process runs as this node, and all of its groups have a majority elsewhere (`Router::replace_node`).
//! 3. It saves its new identity, sets its data aside, and starts like a node that has just joined.
//! 4. If it was on the losing side of a fork, or a replica has diverged, it reports in the catalog where its former data is.
//!
//! Invariants: no data is moved before the cluster has agreed, and a rebuild deletes none. A node that was fenced never opens
//! its replicas again, not even after a restart. A start after a crash in step 3 completes that step.

use std::collections::BTreeSet;
use std::os::unix::process::CommandExt;
use std::sync::Arc;
use std::time::Duration;

use base::{Code, NodeId};
use catalog::{Catalog, FormerData, LostWrites};
use replica::damage::is_divergence;
use router::peer::PeerFailure;
use router::{ClusterBackend, Host, Router};
use rpc::{FenceCause, JoinRequest, Network, Security};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use storage::{DataDirectory, Fault, FaultKind, Identity};
use tls::{Credential, Expected, node_name};
use tracing::{error, warn};

use crate::address_book::{self, Addresses};
use crate::logging::QUEUE;
use crate::place::{Enrolment, JoiningNode, joined, random_id};
use crate::{Failure, certificates};

/// The saved file of a node that was fenced.
pub(crate) const FENCED_FILE: &str = "fenced";
/// The saved file of a node that the cluster has replaced, until it has its new identity.
pub(crate) const SUCCESSOR_FILE: &str = "successor";
/// The saved file with the former identities whose data may have lost writes, until the catalog has their reports.
const LOST_WRITES_FILE: &str = "lost-writes";
/// The variable in which a process tells its next program the number of rebuilds in a row, a space, and the fault.
const FAULT_VARIABLE: &str = "PSDB_INTERNAL_REBUILD";
/// A node that needs more rebuilds in a row has a bad disk. Each one leaves a copy of its data behind.
const REBUILDS_MAX: u32 = 3;
/// A node that has run for this long since its last rebuild counts from zero.
const HEALTHY_AFTER: Duration = Duration::from_secs(3600);
/// How long a node asks to be replaced before it stops. Other nodes may be starting, or electing primaries.
const PATIENCE: Duration = Duration::from_secs(15);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// A greeting takes three round trips.
const GREETING_TIMEOUT: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(200);
/// The interval in which a recovered cluster calls the nodes that it has given up.
const DISMISSAL_INTERVAL: Duration = Duration::from_secs(5);
const JOIN_ADVICE: &str =
    "To use this machine again, move the data directory away and start the node with --join";

/// The contents of [`FENCED_FILE`].
#[derive(Serialize, Deserialize)]
struct Fenced {
    identity: Identity,
    reason: String,
    /// Whether the cluster was recovered without this directory.
    is_left_behind: bool,
    /// Whether it may have the only copy of acknowledged writes.
    #[serde(default)]
    has_lost_writes: bool,
}

/// The contents of [`SUCCESSOR_FILE`].
#[derive(Serialize, Deserialize)]
struct Successor {
    former: Identity,
    reason: String,
    identity: Identity,
    peers: Addresses,
    /// Its certificate and key as PEM, and the authority.
    certificate: Option<(String, Vec<u8>)>,
}

/// The node, as its fence sees it.
pub(crate) struct LocalNode {
    pub(crate) identity: Identity,
    pub(crate) directory: Arc<DataDirectory>,
    pub(crate) host: Host,
}

impl rpc::Local for LocalNode {
    fn catalog(&self) -> Option<Arc<Catalog>> {
        self.host.catalog_state()
    }

    fn has_leader(&self) -> bool {
        self.host.catalog().is_some_and(|catalog| catalog.leader().is_some())
    }

    fn fence(&self, reason: String, cause: FenceCause) {
        let node = self.identity.node_id;
        let name = self.catalog().map_or_else(|| Catalog::unnamed(node), |catalog| catalog.name_of(node));
        let reason = format!("{name} is fenced, because {reason}");
        let fenced = Fenced {
            identity: self.identity.clone(),
            reason: reason.clone(),
            is_left_behind: cause == FenceCause::LeftBehind,
            has_lost_writes: cause == FenceCause::Fork,
        };
        let saved = save(&self.directory, FENCED_FILE, &fenced);
        self.host.fault_latch().set(saved.err().unwrap_or_else(|| Fault::corruption(reason)));
    }
}

/// Tells the nodes that a recovery has given up to stop. They may not know where the survivors are now.
pub(crate) async fn dismiss_given_up(host: Host, network: Network) {
    let mut told = BTreeSet::new();
    // A recovery needs a restart, so the first catalog has all of them.
    let Some(catalog) = host.catalog_state() else { return };
    let given_up = || catalog.nodes().filter(|node| node.given_up);
    while told.len() < given_up().count() {
        for node in given_up() {
            if !told.contains(&node.id) && network.dismiss(node.id, &node.facts.peer).await {
                told.insert(node.id);
            }
        }
        tokio::time::sleep(DISMISSAL_INTERVAL).await;
    }
}

/// Records in the catalog where this node has set lost writes aside. After a crash, it may repeat a report that was just dismissed.
pub(crate) async fn report_lost_writes(directory: Arc<DataDirectory>, router: Arc<Router>, host: Host) {
    let report = async {
        let Some(formers) = load::<Vec<Identity>>(&directory, LOST_WRITES_FILE)? else { return Ok(()) };
        let (folders, catalog) = (storage::blocking(|| directory.data_set_aside())?, host.catalog_state());
        for former in formers {
            let aside = folders.iter().find(|aside| aside.identity.as_ref() == Some(&former));
            let folder = aside.map_or_else(|| directory.path().to_owned(), |aside| aside.folder.clone());
            let folder = storage::blocking(|| folder.canonicalize()).unwrap_or(folder).display().to_string();
            let former = former.node_id;
            let node =
                catalog.as_ref().map_or_else(|| Catalog::unnamed(former), |catalog| catalog.name_of(former));
            error!(
                "acknowledged writes may be lost. Read them with 'psdb start --data {folder} --read-only'"
            );
            let lost = LostWrites {
                former,
                node,
                data: Some(FormerData { folder, since_ms: host.clock().wall_ms() }),
            };
            let change = lost.record().expect("BSON has all its types");
            while let Err(error) = router.change_settings(vec![change.clone()]).await {
                tracing::debug!(%error, "cannot report the lost writes yet");
                tokio::time::sleep(PAUSE).await;
            }
        }
        directory.unsave(LOST_WRITES_FILE)
    };
    if let Err(fault) = report.await {
        error!(%fault, "cannot report lost writes: look at the folder set-aside of the data directory");
    }
}

/// Executes the program again, if a rebuild may help against the failure. Otherwise returns the failure to report.
/// `served` is how long the node has served, if it has started.
pub(crate) fn restart(failure: Failure, served: Option<Duration>) -> Failure {
    let Failure::Storage(fault) = &failure else { return failure };
    let advised = |advice: &str| {
        Failure::Storage(Fault { message: sentences(&fault.message, advice), ..fault.clone() })
    };
    match fault.kind {
        FaultKind::Corruption => {}
        // The last copy of a shard is damaged, and the fault names the way out itself.
        FaultKind::Io if fault.message.contains("psdb recover") => return failure,
        FaultKind::Io => {
            return advised(
                "Repair the disk or make room on it, and start the node again. If the disk is lost, start the node on an \
                 empty directory with --join, or use 'psdb recover' on the others if they have no majority",
            );
        }
        FaultKind::Directory | FaultKind::Full | FaultKind::WouldBlock => return failure,
    }
    let is_healthy = served.is_some_and(|served| served >= HEALTHY_AFTER);
    let rebuilds = inherited().filter(|_| !is_healthy).map_or(0, |(rebuilds, _)| rebuilds);
    if rebuilds >= REBUILDS_MAX || rebuilds > 0 && served.is_none() {
        return advised(
            "A rebuild has not helped. Check the disk, move the data directory away, and start the node with --join",
        );
    }
    warn!(%fault, "this node cannot use its data directory, and starts again to be rebuilt from other nodes");
    QUEUE.flush();
    // On Linux this is the running program, even if its file was replaced for an upgrade.
    let program = match cfg!(target_os = "linux") {
        true => Ok("/proc/self/exe".into()),
        false => std::env::current_exe(),
    };
    let error = program.map_or_else(std::convert::identity, |program| {
        let (mut command, mut arguments) =
            (std::process::Command::new(program), crate::command_line::arguments());
        let value = format!("{} {}", rebuilds + 1, fault.message.replace('\0', ""));
        command.arg0(arguments.next().unwrap_or_default()).args(arguments).env(FAULT_VARIABLE, value).exec()
    });
    error!(%error, "cannot execute the program again");
    advised("Move the data directory away, and start the node with --join")
}

/// Linux names a process after the file that it has executed, which for a rebuilt node is `exe`. Call it before any thread starts.
pub(crate) fn restore_process_name() {
    let program = crate::command_line::arguments().next().filter(|_| inherited().is_some());
    if let Some(name) = program.as_deref().and_then(|program| std::path::Path::new(program).file_name()) {
        // Other systems lack the file, and have kept the name.
        let _ = std::fs::write("/proc/self/comm", name.as_encoded_bytes());
    }
}

/// What the previous program of this process has passed on.
fn inherited() -> Option<(u32, String)> {
    let value = std::env::var(FAULT_VARIABLE).ok()?;
    let (rebuilds, fault) = value.split_once(' ')?;
    Some((rebuilds.parse().ok()?, fault.to_owned()))
}

/// Rebuilds the node if it must be, and returns its new place. Fails if the cluster does not agree.
pub(crate) async fn if_needed(
    directory: &mut DataDirectory,
    node: &JoiningNode<'_>,
) -> Result<Option<Enrolment>, Failure> {
    let successor = match load::<Successor>(directory, SUCCESSOR_FILE)? {
        Some(successor) => successor,
        None => {
            let Some(former) = directory.identity().cloned() else { return Ok(None) };
            let fenced = load::<Fenced>(directory, FENCED_FILE)?.filter(|fenced| fenced.identity == former);
            let Some(reason) =
                fenced.as_ref().map(|fenced| fenced.reason.clone()).or(inherited().map(|(_, fault)| fault))
            else {
                return Ok(None);
            };
            let has_lost_writes =
                is_divergence(&reason) || fenced.as_ref().is_some_and(|fenced| fenced.has_lost_writes);
            let place = ask_for_successor(directory, node, &former, &reason, fenced).await?;
            if has_lost_writes {
                let mut formers = load::<Vec<Identity>>(directory, LOST_WRITES_FILE)?.unwrap_or_default();
                formers.retain(|other| *other != former);
                formers.push(former.clone());
                save(directory, LOST_WRITES_FILE, &formers)?;
            }
            let certificate =
                place.certificate.map(|(credential, authority)| (credential.to_pem(), authority));
            let successor =
                Successor { former, reason, identity: place.identity, peers: place.peers, certificate };
            save(directory, SUCCESSOR_FILE, &successor)?;
            successor
        }
    };
    become_successor(directory, node.security, successor).map(Some)
}

/// Every step may be repeated.
fn become_successor(
    directory: &mut DataDirectory,
    security: &Security,
    Successor { former, reason, identity, peers, certificate }: Successor,
) -> Result<Enrolment, Failure> {
    if directory.identity() == Some(&former) {
        let folder = directory.set_aside(&reason)?;
        warn!(
            "this node is rebuilt from the other nodes as {}. Its data as {} is in {}, and stays there until you delete it",
            identity.node_id,
            former.node_id,
            folder.display()
        );
    }
    if let Some((pem, authority)) = certificate {
        let credential = Credential::from_pem(pem.as_bytes(), pem.as_bytes());
        certificates::join(directory, security, &(credential.map_err(start_failure)?, authority))?;
    }
    address_book::save(directory, &peers)?;
    directory.set_identity(identity.clone())?;
    directory.unsave(FENCED_FILE)?;
    directory.unsave(SUCCESSOR_FILE)?;
    Ok(Enrolment { peers, ..Enrolment::known(identity) })
}

async fn ask_for_successor(
    directory: &DataDirectory,
    node: &JoiningNode<'_>,
    former: &Identity,
    reason: &str,
    fenced: Option<Fenced>,
) -> Result<Enrolment, Failure> {
    let data = directory.path().display();
    let stop = |advice: String| Failure::Storage(Fault::directory(sentences(reason, &advice)));
    let mut members = address_book::load(directory).unwrap_or_default();
    members.remove(&former.node_id);
    let seeds = node.settings.join.iter().chain(&node.settings.others).cloned();
    let mut members: BTreeSet<String> = members.into_values().chain(seeds).collect();
    // The node that has fenced this one calls again.
    if members.is_empty() && fenced.is_none() {
        return Err(stop(format!(
            "This node knows no other node to be rebuilt from, and has changed nothing. If its cluster has other nodes, \
             start it with --join. Otherwise restore a backup, or keep what is intact with 'psdb recover --data {data}'"
        )));
    }
    warn!("{}", sentences(reason, "Asking the other nodes to rebuild this one"));
    let (private_key, public_key) = tls::new_key_pair().map_err(start_failure)?;
    let request = node.join_request(&random_id(node.entropy), &public_key);
    let mut obstacle = "no other node answers".to_owned();
    let asking = async {
        loop {
            let calls = node.security.callers().calls().borrow().clone();
            let own = calls.into_iter().filter(|call| call.cluster_id == former.cluster_id);
            members.extend(own.flat_map(|call| call.addresses.into_keys()));
            for address in &members {
                match ask(address, node.security, former, request.clone()).await {
                    Ok(reply) => return Ok(reply),
                    Err(PeerFailure::Refused { error, .. }) if is_final(error.code) => return Err(error),
                    Err(PeerFailure::Refused { error, .. }) => obstacle = error.message,
                    Err(failure) => {
                        tracing::debug!(?failure, "a node does not answer the request for a rebuild")
                    }
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
    };
    // Such a node was most likely given up, and may not know where the survivors are.
    let is_left_behind = fenced.as_ref().is_some_and(|fenced| fenced.is_left_behind);
    match tokio::time::timeout(if is_left_behind { PATIENCE / 5 } else { PATIENCE }, asking).await {
        Ok(Ok(reply)) => joined(reply, private_key),
        Ok(Err(refusal)) => {
            let advice = match refusal.code {
                Code::CONFLICTING_OPERATION_IN_PROGRESS => {
                    "To put this process in its place, stop that one and start this one again: it is then rebuilt"
                }
                Code::NODE_NOT_FOUND => JOIN_ADVICE,
                _ => "Start it with the options and the program of that node",
            };
            let advice =
                format!("It is not rebuilt, because {}. Nothing was changed. {advice}", refusal.message);
            Err(Failure::Start(sentences(reason, &advice)))
        }
        Err(_) if is_left_behind => Err(Failure::Start(sentences(reason, JOIN_ADVICE))),
        Err(_) if fenced.is_some_and(|fenced| !fenced.has_lost_writes) => Err(stop(format!(
            "It cannot be rebuilt without a majority on other nodes ({obstacle}), and has changed nothing. Start the nodes \
             that are down, and then this one again. If the others have no majority without it, as in a cluster of two, stop \
             them and use 'psdb recover' on their directories together, because they have newer data. Then start this node on a \
             new directory with --join. Only if the others are gone for good or were rolled back too, include this directory: \
             'psdb recover --data {data}'"
        ))),
        Err(_) => Err(stop(format!(
            "It cannot be rebuilt without a majority on other nodes ({obstacle}), and has changed nothing. Start the other \
             nodes, and then this one again. If they are gone for good or were all rolled back, use \
             'psdb recover --data {data}', here or on the nodes with the newest data"
        ))),
    }
}

/// Asks whichever member is at an address.
async fn ask(
    address: &str,
    security: &Arc<Security>,
    former: &Identity,
    request: JoinRequest,
) -> Result<rpc::JoinReply, PeerFailure> {
    let greeting = rpc::greet(address, security, GREETING_TIMEOUT).await?;
    let member: NodeId =
        greeting.node.ok_or_else(|| PeerFailure::Unreachable("it has no cluster".to_owned()))?;
    let expected = Expected::Node(node_name(&former.cluster_id, member));
    rpc::replace(address, security, expected, former.node_id, request, REQUEST_TIMEOUT).await
}

/// Whether a retry would be pointless.
fn is_final(code: Code) -> bool {
    matches!(
        code,
        Code::CONFLICTING_OPERATION_IN_PROGRESS
            | Code::NODE_NOT_FOUND
            | Code::BAD_VALUE
            | Code::INVALID_OPTIONS
    )
}

fn sentences(first: &str, second: &str) -> String {
    format!("{}. {second}.", first.trim_end_matches('.'))
}

fn start_failure(error: tls::Error) -> Failure {
    Failure::Start(error.to_string())
}

fn save(directory: &DataDirectory, name: &str, contents: &impl Serialize) -> Result<(), Fault> {
    directory.save(name, &serde_json::to_vec(contents).expect("plain fields always encode"))
}

fn load<T: DeserializeOwned>(directory: &DataDirectory, name: &str) -> Result<Option<T>, Fault> {
    let damaged = |error| Fault::corruption(format!("the saved file '{name}' cannot be read: {error}"));
    directory.load(name)?.map(|bytes| serde_json::from_slice(&bytes).map_err(damaged)).transpose()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(node: u32) -> Identity {
        Identity { cluster_id: "blue".to_owned(), node_id: NodeId(node) }
    }

    #[test]
    fn a_crash_after_any_step_leads_to_the_same_successor_and_sets_the_data_aside_once() {
        let security = Security::new(tls::NodeTls::new(None, 0).expect("a node without a certificate"));
        for steps_done in 0..3 {
            let folder = tempfile::tempdir().expect("a temporary directory");
            let mut directory = DataDirectory::open(folder.path()).expect("opens");
            directory.set_identity(identity(2)).expect("is new");
            std::fs::write(directory.raft_path().join("old"), "votes").expect("written");
            let peers = Addresses::from([(NodeId(1), "one:1".to_owned())]);
            let (former, reason) = (identity(2), "damage".to_owned());
            let successor = Successor { former, reason, identity: identity(4), peers, certificate: None };
            save(&directory, SUCCESSOR_FILE, &successor).expect("saved");
            if steps_done >= 1 {
                directory.set_aside("damage").expect("moved");
            }
            if steps_done >= 2 {
                directory.set_identity(identity(4)).expect("is new");
            }
            drop(directory);

            let mut directory = DataDirectory::open(folder.path()).expect("opens");
            let saved = load(&directory, SUCCESSOR_FILE).expect("read").expect("was saved");
            let place = become_successor(&mut directory, &security, saved).expect("completes");
            assert_eq!((directory.identity(), &place.peers), (Some(&identity(4)), &successor.peers));
            assert_eq!(directory.load(SUCCESSOR_FILE), Ok(None));
            assert!(folder.path().join("set-aside/1/raft/old").exists());
            assert!(
                !folder.path().join("set-aside/2").exists() && !directory.raft_path().join("old").exists()
            );
        }
    }
}
