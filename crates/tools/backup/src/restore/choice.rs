//! Which moment and which collections a restore takes, and what the operator must know about that choice.
//!
//! Always holds: a pattern that matches nothing is never passed over in silence, and neither is a moment that is older than expected.

use base::stream_place::{Kind, StreamPlace};
use job::{Progress, Selection};

use super::Options;
use crate::damage::Findings;
use crate::manifest::moment_of;
use crate::periods::date;
use crate::replay::Contents;
use crate::{Error, Moment, Repository, Result, Wanted};

/// Most earlier moments at which it looks for a collection that the newest one lacks.
const ATTEMPTS_MAX: usize = 32;
/// Most dropped collections that it mentions.
const DROPS_MAX: usize = 5;

/// The moment that the options mean.
pub(super) async fn moment(
    repository: &Repository,
    options: &Options,
    progress: &Progress,
) -> Result<Moment> {
    let (manifest, selection) = (&repository.manifest, &options.selection);
    let newest = repository.locate(options.wanted, selection, progress).await?;
    if options.wanted != Wanted::Newest {
        return Ok(newest);
    }
    let left_out = |moment: Moment, reason: &str| {
        let (own, end) = (manifest.date_of(moment.position), manifest.date_of(manifest.log.until));
        progress.say(format!(
            "this restores {}, and leaves out newer data up to {}: {reason}",
            date(own),
            date(end)
        ));
    };
    if !selection.included.is_empty() {
        let contents = Contents::read(repository, newest, selection).await?;
        if let Some(pattern) = selection.unmatched(&contents.all_names())
            && let Some(earlier) = last_with_all(repository, selection, pattern).await?
        {
            if let Some(other) = contents.names().first().filter(|_| options.replaces) {
                return Err(Error::Refused(format!(
                    "{pattern} is in the backup only until {}, and {other} would lose its newer data. Restore it alone, or give --at or --before",
                    date(manifest.date_of(earlier.position))
                )));
            }
            left_out(earlier, &format!("{pattern} was dropped or renamed after that"));
            return Ok(earlier);
        }
        // An application creates a dropped collection again with its next insert.
        for dropped in
            manifest.drops.iter().rev().filter(|dropped| selection.has(&dropped.name)).take(DROPS_MAX)
        {
            let (at, token) = (
                manifest.date_of(dropped.at),
                StreamPlace::new(dropped.at, Kind::Event).text(dropped.history),
            );
            progress.say(format!(
                "{} was dropped at {}; what it had then needs --before {token}",
                dropped.name,
                date(at)
            ));
        }
    }
    if newest.position != manifest.log.until {
        left_out(newest, &manifest.reason(manifest.log.until, selection));
    }
    Ok(newest)
}

/// The newest moment at which all included patterns match. The log has the end of a `pattern`'s collections unless it was interrupted.
async fn last_with_all(
    repository: &Repository,
    selection: &Selection,
    pattern: &str,
) -> Result<Option<Moment>> {
    let (manifest, lacking) =
        (&repository.manifest, Selection { included: vec![pattern.to_owned()], excluded: Vec::new() });
    let is_copied = |number: u64| {
        let own = manifest.generations.iter().filter(|generation| generation.number == number);
        own.flat_map(|generation| &generation.bases)
            .flat_map(|base| &base.names)
            .any(|name| lacking.has(name))
    };
    let ends = manifest.stored_periods(selection).into_iter().filter(|period| is_copied(period.generation));
    let drops = manifest.drops.iter().filter(|dropped| selection.has(&dropped.name));
    let mut candidates = Vec::from_iter(drops.map(|dropped| (moment_of(dropped.at), dropped.history)));
    candidates.extend(ends.map(|period| (period.until, period.history)));
    candidates.sort_by_key(|(position, _)| *position);
    candidates.dedup();
    for (position, history) in candidates.into_iter().rev().take(ATTEMPTS_MAX) {
        if let Ok(moment) = manifest.choose(Wanted::Before(position, history), selection)
            && selection.unmatched(&Contents::read(repository, moment, selection).await?.names()).is_none()
        {
            return Ok(Some(moment));
        }
    }
    Ok(None)
}

/// What is restored. Fails unless each included pattern matches, and the files of the bases are there.
pub(super) async fn contents<'r>(
    repository: &'r Repository,
    moment: Moment,
    selection: &Selection,
    progress: &Progress,
) -> Result<Contents<'r>> {
    let contents = Contents::read(repository, moment, selection).await?;
    contents
        .skipped
        .iter()
        .for_each(|name| progress.say(format!("{name} had no change log, and the backup has skipped it")));
    if let Some(pattern) = selection.unmatched(&contents.names()) {
        return Err(Error::Refused(format!(
            "the backup has nothing that matches {pattern} at {}. If it was dropped, 'psdb backup list' has a token for --before",
            date(repository.manifest.date_of(moment.position))
        )));
    }
    contents.check_views()?;
    for range in contents.collections.iter().filter_map(|stored| stored.base).flat_map(|base| &base.ranges) {
        if repository.manifest.checks.damage.contains_key(&range.file.name) {
            repository.files.read_stored(&range.file).await?;
        }
    }
    Ok(contents)
}

/// Warns of each excluded pattern that matches nothing. Fails if one seems to be meant for a collection that would be replaced.
pub(super) fn check_exclusions(
    contents: &Contents<'_>,
    new_names: &[String],
    options: &Options,
    progress: &Progress,
) -> Result<()> {
    let (all, mut selected) = (contents.all_names(), contents.names());
    selected.extend(new_names.iter().map(String::as_str));
    if let Some((pattern, name)) =
        options.selection.misspelt_exclusion(&all, &selected).filter(|_| options.replaces)
    {
        return Err(Error::Refused(format!(
            "--exclude {pattern} matches nothing, so {name} would be replaced; nothing was changed. A pattern is DATABASE or \
             DATABASE.COLLECTION, with the names that the backup has"
        )));
    }
    for pattern in options.selection.all_unmatched(&all) {
        progress.say(format!(
            "--exclude {pattern} matches nothing in the backup; a pattern is DATABASE or DATABASE.COLLECTION"
        ));
    }
    Ok(())
}

/// Notes the damage that a restore has met. Unless another generation has the moment, fails with what can be restored instead.
pub(super) async fn avoid_damage(
    repository: &mut Repository,
    options: &Options,
    error: &Error,
) -> Result<()> {
    let (Repository { files, manifest, .. }, mut findings) = (repository, Findings::default());
    findings.add("", error);
    findings.confirm(files, manifest).await.map_err(|_| error.clone())?;
    let before = manifest.choose(options.wanted, &options.selection).ok();
    manifest.apply(&findings);
    let after = manifest.choose(options.wanted, &options.selection).ok();
    if before.zip(after).is_some_and(|(before, after)| after.generation < before.generation) {
        return Ok(());
    }
    let period = manifest.newest_period(&options.selection).ok_or_else(|| error.clone())?;
    let until = date(manifest.dates_of(&period).1);
    Err(Error::Mismatch(format!(
        "{error}. The newest moment whose files are all there is {until}, which --at can choose"
    )))
}
