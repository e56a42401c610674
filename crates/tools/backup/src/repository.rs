//! Opens a backup: its newest manifest, with the segments and the notes that were written after it.

use futures::StreamExt;
use job::Selection;

use crate::dates::Reading;
use crate::files::{COPIES, Files, Head, follows, read_manifest};
use crate::inventory::Inventory;
use crate::manifest::Manifest;
use crate::names::{HEAD, LOG, MANIFESTS, manifest_name, segment_name, segment_number};
use crate::notes::Notes;
use crate::{Error, Location, Moment, Result, Wanted};

/// A backup as it was when it was opened.
pub struct Repository {
    pub(crate) files: Files,
    /// With all later segments.
    pub(crate) manifest: Manifest,
    pub(crate) head: Option<Head>,
    /// Damage that takes no data away.
    pub(crate) flaws: Vec<Error>,
    /// Why the log cannot be read to its end, and the first number that no segment has had.
    pub(crate) broken_end: Option<(Error, u64)>,
}

impl Repository {
    /// Opens a backup, which a writer may be extending.
    pub async fn open(location: &Location) -> Result<Repository> {
        let none = || Error::Refused(format!("there is no backup in {}", location.name));
        Repository::find(location).await?.ok_or_else(none)
    }

    /// `None` if the location has no backup.
    pub(crate) async fn find(location: &Location) -> Result<Option<Repository>> {
        // First, so that it is not ahead of the others.
        let head = location.storage.read(HEAD).await?;
        let Some((files, manifest, copy_flaw)) = read_manifest(location).await? else {
            let has_files = head.is_some() || !location.storage.list(LOG, "", 1).await?.is_empty();
            return if has_files { Err(Error::Missing(format!("{MANIFESTS}/*"))) } else { Ok(None) };
        };
        let head = head.ok_or_else(|| Error::Missing(HEAD.to_owned()));
        let head = head.and_then(|file| files.decode_head(&file));
        if let Some(later) = head.as_ref().ok().filter(|head| head.manifest > manifest.number) {
            return Err(Error::Missing(manifest_name(later.manifest, "*")));
        }
        // The writer may not have got to the second copy.
        let is_awaited = |flaw: &Error| {
            *flaw.to_string() == Error::Missing(manifest_name(manifest.number, COPIES[1])).to_string()
                && head.as_ref().is_ok_and(|head| head.is_running && head.manifest < manifest.number)
        };
        let flaws = copy_flaw
            .filter(|flaw| !is_awaited(flaw))
            .into_iter()
            .chain(head.as_ref().err().cloned())
            .collect();
        let mut repository = Repository { files, manifest, head: head.ok(), flaws, broken_end: None };
        repository.follow_log().await?;
        let notes = Notes::read(&repository.files, &repository.manifest.notes).await?;
        notes.apply(&mut repository.manifest);
        repository.flaws.extend(notes.flaws);
        // Earlier releases have stored no readings, but the writer's clock shows timestamps that were far ahead.
        let written =
            repository.head.as_ref().map(|head| Reading::new(head.log.until.time, Some(head.wall_ms)));
        let log = &mut repository.manifest.log;
        log.reading = log.reading.or(written.filter(|reading| {
            reading.is_far_ahead()
                && repository.manifest.generations.iter().all(|generation| generation.readings.is_empty())
        }));
        Ok(Some(repository))
    }

    /// Adds the segments after the manifest.
    async fn follow_log(&mut self) -> Result<()> {
        let (files, manifest) = (&self.files, &mut self.manifest);
        let listed = files
            .location
            .storage
            .list(LOG, &segment_name(manifest.log.next.saturating_sub(1)), usize::MAX)
            .await?;
        let ends = listed.iter().filter_map(|(name, _)| segment_number(name)).map(|number| number + 1);
        let end = ends.chain(self.head.as_ref().map(|head| head.log.next)).fold(manifest.log.next, u64::max);
        let mut segments = std::pin::pin!(files.read_segments(manifest.log.next..end));
        while let Some(segment) = segments.next().await {
            let segment = segment.and_then(|segment| follows(segment, Some(&manifest.log)));
            match segment.and_then(|segment| Ok((segment.definitions()?, segment))) {
                Ok((records, segment)) => {
                    manifest.add_segment(segment.end, segment.records.len() as u64, segment.size, &records)
                }
                Err(error) if error.is_damage() => {
                    self.broken_end = Some((error, end));
                    return Ok(());
                }
                Err(error) => return Err(error),
            }
        }
        // A head may be from before or after an interruption of the log.
        if let Some(Head { log, .. }) = self.head.as_ref().filter(|head| head.manifest == manifest.number)
            && log.link() == manifest.log.link()
            && log.until > manifest.log.until
        {
            manifest.log = log.clone();
        }
        Ok(())
    }

    /// The manifest with the damage that a listing of all files shows.
    pub(crate) async fn checked_manifest(&self) -> Result<Manifest> {
        let mut inventory = Inventory::new(&self.files, &self.manifest, false);
        inventory.check_bases().await?;
        inventory.check_log(0..u64::MAX).await?;
        let mut manifest = self.manifest.clone();
        manifest.apply(&inventory.finish().await?);
        Ok(manifest)
    }

    /// What is wrong with the files that were read to open it.
    pub(crate) fn problems(&self) -> impl Iterator<Item = String> {
        self.flaws.iter().chain(self.broken_end.iter().map(|(error, _)| error)).map(ToString::to_string)
    }

    /// The moment that an operator wants. Fails for the newest one if the end of the log is damaged.
    pub fn choose(&self, wanted: Wanted, selection: &Selection) -> Result<Moment> {
        let chosen = self.manifest.choose(wanted, selection);
        match &self.broken_end {
            Some((error, _)) if wanted == Wanted::Newest || chosen.is_err() => {
                let until = crate::periods::date(self.manifest.date_before(self.manifest.log.until));
                Err(Error::Mismatch(format!(
                    "{error}. The log before it ends at {until}, which --at can choose"
                )))
            }
            _ => chosen,
        }
    }
}
