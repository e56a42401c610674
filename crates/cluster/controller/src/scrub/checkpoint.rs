//! Saves the scrub's schedule and position, and restores them after a restart.
//!
//! Always holds: a wrong wall clock never delays the next pass beyond one interval after the start.

use std::time::Duration;

use replica::scrub::Checkpoint;
use storage::Purpose;

use super::{INTERVAL, Scrubber};

impl Scrubber {
    /// Takes over the checkpoint of an earlier process. Returns the time until a pass is due.
    pub(super) fn restore(&self, checkpoint: &mut Checkpoint) -> Duration {
        let clock = &self.cluster.clock;
        let age_of = |time_ms: i64| {
            u64::try_from(clock.wall_ms().saturating_sub(time_ms)).ok().map(Duration::from_millis)
        };
        let (age, mut state) = (checkpoint.ended_ms.and_then(age_of), self.state.passes.lock());
        state.ended = age.map(|age| (clock.monotonic(), age));
        state.uncompared.extend(&checkpoint.unsettled);
        let Some(pass) = &mut checkpoint.pass else {
            return age.map_or(Duration::ZERO, |age| INTERVAL.saturating_sub(age));
        };
        // Replicas are compared in each interval, even if no process lives long enough to read all files.
        pass.compared.take_if(|(_, time_ms)| age_of(*time_ms).is_none_or(|age| age >= INTERVAL));
        Duration::ZERO
    }

    /// Writes the checkpoint if it has changed, unless the write might have to wait for disk space.
    pub(super) async fn save(&self, checkpoint: &mut Checkpoint) {
        let host = &self.cluster.host;
        checkpoint.unsettled = {
            let state = self.state.passes.lock();
            &state.uncompared | &state.differing
        };
        // A restart opens a damaged replica again, unless it was set aside. A whole pass must then find the damage again.
        let has_damage = host.damaged().iter().any(|damage| !damage.is_set_aside);
        let saved = if has_damage { Checkpoint::default() } else { checkpoint.clone() };
        if saved != host.scrub_checkpoint() && host.disk().allows(Purpose::Delete) {
            // If this fails, the node stops.
            let _ = host.save_scrub_checkpoint(&saved).await;
        }
    }
}
