//! `psdb backup verify`: reads every file, and computes the documents of each generation at one moment.
//!
//! Each update must give its checksum, and each collection the number of documents that its shards have counted. Always holds: the
//! result has no problem only if all of that was so.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use futures::StreamExt;
use job::{Progress, Selection};

use crate::manifest::{Generation, StoredFile};
use crate::replay::{Contents, Replay};
use crate::{Error, Moment, Repository, Result};

const COMPUTING: &str = "computing documents";
const READING: &str = "reading files";
const FILES_AT_A_TIME: usize = 3;
/// The check ends after this many. A manifest may name any number of segments that do not exist.
const PROBLEMS_MAX: usize = 1_000;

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

/// Checks a backup. Temporary files go to `folder`.
pub async fn verify(repository: &Repository, folder: &Path, progress: &Progress) -> Result<Verdict> {
    // The head and the manifest's two copies were read when it was opened.
    let (manifest, mut verdict) = (&repository.manifest, Verdict { files: 3, ..Verdict::default() });
    let flaws = repository.flaws.iter().chain(repository.broken_end.iter().map(|(error, _)| error));
    verdict.problems.extend(flaws.map(ToString::to_string));
    let (periods, mut segments_read) = (manifest.periods(&Selection::default()), 0);
    for generation in &manifest.generations {
        let own = || periods.iter().filter(|period| period.generation == generation.number);
        let counted = generation.count.as_ref().map(|count| count.moment);
        let counted =
            counted.filter(|moment| own().any(|period| (period.from..=period.until).contains(moment)));
        let mut read = BTreeSet::new();
        if let Some(position) = counted.or_else(|| own().map(|period| period.until).max()) {
            let computed = compute(repository, generation, position, (folder, progress), &mut verdict).await;
            read = verdict.note(computed)?.unwrap_or_default();
        }
        let ranges = generation.bases.iter().flat_map(|base| &base.ranges).map(|range| &range.file);
        let stored: Vec<&StoredFile> =
            ranges.chain([&generation.definitions]).filter(|file| !read.contains(&file.name)).collect();
        // With the last one of the generation before, which the first one must follow.
        let numbers =
            generation.first_segment.max(segments_read.max(1) - 1)..manifest.end_of(generation).next;
        let new_segments = numbers.end.saturating_sub(numbers.start.max(segments_read));
        (verdict.files, segments_read) =
            (verdict.files + (read.len() + stored.len()) as u64 + new_segments, numbers.end);
        progress.begin(READING, stored.len() as u64 + new_segments, "files");
        let stored = Vec::from_iter(stored.into_iter().map(|file| repository.files.read_stored(file)));
        let segments =
            repository.files.read_segments(numbers).map(|segment| segment.map(|segment| segment.records));
        let mut contents = futures::stream::iter(stored).buffered(FILES_AT_A_TIME).chain(segments).boxed();
        while let Some(content) = contents.next().await {
            progress.add(READING, 1, verdict.note(content)?.map_or(0, |content| content.len() as u64));
            if verdict.problems.len() >= PROBLEMS_MAX {
                verdict.problems.insert(format!("the check has ended after {PROBLEMS_MAX} problems"));
                return Ok(verdict);
            }
        }
    }
    if periods.is_empty() {
        verdict.problems.insert("no moment can be restored; 'psdb backup list' says why".to_owned());
    }
    Ok(verdict)
}

/// Returns the names of the ranges that it has read.
async fn compute(
    repository: &Repository,
    generation: &Generation,
    position: base::EventPosition,
    (folder, progress): (&Path, &Progress),
    verdict: &mut Verdict,
) -> Result<BTreeSet<String>> {
    let contents =
        Contents::read(repository, Moment { position, generation: generation.number }, &Selection::default())
            .await?;
    let (mut replay, mut counts) =
        (Replay::begin(repository, &contents, folder, progress).await?, vec![0; contents.collections.len()]);
    progress.begin(COMPUTING, replay.expected, "documents");
    while let Some((collection, documents)) = replay.next().await? {
        counts[collection] += documents.len() as u64;
        progress.add(
            COMPUTING,
            documents.len() as u64,
            documents.iter().map(|document| document.bytes().len() as u64).sum(),
        );
    }
    verdict.documents += counts.iter().sum::<u64>();
    let counted =
        generation.count.iter().filter(|count| count.moment == position).flat_map(|count| &count.collections);
    let counted = BTreeMap::from_iter(counted.map(|counted| (counted.collection, counted.documents)));
    for (stored, count) in contents.collections.iter().zip(counts) {
        let Some(counted) = counted.get(&stored.id) else { continue };
        verdict.compared += 1;
        verdict.problems.extend((count != *counted).then(|| {
            format!("{} has {count} documents, and the cluster has counted {counted}", stored.name())
        }));
    }
    let ranges = contents.collections.iter().filter_map(|stored| stored.base).flat_map(|base| &base.ranges);
    Ok(ranges.map(|range| range.file.name.clone()).collect())
}

impl Verdict {
    /// Keeps damage as a problem. Other errors end the check.
    fn note<T>(&mut self, outcome: std::result::Result<T, Error>) -> Result<Option<T>> {
        match outcome {
            Err(error) if error.is_damage() => {
                self.problems.insert(error.to_string());
                Ok(None)
            }
            other => other.map(Some),
        }
    }
}
