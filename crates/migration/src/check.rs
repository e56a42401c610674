//! Finds what the target would refuse, before anything is copied.
//!
//! The target itself is asked: each definition is tried under a temporary name, and dropped again. So no list here can be outdated.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use base::{Code, Namespace};
use bson::oid::ObjectId;
use bson::{Bson, doc};
use job::Progress;

use crate::access::Access;
use crate::definition::{Definition, Kind};
use crate::source::Source;
use crate::state::State;
use crate::target::Target;
use crate::{Error, Result};

const CHECKING: &str = "checking";
/// That of MongoDB 6.0, whose streams have events about indexes and options.
const WIRE_VERSION_MIN: i32 = 17;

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

/// Fails unless the two servers are of the right kinds.
pub(crate) async fn check_servers(source: &Source, target: &Target) -> Result<()> {
    let refused = |message: &str| Err(Error::Refused(message.to_owned()));
    if !target.server.run("admin", doc! { "buildInfo": 1 }).await?.contains_key("psdb") {
        return refused("the target is no PSDB. Are --from and --to swapped?");
    }
    let hello = source.0.run("admin", doc! { "hello": 1 }).await?;
    if hello.get_i32("maxWireVersion").unwrap_or(0) < WIRE_VERSION_MIN {
        return refused("the source is older than MongoDB 6.0, whose change streams a migration needs");
    }
    if hello.contains_key("$configServerState") || hello.contains_key("configsvr") {
        return refused("the source is a part of a sharded cluster; give the address of a mongos");
    }
    if source.0.client.options().read_preference.as_deref().is_some_and(|mode| mode != "primary") {
        return refused("a migration reads from primaries; remove readPreference from --from");
    }
    source.time().map(drop)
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
    let message = "the source has none of the collections with which this migration began. If it is the right one, use --restart";
    Err(Error::Refused(message.to_owned()))
}

/// The names that the target has, although the migration has not made them.
pub(crate) async fn taken(
    target: &Target,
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

/// `state` has what was selected, and the entries that an earlier command has made.
pub(crate) async fn check(
    source: &Source,
    target: &Target,
    state: &State,
    progress: &Progress,
) -> Result<Findings> {
    let definitions = source.definitions(&state.selection).await?;
    let mut problems = taken(target, state, &definitions).await?;
    let unmatched = state.selection.unmatched(&Vec::from_iter(definitions.keys().map(String::as_str)));
    problems.extend(unmatched.map(|pattern| format!("the source has nothing that matches {pattern}")));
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
        problems.extend(Access::read(&source.0).await?.problems(&target.server, &probe).await?);
    }
    Ok(Findings { collections: definitions.len(), problems, notes: notes(source, &definitions).await? })
}

async fn refusals(target: &Target, definition: &Definition, probe: &str) -> Result<Vec<String>> {
    let database = &definition.name.database;
    let trial = Definition {
        name: Namespace { database: database.clone(), collection: probe.to_owned() },
        ..definition.clone()
    };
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
        notes.push(format!(
            "the cutover may wait 10 seconds twice for an idle source, because of this: {error}"
        ));
    }
    let series = definitions.iter().filter(|(_, definition)| definition.kind() == Kind::TimeSeries);
    notes.extend(series.map(|(name, _)| {
        format!("{name} is a time series. It is copied during the cutover, which takes longer for that")
    }));
    // Without the privilege to see them, there is no note.
    for sharded in source.0.collect("config", doc! { "find": "collections" }).await.unwrap_or_default() {
        if let (Ok(name), Ok(key)) = (sharded.get_str("_id"), sharded.get_document("key"))
            && definitions.contains_key(name)
            && key.keys().ne(["_id"])
        {
            notes.push(format!(
                "{name} has the shard key {key}. Its copy is sharded by _id, until you run 'psdb reshard'"
            ));
        }
    }
    let in_admin = source.0.names("admin").await?.into_iter().filter(|name| !name.starts_with("system."));
    notes.extend(
        in_admin
            .map(|name| format!("admin.{name} is not copied, because that database has no change stream")),
    );
    for database in source.databases().await? {
        if source.0.names(&database).await?.iter().any(|name| name == "system.js") {
            notes.push(format!("{database}.system.js is not copied, because PSDB runs no JavaScript"));
        }
    }
    Ok(notes)
}

/// `None` for a sharded cluster, and without the privilege to read the oplog.
async fn oplog_window(source: &Source) -> Option<String> {
    let first = doc! { "find": "oplog.rs", "sort": { "$natural": 1 }, "limit": 1, "projection": { "ts": 1 } };
    let first = source.0.collect("local", first).await.ok()?.first()?.get_timestamp("ts").ok()?;
    let minutes = source.time().ok()?.time.saturating_sub(first.time) / 60;
    Some(format!(
        "the source's oplog goes back {minutes} minutes. No interruption or index build may take longer than it lasts"
    ))
}
