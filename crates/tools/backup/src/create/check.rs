//! When a writer looks for its files, and how it reports damage. `log` then begins a generation if the newest one is broken.
//!
//! Always holds: a writer calls nothing restorable before its first check, and succeeds only after its last one.

use std::ops::Range;
use std::time::Duration;

use base::Timestamp;

use super::Writer;
use crate::damage::Findings;
use crate::inventory::Inventory;
use crate::manifest::Manifest;
use crate::names::{MANIFESTS, number_in};
use crate::notes::Notes;
use crate::{Error, Result};

pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(60);
const NOTES_INTERVAL: Duration = Duration::from_secs(5);
/// A writer that follows lists a longer log in windows of this many segments. S3 needs a request for each 1,000.
const WINDOW_SEGMENTS: u64 = 20_000;
/// It then also lists this many at both ends of the newest generation, because storage loses its oldest or its newest files.
const END_SEGMENTS: u64 = 1_000;
/// Most damaged files that it names at a time, and in its summary.
const NAMED_MAX: usize = 20;

impl Writer<'_> {
    pub(super) async fn check_at_start(&self) -> Result<()> {
        // The log does not wait until the files of an earlier release were read.
        self.check(0, !self.options.follows).await?;
        let mut manifest = self.manifest.lock();
        let Manifest { generations, checks, .. } = &mut *manifest;
        // A base that is not complete can still be copied from its start.
        for base in
            generations.iter_mut().flat_map(|generation| &mut generation.bases).filter(|base| base.is_due())
        {
            if base.ranges.iter().any(|range| checks.damage.contains_key(&range.file.name)) {
                base.ranges.clear();
            }
        }
        manifest.forget_needless_damage();
        Ok(())
    }

    /// Fails if the newest generation is broken.
    pub(super) async fn check_at_end(&self) -> Result<()> {
        self.check(0, false).await?;
        match self.manifest.lock().broken_chain() {
            None => Ok(()),
            Some(damage) => Err(Error::Mismatch(format!(
                "{}; the same command copies all collections again",
                damage.reason
            ))),
        }
    }

    pub(super) async fn keep_checking(&self) {
        for round in 1.. {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if let Err(error) = self.check_manifest().await.and(self.check(round, true).await) {
                self.progress.say(format!("the files of the backup cannot be checked: {error}"));
            }
        }
    }

    pub(super) async fn keep_reading_notes(&self) {
        loop {
            tokio::time::sleep(NOTES_INTERVAL).await;
            let known = self.manifest.lock().notes.clone();
            match Notes::read(&self.files, &known).await {
                Ok(notes) if notes.apply(&mut self.manifest.lock()) => {
                    self.announce_damage();
                    self.request_save();
                }
                Ok(_) => {}
                Err(error) => {
                    self.progress.say(error);
                    tokio::time::sleep(CHECK_INTERVAL).await;
                }
            }
        }
    }

    async fn check(&self, round: u64, reads_unsized: bool) -> Result<()> {
        let manifest = self.manifest.lock().clone();
        let mut inventory = Inventory::new(&self.files, &manifest, reads_unsized);
        inventory.check_bases().await?;
        self.accept(&inventory.finish().await?);
        let (all, newest) =
            (manifest.oldest().first_segment..manifest.log.next, manifest.newest().first_segment);
        for numbers in if self.options.follows { windows(all, newest, round) } else { vec![all] } {
            // Windows may share an extent, whose size the one before has corrected.
            let manifest = self.manifest.lock().clone();
            let mut inventory = Inventory::new(&self.files, &manifest, reads_unsized);
            inventory.check_log(numbers).await?;
            self.accept(&inventory.finish().await?);
        }
        Ok(())
    }

    /// The two copies of a manifest have one size.
    async fn check_manifest(&self) -> Result<()> {
        let saved = Some(self.saved.lock().0);
        let mut copies = self.files.location.storage.list_all(MANIFESTS).await?;
        copies.retain(|(name, _)| number_in(name) >= saved);
        let is_replaced = copies.iter().any(|(name, _)| number_in(name) > saved);
        if !is_replaced && !matches!(copies[..], [(_, one), (_, other)] if one == other && one > 0) {
            self.progress.say("a manifest of the backup is missing or cut off; it is written again");
            self.request_save();
        }
        Ok(())
    }

    /// Takes over what a check has found.
    pub(super) fn accept(&self, findings: &Findings) {
        self.manifest.lock().apply(findings);
        if self.announce_damage() || !findings.repaired.is_empty() || findings.verified_ms.is_some() {
            self.request_save();
        }
    }

    /// Tells the operator of new damage. Returns whether there is any. The next report tells the cluster.
    fn announce_damage(&self) -> bool {
        let mut manifest = self.manifest.lock();
        let (now, mut count): (Timestamp, usize) = (manifest.log.until.time.max(self.started), 0);
        for damage in manifest.checks.damage.values_mut().filter(|damage| damage.reported.is_none()) {
            (damage.reported, count) = (Some(now), count + 1);
            if count <= NAMED_MAX {
                self.warn(&damage.reason, "the moments that need it cannot be restored");
            }
        }
        if count > NAMED_MAX {
            self.progress.say(format!("at least {} more files are missing or damaged", count - NAMED_MAX));
        }
        count > 0
    }

    /// Tells the operator of damage and its consequence, now and in the summary.
    pub(super) fn warn(&self, damage: &str, consequence: &str) {
        self.progress.say(format!("{damage}; {consequence}"));
        let named = &mut self.summary.lock().damage;
        named.extend((named.len() < NAMED_MAX).then(|| damage.to_owned()));
    }
}

/// The segments that a round lists. `newest` is the first one of the newest generation.
fn windows(all: Range<u64>, newest: u64, round: u64) -> Vec<Range<u64>> {
    let count = all.end.saturating_sub(all.start).div_ceil(WINDOW_SEGMENTS);
    if count <= 1 {
        return vec![all];
    }
    let start = all.start + round % count * WINDOW_SEGMENTS;
    vec![newest..newest + END_SEGMENTS, all.end - END_SEGMENTS..all.end, start..start + WINDOW_SEGMENTS]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_windows_cover_a_long_log_in_turn_and_its_ends_each_time() {
        let has =
            |round, number| windows(7..70_000, 45_000, round).iter().any(|window| window.contains(&number));
        assert!((7..70_000).all(|number| (5..9).any(|round| has(round, number))));
        assert!((5..9).all(|round| has(round, 45_000) && has(round, 69_999)));
        assert!(!has(1, 7));
    }
}
