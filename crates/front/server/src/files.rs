//! How many files a node may have open, and who gets how many of them.
//!
//! Each connection of a client is an open file. If clients could take all of them, the storage engines could not open
//! theirs, and the node would stop. So clients get what is left after the node's own needs. The number of collections
//! does not matter: the store keeps a limited number of its tables open.

use base::limits::ADMIN_CONNECTIONS_MAX;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tracing::warn;

use crate::Failure;
use crate::system::macos_number;

/// Files of the Raft log, the journals, tables that are being written or compacted, listeners, and the runtime.
const OWN_FILES: usize = 96;
/// So many of them are for the Raft log, which keeps all its files open.
const OWN_LOG_FILES: usize = 24;
/// For absent replicas, the Raft log also gets a part of the files beyond a low limit.
const LOW_LIMIT: usize = 1_024;
const KEPT_LOG_SHARE: usize = 8;
const KEPT_LOG_FILES_MAX: usize = 768;
/// Tables of the store that stay open: a part of all files, within these limits.
const OPEN_TABLES_SHARE: usize = 8;
const OPEN_TABLES_MIN: usize = 32;
const OPEN_TABLES_MAX: usize = 4_096;
/// With a high limit they get a smaller part, up to the tables of about 2 TiB.
const MANY_TABLES_SHARE: usize = 16;
const MANY_TABLES_MAX: usize = 65_536;
/// Connections with other nodes: a part of all files, within these limits.
const PEER_CONNECTIONS_SHARE: usize = 8;
const PEER_CONNECTIONS_MIN: usize = 32;
const PEER_CONNECTIONS_MAX: usize = 512;
/// A node that could serve fewer clients does not start.
const CLIENTS_MIN: usize = 16;
/// A node that can serve fewer clients warns.
const CLIENTS_ENOUGH: usize = 1_000;

/// The files that parts of the node may have open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FileLimits {
    /// Tables of the store.
    pub(crate) tables: usize,
    /// Further files of the Raft log, while replicas are absent.
    kept_log: usize,
    /// Connections of clients.
    pub(crate) clients: usize,
}

impl FileLimits {
    /// Raises the limit of this process as far as the system allows, and divides it. Fails if it is too low for a node.
    pub(crate) fn claim() -> Result<FileLimits, Failure> {
        let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
        // macOS calls the maximum unlimited, and refuses a limit beyond its own. `None` is no limit.
        let wanted = [maximum, macos_number("kern.maxfilesperproc")].into_iter().flatten().min();
        let is_raised = current != wanted
            && setrlimit(Resource::Nofile, Rlimit { current: wanted, maximum })
                .inspect_err(|error| warn!(%error, "cannot raise the limit of open files"))
                .is_ok();
        let files = if is_raised { wanted } else { current };
        let files = files.and_then(|files| usize::try_from(files).ok()).unwrap_or(usize::MAX);
        let limits = FileLimits::of(files);
        if limits.clients < CLIENTS_MIN {
            let needed = (0..).find(|files| FileLimits::of(*files).clients >= CLIENTS_MIN).unwrap_or(files);
            return Err(Failure::Start(format!(
                "the system allows this process {files} open files, and a node needs at least {needed}: raise the \
                 limit (`ulimit -n`, or LimitNOFILE= of a systemd unit)"
            )));
        }
        if limits.clients < CLIENTS_ENOUGH {
            warn!(
                files,
                connections = limits.clients,
                "the limit of open files allows few connections of clients: raise it (`ulimit -n`, or LimitNOFILE= of \
                 a systemd unit)"
            );
        }
        Ok(limits)
    }

    fn of(files: usize) -> FileLimits {
        let tables = (files / OPEN_TABLES_SHARE).clamp(OPEN_TABLES_MIN, OPEN_TABLES_MAX);
        let tables = tables.max((files / MANY_TABLES_SHARE).min(MANY_TABLES_MAX));
        let peers = (files / PEER_CONNECTIONS_SHARE).clamp(PEER_CONNECTIONS_MIN, PEER_CONNECTIONS_MAX);
        let kept_log = (files.saturating_sub(LOW_LIMIT) / KEPT_LOG_SHARE).min(KEPT_LOG_FILES_MAX);
        let own = OWN_FILES + ADMIN_CONNECTIONS_MAX + tables + peers + kept_log;
        FileLimits { tables, kept_log, clients: files.saturating_sub(own) }
    }

    /// The most bytes that the Raft log may keep for absent replicas. Its files can also have as much garbage, and a copy.
    pub(crate) fn kept_log_bytes(self) -> u64 {
        (OWN_LOG_FILES + self.kept_log) as u64 * storage::LogOptions::default().file_bytes / 3
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_what_the_node_does_not_need_itself() {
        assert_eq!(FileLimits::of(100).clients, 0);
        assert_eq!(FileLimits::of(256), FileLimits { tables: 32, kept_log: 0, clients: 32 });
        assert_eq!(FileLimits::of(1_024), FileLimits { tables: 128, kept_log: 0, clients: 608 });
        assert_eq!(FileLimits::of(65_536), FileLimits { tables: 4_096, kept_log: 768, clients: 60_000 });
        assert_eq!([524_288, usize::MAX].map(|files| FileLimits::of(files).tables), [32_768, 65_536]);
    }
}
