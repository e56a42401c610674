//! The connections that a node has recently refused because it has too many, for its log and for the cluster's health.
//!
//! Drivers retry a refused connection and show no reason, so this is how the operator learns it.
//! Always holds: the log gets at most one line in each [`LOG_INTERVAL`].

use std::time::Duration;

use base::MonoTime;
use parking_lot::Mutex;

const LOG_INTERVAL: Duration = Duration::from_secs(1);
/// After this time without a refusal, the problem is over.
const REMEMBERED: Duration = Duration::from_mins(1);

/// Counts the refused connections of the current period.
#[derive(Debug, Default)]
pub(crate) struct Refusals(Mutex<Option<Period>>);

/// Refusals without a long pause between them.
#[derive(Clone, Copy, Debug)]
struct Period {
    first: MonoTime,
    last: MonoTime,
    logged: MonoTime,
}

impl Refusals {
    /// Notes a refusal. Returns whether to log it.
    pub(crate) fn note(&self, now: MonoTime) -> bool {
        let mut current = self.0.lock();
        let Some(period) = current.as_mut().filter(|period| now.since(period.last) < REMEMBERED) else {
            *current = Some(Period { first: now, last: now, logged: now });
            return true;
        };
        period.last = now;
        let is_due = now.since(period.logged) >= LOG_INTERVAL;
        if is_due {
            period.logged = now;
        }
        is_due
    }

    /// For how long the node has been refusing connections. `None` if it has stopped.
    pub(crate) fn duration(&self, now: MonoTime) -> Option<Duration> {
        let period = self.0.lock().filter(|period| now.since(period.last) < REMEMBERED)?;
        Some(now.since(period.first))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_are_logged_once_a_second_and_forgotten_after_a_minute() {
        let (refusals, at) = (Refusals::default(), |ms| MonoTime::default() + Duration::from_millis(ms));
        assert_eq!(refusals.duration(at(0)), None);
        assert_eq!([0, 500, 1_000, 1_999].map(|ms| refusals.note(at(ms))), [true, false, true, false]);
        assert_eq!(refusals.duration(at(61_000)), Some(Duration::from_secs(61)));
        assert_eq!(refusals.duration(at(62_000)), None);
        assert!(refusals.note(at(70_000)));
        assert_eq!(refusals.duration(at(70_000)), Some(Duration::ZERO));
    }
}
