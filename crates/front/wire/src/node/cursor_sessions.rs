//! The sessions that have opened a cursor with `noCursorTimeout` on this node.
//!
//! Such a cursor lives as long as its session. A session ends when it was idle for its timeout. Each of its commands on
//! this node renews it, and so does `refreshSessions` on any node. Other sessions need no such record: all that they leave behind
//! expires by itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::limits::CURSORS_MAX;
use base::{Clock, Code, Error, MonoTime, Result, SessionId};
use parking_lot::Mutex;

/// Most sessions. They stay in the list after their cursors are closed.
const SESSIONS_MAX: usize = 4 * CURSORS_MAX;

/// The time of the last use of each session that has a cursor without a timeout.
#[derive(Debug, Default)]
pub(crate) struct CursorSessions {
    last_used: Mutex<BTreeMap<SessionId, MonoTime>>,
    /// Whether there are any, so that commands need no lock otherwise.
    has_any: AtomicBool,
}

impl CursorSessions {
    /// Adds a session. Fails with `OperationFailed` (96) if there are too many.
    pub(crate) fn add(&self, session: SessionId, now: MonoTime) -> Result<()> {
        let mut last_used = self.last_used.lock();
        if last_used.len() >= SESSIONS_MAX && !last_used.contains_key(&session) {
            let message = format!(
                "{SESSIONS_MAX} sessions have used noCursorTimeout on this node, the maximum: use one of them again"
            );
            return Err(Error::new(Code::OPERATION_FAILED, message));
        }
        last_used.insert(session, now);
        self.has_any.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Notes that a session is in use.
    pub(crate) fn renew(&self, session: SessionId, clock: &dyn Clock) {
        if self.has_any.load(Ordering::Relaxed)
            && let Some(used) = self.last_used.lock().get_mut(&session)
        {
            *used = clock.monotonic();
        }
    }

    /// Removes the sessions that have been idle for too long, and returns them.
    pub(crate) fn take_idle(&self, now: MonoTime, timeout_minutes: i32) -> BTreeSet<SessionId> {
        let idle_max = Duration::from_secs(60) * timeout_minutes.unsigned_abs();
        let mut last_used = self.last_used.lock();
        let idle =
            last_used.extract_if(.., |_, used| now.since(*used) > idle_max).map(|(id, _)| id).collect();
        self.has_any.store(!last_used.is_empty(), Ordering::Relaxed);
        idle
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A stopped clock, in minutes.
    struct At(u64);

    impl Clock for At {
        fn monotonic(&self) -> MonoTime {
            MonoTime(Duration::from_secs(60 * self.0))
        }

        fn wall_ms(&self) -> i64 {
            0
        }
    }

    #[test]
    fn a_session_ends_half_an_hour_after_its_last_use() {
        let sessions = CursorSessions::default();
        let [used, idle, unknown] = [1, 2, 3].map(|byte| SessionId([byte; 16]));
        [used, idle].into_iter().for_each(|id| sessions.add(id, At(0).monotonic()).expect("has room"));
        [used, unknown].into_iter().for_each(|id| sessions.renew(id, &At(25)));
        assert_eq!(sessions.take_idle(At(30).monotonic(), 30), BTreeSet::new());
        assert_eq!(sessions.take_idle(At(31).monotonic(), 40), BTreeSet::new());
        assert_eq!(sessions.take_idle(At(31).monotonic(), 30), BTreeSet::from([idle]));
        assert_eq!(sessions.take_idle(At(56).monotonic(), 30), BTreeSet::from([used]));
    }
}
