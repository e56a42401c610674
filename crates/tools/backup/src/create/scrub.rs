//! The scrub: a writer that follows reads all files back once a week, and compares their checksums.
//!
//! The manifest has its position, so a round goes on after a restart. Always holds: it reads one file at a time, and no faster than the
//! week requires or than [`BYTES_PER_SECOND_MIN`].

use std::time::Duration;

use base::clock_filter::DAY_MS;
use tokio::time::Instant;

use super::Writer;
use super::check::CHECK_INTERVAL;
use super::log::SEGMENT_COST_BYTES;
use crate::Result;
use crate::damage::Findings;
use crate::manifest::{Generation, Manifest, Scrub};
use crate::names::{segment_name, segment_number};

/// The time between the beginnings of two rounds, and that which one may take.
const INTERVAL_MS: i64 = 7 * DAY_MS;
const ROUND_SECONDS: u64 = 6 * 24 * 60 * 60;
const BYTES_PER_SECOND_MIN: u64 = 1 << 20;
/// How often it looks whether the first copy is complete.
const FIRST_PAUSE: Duration = Duration::from_secs(5);

impl Writer<'_> {
    pub(super) async fn keep_scrubbing(&self) {
        let mut pause = FIRST_PAUSE;
        loop {
            tokio::time::sleep(pause).await;
            while let Some(scrub) = self.due_scrub() {
                pause = CHECK_INTERVAL;
                if let Err(error) = self.scrub_some(scrub).await {
                    self.progress.say(format!("the backup cannot be read back: {error}"));
                    break;
                }
            }
        }
    }

    /// The round that is going on or begins now. It does not compete with a copy.
    fn due_scrub(&self) -> Option<Scrub> {
        let (manifest, now_ms) = (self.manifest.lock(), self.wall_ms());
        manifest.newest().complete_from()?;
        match manifest.checks.scrub.clone() {
            Some(scrub) if scrub.after.is_some() => Some(scrub),
            // The clock may have been ahead.
            Some(last) if now_ms.abs_diff(last.began_ms) < INTERVAL_MS.unsigned_abs() => None,
            _ => {
                Some(Scrub { began_ms: now_ms, next_segment: manifest.log.next, after: Some(String::new()) })
            }
        }
    }

    /// Goes on for about a minute.
    async fn scrub_some(&self, mut scrub: Scrub) -> Result<()> {
        let (manifest, after) = (self.manifest.lock().clone(), scrub.after.take().unwrap_or_default());
        let rate = (total_cost(&manifest) / ROUND_SECONDS).max(BYTES_PER_SECOND_MIN);
        let stored = manifest.generations.iter().flat_map(Generation::stored_files);
        let mut stored = Vec::from_iter(stored.filter(|file| file.name > after));
        stored.sort_unstable_by(|one, other| other.name.cmp(&one.name));
        let first = segment_number(&after).map_or(0, |number| number + 1);
        let segments = Vec::from_iter(
            manifest.segments().map(|own| own.start.max(first)..own.end.min(scrub.next_segment)),
        );
        let (mut segments, mut findings) = (segments.into_iter().flatten(), Findings::default());
        let (began, mut cost) = (Instant::now(), 0);
        while began.elapsed() < CHECK_INTERVAL {
            let (name, size) = if let Some(file) = stored.pop() {
                let read = self.files.read_stored(file).await;
                (file.name.clone(), read.map(|content| file.size.unwrap_or(content.len() as u64)))
            } else if let Some(number) = segments.next() {
                (segment_name(number), self.files.read_segment(number).await.map(|segment| segment.size))
            } else {
                (scrub.after, findings.verified_ms) = (None, Some(self.wall_ms()));
                break;
            };
            cost += findings.note(&manifest, &name, size)?.unwrap_or(0) + SEGMENT_COST_BYTES;
            scrub.after = Some(name);
            tokio::time::sleep_until(began + Duration::from_secs_f64(cost as f64 / rate as f64)).await;
        }
        findings.confirm(&self.files, &manifest).await?;
        self.manifest.lock().checks.scrub = Some(scrub);
        self.accept(&findings);
        Ok(())
    }
}

/// The sizes of all files, and what opening them costs.
fn total_cost(manifest: &Manifest) -> u64 {
    let stored = manifest
        .generations
        .iter()
        .flat_map(Generation::stored_files)
        .map(|file| (1, file.size.unwrap_or(0)));
    let log =
        manifest.checks.extents.iter().map(|extent| (extent.next.saturating_sub(extent.first), extent.size));
    let cost = |(files, size): (u64, u64)| files.saturating_mul(SEGMENT_COST_BYTES).saturating_add(size);
    stored.chain(log).map(cost).fold(0, u64::saturating_add)
}
