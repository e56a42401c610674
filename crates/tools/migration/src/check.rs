//! Finds what the target would refuse, before anything is copied.
//!
//! The target itself is asked: each definition is tried under a temporary name, and dropped again. So no list here can be outdated.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use base::{Code, Namespace};
use bson::oid::ObjectId;
use bson::{Bson, Document, doc};
use job::{Progress, Selection};

use crate::access::Access;
use crate::definition::{Definition, Kind};
use crate::error::ignoring;
use crate::source::Source;
use crate::state::{COLLECTION, State};
use crate::target::TargetServer;
use crate::{Error, Result, search_indexes};

const CHECKING: &str = "checking";
/// That of MongoDB 4.2, whose streams have `startAfter`.
const WIRE_VERSION_MIN: i32 = 8;
/// That of MongoDB 6.0, whose streams have events about indexes and options.
const WIRE_VERSION_EXPANDED: i32 = 17;

/// The result of a check.
#[derive(Clone, Debug, Default)]
pub struct Findings {
    /// The number of selected collections and views.
    pub collections: usize,
    /// What keeps the migration from beginning.
    pub problems: Vec<String>,
    /// What the operator should know.
    pub notes: Vec<String>,
}

/// Fails unless it is a PSDB.
pub(crate) async fn check_target(target: &TargetServer) -> Result<()> {
    match target.server.run("admin", doc! { "buildInfo": 1 }).await?.contains_key("psdb") {
        true => Ok(()),
        false => Err(Error::Refused("the target is no PSDB. Are --from and --to swapped?".to_owned())),
    }
}

/// Fails unless the two servers are of the right kinds. Tells the source how old it is.
pub(crate) async fn check_servers(source: &Source, target: &TargetServer) -> Result<()> {
    let refused = |message: &str| Err(Error::Refused(message.to_owned()));
    check_target(target).await?;
    let hello = source.server.run("admin", doc! { "hello": 1 }).await?;
    let version = hello.get_i32("maxWireVersion").unwrap_or(0);
    if version < WIRE_VERSION_MIN {
        return refused("the source is older than MongoDB 4.2, whose change streams a migration needs");
    }
    source.is_legacy.set(version < WIRE_VERSION_EXPANDED);
    if is_part_of_cluster(source, &hello).await? {
        return refused("the source is a part of a sharded cluster; give the address of a mongos");
    }
    // A secondary may not know of the last writes yet.
    if hello.get_bool("secondary").is_ok_and(|is| is) {
        return refused(
            "the source is a secondary, but a migration reads from primaries; remove directConnection from --from",
        );
    }
    source.time().map(drop)
}

/// A shard has a document that says so, also while it runs without `--shardsvr`. Through a router, that of the config server is seen.
async fn is_part_of_cluster(source: &Source, hello: &Document) -> Result<bool> {
    if hello.get_str("msg").is_ok_and(|kind| kind == "isdbgrid") {
        return Ok(false);
    }
    if hello.contains_key("$configServerState") || hello.contains_key("configsvr") {
        return Ok(true);
    }
    let find = doc! { "find": "system.version", "filter": { "_id": "shardIdentity" } };
    let identity = ignoring(Code::UNAUTHORIZED, source.server.collect("admin", find).await)?;
    // Only shards and config servers send this field, but no document promises that.
    Ok(identity.map_or_else(|| hello.contains_key("isImplicitDefaultMajorityWC"), |found| !found.is_empty()))
}

const WITHOUT_SOURCE: &str =
    "'psdb migrate finish' keeps the copies. To drop them and begin again, run 'psdb migrate abandon' first";

/// Fails if the source is another deployment than the one with which the migration began. Returns its identity.
pub(crate) async fn check_origin(source: &Source, state: &State) -> Result<Option<Bson>> {
    let identity = source.identity().await?;
    if state.origin.is_some() && state.origin != identity {
        let message = "the source is not the deployment with which this migration began";
        return Err(Error::Refused(format!("{message}. {WITHOUT_SOURCE}")));
    }
    Ok(identity)
}

/// Fails if a selection leaves out a copy that the target has. It would be dropped, or be outdated at the cutover.
pub(crate) async fn check_selection(
    target: &TargetServer,
    state: &State,
    selection: &Selection,
) -> Result<()> {
    let existing = target.options(state.entries.values().map(|entry| &entry.definition)).await?;
    if let Some(name) = state.entries.keys().find(|name| !selection.has(name) && existing.contains_key(*name))
    {
        return Err(Error::Refused(format!(
            "the unfinished migration into this target has copied {name}, which --namespace or --exclude now leave out. Select it \
             too, or drop the copy with 'psdb migrate abandon --namespace {name}'"
        )));
    }
    Ok(())
}

/// Fails if a migration has begun with another source, whose copies would otherwise be dropped.
pub(crate) fn check_same_source(state: &State, definitions: &BTreeMap<String, Definition>) -> Result<()> {
    let mut known = state
        .entries
        .values()
        .map(|entry| &entry.definition.uuid)
        .filter(|uuid| **uuid != Bson::Null)
        .peekable();
    if known.peek().is_none() || known.any(|uuid| definitions.values().any(|found| found.uuid == *uuid)) {
        return Ok(());
    }
    let message = "the source has none of the collections with which this migration began";
    Err(Error::Refused(format!("{message}. {WITHOUT_SOURCE}")))
}

/// Fails if a restart would drop a copy whose original is not among these `definitions` of the source. It may be the last copy.
pub(crate) fn check_restart(state: &State, definitions: &BTreeMap<String, Definition>) -> Result<()> {
    let has_original = |name: &String, copy: &Definition| match &copy.uuid {
        Bson::Null => definitions.contains_key(name),
        uuid => definitions.values().any(|found| found.uuid == *uuid),
    };
    let orphans = state.entries.iter().filter(|(name, entry)| !has_original(name, &entry.definition));
    match Vec::from_iter(orphans.map(|(name, _)| name.as_str())) {
        names if names.is_empty() => Ok(()),
        names => Err(Error::Refused(format!(
            "--restart would drop the copies of {}, whose originals this source lacks. Nothing was changed. {WITHOUT_SOURCE}",
            base::words::listed(&names)
        ))),
    }
}

/// The names that the target has, although the migration has not made them.
pub(crate) async fn taken(
    target: &TargetServer,
    state: &State,
    definitions: &BTreeMap<String, Definition>,
) -> Result<Vec<String>> {
    let new = || definitions.iter().filter(|(name, _)| !state.entries.contains_key(*name));
    let mut existing = HashSet::new();
    for database in BTreeSet::from_iter(new().map(|(_, definition)| &definition.name.database)) {
        existing.extend(target.server.names(database).await?.iter().map(|name| format!("{database}.{name}")));
    }
    let taken = new().filter(|(name, _)| existing.contains(*name));
    Ok(taken
        .map(|(name, _)| {
            format!("the target has {name} already; drop it there, or leave it out with --exclude")
        })
        .collect())
}

/// The collections of another PSDB whose writes have no events, so that no copy can follow them.
pub(crate) fn unlogged(definitions: &BTreeMap<String, Definition>) -> impl Iterator<Item = String> {
    let is_unlogged = |definition: &Definition| {
        definition.has_events() && definition.options.get("psdbChangeLog") == Some(&Bson::Boolean(false))
    };
    definitions.iter().filter(move |(_, definition)| is_unlogged(definition)).map(|(name, _)| {
        format!("{name} has no change log in the source; run collMod with psdbChangeLog: true there, or leave it out with --exclude")
    })
}

/// A sentence for each selected collection in `admin`.
pub(crate) async fn unmovable(source: &Source, selection: &Selection) -> Result<Vec<String>> {
    let names = in_admin(source).await?.into_iter().filter(|name| selection.has(name));
    let problem = |name| {
        format!(
            "{name} cannot be moved, because that database has no change stream; leave it out with --exclude"
        )
    };
    Ok(names.map(problem).collect())
}

/// The full names of the collections that applications have in `admin`.
async fn in_admin(source: &Source) -> Result<Vec<String>> {
    let names = source.server.names("admin").await?.into_iter();
    let own = names.filter(|name| !name.starts_with("system.") && name != COLLECTION);
    Ok(own.map(|name| format!("admin.{name}")).collect())
}

/// `state` has what was selected, and the entries that an earlier command has made.
pub(crate) async fn check(
    source: &Source,
    target: &TargetServer,
    state: &State,
    progress: &Progress,
) -> Result<Findings> {
    let definitions = source.definitions(&state.selection).await?;
    let mut problems = taken(target, state, &definitions).await?;
    let unmatched = state.selection.unmatched(&Vec::from_iter(definitions.keys().map(String::as_str)));
    problems.extend(unmatched.map(|pattern| format!("the source has nothing that matches {pattern}")));
    problems.extend(unlogged(&definitions));
    problems.extend(unmovable(source, &state.selection).await?);
    if !state.selection.excluded.is_empty() {
        let mut names = in_admin(source).await?;
        names.extend(source.collections().await?.iter().map(|definition| definition.name.full_name()));
        for pattern in state.selection.all_unmatched(&Vec::from_iter(names.iter().map(String::as_str))) {
            progress.say(format!(
                "{pattern} matches nothing in the source; a pattern is DATABASE or DATABASE.COLLECTION"
            ));
        }
    }
    source.events(None).next().await?;
    let (probe, mut accepted) = (format!("tmp.migration.{}", ObjectId::new()), HashSet::new());
    progress.begin(CHECKING, definitions.len() as u64, "collections");
    for (name, definition) in definitions.iter().filter(|(name, _)| !state.entries.contains_key(*name)) {
        let shape = doc! { "database": &definition.name.database, "options": &definition.options, "indexes": &definition.indexes }.to_string();
        if !accepted.contains(&shape) {
            let refusals = refusals(target, definition, &probe).await?;
            accepted.extend(refusals.is_empty().then_some(shape));
            problems.extend(refusals.into_iter().map(|refusal| format!("{name}{refusal}")));
        }
        progress.add(CHECKING, 1, 0);
    }
    progress.begin("", 0, "");
    if state.has_users {
        problems.extend(Access::read(&source.server).await?.problems(&target.server, &probe).await?);
    }
    let mut notes = notes(source, &definitions).await?;
    notes.extend(refused_search_indexes(source, target, &definitions, &probe).await?);
    if !target.has_change_log().await? {
        notes.push("the target has no change log (changeLogEnabled), so the cutover must compare all documents again".to_owned());
    }
    Ok(Findings { collections: definitions.len(), problems, notes })
}

fn renamed(definition: &Definition, probe: &str) -> Definition {
    let name = Namespace { database: definition.name.database.clone(), collection: probe.to_owned() };
    Definition { name, ..definition.clone() }
}

async fn refused_search_indexes(
    source: &Source,
    target: &TargetServer,
    definitions: &BTreeMap<String, Definition>,
    probe: &str,
) -> Result<Vec<String>> {
    let mut notes = Vec::new();
    for (definition, indexes) in
        search_indexes::read(&source.server, definitions.values(), &mut notes).await?
    {
        let trial = renamed(definition, probe);
        // A collection that is refused is among the problems.
        if target.create(&trial).await.is_ok() {
            let refused = search_indexes::write(&target.server, &definition.name, &trial, &indexes).await;
            target.drop(&trial.name).await?;
            notes.extend(refused?);
        }
    }
    Ok(notes)
}

async fn refusals(target: &TargetServer, definition: &Definition, probe: &str) -> Result<Vec<String>> {
    let database = &definition.name.database;
    let trial = renamed(definition, probe);
    let refusal = async |command| match target.server.run(database, command).await {
        Err(error) if error.may_pass() || error.code() == Some(Code::UNAUTHORIZED) => Err(error),
        Err(Error::Server { error, .. }) => {
            Ok(Some(error.to_string().replace(probe, &definition.name.collection)))
        }
        other => other.map(|_| None),
    };
    if let Some(refusal) = refusal(trial.create()).await? {
        return Ok(vec![format!(": {refusal}")]);
    }
    let mut refusals = Vec::new();
    for index in &trial.indexes {
        let name = crate::definition::index_name(index);
        refusals.extend(
            refusal(trial.create_indexes(&[index]))
                .await?
                .map(|refusal| format!(", index {name}: {refusal}")),
        );
    }
    for command in trial.finish().into_iter().take(if refusals.is_empty() { usize::MAX } else { 0 }) {
        refusals.extend(refusal(command).await?.map(|refusal| format!(": {refusal}")));
    }
    target.drop(&trial.name).await.map(|()| refusals)
}

async fn notes(source: &Source, definitions: &BTreeMap<String, Definition>) -> Result<Vec<String>> {
    let mut notes = Vec::from_iter(oplog_window(source).await);
    if let Err(error) = source.advance().await {
        notes.push(format!("the cutover may wait 20 seconds for an idle source, because of this: {error}"));
    }
    let series = definitions.iter().filter(|(_, definition)| definition.kind() == Kind::TimeSeries);
    notes.extend(series.map(|(name, _)| {
        format!("{name} is a time series. It is copied during the cutover, which takes longer for that")
    }));
    // Without the privilege to see them, there is no note.
    for sharded in source.server.collect("config", doc! { "find": "collections" }).await.unwrap_or_default() {
        if let (Ok(name), Ok(key)) = (sharded.get_str("_id"), sharded.get_document("key"))
            && definitions.contains_key(name)
            && key.keys().ne(["_id"])
        {
            notes.push(format!(
                "{name} has the shard key {key}. Its copy is sharded by _id, until you run 'psdb reshard'"
            ));
        }
    }
    for database in source.databases().await? {
        if source.server.names(&database).await?.iter().any(|name| name == "system.js") {
            notes.push(format!("{database}.system.js is not copied, because PSDB has no stored JavaScript"));
        }
    }
    Ok(notes)
}

/// `None` for a sharded cluster, and without the privilege to read the oplog.
async fn oplog_window(source: &Source) -> Option<String> {
    let first = doc! { "find": "oplog.rs", "sort": { "$natural": 1 }, "limit": 1, "projection": { "ts": 1 } };
    let first = source.server.collect("local", first).await.ok()?.first()?.get_timestamp("ts").ok()?;
    let minutes = source.time().ok()?.time.saturating_sub(first.time) / 60;
    Some(format!(
        "the source's oplog goes back {minutes} minutes. No interruption or index build may take longer than it lasts"
    ))
}
