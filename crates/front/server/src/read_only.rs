//! `psdb start --read-only`: serves the data of a stopped node, or of a copy of its directory, for reading.
//!
//! The node follows a plan of `recovery` in memory, and so is the primary of all its shards. Invariants: it listens only for
//! clients and connects to nobody. It writes nothing to the store or to the Raft log, so the directory looks no newer afterwards.

use std::sync::{Arc, Weak};

use base::{Entropy, HybridClock, MemoryBudget, limits};
use catalog::Protection;
use recovery::{Loss, Plan, Purpose, Survivor};
use replica::{CompactionPolicy, HostOptions, Spawner, ThreadSpawner};
use router::{Host, Router, RouterOptions};
use storage::{GroupCommitOptions, GroupCommitWriter, MemoryDisk, RaftLog, TemporaryFiles};
use tls::ClientAcceptor;
use tokio::net::TcpListener;
use tracing::{info, warn};

use crate::certificates;
use crate::engines::write_port_file;
use crate::facts::{ProcessFacts, process_status};
use crate::files::FileLimits;
use crate::key_source::master_keys;
use crate::logging::{self, RecentLog};
use crate::process::Signals;
use crate::runtime::{run_until_exit, spawn};
use crate::security_options::ClientTls;
use crate::stopped::StoppedNode;
use crate::{Failure, Options, OsEntropy, Settings, SystemClock, audit, identity_providers, secret_files};

/// The interval for removing idle cursors.
const CURSOR_SWEEP_INTERVAL: std::time::Duration = std::time::Duration::from_secs(30);

/// Serves a directory for reading until SIGTERM or SIGINT. The result is as that of [`crate::main`].
pub fn read_only_main(options: &Options) -> Result<(), Failure> {
    if options.admin.as_ref().is_some_and(|admin| admin != "off") {
        return Err(Failure::Options(
            "a node with --read-only has no console and no metrics: leave out --admin".to_owned(),
        ));
    }
    let settings = options.resolve()?;
    let recent = Arc::new(RecentLog::default());
    logging::start(settings.log_format, &recent)?;
    run(settings, recent).inspect_err(logging::log_end)
}

fn run(settings: Settings, recent: Arc<RecentLog>) -> Result<(), Failure> {
    // Until the handlers are installed, a signal ends the process at once. Nothing has to be completed.
    info!("checking the files in {}", settings.data.display());
    let node = StoppedNode::open(
        &settings.data,
        &master_keys(settings.key_source.as_ref())?,
        Some(settings.cache_bytes),
    )?;
    run_until_exit(serve(settings, node, recent))
}

async fn serve(settings: Settings, node: StoppedNode, recent: Arc<RecentLog>) -> Result<(), Failure> {
    let StoppedNode { survivor, directory } = node;
    let directory = Arc::new(directory);
    let spawner =
        ThreadSpawner::new(tokio::runtime::Handle::current(), 1).map_err(cannot("start threads"))?;
    let spawner: Arc<dyn Spawner> = Arc::new(spawner);
    let memory = crate::headroom::budget(settings.request_memory);
    let (host, writer, segments) = start_host(&survivor, spawner.clone(), memory).await?;
    check_sign_in(&settings, &host)?;
    let listener = TcpListener::bind(settings.listen).await;
    let listener = listener
        .map_err(|error| Failure::Listen(format!("cannot listen on {}: {error}", settings.listen)))?;
    let address = listener.local_addr().map_err(cannot("listen"))?;
    let budget = storage::DiskBudget::new(Arc::new(directory.volume(0)), settings.disk_reserve_bytes)?;
    let spill = TemporaryFiles::open(&directory, limits::TEMPORARY_FILES_BYTES_MAX, budget.clone());
    let spill =
        spill.inspect_err(|fault| warn!(%fault, "sorts and groups that exceed their memory will fail"));
    let (clock, described) = (host.clock().clone(), budget.clone());
    let started = clock.monotonic();
    let router = Router::new(RouterOptions {
        node: survivor.node,
        cluster_id: survivor.cluster_id.clone(),
        host: Arc::new(host.clone()),
        peers: Arc::new(router::peer::NoPeers),
        describe: Arc::new(move || process_status(clock.monotonic().since(started), &described, None)),
        entropy: Arc::new(OsEntropy),
        spawner,
        memory,
        spill: spill.ok().map(|files| files as _),
        segments,
    });
    crate::scripts::host(&router, &settings, memory);
    let files = FileLimits::claim()?;
    let wire_settings = wire::Settings {
        connections_max: settings.max_connections.min(files.clients),
        lacks_files: files.clients < settings.max_connections,
        authorization: settings.auth,
        cluster_secret: access::conversation::ClusterSecret(
            [OsEntropy.next_u64(), OsEntropy.next_u64()].map(u64::to_be_bytes).concat(),
        ),
        audit_log: audit::open(&settings)?,
        access: settings.access.clone(),
        memory,
        // Nothing else has this data.
        cluster_key: wire::cluster_key(&OsEntropy.next_u64().to_string(), &[]),
        tls: client_tls(&settings, &host)?,
        ..wire::Settings::default()
    };
    wire_settings.tls.iter().for_each(|tls| drop(spawn(certificates::follow_files(tls.clone()))));
    wire_settings.audit_log.iter().for_each(|log| drop(spawn(audit::reopen_on_signals(log.clone()))));
    spawn(secret_files::watch(&settings, Arc::default()));
    let (port_file, log_statistics) = (settings.port_file.clone(), Box::new(move || writer.statistics()));
    let facts = Arc::new(ProcessFacts { settings, host: host.clone(), disk: budget, log_statistics, recent });
    let clock = host.clock().clone();
    let state =
        Arc::new(wire::WireState::new(router.clone(), facts, clock, Arc::new(OsEntropy), wire_settings));
    let clients: Weak<wire::WireState> = Arc::downgrade(&state);
    router.set_client_operations(clients);
    state.follow_settings();
    for keys in state.issuer_keys() {
        spawn(identity_providers::follow(keys.clone(), None, Arc::default()));
    }
    // It completes the transactions that were being committed.
    spawn(router.keep_reconciled());
    let serving = spawn(wire::serve(state.clone(), listener));
    let mut signals = Signals::listen()?;
    port_file.iter().try_for_each(|path| write_port_file(path, address.port()))?;
    info!("listening on {address}, only for reads; this node does not contact its cluster");
    loop {
        tokio::select! {
            fault = host.faulted() => return Err(fault.into()),
            () = tokio::time::sleep(CURSOR_SWEEP_INTERVAL) => router.expire_cursors(),
            _ = signals.next() => break,
        }
    }
    state.stop();
    serving.await.map_err(cannot("stop the listener"))?;
    if let Some(log) = state.audit_log().cloned() {
        audit::flush(log).await;
    }
    info!("stopped");
    Ok(())
}

/// Without `--auth`, every account of the machine could read the data and the credentials.
fn check_sign_in(settings: &Settings, host: &Host) -> Result<(), Failure> {
    let is_required = host.catalog_state().is_some_and(|catalog| catalog.requires(Protection::Auth));
    if is_required && settings.protections().lacks(Protection::Auth) {
        let message = "the clients of this directory had to sign in: add --auth. To let everybody who reaches this node read all \
                       data, add --without auth";
        return Err(Failure::Options(message.to_owned()));
    }
    Ok(())
}

async fn start_host(
    survivor: &Survivor,
    spawner: Arc<dyn Spawner>,
    memory: MemoryBudget,
) -> Result<(Host, Arc<GroupCommitWriter>, Arc<segments::Segments>), Failure> {
    let report = survivor.report(Purpose::Read, OsEntropy.next_u64())?;
    let plan = Plan::new(&[report], Purpose::Read, Default::default()).map_err(Failure::Start)?;
    for loss in &plan.losses {
        match loss {
            Loss::NoCopy(namespace, shard) | Loss::Incomplete(namespace, shard) => {
                warn!(
                    "This directory has no whole copy of shard {shard} of {namespace}. Reads that need it fail."
                );
            }
            Loss::IndexIncomplete(..) | Loss::ReshardAborted(_) | Loss::MaybeDuplicates(..) => {}
            other => warn!("{other}"),
        }
    }
    let raft_log: Arc<dyn RaftLog> = Arc::new(MemoryDisk::new().open()?.1);
    let writer = Arc::new(GroupCommitWriter::start(raft_log.clone(), GroupCommitOptions::default())?);
    let store = plan.in_memory(survivor, raft_log.as_ref())?;
    // A text search builds its index in memory.
    let segments = router::open_segments(&store, None, 0, memory);
    let options = HostOptions {
        node: survivor.node,
        store: segments.watch(store),
        raft_log,
        log_writer: writer.clone(),
        clock: Arc::new(HybridClock::new(Arc::new(SystemClock::default()))),
        entropy: Arc::new(OsEntropy),
        spawner,
        transport: Arc::new(replica::NoPeers),
        trace: None,
        compaction: CompactionPolicy::default(),
        bug: Default::default(),
    };
    Ok((Host::start(options).await?, writer, segments))
}

/// TLS with clients, with a certificate of the cluster's authority unless the operator has given one.
fn client_tls(settings: &Settings, host: &Host) -> Result<Option<Arc<ClientAcceptor>>, Failure> {
    let Some(acceptor) = settings.security.clients.as_ref().map(ClientTls::acceptor).transpose()? else {
        return Ok(None);
    };
    if acceptor.needs_issued() {
        let authority =
            host.catalog_state().and_then(|catalog| catalog.trust().authority().map(certificates::authority));
        let missing =
            || Failure::Options("the cluster has no certificate authority: use --tls-cert".to_owned());
        let host_name = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let mut names = vec![host_name, "localhost".to_owned(), settings.listen.ip().to_string()];
        names.extend(settings.security.clients.iter().flat_map(|tls| tls.names.clone()));
        let issued = authority.ok_or_else(missing)?.lasting_credential(names);
        issued.and_then(|issued| acceptor.set_issued(issued)).map_err(cannot("issue a certificate"))?;
    }
    Ok(Some(Arc::new(acceptor)))
}

fn cannot<E: std::fmt::Display>(what: &str) -> impl Fn(E) -> Failure {
    move |error| Failure::Start(format!("cannot {what}: {error}"))
}
