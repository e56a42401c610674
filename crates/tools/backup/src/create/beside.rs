//! `create --full` beside a writer that follows: asks that one for the generation, and waits until it is complete.

use job::Progress;
use tokio::time::Instant;

use super::start::SILENCE_MAX;
use super::{HEAD_INTERVAL, Options, Summary, newest_ms};
use crate::manifest::Renewal;
use crate::notes::Note;
use crate::patience::FAILING_MAX;
use crate::{Error, Repository, Result};

/// `None` if the writer has ended before. The next one finds the request.
pub(super) async fn renew(
    repository: &Repository,
    options: Options,
    progress: &Progress,
) -> Result<Option<Summary>> {
    let (files, generation) = (&repository.files, repository.manifest.newest().number + 1);
    let renewal = Renewal { generation, bytes_per_second_max: options.bytes_per_second_max };
    Note { renewal: Some(renewal), ..Note::default() }.write(files).await?;
    progress.say("the backup that follows here makes the copy; it goes on if this command is stopped");
    let (mut head, mut seen) = (files.read_head().await?, None);
    let (mut changed, mut advanced) = (Instant::now(), Instant::now());
    while head.is_running && changed.elapsed() < SILENCE_MAX {
        if seen.replace(head.manifest) != Some(head.manifest)
            && let Some(summary) =
                summary_if_complete(&Repository::open(&files.location).await?, generation).await?
        {
            return Ok(Some(summary));
        }
        if advanced.elapsed() > FAILING_MAX {
            let message = "the backup that follows gets no further, and its messages say why. It makes the copy when it does";
            return Err(Error::Refused(message.to_owned()));
        }
        tokio::time::sleep(HEAD_INTERVAL / 2).await;
        let before = std::mem::replace(&mut head, files.read_head().await?);
        changed = if head == before { changed } else { Instant::now() };
        advanced = if head.log == before.log { advanced } else { Instant::now() };
    }
    Ok(None)
}

async fn summary_if_complete(repository: &Repository, generation: u64) -> Result<Option<Summary>> {
    let (all, newest) = (&repository.manifest.generations, repository.manifest.newest());
    let is_complete = newest.complete_from().is_some_and(|from| from <= repository.manifest.log.until);
    if newest.number < generation
        || !is_complete
        || all.iter().rev().skip(1).any(|earlier| earlier.end.is_none())
    {
        return Ok(None);
    }
    let manifest = repository.checked_manifest().await?;
    if let Some(damage) = manifest.broken_chain() {
        return Err(Error::Mismatch(damage.reason.clone()));
    }
    let ranges = || newest.bases.iter().flat_map(|base| &base.ranges);
    Ok(Some(Summary {
        documents: ranges().map(|range| range.documents).sum(),
        bytes: ranges().map(|range| range.bytes).sum(),
        newest_ms: newest_ms(&manifest),
        ..Summary::default()
    }))
}
