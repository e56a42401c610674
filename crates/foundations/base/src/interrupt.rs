//! Cancellation of operations, and how evaluation notices it without reading a clock.
//!
//! Each operation has one [`Interrupt`], shared by all threads that work for the operation. It is raised by a timer at
//! the deadline, by the connection when the client disconnects, by `killCursors`, and by another node that cancels its
//! request. Evaluation counts its steps with a [`StepCounter`], which checks the interrupt every 1,024 steps. The
//! counter can also have a limit. Always holds: an interrupt keeps its first reason.

use std::fmt;
use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

use tokio::sync::Notify;

use crate::{Code, Error, Result};

/// Steps between two checks of the interrupt. A step is about 10 to 100 ns of work.
const STEPS_BETWEEN_CHECKS: u64 = 1_024;

/// Why an operation has to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InterruptReason {
    /// Its deadline has passed (`maxTimeMS`).
    DeadlinePassed = 1,
    /// The client, or the node that sent the request, has disconnected or cancelled it.
    ClientLeft = 2,
    /// Its cursor was killed.
    CursorKilled = 3,
    /// It was killed by a command, or because its session ends.
    Killed = 4,
    /// The node is stopping. Drivers repeat the operation on another one.
    NodeStops = 5,
}

/// Cancels one operation. Clones share their state. The default interrupt cannot be raised.
#[derive(Clone, Debug, Default)]
pub struct Interrupt {
    shared: Option<Arc<Shared>>,
}

#[derive(Debug, Default)]
struct Shared {
    /// An [`InterruptReason`]; zero while there is none.
    reason: AtomicU8,
    raised: Notify,
}

impl Interrupt {
    /// The interrupt of a new operation.
    pub fn new() -> Interrupt {
        Interrupt { shared: Some(Arc::default()) }
    }

    /// Cancels the operation. Has no effect if it was cancelled before.
    pub fn raise(&self, reason: InterruptReason) {
        let Some(shared) = &self.shared else { return };
        let raised = shared.reason.compare_exchange(0, reason as u8, Ordering::Relaxed, Ordering::Relaxed);
        if raised.is_ok() {
            shared.raised.notify_waiters();
        }
    }

    /// Why the operation was cancelled, if it was.
    pub fn reason(&self) -> Option<InterruptReason> {
        match self.shared.as_ref()?.reason.load(Ordering::Relaxed) {
            0 => None,
            1 => Some(InterruptReason::DeadlinePassed),
            2 => Some(InterruptReason::ClientLeft),
            3 => Some(InterruptReason::CursorKilled),
            4 => Some(InterruptReason::Killed),
            _ => Some(InterruptReason::NodeStops),
        }
    }

    /// Fails if the operation was cancelled: with `MaxTimeMSExpired` (50), `ClientDisconnect` (279), `CursorKilled`
    /// (237), `Interrupted` (11601) or `InterruptedAtShutdown` (11600).
    pub fn check(&self) -> Result<()> {
        self.reason().map_or(Ok(()), |reason| Err(reason.error()))
    }

    /// Waits until the operation is cancelled, and returns the reason.
    pub async fn raised(&self) -> InterruptReason {
        let Some(shared) = &self.shared else { return pending().await };
        loop {
            let mut raised = pin!(shared.raised.notified());
            raised.as_mut().enable();
            if let Some(reason) = self.reason() {
                return reason;
            }
            raised.await;
        }
    }
}

impl InterruptReason {
    /// The error that the client receives.
    pub fn error(self) -> Error {
        match self {
            InterruptReason::DeadlinePassed => {
                Error::new(Code::MAX_TIME_MS_EXPIRED, "operation exceeded time limit")
            }
            InterruptReason::ClientLeft => {
                let message = "operation was interrupted because the client disconnected";
                Error::new(Code::CLIENT_DISCONNECT, message)
            }
            InterruptReason::CursorKilled => {
                Error::new(Code::CURSOR_KILLED, "operation was interrupted because its cursor was killed")
            }
            InterruptReason::Killed => Error::new(Code::INTERRUPTED, "operation was interrupted"),
            InterruptReason::NodeStops => {
                let message = "operation was interrupted because the node is stopping";
                Error::new(Code::INTERRUPTED_AT_SHUTDOWN, message)
            }
        }
    }
}

/// Counts the steps of an evaluation, on one thread at a time.
///
/// A step costs a load, a comparison and a store. The fields are atomic only to make the types that contain a counter
/// `Sync`: no two threads write them at the same time.
pub struct StepCounter {
    interrupt: Interrupt,
    /// Steps until the next check of the interrupt and the limit.
    until_check: AtomicU64,
    /// Steps that the limit allows after those.
    left: AtomicU64,
}

impl StepCounter {
    /// A counter without a limit for the operation of `interrupt`.
    pub fn new(interrupt: Interrupt) -> StepCounter {
        StepCounter { interrupt, until_check: AtomicU64::new(0), left: AtomicU64::new(u64::MAX) }
    }

    /// Fails if the operation was cancelled. Does not check the limit.
    pub fn check(&self) -> Result<()> {
        self.interrupt.check()
    }

    /// The interrupt, for work that blocks its thread for an unknown time. Such work exceeds every limit, so this fails with
    /// [`Code::STEP_LIMIT_EXCEEDED`] if the counter has one.
    pub fn for_blocking(&self) -> Result<&Interrupt> {
        self.check()?;
        // Without a limit, the counter counts down from the maximum.
        if self.left() > u64::MAX / 2 { Ok(&self.interrupt) } else { Err(limit_exceeded()) }
    }

    /// Limits the steps from now on. `None` removes the limit.
    pub fn set_limit(&self, steps: Option<u64>) {
        self.until_check.store(0, Ordering::Relaxed);
        self.left.store(steps.unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// The steps that the limit still allows. Without a limit, a number that decreases with every step.
    pub fn left(&self) -> u64 {
        self.left.load(Ordering::Relaxed).saturating_add(self.until_check.load(Ordering::Relaxed))
    }

    /// Counts `steps` before their work is done. Fails like [`Interrupt::check`] if the operation was cancelled, and
    /// with [`Code::STEP_LIMIT_EXCEEDED`] if the limit does not allow them.
    #[inline]
    pub fn take(&self, steps: u64) -> Result<()> {
        match self.until_check.load(Ordering::Relaxed).checked_sub(steps) {
            Some(rest) => {
                self.until_check.store(rest, Ordering::Relaxed);
                Ok(())
            }
            None => self.take_checked(steps),
        }
    }

    #[cold]
    fn take_checked(&self, steps: u64) -> Result<()> {
        self.interrupt.check()?;
        let beyond = steps - self.until_check.load(Ordering::Relaxed);
        let Some(left) = self.left.load(Ordering::Relaxed).checked_sub(beyond) else {
            return Err(limit_exceeded());
        };
        let granted = left.min(STEPS_BETWEEN_CHECKS);
        self.until_check.store(granted, Ordering::Relaxed);
        self.left.store(left - granted, Ordering::Relaxed);
        Ok(())
    }
}

fn limit_exceeded() -> Error {
    Error::new(Code::STEP_LIMIT_EXCEEDED, "the evaluation exceeded its step limit")
}

impl Default for StepCounter {
    fn default() -> StepCounter {
        StepCounter::new(Interrupt::default())
    }
}

/// A clone belongs to the same operation and has the same steps left, but counts separately.
impl Clone for StepCounter {
    fn clone(&self) -> StepCounter {
        let copy = |counter: &AtomicU64| AtomicU64::new(counter.load(Ordering::Relaxed));
        StepCounter {
            interrupt: self.interrupt.clone(),
            until_check: copy(&self.until_check),
            left: copy(&self.left),
        }
    }
}

impl fmt::Debug for StepCounter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StepCounter").field("interrupt", &self.interrupt.reason()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn steps_until_error(counter: &StepCounter) -> u64 {
        (0..).take_while(|_| counter.take(1).is_ok()).count() as u64
    }

    #[test]
    fn the_first_reason_stays() {
        let interrupt = Interrupt::new();
        assert_eq!(interrupt.check(), Ok(()));
        interrupt.raise(InterruptReason::ClientLeft);
        interrupt.clone().raise(InterruptReason::DeadlinePassed);
        assert_eq!(interrupt.reason(), Some(InterruptReason::ClientLeft));
        assert_eq!(interrupt.check().map_err(|error| error.code), Err(Code::CLIENT_DISCONNECT));
    }

    #[test]
    fn a_raised_interrupt_is_noticed_at_the_next_check() {
        let interrupt = Interrupt::new();
        let counter = StepCounter::new(interrupt.clone());
        counter.take(1).expect("the interrupt was not raised yet");
        interrupt.raise(InterruptReason::DeadlinePassed);
        assert_eq!(steps_until_error(&counter), STEPS_BETWEEN_CHECKS);
        assert_eq!(counter.take(1).map_err(|error| error.code), Err(Code::MAX_TIME_MS_EXPIRED));
    }

    #[test]
    fn a_large_number_of_steps_checks_the_interrupt_first() {
        let interrupt = Interrupt::new();
        let counter = StepCounter::new(interrupt.clone());
        counter.take(1).expect("the interrupt was not raised yet");
        interrupt.raise(InterruptReason::Killed);
        assert_eq!(counter.take(1_000_000).map_err(|error| error.code), Err(Code::INTERRUPTED));
    }

    #[test]
    fn a_limit_allows_exactly_its_number_of_steps() {
        for limit in [0, 1, STEPS_BETWEEN_CHECKS, 5_000] {
            let counter = StepCounter::default();
            counter.set_limit(Some(limit));
            assert_eq!(steps_until_error(&counter), limit);
            assert_eq!(counter.take(1).map_err(|error| error.code), Err(Code::STEP_LIMIT_EXCEEDED));
            counter.set_limit(None);
            assert_eq!(counter.take(1_000_000), Ok(()));
        }
    }

    #[tokio::test]
    async fn waiting_also_returns_if_the_interrupt_was_raised_before() {
        let interrupt = Interrupt::new();
        let waiting = tokio::spawn({
            let interrupt = interrupt.clone();
            async move { interrupt.raised().await }
        });
        tokio::task::yield_now().await;
        interrupt.raise(InterruptReason::ClientLeft);
        assert_eq!(waiting.await.expect("the task does not panic"), InterruptReason::ClientLeft);
        assert_eq!(interrupt.raised().await, InterruptReason::ClientLeft);
    }
}
