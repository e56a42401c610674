//! `psdb backup list`: the periods that can be restored, the gaps between them, and the drops.

use base::stream_place::{Kind, StreamPlace};
use job::Selection;

use crate::names::{BASES, LOG};
use crate::replay::Contents;
use crate::{Repository, Result, Wanted};

/// What a backup has. Times are milliseconds since 1970.
#[derive(Debug)]
pub struct Listing {
    /// The oldest first.
    pub spans: Vec<Span>,
    /// The oldest first.
    pub drops: Vec<ListedDrop>,
    /// The collections that it skips, because they have no log.
    pub skipped: Vec<String>,
    /// The size of its files.
    pub bytes: u64,
    /// When all files had last been read back.
    pub verified_ms: Option<i64>,
    /// The patterns of the selection that match nothing.
    pub unmatched: Vec<String>,
    /// The damage that no run of `create` has dealt with yet. Other damage is the reason of a gap.
    pub problems: Vec<String>,
}

/// A period or a gap, with both ends.
#[derive(Debug)]
pub struct Span {
    /// Its first millisecond.
    pub from_ms: i64,
    /// Its last one.
    pub until_ms: i64,
    /// Why it cannot be restored. `None` if it can.
    pub gap: Option<String>,
}

/// A collection or a view that was dropped, or replaced by another.
#[derive(Debug)]
pub struct ListedDrop {
    /// Its full name.
    pub name: String,
    /// When that was.
    pub at_ms: i64,
    /// What `--before` takes.
    pub token: String,
}

/// Lists a backup, as far as the selected collections are concerned.
pub async fn list(repository: &Repository, selection: &Selection) -> Result<Listing> {
    let (manifest, mut spans) = (&repository.checked_manifest().await?, Vec::<Span>::new());
    let gap = |from_ms, until_ms, after: base::EventPosition| Span {
        from_ms,
        until_ms,
        gap: Some(manifest.reason(after.next(), selection)),
    };
    let (periods, mut reached) = (manifest.periods(selection), None);
    let first_stored = manifest.stored_periods(selection).first().map(|period| period.from);
    let lost = first_stored.zip(periods.first()).filter(|(stored, intact)| *stored < intact.from);
    spans.extend(
        lost.map(|(stored, intact)| gap(manifest.date_of(stored), manifest.date_of(intact.from) - 1, stored)),
    );
    for period in periods {
        let (from_ms, until_ms) = manifest.dates_of(&period);
        match (spans.last_mut(), reached) {
            (Some(last), Some(reached)) if period.from <= reached => {
                last.until_ms = last.until_ms.max(until_ms)
            }
            (last, _) => {
                let before =
                    last.zip(reached).map(|(last, reached)| gap(last.until_ms + 1, from_ms - 1, reached));
                spans.extend(before.into_iter().chain([Span { from_ms, until_ms, gap: None }]));
            }
        }
        reached = reached.max(Some(period.until));
    }
    let reached = reached.or(first_stored).unwrap_or(manifest.newest().from);
    if spans.is_empty() || reached < manifest.log.until {
        let from_ms = spans.last().map_or(manifest.date_of(reached), |last| last.until_ms + 1);
        let last = gap(from_ms, manifest.date_of(manifest.log.until).max(from_ms), reached);
        let unfinished = || "the collections were not all copied yet".to_owned();
        spans.push(if reached < manifest.log.until {
            last
        } else {
            Span { gap: Some(unfinished()), ..last }
        });
    }
    let drops =
        manifest.drops.iter().filter(|dropped| selection.has(&dropped.name)).map(|dropped| ListedDrop {
            name: dropped.name.clone(),
            at_ms: manifest.date_of(dropped.at),
            token: StreamPlace::new(dropped.at, Kind::Event).text(dropped.history),
        });
    let skipped = manifest.newest().bases.iter().filter(|base| base.is_skipped && base.until.is_none());
    let problems = repository.problems().chain(manifest.open_damage().map(|damage| damage.reason.clone()));
    let problems = problems.collect();
    let mut bytes = 0;
    for folder in [BASES, LOG] {
        bytes += repository
            .files
            .location
            .storage
            .list_all(folder)
            .await?
            .iter()
            .map(|(_, bytes)| bytes)
            .sum::<u64>();
    }
    let skipped = skipped.map(|base| base.name().to_owned()).collect();
    Ok(Listing {
        spans,
        drops: drops.collect(),
        skipped,
        bytes,
        verified_ms: manifest.checks.verified_ms,
        unmatched: unmatched(repository, selection).await,
        problems,
    })
}

/// The patterns that match no name in the manifest or at the newest moment. None if that cannot be read.
async fn unmatched(repository: &Repository, selection: &Selection) -> Vec<String> {
    let manifest = &repository.manifest;
    let newest =
        manifest.choose(Wanted::Newest, selection).ok().filter(|_| *selection != Selection::default());
    let Some(newest) = newest else { return Vec::new() };
    let Ok(contents) = Contents::read(repository, newest, selection).await else { return Vec::new() };
    let copied =
        manifest.generations.iter().flat_map(|generation| &generation.bases).flat_map(|base| &base.names);
    let names = copied.chain(manifest.drops.iter().map(|dropped| &dropped.name));
    selection
        .all_unmatched(&Vec::from_iter(names.map(String::as_str).chain(contents.all_names())))
        .map(str::to_owned)
        .collect()
}
