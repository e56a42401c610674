//! Lets a node with an empty data directory create or join a cluster.
//!
//! It runs once, at the first start. Invariants: at most one node of a configuration creates a cluster, and only after
//! all others have reported that they are empty, too, and no member has called (`founding`). If a cluster is running, the node joins it under a new id.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{Entropy, NodeId};
use client::{Client, ConnectionString};
use router::FIRST_NODE;
use router::peer::PeerFailure;
use rpc::{InvitationSecret, JoinReply, JoinRequest, Security};
use storage::Identity;
use tls::{Credential, Expected};
use tokio::sync::watch;
use tracing::{info, warn};

use crate::address::is_loopback;
use crate::options::Settings;
use crate::roles::{ROUTER_ROLE, STORAGE_ROLE, WITNESS_ROLE};
use crate::{Failure, founding};

/// Timeout of one request to another node.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
/// A greeting takes three round trips.
const GREETING_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause between two requests.
const PAUSE: Duration = Duration::from_millis(200);
/// Number of attempts between two log messages.
const ATTEMPTS_A_LINE: u64 = 25;
const WITNESS_CANNOT_FOUND: &str = "a witness cannot create a cluster, because it stores no documents. Start the nodes for the data first. \
     Then run 'psdb node invite --witness' there, and use the command that it prints";

/// The identity of a node in a cluster.
pub(crate) struct Enrolment {
    pub(crate) identity: Identity,
    /// The known addresses of other nodes.
    pub(crate) peers: BTreeMap<NodeId, String>,
    /// The certificate that the node got when it joined, and that of the cluster's authority.
    pub(crate) certificate: Option<(Credential, Vec<u8>)>,
}

impl Enrolment {
    /// The identity of a node that knows nothing about others.
    pub(crate) fn known(identity: Identity) -> Enrolment {
        Enrolment { identity, peers: BTreeMap::new(), certificate: None }
    }
}

/// A node that does not belong to a cluster yet.
pub(crate) struct JoiningNode<'a> {
    pub(crate) settings: &'a Settings,
    /// Its address for clients.
    pub(crate) listen: String,
    /// Its address for other nodes.
    pub(crate) peer: String,
    pub(crate) entropy: &'a dyn Entropy,
    pub(crate) security: &'a Arc<Security>,
    /// What it waits for, once its first attempt has failed. Clients and `/readyz` are told.
    pub(crate) waiting: &'a watch::Sender<Option<String>>,
}

impl JoiningNode<'_> {
    /// Creates or joins a cluster, however long that takes. Fails when a cluster refuses the node.
    pub(crate) async fn find_place(&self) -> Result<Enrolment, Failure> {
        let token = random_id(self.entropy);
        let seeds = &self.settings.join;
        if !seeds.is_empty() {
            return self.join_one_of(seeds, &token).await;
        }
        let others = &self.settings.others;
        let mut attempts = 0;
        loop {
            let standing = self.stand(others).await;
            if !standing.running.is_empty() {
                return self.join_one_of(&standing.running, &token).await;
            }
            if standing.silent.is_empty() && self.settings.founds {
                return match founding::listen(self.settings, self.security).await {
                    None if self.settings.witness => Err(Failure::Options(WITNESS_CANNOT_FOUND.to_owned())),
                    None => Ok(self.found()),
                    Some(call) => self.rejoin(&call, &token).await,
                };
            }
            // If all nodes answer, the first one is about to form the cluster.
            let awaited = if standing.silent.is_empty() {
                others.get(..1).unwrap_or_default()
            } else {
                &standing.silent
            };
            self.tell("is waiting for the other nodes of its configuration to form the cluster", awaited);
            if attempts % ATTEMPTS_A_LINE == 0 {
                match self.settings.founds {
                    true => {
                        info!("waiting for the other nodes before the cluster forms: {:?}", standing.silent)
                    }
                    false => info!("waiting for the first node of the configuration to form the cluster"),
                }
            }
            attempts += 1;
            tokio::time::sleep(PAUSE).await;
        }
    }

    fn tell(&self, wait: &str, addresses: &[String]) {
        let named = |address: &String| match self.settings.names.get(address) {
            Some(name) => format!("{name} ({address})"),
            None => address.clone(),
        };
        // Whoever asks has not signed in.
        let nodes = match self.settings.auth {
            true => "its log names them".to_owned(),
            false => Vec::from_iter(addresses.iter().map(named)).join(", "),
        };
        self.waiting
            .send_replace(Some(format!("this node does not belong to a cluster yet, and {wait}: {nodes}")));
    }

    fn found(&self) -> Enrolment {
        Enrolment::known(Identity { cluster_id: random_id(self.entropy), node_id: FIRST_NODE })
    }

    /// Joins the cluster whose members call this node's address.
    async fn rejoin(&self, call: &rpc::Call, token: &str) -> Result<Enrolment, Failure> {
        let seeds = founding::seeds(call, self.security).await?;
        let refused = |refusal| Failure::Start(format!("{refusal}. {}", founding::advice(seeds.iter())));
        self.join_one_of(&seeds, token).await.map_err(refused)
    }

    async fn join_one_of(&self, seeds: &[String], token: &str) -> Result<Enrolment, Failure> {
        let expected = self.expected(seeds).await?;
        let (private_key, public_key) = tls::new_key_pair().map_err(start_failure)?;
        let mut attempts = 0;
        let mut refusals = std::collections::BTreeMap::new();
        loop {
            for seed in seeds {
                let request = self.join_request(token, &public_key);
                match rpc::join(seed, self.security, expected.clone(), request, ATTEMPT_TIMEOUT).await {
                    Ok(reply) => return joined(reply, private_key),
                    Err(PeerFailure::Refused { error, .. }) if is_final(&error) => {
                        return Err(self.refused(seed, &error.message));
                    }
                    Err(PeerFailure::Refused { error, .. }) if refusals.get(seed) != Some(&error.message) => {
                        warn!("cannot join through {seed} yet: {}", error.message);
                        refusals.insert(seed, error.message);
                    }
                    Err(failure) if attempts % ATTEMPTS_A_LINE == 0 => {
                        if is_client_port(seed).await {
                            let advice =
                                "nodes talk on that port plus 100, or on the address of --peer-listen";
                            return Err(Failure::Start(format!("{seed} is a port for clients; {advice}")));
                        }
                        warn!("cannot join through {seed} yet: {}", reason(&failure));
                    }
                    Err(_) => {}
                }
            }
            self.tell("is waiting for other nodes to let it join their cluster", seeds);
            attempts += 1;
            tokio::time::sleep(PAUSE).await;
        }
    }

    fn refused(&self, seed: &str, message: &str) -> Failure {
        Failure::Start(format!("{seed} refuses this node: {message}"))
    }

    /// How the node recognises its cluster. Fails if it could not, and other machines could pass for the cluster.
    async fn expected(&self, seeds: &[String]) -> Result<Expected, Failure> {
        if let Some(invitation) = &self.settings.security.invitation {
            return Ok(Expected::Authority(invitation.authority));
        }
        if self.security.tls().has_admission() {
            return Ok(Expected::Admitted);
        }
        for seed in seeds {
            if !self.settings.insecure && !is_loopback(seed).await {
                return Err(Failure::Options(format!(
                    "joining the cluster at {seed} needs a token: run 'psdb node invite' there, and use the command that it \
                     prints. Nodes of a configuration file need a 'cluster_secret_file' instead"
                )));
            }
        }
        Ok(Expected::Anyone)
    }

    async fn stand(&self, others: &[String]) -> Standing {
        let mut standing = Standing::default();
        for address in others {
            match rpc::greet(address, self.security, GREETING_TIMEOUT).await {
                Ok(greeting) if greeting.cluster_id.is_some() => standing.running.push(address.clone()),
                Ok(_) => {}
                Err(_) => standing.silent.push(address.clone()),
            }
        }
        standing
    }

    pub(crate) fn join_request(&self, token: &str, public_key: &[u8]) -> JoinRequest {
        let invitation = self.settings.security.invitation.as_ref();
        let mut roles = vec![ROUTER_ROLE.to_owned()];
        if self.settings.storage {
            roles.push(STORAGE_ROLE.to_owned());
        }
        if self.settings.witness {
            roles.push(WITNESS_ROLE.to_owned());
        }
        JoinRequest {
            name: self.settings.name_at(&self.listen),
            listen: self.listen.clone(),
            peer: self.peer.clone(),
            roles,
            labels: self.settings.labels.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            cluster_name: self.settings.cluster_name.clone(),
            token: token.to_owned(),
            versions: self.settings.versions,
            public_key: Some(public_key.to_vec().into()),
            secret: invitation.map(|invitation| InvitationSecret(invitation.secret.to_vec().into())),
            protections: Some(self.settings.protections()),
        }
    }
}

/// The state of the other nodes of the configuration.
#[derive(Default)]
struct Standing {
    /// Addresses of nodes that belong to a cluster.
    running: Vec<String>,
    /// Addresses of nodes that do not answer.
    silent: Vec<String>,
}

pub(crate) fn joined(reply: JoinReply, private_key: Vec<u8>) -> Result<Enrolment, Failure> {
    let JoinReply { cluster_id, node, peers, certificates } = reply;
    let chain: Vec<Vec<u8>> = certificates.into_iter().map(Vec::from).collect();
    let certificate = match chain.last().cloned() {
        Some(authority) => Some((Credential::new(chain, private_key).map_err(start_failure)?, authority)),
        // The cluster has no authority yet.
        None => None,
    };
    Ok(Enrolment { identity: Identity { cluster_id, node_id: node }, peers, certificate })
}

fn start_failure(error: tls::Error) -> Failure {
    Failure::Start(error.to_string())
}

/// Whether a retry would be pointless.
fn is_final(error: &base::Error) -> bool {
    use base::Code;
    matches!(
        error.code,
        Code::CONFLICTING_OPERATION_IN_PROGRESS
            | Code::BAD_VALUE
            | Code::INVALID_OPTIONS
            | Code::UNAUTHORIZED
    )
}

fn reason(failure: &PeerFailure) -> String {
    match failure {
        PeerFailure::Unreachable(reason) | PeerFailure::Lost(reason) => reason.clone(),
        PeerFailure::Refused { error, .. } => error.message.clone(),
    }
}

/// A UUID as text.
pub(crate) fn random_id(entropy: &dyn Entropy) -> String {
    let random = (u128::from(entropy.next_u64()) << 64) | u128::from(entropy.next_u64());
    uuid::Builder::from_random_bytes(random.to_be_bytes()).into_uuid().to_string()
}

/// Whether the address answers clients that have no TLS.
async fn is_client_port(address: &str) -> bool {
    let Ok(mut options) = ConnectionString::parse(&format!("mongodb://{address}")) else { return false };
    options.server_selection_timeout = GREETING_TIMEOUT;
    options.waits_for_start = false;
    Client::new(options).run_command("admin", bson::doc! { "ping": 1 }).await.is_ok()
}
