//! The node's budget for the entries that its Raft logs keep for absent or lagging replicas (`docs/decisions/114-kept-logs.md`).
//!
//! Each owner loop publishes what it keeps (`owner::log::compact`), and `host::flush` compares the sum with the budget. Always holds: the
//! largest logs are released first, so a busy shard does not cut the logs of quiet shards. Sizes are estimates, and only decide between
//! entries and a snapshot.

use std::collections::VecDeque;

use base::{LogIndex, ReplicaId};
use bytes::{BufMut, Bytes};

/// The key among the node's values in the Raft log with the sizes of the kept logs. A start could otherwise only read them all.
pub(crate) const KEPT_KEY: &str = "kept";
/// Smaller logs are left out of that value.
const RECORDED_BYTES_MIN: u64 = 1 << 20;
/// The same for the logs of witnesses, whose budget must also hold for a thousand small ones.
const WITNESSED_BYTES_MIN: u64 = 16 << 10;
/// Neighbouring entries of up to this size together count as equally large.
const SEGMENT_BYTES: u64 = 256 << 10;

/// An amount of entries. Their bytes take disk space, and their number takes memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogAmount {
    pub(crate) entries: u64,
    pub(crate) bytes: u64,
}

impl LogAmount {
    pub(crate) fn exceeds(self, limit: LogAmount) -> bool {
        self.entries > limit.entries || self.bytes > limit.bytes
    }

    pub(crate) fn reaches(self, limit: LogAmount) -> bool {
        self.entries >= limit.entries || self.bytes >= limit.bytes
    }

    pub(crate) fn times(self, factor: u64) -> LogAmount {
        LogAmount { entries: self.entries.saturating_mul(factor), bytes: self.bytes.saturating_mul(factor) }
    }
}

/// The entries that one replica keeps only for other replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeptLog {
    pub(crate) replica: ReplicaId,
    /// The index before the first of them.
    pub(crate) after: LogIndex,
    pub(crate) amount: LogAmount,
}

pub(crate) fn total(logs: &[KeptLog]) -> LogAmount {
    LogAmount {
        entries: logs.iter().map(|log| log.amount.entries).sum(),
        bytes: logs.iter().map(|log| log.amount.bytes).sum(),
    }
}

/// Takes out the largest logs, until the others fit the budget.
pub(crate) fn take_excess(logs: &mut Vec<KeptLog>, budget: LogAmount) -> Vec<KeptLog> {
    let measures: [fn(LogAmount) -> u64; 2] = [|amount| amount.bytes, |amount| amount.entries];
    let mut excess = Vec::new();
    for measure in measures {
        logs.sort_by_key(|log| measure(log.amount));
        let mut sum = measure(total(logs));
        while let Some(largest) = logs.pop_if(|_| sum > measure(budget)) {
            sum -= measure(largest.amount);
            excess.push(largest);
        }
    }
    excess
}

/// The value of [`KEPT_KEY`].
pub(crate) fn encode(logs: &[KeptLog], witnessed: &[KeptLog]) -> Bytes {
    let mut out = Vec::new();
    let witnessed = witnessed.iter().filter(|log| log.amount.bytes >= WITNESSED_BYTES_MIN);
    for log in logs.iter().filter(|log| log.amount.bytes >= RECORDED_BYTES_MIN).chain(witnessed) {
        for number in
            [log.replica.get(), log.after.get(), log.after.get() + log.amount.entries, log.amount.bytes]
        {
            out.put_u64(number);
        }
    }
    out.into()
}

/// The sizes of a replica's committed entries.
pub(crate) struct LogSizes {
    /// Ascending indexes, each with the sum of the bytes up to it. Never empty.
    sums: VecDeque<(LogIndex, u64)>,
}

impl LogSizes {
    /// The entries up to `applied` count as far as the value of [`KEPT_KEY`] covers them.
    pub(crate) fn open(replica: ReplicaId, applied: LogIndex, recorded: &[u8]) -> LogSizes {
        let records = recorded.as_chunks::<8>().0.as_chunks::<4>().0;
        let own =
            records.iter().map(|record| record.map(u64::from_be_bytes)).find(|[id, ..]| *id == replica.get());
        let sums = match own {
            Some([_, after, last, bytes]) if after < last && last <= applied.get() => {
                [(LogIndex(after), 0), (LogIndex(last), bytes), (applied, bytes)].into()
            }
            _ => [(applied, 0)].into(),
        };
        LogSizes { sums }
    }

    /// Counts the next entry.
    pub(crate) fn push(&mut self, index: LogIndex, bytes: u64) {
        let mut newest = self.sums.iter().rev().map(|(_, sum)| *sum);
        let sum = newest.next().unwrap_or(0) + bytes;
        if newest.next().is_some_and(|start| sum - start <= SEGMENT_BYTES) {
            self.sums.pop_back();
        }
        self.sums.push_back((index, sum));
    }

    /// Forgets the entries up to `index`.
    pub(crate) fn compact(&mut self, index: LogIndex) {
        let sum = self.sum_to(index);
        while self.sums.pop_front_if(|(end, _)| *end <= index).is_some() {}
        self.sums.push_front((index, sum));
    }

    /// The entries after `after`, up to `last`.
    pub(crate) fn between(&self, after: LogIndex, last: LogIndex) -> LogAmount {
        LogAmount {
            entries: last.get().saturating_sub(after.get()),
            bytes: self.sum_to(last).saturating_sub(self.sum_to(after)),
        }
    }

    fn sum_to(&self, index: LogIndex) -> u64 {
        let next = self.sums.partition_point(|(end, _)| *end <= index);
        let (start, before) = self.sums[next.saturating_sub(1)];
        let Some((end, sum)) = self.sums.get(next).filter(|_| next > 0) else { return before };
        before + (sum - before) / (end.get() - start.get()) * (index.get() - start.get())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(replica: u64, entries: u64, bytes: u64) -> KeptLog {
        KeptLog { replica: ReplicaId(replica), after: LogIndex(10), amount: LogAmount { entries, bytes } }
    }

    #[test]
    fn only_the_logs_that_take_most_of_what_is_scarce_are_released() {
        let released = |entries, bytes| {
            let mut logs = vec![log(1, 5, 900), log(2, 10, 10), log(3, 800, 90)];
            let excess = take_excess(&mut logs, LogAmount { entries, bytes });
            Vec::from_iter(excess.iter().map(|log| log.replica.get()))
        };
        assert!(released(815, 1_000).is_empty());
        assert_eq!(released(815, 999), [1]);
        assert_eq!(released(814, 1_000), [3]);
        assert_eq!(released(100, 100), [1, 3]);
        assert_eq!(released(815, 0), [1, 3, 2]);
    }

    #[test]
    fn a_large_entry_among_small_ones_counts_where_it_is() {
        let mut sizes = LogSizes::open(ReplicaId(1), LogIndex(0), &[]);
        (1..=20_000)
            .for_each(|index| sizes.push(LogIndex(index), if index == 7_000 { 8 << 20 } else { 100 }));
        assert!(sizes.sums.len() < 16);
        sizes.compact(LogIndex(999));
        let bytes = |after, last| sizes.between(LogIndex(after), LogIndex(last)).bytes;
        assert_eq!(
            [bytes(0, 6_999), bytes(6_999, 7_000), bytes(7_000, 30_000)],
            [600_000, 8 << 20, 1_300_000]
        );
    }

    #[test]
    fn a_start_knows_the_recorded_sizes() {
        let recorded = encode(&[log(1, 4, 100), log(2, 4, 8 << 20)], &[]);
        let bytes = |replica, recorded: &[u8]| {
            LogSizes::open(ReplicaId(replica), LogIndex(14), recorded)
                .between(LogIndex(12), LogIndex(14))
                .bytes
        };
        assert_eq!([bytes(1, &recorded), bytes(2, &recorded), bytes(2, &[])], [0, 4 << 20, 0]);
    }
}
