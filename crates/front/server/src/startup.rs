//! Watches the part of a start that reads the data directory, which can take long.
//!
//! That work has a thread of its own, so the node still answers health checks and ends on a signal. Every step of it is safe to
//! interrupt. Invariant: a start that makes progress is healthy, however long it takes.

use std::sync::Arc;
use std::time::Duration;

use base::{Clock, MonoTime};
use parking_lot::Mutex;
use storage::Progress;

use crate::Failure;

/// A start without any progress for this long is stuck.
const STUCK_AFTER: Duration = Duration::from_secs(30);
/// Time between two lines in the log.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) struct Startup {
    pub(crate) progress: Arc<Progress>,
    clock: Arc<dyn Clock>,
    /// The amount of work that was last seen, and since when.
    seen: Mutex<(u64, MonoTime)>,
}

impl Startup {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Startup {
        Startup { progress: Arc::default(), seen: Mutex::new((0, clock.monotonic())), clock }
    }

    /// Runs blocking work, and logs what it does.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        task: &'static str,
        work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        self.progress.begin(task, 1);
        let mut working = tokio::task::spawn_blocking(work);
        let ended = loop {
            match tokio::time::timeout(REPORT_INTERVAL, &mut working).await {
                Ok(ended) => break ended,
                Err(_) => match self.state() {
                    Some(Ok(sentence)) => tracing::info!("{sentence}"),
                    Some(Err(sentence)) => tracing::warn!("{sentence}"),
                    None => {}
                },
            }
        };
        self.progress.end();
        ended.map_err(|error| Failure::Start(format!("{task} failed: {error}")))?
    }

    /// What the node is doing, as an error if it is stuck. `None` if no work is running.
    pub(crate) fn state(&self) -> Option<Result<String, String>> {
        self.state_at(self.clock.monotonic())
    }

    fn state_at(&self, now: MonoTime) -> Option<Result<String, String>> {
        let (task, work) = self.progress.now()?;
        let mut seen = self.seen.lock();
        if seen.0 != work {
            *seen = (work, now);
        }
        let idle = now.since(seen.1);
        Some(match idle < STUCK_AFTER {
            true => Ok(format!("this node is starting: {task}")),
            false => Err(format!(
                "this node's start has made no progress for {} s: {task}; check its disk",
                idle.as_secs()
            )),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SystemClock;

    #[test]
    fn a_start_is_stuck_only_while_it_makes_no_progress() {
        let startup = Startup::new(Arc::new(SystemClock::default()));
        let began = startup.clock.monotonic();
        let after = |seconds| startup.state_at(began + Duration::from_secs(seconds));
        assert_eq!(after(0), None);
        startup.progress.begin("opening replicas", 9);
        for step in 1..=5 {
            startup.progress.step();
            assert_eq!(
                after(step * 100),
                Some(Ok(format!("this node is starting: opening replicas ({step} of 9)")))
            );
        }
        assert!(after(529).is_some_and(|state| state.is_ok()));
        assert!(after(530).is_some_and(|state| state.is_err_and(|why| why.contains("no progress for 30 s"))));
        startup.progress.end();
        assert_eq!(after(600), None);
    }
}
