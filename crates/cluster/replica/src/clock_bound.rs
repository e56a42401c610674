//! Keeps the node's clock from going back over a restart.
//!
//! The clock never passes its bound, and the Raft log stores the bound durably. A restarted node begins at the stored
//! bound. The host calls this as it starts, and its background task raises the bound from then on. Always holds: the
//! clock gets a higher bound only after that bound is fsynced.

use std::time::Duration;

use base::clock_filter::ClockState;
use base::{LogIndex, Timestamp};
use bytes::Bytes;
use storage::{Fault, LogBatch, RaftLog};

use crate::bugs::Bug;
use crate::host_context::HostContext;
use crate::open;

/// The key of the bound among the node's values in the Raft log.
const CLOCK_KEY: &str = "clock";
/// The key of the times by which documents and events expire.
const STATE_KEY: &str = "clock-state";
/// How often the bound is raised. The bound is further ahead than this interval.
const RENEW_INTERVAL: Duration = Duration::from_secs(2);

/// Starts the node's clock at the stored bound, and gives it a new one. On return, that bound is fsynced.
pub(crate) fn begin(context: &HostContext) -> storage::Result<()> {
    let (clock, raft_log) = (&context.options.clock, context.options.raft_log.as_ref());
    let start = stored(raft_log)?;
    let start = if context.has_bug(Bug::ClockLostByRestart) { Timestamp::default() } else { start };
    clock.begin(start, stored_state(raft_log)?);
    let bound = clock.next_bound();
    raft_log.write(batch_with_state(bound, clock.state()))?;
    clock.raise_bound(bound);
    Ok(())
}

/// Raises the bound regularly, and at once when the clock has reached it. Does not end.
pub(crate) async fn keep_raising(context: &HostContext) {
    let clock = &context.options.clock;
    loop {
        tokio::select! {
            biased;
            () = clock.bound_wanted() => {}
            () = tokio::time::sleep(RENEW_INTERVAL) => {}
        }
        let bound = clock.next_bound();
        match context.write_log(batch_with_state(bound, clock.state())).await {
            Ok(()) => clock.raise_bound(bound),
            Err(fault) => context.latch.set(fault.context("writing the bound of the clock")),
        }
    }
}

pub(crate) fn log_batch(bound: Timestamp) -> LogBatch {
    let value = Bytes::copy_from_slice(&bound.to_u64().to_be_bytes());
    LogBatch { replicas: Vec::new(), node: vec![(CLOCK_KEY.to_owned(), value)] }
}

fn batch_with_state(bound: Timestamp, state: ClockState) -> LogBatch {
    let mut batch = log_batch(bound);
    let value = [state.wall_ms, state.documents_ms, state.events_ms].map(i64::to_be_bytes).concat();
    batch.node.push((STATE_KEY.to_owned(), value.into()));
    batch
}

fn stored_state(raft_log: &dyn RaftLog) -> storage::Result<Option<ClockState>> {
    let Some(stored) = raft_log.node_value(STATE_KEY)? else { return Ok(None) };
    let (&[wall, documents, events], []) = stored.as_chunks::<8>() else {
        return Err(Fault::corruption(format!("the state of the clock has {} bytes", stored.len())));
    };
    let [wall_ms, documents_ms, events_ms] = [wall, documents, events].map(i64::from_be_bytes);
    Ok(Some(ClockState { wall_ms, documents_ms, events_ms }))
}

/// The last bound. Data directories of earlier versions have none: then it is the time of the newest entry.
pub(crate) fn stored(raft_log: &dyn RaftLog) -> storage::Result<Timestamp> {
    let Some(stored) = raft_log.node_value(CLOCK_KEY)? else { return newest_entry(raft_log) };
    let damaged = |_| Fault::corruption(format!("the bound of the clock has {} bytes", stored.len()));
    let bound = <[u8; 8]>::try_from(stored.as_ref()).map_err(damaged)?;
    Ok(Timestamp::from_u64(u64::from_be_bytes(bound)))
}

fn newest_entry(raft_log: &dyn RaftLog) -> storage::Result<Timestamp> {
    let mut newest = Timestamp::default();
    for replica in raft_log.replicas()? {
        if let Some(state) = raft_log.state(replica)? {
            newest = newest.max(open::newest_timestamp(raft_log, replica, &state, LogIndex(u64::MAX))?);
        }
    }
    Ok(newest)
}

#[cfg(test)]
mod tests {
    use base::{Generation, NodeId, ReplicaId, ShardId, Term};
    use storage::memory::MemoryDisk;
    use storage::{KeyspaceName, KvBatch, LogEntry, ReplicaWrites};

    use super::*;
    use crate::entry::EntryBuilder;
    use crate::membership::Membership;

    /// The log of a replica. Its last entry but one has this time, and its compacted entries have times up to
    /// `compacted`.
    fn log_until(time: Timestamp, compacted: Timestamp) -> ReplicaWrites {
        let mut membership = Membership::sole_voter(ReplicaId(1), NodeId(1));
        membership.last_timestamp = compacted;
        let name = KeyspaceName { shard: ShardId(2), replica: ReplicaId(1), generation: Generation(1) };
        let state = open::state_before_log(name, LogIndex(7), Term(4), membership.encode());
        let mut changes = KvBatch::default();
        changes.put("key", "value");
        let mut builder = EntryBuilder::default();
        builder.push(&changes);
        let data = [builder.finish(time).into(), Bytes::new()];
        let entry = |(index, data)| LogEntry { index: LogIndex(index), term: Term(4), kind: 0, data };
        let entries = (8..).zip(data).map(entry).collect();
        ReplicaWrites { entries, state: Some(state), ..ReplicaWrites::default() }
    }

    #[test]
    fn the_clock_starts_at_the_bound_or_without_one_at_the_newest_entry() {
        let (_, log) = MemoryDisk::new().open().expect("an empty disk");
        assert_eq!(stored(&log), Ok(Timestamp::default()));
        let times = [3, 5, 4, 9].map(|ms| Timestamp::from_millis(ms * 1_000));
        let replicas =
            [(ReplicaId(1), log_until(times[0], times[1])), (ReplicaId(2), log_until(times[3], times[2]))];
        log.write(LogBatch { replicas: replicas.into(), node: Vec::new() }).expect("written");
        assert_eq!(stored(&log), Ok(times[3]));
        log.write(log_batch(times[0])).expect("written");
        assert_eq!(stored(&log), Ok(times[0]));
        assert_eq!(stored_state(&log), Ok(None));
        let state = ClockState { wall_ms: 1, documents_ms: 2, events_ms: 3 };
        log.write(batch_with_state(times[0], state)).expect("written");
        assert_eq!(stored_state(&log), Ok(Some(state)));
        let damaged = (CLOCK_KEY.to_owned(), Bytes::from_static(b"soon"));
        log.write(LogBatch { replicas: Vec::new(), node: vec![damaged] }).expect("written");
        assert!(stored(&log).is_err());
    }
}
