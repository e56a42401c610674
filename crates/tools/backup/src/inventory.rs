//! The cheap check: compares listings of the storage with the manifest, and reads only files whose sizes are not the expected ones.
//!
//! Always holds: the manifest was taken before the listing, so it names no file that is still to be written. A file that `prune` has
//! removed meanwhile is no damage.

use std::collections::BTreeMap;
use std::ops::Range;

use futures::StreamExt;

use crate::damage::{DAMAGE_MAX, Findings};
use crate::files::{Files, read_manifest};
use crate::manifest::{Damage, DamageKind, EXTENT_SEGMENTS_MAX, Extent, Generation, Manifest};
use crate::names::{BASES, LOG, segment_name, segment_number};
use crate::{Error, Result};

/// A check that is going on.
pub(crate) struct Inventory<'i> {
    files: &'i Files,
    manifest: &'i Manifest,
    /// Whether it reads the files of earlier releases, whose sizes are unknown. Only a writer can keep the sizes.
    reads_unsized: bool,
    findings: Findings,
}

impl<'i> Inventory<'i> {
    pub(crate) fn new(files: &'i Files, manifest: &'i Manifest, reads_unsized: bool) -> Inventory<'i> {
        Inventory { files, manifest, reads_unsized, findings: Findings::default() }
    }

    /// Checks the definitions and ranges of all generations.
    pub(crate) async fn check_bases(&mut self) -> Result<()> {
        let listed = BTreeMap::from_iter(self.files.location.storage.list_all(BASES).await?);
        for file in Vec::from_iter(self.manifest.generations.iter().flat_map(Generation::stored_files)) {
            let name = &file.name;
            match listed.get(name) {
                None => self.findings.add(name, &Error::Missing(name.clone())),
                Some(&size) if self.is_suspect(file.size, size) || self.was_missing(name) => {
                    self.findings.note(self.manifest, name, self.files.read_stored(file).await)?;
                    self.findings.sizes.insert(name.clone(), size);
                }
                Some(_) => {}
            }
        }
        Ok(())
    }

    /// Checks the segments with these numbers, and the others of their extents.
    pub(crate) async fn check_log(&mut self, numbers: Range<u64>) -> Result<()> {
        let start = self.extent_of(numbers.start).map_or(numbers.start, |extent| extent.first);
        let end = self.extent_of(numbers.end.saturating_sub(1)).map_or(numbers.end, |extent| extent.next);
        let listed = self.list_segments(start..end.min(self.manifest.log.next)).await?;
        for own in Vec::from_iter(self.manifest.segments()) {
            let own = own.start.max(start)..own.end.min(end);
            if !own.is_empty() {
                self.find_missing(own.clone(), &listed);
                self.compare_sizes(own, &listed).await?;
            }
        }
        Ok(())
    }

    pub(crate) async fn finish(mut self) -> Result<Findings> {
        self.findings.confirm(self.files, self.manifest).await.map(|()| self.findings)
    }

    fn is_suspect(&self, expected: Option<u64>, size: u64) -> bool {
        expected.map_or(self.reads_unsized, |expected| expected != size)
    }

    fn was_missing(&self, name: &str) -> bool {
        self.manifest.checks.damage.get(name).is_some_and(|damage| damage.kind == DamageKind::Missing)
    }

    /// The first extent that ends after a segment.
    fn extent_from(&self, number: u64) -> Option<&'i Extent> {
        let extents = &self.manifest.checks.extents;
        extents
            .get(extents.partition_point(|extent| extent.next <= number))
            .filter(|extent| number < extent.next)
    }

    fn extent_of(&self, number: u64) -> Option<&'i Extent> {
        self.extent_from(number).filter(|extent| extent.first <= number)
    }

    /// The sizes of segments by their numbers. Strangers in the folder take places in a listing, so one may not be enough.
    async fn list_segments(&self, numbers: Range<u64>) -> Result<BTreeMap<u64, u64>> {
        let (mut sizes, mut after) = (BTreeMap::new(), segment_name(numbers.start.saturating_sub(1)));
        let count = usize::try_from(numbers.end.saturating_sub(numbers.start)).unwrap_or(usize::MAX);
        while count > 0 && after < segment_name(numbers.end - 1) {
            let mut page = self.files.location.storage.list(LOG, &after, count).await?;
            sizes.extend(page.iter().filter_map(|(name, size)| Some((segment_number(name)?, *size))));
            let is_full = page.len() == count;
            let Some((last, _)) = page.pop().filter(|_| is_full) else { break };
            after = last;
        }
        Ok(sizes)
    }

    fn find_missing(&mut self, numbers: Range<u64>, listed: &BTreeMap<u64, u64>) {
        let count_max = DAMAGE_MAX.saturating_sub(self.findings.damage.len()).max(1);
        for name in numbers.filter(|number| !listed.contains_key(number)).take(count_max).map(segment_name) {
            self.findings.add(&name, &Error::Missing(name.clone()));
        }
    }

    async fn compare_sizes(&mut self, mut left: Range<u64>, listed: &BTreeMap<u64, u64>) -> Result<()> {
        while let Some((&number, _)) = listed.range(left.clone()).next() {
            let known = self.extent_of(number);
            let first = known.map_or(number, |extent| extent.first.max(left.start));
            let limit = self.extent_from(number).map(|extent| known.map_or(extent.first, |_| extent.next));
            let next = limit.unwrap_or(u64::MAX).min(number + EXTENT_SEGMENTS_MAX).min(left.end);
            let (expected, size) =
                (known.map(|extent| extent.size), listed.range(first..next).map(|(_, size)| size).sum());
            let has_returned = !self.manifest.checks.damage.is_empty()
                && listed.range(first..next).any(|(number, _)| self.was_missing(&segment_name(*number)));
            if self.is_suspect(expected, size) || has_returned {
                let mut segments =
                    self.files.read_segments(number..next).zip(futures::stream::iter(number..)).boxed();
                while let Some((read, number)) = segments.next().await {
                    self.findings.note(self.manifest, &segment_name(number), read)?;
                }
                self.findings.extents.push((Extent { first, next, size }, expected.unwrap_or(0)));
            }
            left.start = next;
        }
        Ok(())
    }
}

impl Findings {
    /// Finds out whether `prune` has removed the missing files, and how far the log reaches before each break.
    pub(crate) async fn confirm(&mut self, files: &Files, manifest: &Manifest) -> Result<()> {
        if self.damage.is_empty() && self.repaired.is_empty() {
            return Ok(());
        }
        if self.damage.keys().any(|name| !manifest.checks.damage.contains_key(name)) {
            match read_manifest(&files.location).await {
                Ok(Some((own, now, _))) if own.id() == files.id() => self.oldest = now.oldest().number,
                Err(error) if !error.is_damage() => return Err(error),
                _ => {}
            }
        }
        let mut merged = manifest.clone();
        merged.apply(self);
        self.damage.retain(|name, _| merged.checks.damage.contains_key(name));
        for generation in &merged.generations {
            if let Some((number, damage)) = merged.log_break(generation)
                && damage.intact_until.is_none()
                && number > generation.first_segment
            {
                let before =
                    self.note(&merged, &segment_name(number - 1), files.read_segment(number - 1).await)?;
                let intact_until = before.map(|segment| segment.end.until);
                self.damage.insert(segment_name(number), Damage { intact_until, ..damage.clone() });
            }
        }
        Ok(())
    }
}
