//! `psdb backup restore`: writes the state at a moment into a cluster of any size.
//!
//! 1. The databases get their `placement`. Each collection is created under a temporary name, without a log and without expiry (`target`).
//!    It gets its `shards` while it is empty.
//! 2. Its documents are inserted (`load`), and it is read back while its indexes are built.
//! 3. When all are equal to the backup, they get their names. Then come views, expiry and users.
//!
//! A `journal` in the cluster lets the same command continue after an interruption. Always holds: no data of the cluster is changed
//! or replaced before step 3, and nothing at all is replaced unless the operator has said so.

mod choice;
mod equal_ids;
mod journal;
mod load;
mod names;
mod placement;
mod shards;
mod tally;
mod target;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

use bson::{Bson, doc};
use client::Client;
use futures::{StreamExt, TryStreamExt};
use job::{Progress, Selection};

use self::journal::Journal;
use self::names::Renaming;
pub use self::placement::PlacementChoice;
pub use self::tally::Tally;
use self::target::{Existing, RestoreTarget};
use crate::periods::date;
use crate::replay::{Contents, Replay};
use crate::{Error, Repository, Result, Wanted};

const BUILDING_INDEXES: &str = "building indexes";
const COLLECTIONS_AT_A_TIME: usize = 4;

/// What the operator wants.
#[derive(Clone, Debug)]
pub struct Options {
    /// The moment.
    pub wanted: Wanted,
    /// As the operator has written it. An age means another moment each time, but continues the same restore.
    pub wanted_as: Option<String>,
    /// The collections and views. Users and roles are restored only if it includes everything.
    pub selection: Selection,
    /// The new name of the only selected collection or database.
    pub new_name: Option<String>,
    /// Whether collections, views, users and roles of the cluster give way to those of the backup.
    pub replaces: bool,
    /// Without it, a placement that does not fit the cluster is an error.
    pub placement: Option<PlacementChoice>,
    /// Whether documents expire as they did.
    pub expires: bool,
    /// Whether an interrupted restore is thrown away.
    pub restarts: bool,
    /// Where temporary files go.
    pub folder: PathBuf,
}

/// What was restored.
#[derive(Debug)]
pub struct Summary {
    /// The millisecond since 1970 of the moment.
    pub at_ms: i64,
    /// By their names.
    pub collections: Vec<Restored>,
    /// The number of views.
    pub views: usize,
    /// The number of users and roles.
    pub users_and_roles: usize,
    /// The selected collections that the backup has done without, because they had no log.
    pub skipped: Vec<String>,
}

/// A collection, as the backup has it and as it was read back from the cluster. A restore fails unless both are equal.
#[derive(Clone, Debug)]
pub struct Restored {
    /// Its full name in the cluster.
    pub name: String,
    /// The number of its indexes, with that on `_id`.
    pub indexes: usize,
    /// The documents in the backup.
    pub stored: Tally,
    /// Those in the cluster.
    pub read_back: Tally,
}

/// Restores a backup, or continues to.
pub async fn restore(
    mut repository: Repository,
    client: &Client,
    options: &Options,
    progress: &Progress,
) -> Result<Summary> {
    repository.flaws.iter().for_each(|flaw| progress.say(format!("{flaw}; the restore does not need it")));
    let renaming = Renaming::new(&options.selection, options.new_name.as_deref())?;
    // Where two generations have the moment, the choice between them needs this.
    repository.manifest = repository.checked_manifest().await?;
    loop {
        let mut journal = Journal::open(client, &repository, options).await?;
        let error = match run(&repository, client, (options, &renaming), &mut journal, progress).await {
            Err(error @ (Error::Missing(_) | Error::Damaged { .. })) if journal.verified.is_none() => error,
            restored => return restored,
        };
        // The next restore must not continue this moment, and its temporary collections are of no use.
        if let Err(other) = journal.discard().await {
            progress.say(format!("its temporary collections stay until a restore with --restart: {other}"));
            return Err(error);
        }
        choice::avoid_damage(&mut repository, options, &error).await?;
        progress.say(format!("{error}; another generation has the same moment"));
    }
}

async fn run(
    repository: &Repository,
    client: &Client,
    (options, renaming): (&Options, &Renaming),
    journal: &mut Journal<'_>,
    progress: &Progress,
) -> Result<Summary> {
    let is_continued = journal.moment.is_some();
    let moment = match journal.moment {
        Some(moment) => {
            progress.say(format!(
                "continuing the restore of {}, without newer data; --restart would begin again",
                date(repository.manifest.date_of(moment.position))
            ));
            moment
        }
        None => choice::moment(repository, options, progress).await?,
    };
    let mut contents = choice::contents(repository, moment, &options.selection, progress).await?;
    contents.add_later_layouts(repository).await?;
    let targets =
        contents.collections.iter().map(|stored| RestoreTarget::new(client, stored, renaming, &journal.key));
    let targets = targets.collect::<Result<Vec<_>>>()?;
    let views = contents
        .views
        .iter()
        .map(|(name, view)| Ok((renaming.apply(name)?, view)))
        .collect::<Result<Vec<_>>>()?;
    let names = || targets.iter().map(|target| &target.name).chain(views.iter().map(|(name, _)| name));
    choice::check_exclusions(
        &contents,
        &Vec::from_iter(names().map(base::Namespace::full_name)),
        options,
        progress,
    )?;
    let existing = Existing::read(client, names()).await?;
    if journal.verified.is_none() {
        existing.check_free(names().filter(|_| !options.replaces))?;
        let placements = contents.placements(repository).await?;
        let plan =
            placement::Plan::new(client, (&placements, &contents.names()), (options, renaming), progress)
                .await?;
        // This reads the whole log, before the cluster is touched.
        let replay = Replay::begin(repository, &contents, &options.folder, progress).await?;
        plan.apply(client, progress).await?;
        journal.begin(moment).await?;
        let verified = fill(replay, &targets, &existing, journal, progress).await?;
        journal.note_verified(&targets, verified).await?;
    }
    let existing = Existing::read(client, names()).await?;
    each("naming", &targets, progress, |target| {
        target.publish(&existing, options, journal.uuids.get(&target.id()))
    })
    .await?;
    for (name, view) in &views {
        target::create_view(client, name, view, &existing, options.replaces).await?;
    }
    let has_access = options.selection.included.is_empty();
    let tallies = journal.verified.take().unwrap_or_default();
    let restored = |target: &RestoreTarget<'_>| {
        let (stored, read_back) = tallies.get(&target.id()).copied().unwrap_or_default();
        Restored { name: target.name.full_name(), indexes: target.index_count(), stored, read_back }
    };
    let mut collections = Vec::from_iter(targets.iter().map(restored));
    collections.sort_by(|a, b| a.name.cmp(&b.name));
    let users_and_roles = if has_access { contents.users.len() + contents.roles.len() } else { 0 };
    // After `--replace`, the user who restores may be another one, so nothing can follow. The whole command can be repeated then.
    if users_and_roles > 0 && !options.replaces {
        restore_access(client, &contents, false, progress).await?;
    }
    journal.close().await?;
    if users_and_roles > 0 && options.replaces {
        restore_access(client, &contents, true, progress).await?;
    }
    Ok(Summary {
        at_ms: match options.wanted {
            Wanted::At(ms) if !is_continued => ms,
            _ => repository.manifest.date_of(moment.position),
        },
        collections,
        views: views.len(),
        users_and_roles,
        skipped: contents.skipped.clone(),
    })
}

/// Steps 1 and 2. Returns what the backup and the cluster have.
async fn fill(
    replay: Replay<'_>,
    targets: &[RestoreTarget<'_>],
    existing: &Existing,
    journal: &Journal<'_>,
    progress: &Progress,
) -> Result<Vec<(Tally, Tally)>> {
    let sizes =
        BTreeMap::from_iter(targets.iter().map(|target| (target.id(), replay.expected_bytes(target.id()))));
    let loaded = each("creating", targets, progress, |target| async {
        // So that `--restart` finds the collection.
        let loaded = target.resumable(existing, journal.loaded(target.id()));
        journal.note_loaded(target, loaded).await?;
        if loaded == 0 {
            target.create(existing).await?;
            shards::prepare(target, sizes[&target.id()], progress).await?;
        }
        Ok(loaded)
    })
    .await?;
    let stored = load::load(replay, targets, loaded, journal, progress).await?;
    progress.begin(target::READING_BACK, stored.iter().map(|tally| tally.documents).sum(), "documents");
    let read_back = index_and_read_back(targets, &stored, progress).await?;
    match targets.iter().zip(stored.iter().zip(&read_back)).find(|(_, (stored, read))| stored != read) {
        None => Ok(stored.into_iter().zip(read_back).collect()),
        Some((target, (stored, read))) => Err(Error::Mismatch(format!(
            "{} has {read} in the cluster, but {stored} in the backup. Nothing has got its name or was replaced; --restart begins again",
            target.name
        ))),
    }
}

/// Does both at the same time, because neither keeps two cores busy. The progress shows the builds once the reads are done.
async fn index_and_read_back(
    targets: &[RestoreTarget<'_>],
    stored: &[Tally],
    progress: &Progress,
) -> Result<Vec<Tally>> {
    let built = AtomicU64::new(0);
    let builds = Vec::from_iter(targets.iter().map(|target| async {
        target.build_indexes().await?;
        shards::unpin(target).await?;
        built.fetch_add(1, Ordering::Relaxed);
        progress.add(BUILDING_INDEXES, 1, 0);
        Ok::<_, Error>(())
    }));
    let builds = futures::stream::iter(builds).buffer_unordered(COLLECTIONS_AT_A_TIME).try_collect::<()>();
    let reads =
        Vec::from_iter(targets.iter().zip(stored).map(|(target, stored)| target.read_back(stored, progress)));
    let reads = async {
        let tallies = futures::stream::iter(reads).buffered(COLLECTIONS_AT_A_TIME).try_collect().await?;
        progress.begin(BUILDING_INDEXES, targets.len() as u64, "collections");
        progress.add(BUILDING_INDEXES, built.load(Ordering::Relaxed), 0);
        Ok(tallies)
    };
    futures::future::try_join(builds, reads).await.map(|((), tallies)| tallies)
}

/// One step for all collections.
async fn each<'t, T, Done: Future<Output = Result<T>>>(
    name: &'static str,
    targets: &'t [RestoreTarget<'t>],
    progress: &Progress,
    step: impl Fn(&'t RestoreTarget<'t>) -> Done,
) -> Result<Vec<T>> {
    progress.begin(name, targets.len() as u64, "collections");
    let steps = futures::stream::iter(targets).map(step).buffered(COLLECTIONS_AT_A_TIME);
    steps.inspect_ok(|_| progress.add(name, 1, 0)).try_collect().await
}

/// Adds the users and roles. Those that the cluster has in another form are replaced, or named to the operator.
async fn restore_access(
    client: &Client,
    contents: &Contents<'_>,
    replaces: bool,
    progress: &Progress,
) -> Result<()> {
    let binary = |bytes: &bytes::Bytes| {
        Bson::Binary(bson::Binary { subtype: bson::spec::BinarySubtype::Generic, bytes: bytes.to_vec() })
    };
    let (roles, users) = (
        Vec::from_iter(contents.roles.iter().map(binary)),
        Vec::from_iter(contents.users.iter().map(binary)),
    );
    // One command, because it may replace the user who sends it.
    let command = doc! { "psdbRestoreAccess": 1, "roles": roles, "users": users, "replace": replaces };
    let reply = client.run_command("admin", command).await?;
    for name in reply.get_array("kept").into_iter().flatten().filter_map(Bson::as_str) {
        progress.say(format!("the cluster keeps its own {name}; --replace would take that of the backup"));
    }
    Ok(())
}
