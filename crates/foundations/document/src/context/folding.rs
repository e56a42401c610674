//! What the constant calls in the expressions of one command share: their steps, and the first error.
//!
//! `expression::folding` evaluates the calls. Invariant: an error is reported only after the whole part of the command was
//! parsed, unless [`Folding::check`] asks for it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use base::{Error, Result, StepCounter};

/// Most steps for the constant calls in the expressions of one command.
const STEPS_MAX: u64 = 10_000;

/// The state of the constant calls in the expressions of one command.
#[derive(Debug)]
pub(crate) struct Folding {
    /// The steps that are left.
    pub(crate) steps: StepCounter,
    /// Whether a part of the command is being parsed.
    is_parsing: AtomicBool,
    /// Whether calls fail only when they are evaluated for a document.
    fails_late: AtomicBool,
    /// Whether there is a `failure`, so that most commands need no lock.
    has_failed: AtomicBool,
    /// The error of the first call that failed.
    failure: Mutex<Option<Box<Error>>>,
}

impl Default for Folding {
    fn default() -> Folding {
        let steps = StepCounter::default();
        steps.set_limit(Some(STEPS_MAX));
        Folding::with(steps, false)
    }
}

/// A clone is for another part of the command, and reports its own failures.
impl Clone for Folding {
    fn clone(&self) -> Folding {
        Folding::with(self.steps.clone(), self.fails_late())
    }
}

impl Folding {
    fn with(steps: StepCounter, fails_late: bool) -> Folding {
        Folding {
            steps,
            is_parsing: AtomicBool::new(false),
            fails_late: AtomicBool::new(fails_late),
            has_failed: AtomicBool::new(false),
            failure: Mutex::new(None),
        }
    }

    /// Calls `parse`, which parses a part of the command, and may do so with further calls of this function. The outermost
    /// one fails if a constant call failed.
    pub(crate) fn parse<T>(&self, parse: impl FnOnce() -> Result<T>) -> Result<T> {
        if self.is_parsing.swap(true, Ordering::Relaxed) {
            return parse();
        }
        let parsed = parse();
        self.is_parsing.store(false, Ordering::Relaxed);
        let checked = self.check();
        let parsed = parsed?;
        checked.map(|()| parsed)
    }

    /// Calls `parse` for a part of the command in which constant calls fail only when they are evaluated for a document.
    pub(crate) fn failing_late<T>(&self, parse: impl FnOnce() -> T) -> T {
        let before = self.fails_late.swap(true, Ordering::Relaxed);
        let parsed = parse();
        self.fails_late.store(before, Ordering::Relaxed);
        parsed
    }

    /// Whether constant calls fail only when they are evaluated for a document.
    pub(crate) fn fails_late(&self) -> bool {
        self.fails_late.load(Ordering::Relaxed)
    }

    /// Fails if a constant call failed. To be called at once where an expression must be constant.
    pub(crate) fn check(&self) -> Result<()> {
        if !self.has_failed.swap(false, Ordering::Relaxed) {
            return Ok(());
        }
        let failure = self.failure.lock().unwrap_or_else(PoisonError::into_inner).take();
        failure.map_or(Ok(()), |error| Err(*error))
    }

    /// Keeps the error of a call, unless an earlier one failed.
    pub(crate) fn fail(&self, error: Error) {
        self.failure.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert_with(|| Box::new(error));
        self.has_failed.store(true, Ordering::Relaxed);
    }
}
