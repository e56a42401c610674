//! `psdb backup prune`: removes the generations that no kept moment needs. It may run beside a writer.
//!
//! Always holds: before a file is removed, what stays is verified, and a manifest without the file is durable. Every moment from the limit
//! on stays, and so does the newest one that can be restored.

use std::path::PathBuf;

use base::clock_filter::DAY_MS;
use futures::{StreamExt, TryStreamExt};
use job::{Progress, Selection};

use crate::files::{Head, read_manifest};
use crate::manifest::Manifest;
use crate::names::{BASES, LOG, number_in};
use crate::verify::Verifier;
use crate::{Error, Location, Repository, Result};

const REMOVING: &str = "removing";
const FILES_AT_A_TIME: usize = 16;

/// What the operator wants.
#[derive(Clone, Debug)]
pub struct Options {
    /// The moments from this millisecond since 1970 on stay.
    pub keep_from_ms: i64,
    /// Whether it changes nothing, and only lists the files that stay.
    pub is_trial: bool,
    /// Where temporary files go.
    pub folder: PathBuf,
}

/// What was removed, or would be.
#[derive(Debug, Default)]
pub struct Pruned {
    /// The number of files.
    pub files: u64,
    /// Their size.
    pub bytes: u64,
    /// The first millisecond that can still be restored.
    pub oldest_ms: Option<i64>,
    /// The oldest generation that stays.
    pub(crate) generation: u64,
}

/// Removes old generations.
pub async fn prune(location: &Location, options: &Options, progress: &Progress) -> Result<Pruned> {
    prune_trusting(location, options, 0, progress).await
}

/// The same for a caller that has verified the generations before `trusted`, and scrubs them.
pub(crate) async fn prune_trusting(
    location: &Location,
    options: &Options,
    trusted: u64,
    progress: &Progress,
) -> Result<Pruned> {
    let repository = Repository::open(location).await?;
    let mut manifest = repository.checked_manifest().await?;
    let now_ms = location.surroundings.wall_ms();
    if lateness_ms(&manifest, now_ms) > 0 {
        progress
            .say("by this machine's clock, the backup ended more than a day ago; --keep counts from its end");
    }
    let first = first_kept(&manifest, options.keep_from_ms, now_ms);
    manifest.keep_from(first);
    let unused = unused_files(location, &manifest).await?;
    let has_work = !unused.is_empty() || first > repository.manifest.oldest().number;
    let damage = manifest.open_damage().chain(manifest.checks.damage.values().filter(|_| has_work)).next();
    let broken_end = repository.broken_end.as_ref().map(|(error, _)| error.to_string());
    refuse_for(broken_end.or(damage.map(|damage| damage.reason.clone())))?;
    let oldest_ms =
        manifest.periods(&Selection::default()).first().map(|period| manifest.date_of(period.from));
    if has_work && !options.is_trial {
        let newest = manifest.newest_period(&Selection::default()).map(|period| period.generation);
        let mut verifier = Verifier::new(&repository, &options.folder, progress);
        for generation in &manifest.generations {
            let is_newest = Some(generation.number) == newest;
            if is_newest || generation.number >= trusted {
                verifier.check(&manifest, generation, is_newest).await?;
            }
        }
        refuse_for(verifier.finish(manifest, first >= trusted).await?.problems.pop_first())?;
        write_manifest_from(location, first).await?;
        progress.begin(REMOVING, unused.len() as u64, "files");
        let removals = Vec::from_iter(unused.iter().map(|(name, bytes)| async {
            location.storage.remove(name).await.map(|()| progress.add(REMOVING, 1, *bytes))
        }));
        futures::stream::iter(removals).buffer_unordered(FILES_AT_A_TIME).try_collect::<()>().await?;
    }
    Ok(Pruned {
        files: unused.len() as u64,
        bytes: unused.iter().map(|(_, bytes)| bytes).sum(),
        oldest_ms,
        generation: first,
    })
}

fn refuse_for(problem: Option<String>) -> Result<()> {
    problem.map_or(Ok(()), |problem| {
        Err(Error::Mismatch(format!(
            "nothing was removed, because what would stay is not intact: {problem}. 'psdb backup create' replaces a broken generation, which \
             can be pruned when the next one is older than --keep"
        )))
    })
}

/// The files from before the manifest's oldest generation, with their sizes.
async fn unused_files(location: &Location, manifest: &Manifest) -> Result<Vec<(String, u64)>> {
    let mut unused = Vec::new();
    for (folder, kept) in [(BASES, manifest.oldest().number), (LOG, manifest.oldest().first_segment)] {
        let files = location.storage.list_all(folder).await?;
        unused.extend(
            files.into_iter().filter(|(name, _)| number_in(name).is_some_and(|number| number < kept)),
        );
    }
    Ok(unused)
}

/// Changes the manifest as it was written, because the segments and the notes after it are the writer's to add.
async fn write_manifest_from(location: &Location, first: u64) -> Result<()> {
    while let Some((files, mut written, _)) = read_manifest(location).await?
        && written.oldest().number < first
    {
        written.keep_from(first);
        written.number += 1;
        let head = files
            .read_head()
            .await
            .ok()
            .filter(|head| !head.is_running && head.manifest + 1 == written.number);
        if files.write_manifest(&written).await?
            && let Some(head) = head
        {
            files.write_head(&Head { manifest: written.number, ..head }).await?;
        }
    }
    Ok(())
}

/// How long ago the backup has ended, if that is more than a day. This machine's clock may be wrong then, and those of the cluster
/// with it. Timestamps follow a jump later.
fn lateness_ms(manifest: &Manifest, now_ms: i64) -> i64 {
    let end = manifest.log.until;
    Some(now_ms.saturating_sub(manifest.date_of(end).min(end.time.millis())))
        .filter(|ms| *ms > DAY_MS)
        .unwrap_or(0)
}

/// The newest generation that could restore the cluster at the limit or before it, or else the first.
pub(crate) fn first_kept(manifest: &Manifest, keep_from_ms: i64, now_ms: i64) -> u64 {
    let keep_from_ms = keep_from_ms.saturating_sub(lateness_ms(manifest, now_ms));
    let periods = manifest.periods(&Selection::default());
    // Of two dates in the wrong order, the later one counts, unless it is still to come.
    let dated = periods.iter().map(|period| (manifest.date_of(period.from), period.generation));
    let old_enough = dated
        .filter(|(ms, _)| *ms <= now_ms.max(keep_from_ms).saturating_add(DAY_MS))
        .take_while(|(ms, _)| *ms <= keep_from_ms)
        .map(|(_, generation)| generation)
        .max();
    let has_ended = |first: &u64| {
        manifest.generations.iter().all(|generation| generation.number >= *first || generation.end.is_some())
    };
    old_enough.filter(has_ended).unwrap_or(manifest.oldest().number)
}
