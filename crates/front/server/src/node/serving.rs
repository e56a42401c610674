//! The last step of a start: the node begins to accept clients.
//!
//! Invariant: the port file is written last, so whoever waits for it finds a node that serves.

use std::sync::{Arc, Weak};

use base::Entropy;
use futures::FutureExt;
use futures::future::join_all;
use router::{Host, Router};
use rpc::Network;
use tokio::task::JoinHandle;
use tracing::info;

use super::Server;
use super::background::{confirm_primary, follow_impairment, follow_settings};
use super::foundation::Foundation;
use super::recorder::Recorder;
use super::spare::SpareKeeper;
use crate::admin::{Admin, Running};
use crate::claims::Claims;
use crate::engines::{Engines, write_port_file};
use crate::erasure::Erasure;
use crate::facts::ProcessFacts;
use crate::founding::Founding;
use crate::logging::{QUEUE, RecentLog};
use crate::runtime::spawn;
use crate::{Failure, identity_providers, password_reset};

impl Foundation {
    /// The state of the service for clients. From now on, the router answers from it what other nodes ask about clients.
    pub(super) fn wire_state(
        &self,
        engines: &Engines,
        host: &Host,
        router: &Arc<Router>,
        claims: Arc<Claims>,
        recent: Arc<RecentLog>,
    ) -> Arc<wire::WireState> {
        let writer = engines.writer.clone();
        let facts = ProcessFacts {
            settings: self.settings.clone(),
            host: host.clone(),
            disk: self.disk.budget.clone(),
            log_statistics: Box::new(move || writer.statistics()),
            recent,
        };
        let node = wire::OwnNode {
            facts: self.facts(),
            has_chosen_address: self.settings.advertise_client.is_some(),
            is_mongod: self.settings.mongod.is_some(),
            nodes_listed: self.settings.others.len() + 1,
        };
        let identity = self.directory.identity().expect("a node that serves belongs to a cluster");
        let catalog =
            host.catalog_state().expect("a node has a replica of the catalog before it has a router");
        let parameters = self.settings.mongod.clone().unwrap_or_default();
        let wire_settings = wire::Settings {
            node: Some(node),
            cluster_key: wire::cluster_key(&identity.cluster_id, &catalog.cluster().recoveries),
            address_claim: Some(claims),
            admits: if self.settings.is_initialising {
                crate::own_account::has_connected
            } else {
                |_, _| true
            },
            connections_max: self.settings.max_connections.min(self.files.clients),
            lacks_files: self.files.clients < self.settings.max_connections,
            test_commands: self.settings.test_commands,
            authorization: self.settings.auth,
            cluster_secret: cluster_secret(host, self.entropy.as_ref()),
            audit_log: self.audit_log.clone(),
            access: self.settings.access.clone(),
            sign_in: parameters.sign_in,
            session_timeout_minutes: parameters.session_timeout_minutes,
            memory: self.memory,
            tls: self.client_tls.clone(),
        };
        let state = Arc::new(wire::WireState::new(
            router.clone(),
            Arc::new(facts),
            self.clock.clone(),
            self.entropy.clone(),
            wire_settings,
        ));
        let clients: Weak<wire::WireState> = Arc::downgrade(&state);
        router.set_client_operations(clients);
        state
    }

    pub(super) fn serve(
        self,
        engines: Engines,
        (host, router, network): (Host, Arc<Router>, Network),
        mut background: Vec<JoinHandle<()>>,
        state: Arc<wire::WireState>,
        founding: Arc<Founding>,
    ) -> Result<Server, Failure> {
        let identity = self.directory.identity().expect("a node that serves belongs to a cluster");
        background.push(spawn(follow_settings(state.clone())));
        background.push(spawn(confirm_primary(host.clone(), state.clone())));
        background.push(spawn(follow_impairment(router.clone(), state.clone())));
        for keys in state.issuer_keys() {
            let following =
                identity_providers::follow(keys.clone(), Some(self.directory.clone()), self.warnings.clone());
            background.push(spawn(following));
        }
        let resets = password_reset::answer_requests(self.settings.data.clone(), state.clone());
        background.push(spawn(resets));
        if let Some(encryption) = self.encryption.clone() {
            background.push(spawn(encryption.run(engines.clone(), host.clone(), self.warnings.clone())));
        }
        let erasure = Erasure::new(self.directory.clone(), &engines, host.clone(), self.warnings.clone());
        background.push(spawn(erasure.clone().run()));
        background.push(spawn(erasure.clone().erase_histories(router.clone())));
        router.set_disk_size(self.disk.budget.usage().1);
        let cluster_health = Arc::new(crate::admin::ClusterHealth::default());
        background.push(spawn(cluster_health.clone().keep(router.clone())));
        self.view.set_running(Running {
            cluster_health,
            node: identity.node_id,
            state: state.clone(),
            router: router.clone(),
            network: network.clone(),
            log_writer: engines.writer,
            store: engines.store,
            encryption: self.encryption.clone(),
            disk: self.disk.budget.clone(),
        });
        if founding.is_abandoned() {
            state.stop();
        }
        let listeners = self.clients.into_iter().map(|listener| wire::serve(state.clone(), listener));
        let server = Server {
            directory: self.directory.clone(),
            address: self.address,
            peer_address: self.peer_address,
            admin: self.admin,
            spare: SpareKeeper::start(host.clone(), self.directory.clone()),
            recorder: Recorder::start(state.clone(), self.directory.clone()),
            watching: spawn(self.disk.watch(self.directory, self.warnings)),
            serving: spawn(join_all(listeners).map(drop)),
            state,
            host,
            raft_log: engines.raft_log,
            segments: engines.segments,
            encryption: self.encryption,
            erasure,
            network,
            founding,
            stop_grace: self.settings.stop_grace,
            background,
            stop_peers: self.stop_peers,
            serving_peers: self.serving_peers,
        };
        if server.founding.is_abandoned() {
            return Ok(server);
        }
        // Whoever waits for the port file finds the warnings of the start in the log.
        QUEUE.flush();
        if let Some(path) = &self.settings.port_file {
            write_port_file(path, self.address.port())?;
        }
        info!("listening on {}; other nodes on {}", self.address, self.peer_address);
        if let Some(url) = server.admin.as_ref().and_then(Admin::console_url) {
            info!("console on {url}");
        }
        Ok(server)
    }
}

/// The key of the cluster's authority. Nodes read it when they start, so they differ for a while after it was replaced.
/// A cluster that was not upgraded completely has no authority, and its nodes share no secret yet.
fn cluster_secret(host: &Host, entropy: &dyn Entropy) -> access::conversation::ClusterSecret {
    let catalog = host.catalog_state();
    let authority = catalog.as_ref().and_then(|catalog| catalog.trust().authority());
    let random = || [entropy.next_u64().to_be_bytes(), entropy.next_u64().to_be_bytes()].concat();
    access::conversation::ClusterSecret(
        authority.map_or_else(random, |authority| authority.key.bytes.clone()),
    )
}
