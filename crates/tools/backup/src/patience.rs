//! Waits out elections, reshards and restarts of nodes.

use std::time::Duration;

use job::Progress;
use tokio::time::Instant;

use crate::{Error, Result};

/// For how long a command that is meant to end tries again.
pub(crate) const FAILING_MAX: Duration = Duration::from_secs(120);
/// After how long the operator is told.
pub(crate) const SILENT_MAX: Duration = Duration::from_secs(5);
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The failures in a row of one kind of work.
pub(crate) struct Patience<'p> {
    progress: &'p Progress,
    is_endless: bool,
    since: Option<Instant>,
    has_said: bool,
}

impl Patience<'_> {
    pub(crate) fn new(progress: &Progress, is_endless: bool) -> Patience<'_> {
        Patience { progress, is_endless, since: None, has_said: false }
    }

    /// Pauses before the next attempt, or returns the error if there should be none.
    pub(crate) async fn bear(&mut self, error: Error) -> Result<()> {
        let failing = self.since.get_or_insert_with(Instant::now).elapsed();
        if !error.may_pass() || failing > FAILING_MAX && !self.is_endless {
            return Err(error);
        }
        if failing > SILENT_MAX && !std::mem::replace(&mut self.has_said, true) {
            self.progress.say(format!("waiting for the cluster: {error}"));
        }
        tokio::time::sleep(failing.clamp(PAUSE_MIN, PAUSE_MAX)).await;
        Ok(())
    }

    /// An attempt has succeeded.
    pub(crate) fn reset(&mut self) {
        self.since = None;
        if std::mem::take(&mut self.has_said) {
            self.progress.say("the cluster answers again");
        }
    }
}
