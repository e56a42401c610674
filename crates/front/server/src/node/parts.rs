//! The second step of a start: the network, the replicas and the catalog of a node that knows its identity.
//!
//! Invariant: a directory that belongs to another cluster or node is refused before a client is served.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use base::id::CATALOG_SHARD;
use base::versions::SUPPORTED;
use catalog::{Command, NodeFacts};
use replica::history::HistoryKeeper;
use replica::pace::Compactions;
use replica::spawn::Spawner;
use replica::{CompactionPolicy, HostOptions};
use router::{FIRST_NODE, Host, MonitoringBackend, Router, found_cluster};
use rpc::{Introducer, Network, NetworkOptions};
use storage::Identity;
use tracing::info;

use super::earlier_release::no_way_back;
use super::foundation::Foundation;
use super::rebuild::LocalNode;
use crate::certificates::Certificates;
use crate::cpu::SystemCpu;
use crate::engines::Engines;
use crate::facts::process_status;
use crate::locator::{self, Locator};
use crate::place::Enrolment;
use crate::{Failure, memory, setup};

/// Interval for checking whether a node has received its replica of the catalog.
pub(super) const CATALOG_CHECK_INTERVAL: Duration = Duration::from_millis(10);

impl Foundation {
    fn peer_identity(&self, identity: &Identity) -> rpc::Identity {
        rpc::Identity { cluster_id: identity.cluster_id.clone(), node: identity.node_id, boot: self.boot }
    }

    pub(super) fn network(&self, identity: &Identity) -> Network {
        let identity = self.peer_identity(identity);
        let (entropy, clock, presence) = (self.entropy.clone(), self.clock.clone(), self.presence.clone());
        let security = self.security.clone();
        let network = Network::new(identity, entropy, clock, presence, security, NetworkOptions::default());
        network.set_local(self.service.clone());
        network
    }

    pub(super) fn locator(&self, place: &Enrolment, host: &Host, network: &Network) -> Locator {
        Locator {
            introducer: Introducer {
                identity: self.peer_identity(&place.identity),
                address: self.published.peer.clone(),
                security: self.security.clone(),
                timeout: locator::VISIT_TIMEOUT,
            },
            seeds: [self.settings.join.clone(), self.settings.others.clone()].concat(),
            host: host.clone(),
            network: network.clone(),
            directory: self.directory.clone(),
            warnings: self.warnings.clone(),
            state: locator::State::new(&self.directory, &place.peers).into(),
        }
    }

    pub(super) fn certificates(&self, identity: &Identity) -> Arc<Certificates> {
        let host_name = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let mut client_names = vec![host_name, "localhost".to_owned()];
        let listening = match self.address.ip() {
            ip if ip.is_unspecified() => vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()],
            ip => vec![ip],
        };
        client_names.extend(listening.iter().chain(&self.settings.also_listen).map(IpAddr::to_string));
        let given = self.settings.security.clients.iter().flat_map(|tls| &tls.names);
        for host in [&self.published.host, &self.published.client_host].into_iter().chain(given) {
            if !client_names.contains(host) {
                client_names.push(host.clone());
            }
        }
        Arc::new(Certificates {
            identity: identity.clone(),
            directory: self.directory.clone(),
            security: self.security.clone(),
            clients: self.client_tls.clone(),
            client_names,
            host: self.published.host.clone(),
            authorities_file: self.settings.authorities_file.clone(),
            issued: Default::default(),
            file_expiries: Default::default(),
        })
    }

    /// Lets the node answer requests of other nodes.
    pub(super) fn identify(&self, identity: &Identity) {
        self.service.set_identity(identity.clone());
        self.identified.send_replace(Some(self.peer_identity(identity)));
    }

    pub(super) async fn open_engines(&self) -> Result<Engines, Failure> {
        let (directory, settings, files) = (self.directory.clone(), self.settings.clone(), self.files);
        let (progress, budget) = (self.view.startup.progress.clone(), self.disk.budget.clone());
        let warnings = self.warnings.clone();
        self.view
            .startup
            .run("opening the data directory", move || {
                let engines = Engines::open(&directory, &settings, files, budget, progress)?;
                crate::headroom::keep(
                    &engines.store,
                    (settings.cache_bytes, settings.request_memory),
                    warnings,
                )?;
                Ok(engines)
            })
            .await
    }

    pub(super) async fn start_host(
        &self,
        engines: &Engines,
        place: &Enrolment,
        network: &Network,
        spawner: Arc<dyn Spawner>,
    ) -> Result<Host, Failure> {
        let keeper =
            Arc::new(HistoryKeeper::open(engines.raft_log.as_ref(), engines.writer.clone(), self.boot)?);
        let mut compaction = CompactionPolicy::default();
        let factor = memory::flush_factor(memory::machine_memory_bytes());
        compaction.unflushed_bytes_max *= factor;
        compaction.backlog_bytes_max *= factor;
        compaction.unapplied_bytes_max = memory::unapplied_bytes(memory::machine_memory_bytes());
        compaction.kept_entries_max = memory::kept_entries_max(memory::machine_memory_bytes());
        compaction.kept_bytes_max = compaction.kept_bytes_max.min(self.files.kept_log_bytes());
        compaction.witness_entries_max =
            memory::witness_entries_max(memory::machine_memory_bytes(), self.settings.witness);
        compaction.witness_bytes_max = compaction.witness_bytes_max.min(self.files.kept_log_bytes());
        let options = HostOptions {
            node: place.identity.node_id,
            store: engines.segments.watch(engines.store.clone()),
            raft_log: engines.raft_log.clone(),
            log_writer: keeper.clone(),
            clock: self.clock.clone(),
            entropy: self.entropy.clone(),
            spawner,
            transport: Arc::new(network.clone()),
            trace: None,
            compaction,
            bug: Default::default(),
        };
        let (runtime, progress) = (tokio::runtime::Handle::current(), self.view.startup.progress.clone());
        let start = move || Ok(runtime.block_on(Host::start_with_progress(options, progress))?);
        let host: Host = self.view.startup.run("opening the replicas", start).await?;
        host.scheduler().measure_with(Arc::new(SystemCpu::default()));
        host.load_meter().measure_with(Arc::new(SystemCpu::for_balancer()));
        engines.store.pace_with(Box::new(Compactions(host.scheduler().clone())));
        let (identity, directory) = (place.identity.clone(), self.directory.clone());
        self.security.fence().start(
            identity.node_id,
            keeper,
            Arc::new(LocalNode { identity, directory, host: host.clone() }),
        );
        Ok(host)
    }

    /// Waits until this node has a replica of the catalog. The founding node creates it, and the others receive it from
    /// the cluster.
    pub(super) async fn await_catalog(&self, host: &Host, place: &Enrolment) -> Result<(), Failure> {
        if place.identity.node_id == FIRST_NODE && place.peers.is_empty() {
            found_cluster(host, || self.founding()).await.map_err(start_failure)?;
        }
        if host.catalog().is_none() {
            info!("waiting for the catalog of the cluster");
        }
        while host.catalog().is_none() {
            tokio::time::sleep(CATALOG_CHECK_INTERVAL).await;
        }
        Ok(())
    }

    fn founding(&self) -> Command {
        info!(shard = %CATALOG_SHARD, "creating a cluster");
        Command::Found {
            name: self.settings.cluster_name.clone().unwrap_or_else(|| "psdb".to_owned()),
            replication_factor: self.settings.replication_factor,
            node: self.facts(),
        }
    }

    /// Fails if the data directory belongs to another cluster, to another node of the configuration, or to a cluster whose version
    /// this program does not support.
    pub(super) fn check_belonging(&self, router: &Router, place: &Enrolment) -> Result<(), Failure> {
        let directory = self.settings.data.display();
        let wrong = |belongs: String| Failure::Options(format!("the data directory {directory} {belongs}"));
        if let Some(wanted) = &self.settings.cluster_name {
            router
                .check_cluster_name(wanted)
                .map_err(|error| wrong(format!("cannot be used: {}", error.message)))?;
        }
        router.check_version(SUPPORTED).map_err(start_failure)?;
        if let Some(held) = self.settings.held_version() {
            router.check_version(self.settings.versions).map_err(|_| no_way_back(held))?;
        }
        let known = router.node_name(place.identity.node_id).filter(|_| self.settings.is_named);
        match known.filter(|known| *known != self.settings.name) {
            Some(other) => Err(wrong(format!("belongs to node {other}, not to {}", self.settings.name))),
            None => Ok(()),
        }
    }

    /// Fails if the node is started as a witness and is none, or the reverse. A node keeps that role for as long as its directory.
    pub(super) fn check_role(&self, host: &Host, place: &Enrolment) -> Result<(), Failure> {
        let catalog = host.catalog_state();
        let own = catalog.as_ref().and_then(|catalog| catalog.node(place.identity.node_id));
        let Some(own) = own.filter(|own| own.facts.witness != self.settings.witness) else { return Ok(()) };
        let (role, with) = if own.facts.witness { ("only", "with") } else { ("not", "without") };
        Err(Failure::Options(format!(
            "the data directory {} belongs to {}, which is {role} a witness: start it {with} --witness (the role 'witness' in a \
             configuration file). To change the role, drain and remove the node, and let it join with an empty directory",
            self.settings.data.display(),
            own.facts.name
        )))
    }

    /// The information about this process in the cluster's status.
    pub(super) fn describe(
        &self,
        router: Arc<OnceLock<Weak<Router>>>,
        certificates: Arc<Certificates>,
    ) -> Arc<dyn Fn() -> bson::Document + Send + Sync> {
        let (clock, disk) = (self.clock.clone(), self.disk.budget.clone());
        let started = clock.monotonic();
        let encryption = self.encryption.clone();
        let admin = self.admin.as_ref().map(|admin| self.published.of(admin.address()));
        let (warnings, settings, directory) =
            (self.warnings.clone(), self.settings.clone(), Arc::downgrade(&self.directory));
        Arc::new(move || {
            let mut status = process_status(clock.monotonic().since(started), &disk, admin.as_deref());
            status.insert("warnings", warnings.all());
            let has_former_data =
                directory.upgrade().is_some_and(|directory| setup::has_former_data(&directory));
            let setup =
                bson::serialize_to_document(&setup::describe(&settings, &certificates, has_former_data));
            status.insert(advice::doctor::NodeSetup::FIELD, setup.expect("BSON has all its types"));
            if let Some(encryption) = &encryption {
                let described = bson::serialize_to_document(&encryption.status());
                status.insert(
                    advice::doctor::encryption::NodeEncryption::FIELD,
                    described.expect("BSON has all its types"),
                );
            }
            // The router owns this function, and is made after it.
            if let Some(router) = router.get().and_then(Weak::upgrade) {
                status.insert("changeStreams", router.change_metrics().describe_with_streams());
            }
            status
        })
    }

    pub(super) fn facts(&self) -> NodeFacts {
        NodeFacts {
            name: self.settings.name_at(&self.published.listen),
            listen: self.published.listen.clone(),
            peer: self.published.peer.clone(),
            storage: self.settings.storage,
            witness: self.settings.witness,
            labels: self.settings.labels.clone(),
            versions: self.settings.versions,
            protections: self.settings.protections(),
        }
    }
}

fn start_failure(error: base::Error) -> Failure {
    Failure::Start(format!("the node did not start: {error}"))
}
