//! When a command at a chosen time is repeated with a newer one: only if the client has seen nothing of the first.

use std::time::Duration;

use base::{Code, Error};
use cluster::OperationContext;
use cluster::context::read_time::{ReadAt, TransactionStatement};
use cluster::retry::is_worth_retrying;

/// How often a read is repeated with a newer time because a shard does not have its state at the first one.
const REPEATS_MAX: u32 = 5;

/// Counts how often a read was repeated with a newer time.
#[derive(Default)]
pub(crate) struct Repeats(u32);

impl Repeats {
    /// For a command that must not be repeated.
    pub(crate) const NONE: Repeats = Repeats(REPEATS_MAX);

    /// Waits before the first statement of a transaction is repeated: the transaction that writes the same document may end.
    /// After one conflict, the statement usually has the lock, and needs only a newer snapshot.
    pub(crate) async fn pause(&self, error: &Error) {
        if error.code == Code::WRITE_CONFLICT && self.0 > 1 {
            tokio::time::sleep(Duration::from_millis(1 << self.0)).await;
        }
    }

    /// Whether a failed operation may be repeated with a newer time: the client has not named one, and has seen nothing of it.
    pub(crate) fn allow(&mut self, cx: &OperationContext, error: &Error) -> bool {
        self.0 += 1;
        let is_too_old = matches!(error.code, Code::SNAPSHOT_UNAVAILABLE | Code::SNAPSHOT_TOO_OLD);
        let may_succeed = match cx.at {
            ReadAt::Snapshot(None) => is_too_old,
            ReadAt::Transaction(TransactionStatement { starts: true, .. }) => {
                is_too_old || error.code == Code::WRITE_CONFLICT || is_worth_retrying(error)
            }
            _ => false,
        };
        may_succeed && self.0 <= REPEATS_MAX
    }
}
