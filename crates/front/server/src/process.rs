//! Runs a node as a process, with a runtime, logs and signal handlers.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use storage::DataDirectory;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::info;

use crate::logging::{self, RecentLog};
use crate::node::rebuild;
use crate::options::{Options, Settings};
use crate::runtime::run_until_exit;
use crate::{Failure, Server};

/// How long a node waits for its own name. Then it exits in a way after which supervisors start it again.
const NAME_WAIT: Duration = Duration::from_secs(60);
const NAME_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Is told the address for clients when the node serves them. It runs in the node's runtime, and its failure stops the node.
type OnServing<'a> = &'a dyn Fn(SocketAddr) -> Result<(), Failure>;

/// Fails if this is a data directory of MongoDB. Changes nothing in it.
pub fn check_not_mongodb(data: &Path) -> Result<(), Failure> {
    DataDirectory::check_not_mongodb(data).map_err(|fault| Failure::Start(fault.message))
}

/// The id of the process that runs a node in this directory.
pub fn directory_holder(data: &Path) -> Option<u32> {
    DataDirectory::holder(data)
}

/// Runs a node until SIGTERM or SIGINT, or until it fails. The result determines the exit code. The caller prints it
/// unless [`crate::has_logged_end`]. A node that must be rebuilt executes the program again, with the same arguments.
/// The process must exit afterwards.
pub fn main(options: &Options) -> Result<(), Failure> {
    main_with(options, &|_| Ok(()))
}

/// Like [`main`], for a caller that must know when the node serves.
pub fn main_with(options: &Options, on_serving: OnServing<'_>) -> Result<(), Failure> {
    rebuild::restore_process_name();
    run_until_exit(async {
        let mut signals = Signals::listen()?;
        let settings = tokio::select! {
            resolved = await_names(options) => resolved?,
            _ = signals.next() => return Ok(()),
        };
        let recent = Arc::new(RecentLog::default());
        logging::start(settings.log_format, &recent)?;
        run(settings, recent, signals, on_serving).await.inspect_err(logging::log_end)
    })
}

/// Resolves the options. The name server may start after the node, or learn the name of a new container a little later.
#[expect(clippy::print_stderr, reason = "the options say what the log looks like")]
async fn await_names(options: &Options) -> Result<Settings, Failure> {
    let (began, mut told) = (Instant::now(), None);
    loop {
        let options = options.clone();
        let resolved = tokio::task::spawn_blocking(move || options.resolve()).await;
        match resolved.map_err(|error| Failure::Start(format!("cannot read the options: {error}")))? {
            Err(Failure::Name(reason)) if began.elapsed() < NAME_WAIT => {
                if told.as_ref() != Some(&reason) {
                    eprintln!("psdb: {reason}; trying again for up to {} s", NAME_WAIT.as_secs());
                }
                told = Some(reason);
            }
            resolved => return resolved,
        }
        tokio::time::sleep(NAME_RETRY_DELAY).await;
    }
}

async fn run(
    settings: Settings,
    recent: Arc<RecentLog>,
    mut signals: Signals,
    on_serving: OnServing<'_>,
) -> Result<(), Failure> {
    match run_server(settings.clone(), recent.clone(), &mut signals, on_serving).await {
        // This happens at most once: the second start creates no cluster.
        Err(Failure::Claimed(call)) => {
            run_server(Settings { claimed_by: Some(*call), ..settings }, recent, &mut signals, on_serving)
                .await
        }
        ended => ended,
    }
}

async fn run_server(
    settings: Settings,
    recent: Arc<RecentLog>,
    signals: &mut Signals,
    on_serving: OnServing<'_>,
) -> Result<(), Failure> {
    let mut server = tokio::select! {
        started = Server::start_with_log(settings, recent) => {
            started.map_err(|failure| rebuild::restart(failure, None))?
        }
        // While the node waits for its cluster, it can be stopped at any time.
        name = signals.next() => {
            info!(signal = name, "stopping before the node has started");
            return Ok(());
        }
    };
    if let Err(failure) = on_serving(server.address()) {
        return server.stop().await.and(Err(failure));
    }
    let started = Instant::now();
    tokio::select! {
        name = signals.next() => {
            info!(signal = name, "stopping");
            tokio::select! {
                () = server.let_clients_leave() => {}
                name = signals.next() => info!(signal = name, "no longer waiting for clients to leave"),
            }
            server.stop().await
        }
        failure = server.failed() => {
            if matches!(failure, Failure::Claimed(_)) {
                server.stop().await?;
            }
            Err(rebuild::restart(failure, Some(started.elapsed())))
        }
    }
}

pub(crate) struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    pub(crate) fn listen() -> Result<Signals, Failure> {
        let listen =
            |kind| signal(kind).map_err(|error| Failure::Start(format!("cannot handle signals: {error}")));
        // Operators and log rotation send these, whose default is to end the process. A handler outlives its stream.
        for kind in [SignalKind::hangup(), SignalKind::user_defined1(), SignalKind::user_defined2()] {
            drop(listen(kind)?);
        }
        Ok(Signals {
            terminate: listen(SignalKind::terminate())?,
            interrupt: listen(SignalKind::interrupt())?,
        })
    }

    pub(crate) async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}
