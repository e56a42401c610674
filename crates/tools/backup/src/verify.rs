//! `psdb backup verify`: reads every file, and computes the documents of each generation.
//!
//! Each update must give its checksum, and each collection the number of documents that its shards have counted. Always holds: the
//! result has no problem only if all of that was so.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use base::EventPosition;
use futures::StreamExt;
use job::{Progress, Selection};

use crate::damage::{DAMAGE_MAX, Findings};
use crate::manifest::{Generation, Manifest};
use crate::names::segment_name;
use crate::notes::Note;
use crate::replay::{Contents, Replay};
use crate::{Error, Moment, Repository, Result};

const COMPUTING: &str = "computing documents";
const READING: &str = "reading files";
const FILES_AT_A_TIME: usize = 3;

/// What was checked.
#[derive(Debug, Default)]
pub struct Verdict {
    /// The files that were read.
    pub files: u64,
    /// The documents that were computed.
    pub documents: u64,
    /// The collections whose documents were compared with the cluster's count.
    pub compared: u64,
    /// What is wrong, in sentences.
    pub problems: BTreeSet<String>,
}

/// A check of generations, the oldest first.
pub(crate) struct Verifier<'v> {
    repository: &'v Repository,
    /// Where temporary files go.
    folder: &'v Path,
    progress: &'v Progress,
    verdict: Verdict,
    findings: Findings,
    /// The first segment that it has not read.
    next_segment: u64,
}

/// Checks a backup, and leaves a note of the result. Temporary files go to `folder`.
pub async fn verify(repository: &Repository, folder: &Path, progress: &Progress) -> Result<Verdict> {
    let manifest = repository.checked_manifest().await?;
    let mut verifier = Verifier::new(repository, folder, progress);
    for generation in &manifest.generations {
        verifier.check(&manifest, generation, true).await?;
    }
    let is_empty = manifest.stored_periods(&Selection::default()).is_empty();
    let mut verdict = verifier.finish(manifest, true).await?;
    // The head and the manifest's two copies were read when it was opened.
    verdict.files += 3;
    verdict.problems.extend(repository.problems());
    verdict
        .problems
        .extend(is_empty.then(|| "no moment can be restored; 'psdb backup list' says why".to_owned()));
    Ok(verdict)
}

impl<'v> Verifier<'v> {
    pub(crate) fn new(repository: &'v Repository, folder: &'v Path, progress: &'v Progress) -> Verifier<'v> {
        let (verdict, findings) = Default::default();
        Verifier { repository, folder, progress, verdict, findings, next_segment: 0 }
    }

    /// A manifest may name any number of segments that do not exist.
    fn has_given_up(&self) -> bool {
        self.findings.damage.len() >= DAMAGE_MAX
    }

    /// Reads the files of a generation. If it `computes`, also its documents.
    pub(crate) async fn check(
        &mut self,
        manifest: &Manifest,
        generation: &Generation,
        computes: bool,
    ) -> Result<()> {
        let mut read = BTreeSet::new();
        if computes && !self.has_given_up() {
            match self.compute_moments(manifest, generation).await {
                Err(error) if error.is_damage() => self.findings.add(&generation.definitions.name, &error),
                ranges => read = ranges?,
            }
        }
        for name in &read {
            self.findings.note(manifest, name, Ok(()))?;
        }
        let (files, own) = (&self.repository.files, manifest.segments_of(generation));
        let stored = generation.stored_files().filter(|file| !read.contains(&file.name));
        let stored =
            Vec::from_iter(stored.map(|file| async { (file.name.clone(), files.read_stored(file).await) }));
        // With the last one that was read, which the next one must follow.
        let numbers = own.start.max(self.next_segment.saturating_sub(1))..own.end;
        let count = stored.len() as u64 + own.end.saturating_sub(own.start.max(self.next_segment));
        self.verdict.files = self.verdict.files.saturating_add(read.len() as u64 + count);
        self.next_segment = own.end;
        self.progress.begin(READING, count, "files");
        let segments =
            files.read_segments(numbers.clone()).map(|segment| segment.map(|segment| segment.records));
        let segments = futures::stream::iter(numbers.map(segment_name)).zip(segments);
        let mut contents = futures::stream::iter(stored).buffered(FILES_AT_A_TIME).chain(segments).boxed();
        while !self.has_given_up()
            && let Some((name, content)) = contents.next().await
        {
            let content = self.findings.note(manifest, &name, content)?;
            self.progress.add(READING, 1, content.map_or(0, |content| content.len() as u64));
        }
        Ok(())
    }

    /// Computes the moment of the cluster's count. If changes follow it, also the last one. Returns the ranges that it has read.
    async fn compute_moments(
        &mut self,
        manifest: &Manifest,
        generation: &Generation,
    ) -> Result<BTreeSet<String>> {
        let mut periods = manifest.stored_periods(&Selection::default());
        periods.retain(|period| period.generation == generation.number);
        let Some(last) = periods.iter().map(|period| period.until).max() else { return Ok(BTreeSet::new()) };
        let counted = generation.count.as_ref().map(|count| count.moment);
        let counted = counted
            .filter(|moment| periods.iter().any(|period| (period.from..=period.until).contains(moment)));
        if let Some((counted, number)) = counted.zip(manifest.segments_of(generation).next_back())
            && self.repository.files.read_segment(number).await?.has_changes_from(counted.time)
        {
            self.compute(generation, last).await?;
        }
        let (documents, ranges) = self.compute(generation, counted.unwrap_or(last)).await?;
        self.verdict.documents += documents;
        Ok(ranges)
    }

    /// Returns the number of documents, and the names of the ranges that it has read.
    async fn compute(
        &mut self,
        generation: &Generation,
        position: EventPosition,
    ) -> Result<(u64, BTreeSet<String>)> {
        let moment = Moment { position, generation: generation.number };
        let contents = Contents::read(self.repository, moment, &Selection::default()).await?;
        contents.check_views()?;
        let mut replay = Replay::begin(self.repository, &contents, self.folder, self.progress).await?;
        let mut counts = vec![0; contents.collections.len()];
        self.progress.begin(COMPUTING, replay.expected_documents(), "documents");
        while let Some((collection, documents)) = replay.next().await? {
            counts[collection] += documents.len() as u64;
            let bytes = documents.iter().map(|document| document.bytes().len() as u64).sum();
            self.progress.add(COMPUTING, documents.len() as u64, bytes);
            // A writer may share this task.
            tokio::task::yield_now().await;
        }
        let counted = generation
            .count
            .iter()
            .filter(|count| count.moment == position)
            .flat_map(|count| &count.collections);
        let counted = BTreeMap::from_iter(counted.map(|counted| (counted.collection, counted.documents)));
        for (stored, count) in contents.collections.iter().zip(&counts) {
            let Some(counted) = counted.get(&stored.id) else { continue };
            self.verdict.compared += 1;
            if count != counted {
                let problem =
                    format!("{} has {count} documents, and the cluster has counted {counted}", stored.name());
                self.findings.add(&generation.definitions.name, &Error::Mismatch(problem.clone()));
                self.verdict.problems.insert(problem);
            }
        }
        let ranges =
            contents.collections.iter().filter_map(|stored| stored.base).flat_map(|base| &base.ranges);
        Ok((counts.iter().sum(), ranges.map(|range| range.file.name.clone()).collect()))
    }

    /// Tells the writer what it has found. `is_whole` if it has checked all generations of the manifest.
    pub(crate) async fn finish(mut self, mut manifest: Manifest, is_whole: bool) -> Result<Verdict> {
        let files = &self.repository.files;
        if self.has_given_up() {
            self.verdict.problems.insert(format!("the check has ended after {DAMAGE_MAX} problems"));
        } else if is_whole && self.repository.broken_end.is_none() {
            self.findings.verified_ms = Some(files.location.surroundings.wall_ms());
        }
        self.findings.confirm(files, &manifest).await?;
        manifest.apply(&self.findings);
        self.verdict.problems.extend(manifest.checks.damage.into_values().map(|damage| damage.reason));
        // This manifest ends before the segment, but that of a running writer does not.
        if let Some((error, _)) = &self.repository.broken_end {
            self.findings.add("", error);
            let damage = self.findings.damage.entry(segment_name(manifest.log.next));
            damage.and_modify(|damage| damage.intact_until = Some(manifest.log.until));
        }
        if let Err(error) = (Note { findings: self.findings, renewal: None }).write(files).await {
            self.progress
                .say(format!("'psdb backup create' and 'psdb status' will not learn of this check: {error}"));
        }
        Ok(self.verdict)
    }
}
