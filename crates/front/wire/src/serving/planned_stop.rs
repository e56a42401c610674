//! Lets drivers leave a node before it closes their connections (`docs/decisions/155-planned-stops.md`).
//!
//! An error to a driver's monitor makes the driver clear its pool. That fails its open transactions, and a write that has just selected
//! this node. So the node first gives drivers a reason to prefer other nodes, and fails their monitors when they have left:
//!
//! 1. [`Phase::Slow`]: `hello` answers late. Drivers select among the nodes with about the shortest round trip, and measure that every
//!    ten seconds.
//! 2. [`Phase::Quiescing`]: `hello` fails, as in the quiesce mode of `mongos`. A monitor that waits loses its connection. The other drivers give the node up.
//! 3. [`Phase::Closing`]: the listener closes each connection after its running command.
//!
//! Always holds: all other commands are served until the last phase. A phase ends early when clients have stopped sending work.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tracing::info;

use crate::command;
use crate::node::clients::Client;
use crate::node::state::{Phase, WireState};

/// The part of the grace period that is left for drivers whose monitors have failed.
const QUIESCING_SHARE: u32 = 5;
/// Clients have left if they have sent no work for this long.
const QUIET: Duration = Duration::from_millis(500);
/// A client may work on a batch for this long. After that, its cursor is most likely abandoned.
const CURSOR_QUIET: Duration = Duration::from_secs(10);
/// The time for a driver to notice the error of its monitor, even if it has sent nothing lately.
const NOTICE: Duration = Duration::from_millis(100);
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Returns when the clients have left, or after `grace`. Then call [`WireState::stop`].
pub async fn let_clients_leave(state: &WireState, grace: Duration) {
    let began = Instant::now();
    state.enter(Phase::Slow);
    if is_in_use(state) {
        info!(
            "waiting for clients to leave, for at most {} s; another signal ends the wait",
            grace.as_secs()
        );
    }
    await_quiet(state, began + grace - grace / QUIESCING_SHARE).await;
    state.enter(Phase::Quiescing);
    if !state.clients.all().is_empty() {
        sleep(NOTICE.min(grace)).await;
    }
    await_quiet(state, began + grace).await;
}

async fn await_quiet(state: &WireState, deadline: Instant) {
    while is_in_use(state) && Instant::now() < deadline {
        sleep(CHECK_INTERVAL).await;
    }
}

fn is_in_use(state: &WireState) -> bool {
    let (now, clients) = (state.clock.monotonic(), state.clients.all());
    let has_recent_work = clients.iter().any(|client| {
        client.last_work().is_some_and(|at| now.since(at) < QUIET) || is_working(state, client)
    });
    // A transaction or a cursor whose client has closed its connection is most likely abandoned.
    let is_open = |connection| state.clients.get(connection).is_some();
    let is_read = |(connection, last_batch)| now.since(last_batch) < CURSOR_QUIET && is_open(connection);
    has_recent_work
        || state.backend.open_transactions().iter().any(|open| is_open(open.connection))
        || state.backend.idle_cursors().into_iter().any(is_read)
}

/// Whether the client runs a read, a write or the end of a transaction. A change stream or a tailable cursor never ends.
fn is_working(state: &WireState, client: &Client) -> bool {
    let Some((name, cursor)) = client.running.lock().command.as_ref().map(|own| (own.name, own.cursor()))
    else {
        return false;
    };
    command::find(name).is_some_and(|spec| spec.is_work())
        && cursor.is_none_or(|cursor| {
            !client.is_tailing.load(Ordering::Relaxed) && state.backend.cursor_watch(cursor).is_none()
        })
}
