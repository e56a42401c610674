//! Reads the retry records of older programs, which had one page and other times.

use std::sync::Arc;

use base::Timestamp;

use super::{OutcomeRun, PAGE_STATEMENTS, RetryRecord, page_of};

/// Stored times below this are milliseconds since the Unix epoch, as older programs wrote them. These reach the limit
/// in the year 2109. Timestamps passed it 17 minutes after the Unix epoch.
const MILLIS_END: u64 = 1 << 42;

impl RetryRecord {
    /// Splits a record that an older program has stored in the first page completely.
    pub(super) fn split_first_page(&mut self) {
        let is_outside = |run: &OutcomeRun| page_of(run.first) != 0 || page_of(run.last()) != 0;
        let Some(runs) = self.pages.get(&0).filter(|runs| runs.iter().any(is_outside)).cloned() else {
            return;
        };
        self.pages.clear();
        for part in runs.iter().flat_map(OutcomeRun::by_page) {
            let number = page_of(part.first);
            self.changed.insert(number);
            Arc::make_mut(self.pages.entry(number).or_default()).push(part);
        }
        self.changed.insert(0);
    }
}

impl OutcomeRun {
    /// Splits the run at the ends of pages.
    fn by_page(&self) -> Vec<OutcomeRun> {
        let mut parts: Vec<OutcomeRun> = Vec::new();
        for number in page_of(self.first)..=page_of(self.last()) {
            let first = self.first.max(number * PAGE_STATEMENTS);
            let last = self.last().min(number * PAGE_STATEMENTS + (PAGE_STATEMENTS - 1));
            parts.push(OutcomeRun { first, count: last.abs_diff(first) + 1, ..self.clone() });
        }
        parts
    }
}

/// Decodes a time. Older programs stored milliseconds since the Unix epoch.
pub(super) fn parse_time(stored: u64) -> Timestamp {
    match i64::try_from(stored) {
        Ok(ms) if stored < MILLIS_END => Timestamp::from_millis(ms),
        _ => Timestamp::from_u64(stored),
    }
}
