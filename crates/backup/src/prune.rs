//! `psdb backup prune`: removes the generations that no kept moment needs. It may run beside a writer.
//!
//! Always holds: a manifest without them is durable before a file is removed. Every moment from the limit on stays, and so does the
//! newest one that can be restored.

use base::clock_filter::DAY_MS;
use futures::{StreamExt, TryStreamExt};
use job::{Progress, Selection};

use crate::manifest::Manifest;
use crate::repository::{BASES, LOG, number_in, read_manifest};
use crate::{Location, Repository, Result};

const REMOVING: &str = "removing";
const FILES_AT_A_TIME: usize = 16;

/// What was removed, or would be.
#[derive(Debug, Default)]
pub struct Pruned {
    /// The number of files.
    pub files: u64,
    /// Their size.
    pub bytes: u64,
    /// The first millisecond that can still be restored.
    pub oldest_ms: Option<i64>,
}

/// Keeps the moments from a millisecond since 1970 on. With `is_trial`, changes nothing.
pub async fn prune(
    location: &Location,
    keep_from_ms: i64,
    is_trial: bool,
    progress: &Progress,
) -> Result<Pruned> {
    let Repository { mut manifest, .. } = Repository::open(location).await?;
    let (now_ms, end) = (location.surroundings.wall_ms(), manifest.log.until);
    // This machine's clock may be wrong, and those of the cluster with it. Timestamps follow a jump later.
    let late_ms = now_ms.saturating_sub(manifest.date_of(end).min(end.time.millis()));
    let keep_from_ms = if late_ms > DAY_MS {
        progress
            .say("by this machine's clock, the backup ended more than a day ago; --keep counts from its end");
        keep_from_ms.saturating_sub(late_ms)
    } else {
        keep_from_ms
    };
    let first = first_kept(&manifest, keep_from_ms, now_ms);
    manifest.keep_from(first);
    // The manifest as it was written, because the segments after it are the writer's to add.
    while !is_trial && let Some((files, mut written, _)) = read_manifest(location).await? {
        if written.generations.iter().all(|generation| generation.number >= first) {
            break;
        }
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
            files.write_head(&crate::repository::Head { manifest: written.number, ..head }).await?;
        }
    }
    let first_segment =
        manifest.generations.iter().map(|generation| generation.first_segment).min().unwrap_or(0);
    let mut unused = Vec::new();
    for (folder, kept) in [(BASES, first), (LOG, first_segment)] {
        let files = location.storage.list(folder, "").await?;
        unused.extend(
            files.into_iter().filter(|(name, _)| number_in(name).is_some_and(|number| number < kept)),
        );
    }
    progress.begin(REMOVING, unused.len() as u64, "files");
    let removals = unused.iter().filter(|_| !is_trial).map(async |(name, bytes)| {
        location.storage.remove(name).await.map(|()| progress.add(REMOVING, 1, *bytes))
    });
    futures::stream::iter(Vec::from_iter(removals))
        .buffer_unordered(FILES_AT_A_TIME)
        .try_collect::<()>()
        .await?;
    let oldest_ms =
        manifest.periods(&Selection::default()).first().map(|period| manifest.date_of(period.from));
    Ok(Pruned { files: unused.len() as u64, bytes: unused.iter().map(|(_, bytes)| bytes).sum(), oldest_ms })
}

/// The newest generation that could restore the cluster at the limit or before it, or else the first.
fn first_kept(manifest: &Manifest, keep_from_ms: i64, now_ms: i64) -> u64 {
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
    old_enough
        .filter(has_ended)
        .or(manifest.generations.first().map(|generation| generation.number))
        .unwrap_or(0)
}
