//! Fills a new data directory before the node serves its clients: the first user, and whatever init scripts write.
//!
//! For that time, the node listens only on a port of loopback that the system chooses, so no health check succeeds early. As scripts
//! for MongoDB expect, it asks for neither TLS nor a password there. So it admits only its own account (`own_account`), and no other node.
//!
//! Invariant: clients get the result of all scripts or nothing. After a failure or a crash, the next start begins with no data.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use futures::FutureExt;
use tracing::info;

use crate::key_source::open_directory;
use crate::logging::{self, RecentLog};
use crate::process::Signals;
use crate::runtime::run_until_exit;
use crate::{Failure, Options, SecuritySettings, Server, Settings};

/// How [`initialise`] has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Initialisation {
    /// The directory is in use, and nothing has run.
    NotNeeded,
    /// The node has run and has stopped. The process must execute its program again to serve the directory.
    Complete,
    /// A signal has asked the process to exit.
    Stopped,
}

/// If the directory is new, runs a private node in it for as long as `scripts` takes, which gets its address.
///
/// Without `has_scripts`, there is only the first user, which any later start would create too. Such a start leaves nothing unfinished,
/// and cannot finish what scripts have begun.
pub fn initialise(
    options: &Options,
    has_scripts: bool,
    scripts: impl AsyncFnOnce(SocketAddr) -> Result<(), String>,
) -> Result<Initialisation, Failure> {
    let settings = private(options.resolve()?);
    let mut directory = open_directory(&settings.data, settings.key_source.as_ref())?;
    let is_needed = if directory.is_initialising()? { has_scripts } else { directory.identity().is_none() };
    if !is_needed {
        return Ok(Initialisation::NotNeeded);
    }
    let recent = Arc::new(RecentLog::default());
    logging::start(settings.log_format, &recent);
    if has_scripts {
        directory.begin_initialisation()?;
    }
    drop(directory);
    run_until_exit(async {
        let mut signals = Signals::listen()?;
        let mut server = Server::start_with_log(settings, recent).await?;
        let address = server.address();
        let ran = tokio::select! {
            biased;
            _ = signals.next() => Ok(Initialisation::Stopped),
            failure = server.failed() => return Err(failure),
            ran = scripts(address) => ran.map(|()| Initialisation::Complete).map_err(Failure::Start),
        };
        if has_scripts && ran == Ok(Initialisation::Complete) {
            server.directory().complete_initialisation()?;
            info!("the data directory is initialised");
        }
        server.stop().await?;
        ran.map(|ended| signals.next().now_or_never().map_or(ended, |_| Initialisation::Stopped))
    })
}

fn private(settings: Settings) -> Settings {
    let any_port = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    Settings {
        listen: any_port,
        also_listen: Vec::new(),
        peer_listen: any_port,
        admin: None,
        auth: false,
        security: SecuritySettings::default(),
        port_file: None,
        is_initialising: true,
        ..settings
    }
}
