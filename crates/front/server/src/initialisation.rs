//! Fills a new data directory before the node serves its clients: the first user, and whatever init scripts write.
//!
//! For that time, the node listens only on a port of loopback that the system chooses, so no health check succeeds early. As scripts
//! for MongoDB expect, it asks for neither TLS nor a password there. So it admits only its own account (`own_account`), and no other node.
//! On a system that does not tell the account of a connection, a node with passwords runs scripts only with `--insecure`.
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
use crate::{Failure, Options, SecuritySettings, Server, Settings, own_account};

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
    let settings = options.resolve()?;
    let mut directory = open_directory(&settings.data, settings.key_source.as_ref())?;
    let is_needed = if directory.is_initialising()? { has_scripts } else { directory.identity().is_none() };
    if !is_needed {
        return Ok(Initialisation::NotNeeded);
    }
    let settings = private(settings, has_scripts, own_account::is_known())?;
    let recent = Arc::new(RecentLog::default());
    logging::start(settings.log_format, &recent)?;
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

fn private(settings: Settings, has_scripts: bool, knows_accounts: bool) -> Result<Settings, Failure> {
    if has_scripts && settings.auth && !knows_accounts && !settings.insecure {
        return Err(Failure::Start(
            "init scripts connect without a password, and on this system every account of the machine could do so meanwhile. If you \
             trust them all, add --insecure to the first start. Otherwise start without the scripts, and run them signed in"
                .to_owned(),
        ));
    }
    let any_port = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    Ok(Settings {
        listen: any_port,
        also_listen: Vec::new(),
        peer_listen: any_port,
        admin: None,
        auth: settings.auth && !has_scripts,
        security: SecuritySettings::default(),
        port_file: None,
        is_initialising: true,
        ..settings
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_unknown_account_connects_without_a_password_that_the_node_will_need() {
        let needs_password = |auth, insecure, has_scripts, knows_accounts| {
            let options = Options { data: Some("x".into()), auth, insecure, ..Options::default() };
            private(options.resolve().expect("valid"), has_scripts, knows_accounts).ok().map(|own| own.auth)
        };
        assert_eq!(needs_password(true, false, true, false), None);
        assert_eq!(needs_password(true, false, false, false), Some(true));
        for (auth, insecure, knows_accounts) in
            [(true, false, true), (true, true, false), (false, false, false)]
        {
            assert_eq!(needs_password(auth, insecure, true, knows_accounts), Some(false));
        }
        assert_eq!(own_account::is_known(), cfg!(target_os = "linux"));
    }
}
