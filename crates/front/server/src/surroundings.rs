//! Warnings about a node that is open to people who should not reach its data.
//!
//! Invariant: the node only warns. It changes no permissions and refuses no client, because the operator may mean it.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use router::Host;

use crate::warnings::Warnings;

/// Interval for checking whether the cluster has users.
const USERS_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Warns if users other than its owner have access to the data directory.
pub(crate) fn check_directory(path: &Path, warnings: &Warnings) {
    let Ok(metadata) = std::fs::metadata(path) else { return };
    let mode = metadata.permissions().mode() & 0o777;
    if mode & 0o077 != 0 {
        let path = path.display();
        let text = format!(
            "the data directory {path} is open to other users of the machine (mode {mode:o}), and holds all data and the \
             cluster's keys: run 'chmod 700 {path}', and restart the node"
        );
        warnings.set("directory", text);
    }
}

/// For a node without `--auth`: warns for as long as the cluster has users.
pub(crate) async fn watch_users(host: Host, warnings: Arc<Warnings>) {
    loop {
        match host.catalog_state().map(|catalog| !catalog.access().users.is_empty()) {
            Some(true) => warnings.set(
                "auth",
                "the cluster has users, but this node runs without --auth, so its clients may do everything without \
                 signing in: restart it with --auth",
            ),
            Some(false) => warnings.clear("auth"),
            None => {}
        }
        tokio::time::sleep(USERS_CHECK_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{Permissions, set_permissions};

    use super::*;

    #[test]
    fn only_a_directory_that_others_can_use_gets_a_warning() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        for (mode, expected) in [(0o700, 0), (0o750, 1), (0o701, 1)] {
            set_permissions(directory.path(), Permissions::from_mode(mode)).expect("its owner may");
            let warnings = Warnings::default();
            check_directory(directory.path(), &warnings);
            assert_eq!(warnings.all().len(), expected, "mode {mode:o}");
        }
    }
}
