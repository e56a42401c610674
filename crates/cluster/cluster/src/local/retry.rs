//! Decides which failures are retried, and for how long.
//!
//! Always holds: an operation is never repeated because a node is slow. If the connection to a node is lost while the
//! node executes a read, the read is repeated once, on another node. It is not repeated a second time, because it may
//! be the cause.

use std::fmt::Display;
use std::time::Duration;

use base::{Code, Error, MonoTime, Result};
use futures::FutureExt;

use super::catalog::CatalogClient;
use crate::OperationContext;
use crate::context::RETRY_MS_MAX;

/// No primary stays in office for so long without its majority. So the shard was available during an attempt of this length, and the
/// time for retries begins again when that primary is replaced.
const SERVED_MIN: Duration = Duration::from_secs(10);
/// How often that time begins again. The operation may be what makes its primaries fail.
const RENEWALS_MAX: u32 = 8;
/// The pause before the first retry. Each further pause is twice as long.
const PAUSE_MS_MIN: u64 = 2;
const PAUSE_MS_MAX: u64 = 50;
/// How often a read is repeated after the connection to the node that executes it was lost.
const REPEATS_AFTER_LOSS: u32 = 1;
/// How long a request to the catalog is retried if that has long been without a quorum. Its nodes may be just coming back.
const TRIAL_WITHOUT_QUORUM: Duration = Duration::from_secs(1);

/// What an error says if a request to another node was given up for this reason.
pub const PRIMARY_CHANGED: &str = "the shard's primary has changed";
/// What an error says if a group has no primary.
pub(super) const ADVICE: &str = "Run `psdb status` to see which nodes are down";
/// How the error begins if the catalog has long been without a quorum.
pub(super) const NO_QUORUM: &str = "it has no quorum";

/// Whether another attempt may succeed: the shard was moved, replaced or dropped, has another primary, or its node
/// did not answer.
pub fn is_stale(error: &Error) -> bool {
    matches!(
        error.code,
        Code::STALE_CONFIG
            | Code::NOT_WRITABLE_PRIMARY
            | Code::PRIMARY_STEPPED_DOWN
            | Code::INTERRUPTED_DUE_TO_REPL_STATE_CHANGE
            | Code::HOST_UNREACHABLE
            | Code::SOCKET_EXCEPTION
    )
}

/// Whether this node should make another attempt. Without the catalog's quorum, that is left to the client.
pub fn is_worth_retrying(error: &Error) -> bool {
    is_stale(error) && !error.message.contains(NO_QUORUM)
}

/// Whether an attempt has failed because the shard's primary is elsewhere or is about to change.
pub fn has_moved<T>(outcome: &Result<T>) -> bool {
    outcome.as_ref().is_err_and(is_stale)
}

/// Whether the error proves that no part of the operation was executed. [`is_stale`] does not.
pub fn is_refusal(error: &Error) -> bool {
    matches!(error.code, Code::STALE_CONFIG | Code::NOT_WRITABLE_PRIMARY | Code::SHUTDOWN_IN_PROGRESS)
}

/// The error that decides about another attempt, if several parts of an operation have failed: one that cannot be retried,
/// then a lost connection, because those are counted, and then the first.
pub fn graver(known: Option<Error>, other: Error) -> Error {
    let weight = |error: &Error| match error.code {
        Code::SOCKET_EXCEPTION => 1,
        _ if is_stale(error) => 0,
        _ => 2,
    };
    match known {
        Some(known) if weight(&known) >= weight(&other) => known,
        _ => other,
    }
}

/// The error of a write of which several parts have failed. An error after which something may have been executed outweighs a refusal.
pub fn graver_for_write(known: Option<Error>, other: Error) -> Error {
    known.filter(|known| !is_refusal(known)).unwrap_or(other)
}

/// Whether the error says that a transaction has written nothing and never will, so that the client can repeat it.
pub fn aborts_transaction(error: &Error) -> bool {
    matches!(
        error.code,
        Code::WRITE_CONFLICT
            | Code::NO_SUCH_TRANSACTION
            | Code::SNAPSHOT_UNAVAILABLE
            | Code::SNAPSHOT_TOO_OLD
            | Code::LOCK_TIMEOUT
    )
}

/// Whether the error concerns the node or the whole operation, and not a single statement.
pub fn ends_command(error: &Error) -> bool {
    is_stale(error)
        || aborts_transaction(error)
        || matches!(
            error.code,
            Code::INTERRUPTED
                | Code::INTERRUPTED_AT_SHUTDOWN
                | Code::MAX_TIME_MS_EXPIRED
                | Code::CLIENT_DISCONNECT
                | Code::CURSOR_KILLED
                | Code::OUT_OF_DISK_SPACE
                | Code::OPERATION_NOT_SUPPORTED_IN_TRANSACTION
                | Code::SHUTDOWN_IN_PROGRESS
        )
}

/// Something that [`Retries::run`] can repeat. A closure will do, unless an attempt leaves state for the next one.
pub trait Attempt: Send {
    /// The result.
    type Output: Send;

    /// Tries once. Fails as stale ([`is_stale`]) if another attempt may succeed.
    fn attempt(&mut self) -> impl Future<Output = Result<Self::Output>> + Send;
}

impl<T: Send, F: Future<Output = Result<T>> + Send, A: FnMut() -> F + Send> Attempt for A {
    type Output = T;

    fn attempt(&mut self) -> impl Future<Output = Result<T>> + Send {
        self()
    }
}

/// Limits the retries of one operation.
pub struct Retries {
    /// The time of the first failure.
    since: Option<MonoTime>,
    /// The time of the last one.
    last: Option<MonoTime>,
    renewals_left: u32,
    pause_ms: u64,
    /// The number of lost connections that are still tolerated.
    losses_left: u32,
    needs_catalog: bool,
}

impl Retries {
    /// For writes, and for internal requests that cannot crash a node.
    pub fn of_write() -> Retries {
        Retries {
            since: None,
            last: None,
            renewals_left: RENEWALS_MAX,
            pause_ms: PAUSE_MS_MIN,
            losses_left: u32::MAX,
            needs_catalog: false,
        }
    }

    /// For a client's read.
    pub fn of_read() -> Retries {
        Retries::of_read_after(0)
    }

    /// For another part of a client's read that has already lost this many connections.
    pub fn of_read_after(losses: u32) -> Retries {
        Retries { losses_left: REPEATS_AFTER_LOSS.saturating_sub(losses), ..Retries::of_write() }
    }

    /// For a request to the catalog's leader.
    pub(super) fn of_catalog() -> Retries {
        Retries { needs_catalog: true, ..Retries::of_write() }
    }

    /// Repeats an attempt while it fails as stale. This is the only loop that waits for failovers, moves and reshards.
    #[expect(
        clippy::manual_async_fn,
        reason = "callers cannot prove that the future is Send if they see its content"
    )]
    pub fn run<'a, A: Attempt + 'a>(
        mut self,
        catalog: &'a CatalogClient,
        cx: &'a OperationContext,

        mut attempt: A,
    ) -> impl Future<Output = Result<A::Output>> + Send + 'a {
        async move {
            loop {
                match attempt.attempt().await {
                    Err(error) if is_worth_retrying(&error) => self.pause(catalog, cx, error).boxed().await?,
                    done => return done,
                }
            }
        }
    }

    /// Returns after a pause if there should be another attempt. Otherwise it fails with the error that ends the operation.
    async fn pause(&mut self, catalog: &CatalogClient, cx: &OperationContext, error: Error) -> Result<()> {
        let now = catalog.clock.monotonic();
        cx.check(now)?;
        if self.needs_catalog {
            let has_tried = self.since.is_some_and(|since| now.since(since) >= TRIAL_WITHOUT_QUORUM);
            catalog.missing_quorum().filter(|_| has_tried).map_or(Ok(()), Err)?;
        } else if error.code == Code::STALE_CONFIG {
            // The shard may have been dropped or replaced, which this node's copy of the catalog must learn.
            catalog.if_reachable().await;
        }
        self.count(now, error)?;
        tokio::time::sleep(Duration::from_millis(self.pause_ms)).await;
        self.pause_ms = (self.pause_ms * 2).min(PAUSE_MS_MAX);
        Ok(())
    }

    /// Fails if there should be no further attempt after this failure.
    fn count(&mut self, now: MonoTime, error: Error) -> Result<()> {
        if error.code == Code::SOCKET_EXCEPTION {
            self.losses_left = self.losses_left.checked_sub(1).ok_or_else(|| given_up(&error))?;
        }
        let was_long = self.last.replace(now).is_some_and(|last| now.since(last) >= SERVED_MIN);
        if was_long && self.renewals_left > 0 && had_primary(&error) {
            (self.since, self.renewals_left) = (None, self.renewals_left - 1);
        }
        match now.since(*self.since.get_or_insert(now)) >= Duration::from_millis(RETRY_MS_MAX) {
            true => Err(error),
            false => Ok(()),
        }
    }
}

/// Whether a primary had the operation until it lost its role.
fn had_primary(error: &Error) -> bool {
    let is_replaced =
        matches!(error.code, Code::PRIMARY_STEPPED_DOWN | Code::INTERRUPTED_DUE_TO_REPL_STATE_CHANGE);
    (is_replaced || error.message.contains(PRIMARY_CHANGED)) && !error.message.contains(ADVICE)
}

/// The error of a read that must not be repeated again. Drivers do not retry it either.
fn given_up(error: &Error) -> Error {
    let message = format!(
        "The connections to two nodes were lost while they executed this read. It is not repeated on another node, because it \
         may be the cause: {}",
        error.message
    );
    Error::new(Code::OPERATION_FAILED, message)
}

/// Explains the error with which the retries for `what`, a collection or the catalog, have ended. Keeps the code, by which
/// drivers decide about their own retries. Returns errors with other causes unchanged.
#[cold]
pub fn unavailable(what: &dyn Display, error: Error) -> Error {
    if !is_stale(&error) || error.code == Code::STALE_CONFIG {
        return error;
    }
    let (seconds, cause) = (RETRY_MS_MAX / 1_000, &error.message);
    let message = match cause.contains(ADVICE) {
        true => format!("{what} is unavailable, because {cause}"),
        false => format!(
            "{what} is unavailable: no primary has answered for {seconds} s, probably because most of its replicas are \
             unreachable. {ADVICE}. The last attempt failed with: {cause}"
        ),
    };
    Error { message, ..error }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_is_repeated_once_after_a_lost_connection_and_a_write_always() {
        let lost = || Error::new(Code::SOCKET_EXCEPTION, "the connection has ended");
        let refused = || Error::new(Code::NOT_WRITABLE_PRIMARY, "not here");
        let now = MonoTime::default();
        let (mut read, mut write) = (Retries::of_read(), Retries::of_write());
        for failure in [refused(), lost(), refused()] {
            assert_eq!(read.count(now, failure.clone()), Ok(()));
            assert_eq!(write.count(now, failure), Ok(()));
        }
        assert_eq!(read.count(now, lost()).map_err(|error| error.code), Err(Code::OPERATION_FAILED));
        assert_eq!(write.count(now, lost()), Ok(()));
    }

    #[test]
    fn lost_connections_are_counted_whatever_else_has_failed() {
        let lost = || Error::new(Code::SOCKET_EXCEPTION, "the connection has ended");
        let refused = || Error::new(Code::NOT_WRITABLE_PRIMARY, "not here");
        let wrong = || Error::bad_value("not a filter");
        assert_eq!(graver(Some(refused()), lost()), lost());
        assert_eq!(graver(Some(lost()), refused()), lost());
        assert_eq!(graver(Some(lost()), wrong()), wrong());

        let mut second = Retries::of_read_after(1);
        assert_eq!(second.count(MonoTime::default(), refused()), Ok(()));
        let ended = second.count(MonoTime::default(), lost());
        assert_eq!(ended.map_err(|error| error.code), Err(Code::OPERATION_FAILED));
    }

    #[test]
    fn the_last_error_names_what_is_unavailable_and_advises_once() {
        let refused = Error::new(Code::HOST_UNREACHABLE, "n3: Connection refused");
        let explained = unavailable(&"shop.orders", unavailable(&"the catalog", refused));
        assert_eq!(explained.code, Code::HOST_UNREACHABLE);
        assert_eq!(
            explained.message,
            "shop.orders is unavailable, because the catalog is unavailable: no primary has answered for 30 s, probably \
             because most of its replicas are unreachable. Run `psdb status` to see which nodes are down. The last attempt \
             failed with: n3: Connection refused"
        );
        for other in [Error::bad_value("not a filter"), Error::new(Code::STALE_CONFIG, "s2 is sealed")] {
            assert_eq!(unavailable(&"shop.orders", other.clone()), other);
        }
    }

    #[test]
    fn a_long_operation_outlives_several_primaries() {
        for (seconds_each, outlived) in [(60, 1 + RENEWALS_MAX as usize), (3, 10)] {
            let mut attempts = Retries::of_write();
            let mut is_retried = |failure: u64| {
                let changed = Error::new(Code::HOST_UNREACHABLE, PRIMARY_CHANGED);
                attempts.count(MonoTime(Duration::from_secs(failure * seconds_each)), changed).is_ok()
            };
            assert_eq!((0..100).take_while(|failure| is_retried(*failure)).count(), outlived);
        }
    }

    #[test]
    fn the_time_limit_for_retries_starts_at_the_first_failure() {
        let refused = || Error::new(Code::NOT_WRITABLE_PRIMARY, "not here");
        let at = |seconds| MonoTime(Duration::from_secs(seconds));
        let mut attempts = Retries::of_read();
        assert_eq!(attempts.count(at(3_600), refused()), Ok(()), "the first attempt took an hour");
        assert_eq!(attempts.count(at(3_629), refused()), Ok(()));
        assert_eq!(attempts.count(at(3_630), refused()), Err(refused()));
    }
}
