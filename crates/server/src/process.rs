//! Runs a node as a process, with a runtime, logs and signal handlers.

use std::sync::Arc;
use std::time::Instant;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::{error, info};

use crate::logging::{self, RecentLog};
use crate::node::rebuild;
use crate::options::{Options, Settings};
use crate::runtime::run_until_exit;
use crate::{Failure, Server};

/// Runs a node until SIGTERM or SIGINT, or until it fails. The result determines the exit code. It was already logged
/// unless it is [`Failure::Options`]. A node that must be rebuilt executes the program again, with the same arguments.
/// The process must exit afterwards.
pub fn main(options: &Options) -> Result<(), Failure> {
    let settings = options.resolve()?;
    let recent = Arc::new(RecentLog::default());
    logging::start(settings.log_format, &recent);
    run_until_exit(run(settings, recent)).inspect_err(|failure| error!("{failure}"))
}

async fn run(settings: Settings, recent: Arc<RecentLog>) -> Result<(), Failure> {
    let mut signals = Signals::listen()?;
    match run_server(settings.clone(), recent.clone(), &mut signals).await {
        // This happens at most once: the second start creates no cluster.
        Err(Failure::Claimed(call)) => {
            run_server(Settings { claimed_by: Some(*call), ..settings }, recent, &mut signals).await
        }
        ended => ended,
    }
}

async fn run_server(
    settings: Settings,
    recent: Arc<RecentLog>,
    signals: &mut Signals,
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
    let started = Instant::now();
    tokio::select! {
        name = signals.next() => {
            info!(signal = name, "stopping");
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

struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    fn listen() -> Result<Signals, Failure> {
        let listen =
            |kind| signal(kind).map_err(|error| Failure::Start(format!("cannot handle signals: {error}")));
        Ok(Signals {
            terminate: listen(SignalKind::terminate())?,
            interrupt: listen(SignalKind::interrupt())?,
        })
    }

    async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}
