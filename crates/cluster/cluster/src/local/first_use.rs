//! The first use of a new cluster: the first thing that it would be wrong to forget.
//!
//! `server` abandons a cluster that it has created by mistake, as long as that is unused. Always holds: every use
//! begins with a change of the catalog, because even the first document needs a collection.

use base::Result;
use catalog::Command;
use futures::future::BoxFuture;

/// Decides whether the cluster may be used.
pub(crate) type UseCheck = Box<dyn Fn() -> BoxFuture<'static, Result<()>> + Send + Sync>;

/// Fails if the command would put the cluster to use, and the check refuses that.
pub(super) async fn check_use(check: Option<&UseCheck>, command: &Command) -> Result<()> {
    let is_use = matches!(
        command.unstamped().0,
        Command::CreateCollection { .. }
            | Command::PutView { .. }
            | Command::ChangeAccess { .. }
            | Command::ChangeSettings { .. }
            | Command::SetReplicationFactor { .. }
            | Command::SetBalancer { .. }
            | Command::ChangeBalancerSettings { .. }
            | Command::JoinNode { .. }
            | Command::JoinInvited { .. }
    );
    match check.filter(|_| is_use) {
        Some(check) => check().await,
        None => Ok(()),
    }
}
