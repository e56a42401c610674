//! The privileges that an aggregation needs: for its input, and for every collection that its stages read or write.
//!
//! Checked on the command as the client sent it, before anything is parsed. Stages that do not exist need nothing here,
//! because parsing refuses them. Always holds: a name that a stage has several times is checked with its last value, which
//! is the one that parsing keeps.

use std::cell::RefCell;

use access::audit_filter::{DataAccess, Operation};
use access::{ActionSet, Authority, Securable, actions};
use base::{Namespace, Result};
use document::{ArrayRef, DocRef, Value};
use protocol::value::is_truthy;
use router::command::Scope;

use super::call_target;
use crate::call::Call;

const FIND: ActionSet = actions("find");
const INSERT: ActionSet = actions("insert");
const UPDATE: ActionSet = actions("update");
const REPLACE: ActionSet = actions("insert remove");
const BYPASS_VALIDATION: ActionSet = actions("bypassDocumentValidation");
const CHANGE_STREAM: ActionSet = actions("changeStream find");
const COLLECTION_STATISTICS: ActionSet = actions("collStats");
const INDEX_STATISTICS: ActionSet = actions("indexStats");
const PLAN_CACHE: ActionSet = actions("planCacheRead");
const QUERY_STATISTICS: ActionSet = actions("queryStatsRead");
const IN_PROGRESS: ActionSet = actions("inprog");
const LIST_COLLECTIONS: ActionSet = actions("listCollections");
const LIST_SEARCH_INDEXES: ActionSet = actions("listSearchIndexes");
const LIST_SESSIONS: ActionSet = actions("listSessions");
const DISTRIBUTION: ActionSet = actions("shardedDataDistribution");

/// The rule of `aggregate`.
pub(crate) fn aggregate(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    check(call, Some(authority)).map(|read| read.is_some())
}

/// The collections that a client's aggregation reads. `None` if nothing is checked or audited.
pub(crate) fn inputs(call: &Call<'_>) -> Result<Option<Vec<Namespace>>> {
    match &call.authority {
        Some(authority) => check(call, Some(authority)),
        None if call.state.audit_log().is_some() => check(call, None),
        None => Ok(None),
    }
}

/// The collections that an aggregation reads, if it is allowed.
fn check(call: &Call<'_>, authority: Option<&Authority>) -> Result<Option<Vec<Namespace>>> {
    let Some(pipeline) = call.fields.value("pipeline").and_then(|pipeline| pipeline.as_array()) else {
        return Ok(None);
    };
    Ok(check_stages(call, authority, pipeline))
}

/// The same for a command that runs as this pipeline.
pub(crate) fn check_stages(
    call: &Call<'_>,
    authority: Option<&Authority>,
    pipeline: ArrayRef<'_>,
) -> Option<Vec<Namespace>> {
    let bypass = call.fields.bool("bypassDocumentValidation") == Some(true);
    let written = if bypass { BYPASS_VALIDATION } else { ActionSet::EMPTY };
    let is_allowed: IsAllowed<'_> =
        &|target, wanted| authority.is_none_or(|authority| authority.allows(target, wanted));
    let check = PipelineCheck { is_allowed, database: call.database, written, read: RefCell::default() };
    let input = match call_target(call) {
        Securable::Collection(database, collection) => Some((database, collection)),
        _ => None,
    };
    check.pipeline(input, pipeline).then(|| check.read.into_inner())
}

/// Whether the user may read everything that a view reads, if the command creates or changes one. Whoever may read the
/// view needs no right to that. Neither does whoever may restore a backup, who can make any user anyway.
pub(crate) fn view(call: &Call<'_>, authority: &Authority) -> bool {
    if authority.may_restore() {
        return true;
    }
    let (written, read) = (ActionSet::EMPTY, RefCell::default());
    let is_allowed: IsAllowed<'_> = &|target, wanted| authority.allows(target, wanted);
    let check = PipelineCheck { is_allowed, database: call.database, written, read };
    let input = call.fields.str("viewOn").map(|view_on| (call.database, view_on));
    match call.fields.value("pipeline").and_then(|pipeline| pipeline.as_array()) {
        Some(pipeline) => check.pipeline(input, pipeline),
        None => input.is_none_or(|input| check.allows(input, FIND)),
    }
}

/// The documents that a pipeline reads and writes, for the audit log: those for which it needs a privilege.
pub(crate) fn accesses(database: &str, input: Option<&str>, pipeline: ArrayRef<'_>) -> Vec<DataAccess> {
    let found = RefCell::new(Vec::new());
    let is_allowed: IsAllowed<'_> = &|target, wanted| {
        for (operation, actions) in [(Operation::Read, FIND), (Operation::Write, INSERT.and(UPDATE))] {
            if wanted.without(actions) != wanted {
                found.borrow_mut().push(DataAccess::new(operation, target));
            }
        }
        true
    };
    let check = PipelineCheck { is_allowed, database, written: ActionSet::EMPTY, read: RefCell::default() };
    check.pipeline(input.map(|input| (database, input)), pipeline);
    found.into_inner()
}

/// Whether the user may read the events of a change stream.
pub(crate) fn may_watch(authority: &Authority, scope: &Scope) -> bool {
    let target = match scope {
        Scope::Collection(namespace) => Securable::Collection(&namespace.database, &namespace.collection),
        Scope::Database(database) => Securable::Database(database),
        // Only privileges on all databases cover one without a name.
        Scope::Cluster => Securable::Database(""),
        // What the role `backup` has. A backup has all documents and all credentials.
        Scope::Everything => {
            const NOTE: ActionSet = actions("appendOplogNote");
            let read = [Securable::Database(""), Securable::Collection("admin", "system.users")];
            return authority.allows(Securable::Cluster, NOTE)
                && read.iter().all(|target| authority.allows(*target, FIND));
        }
    };
    authority.allows(target, CHANGE_STREAM)
}

/// The name of a collection with its database.
type Names<'a> = (&'a str, &'a str);

type IsAllowed<'a> = &'a dyn Fn(Securable<'_>, ActionSet) -> bool;

struct PipelineCheck<'a> {
    is_allowed: IsAllowed<'a>,
    /// The database of collections that are named without one.
    database: &'a str,
    /// What a collection that a stage writes needs in addition.
    written: ActionSet,
    /// The collections that were checked for reading.
    read: RefCell<Vec<Namespace>>,
}

impl PipelineCheck<'_> {
    /// Whether a pipeline is allowed that reads `input`. The input is `None` if its first stage has to create the
    /// documents.
    fn pipeline(&self, input: Option<Names<'_>>, pipeline: ArrayRef<'_>) -> bool {
        let first = pipeline.iter().next().and_then(|stage| only_field(&stage));
        let is_source_allowed = match first.and_then(|(name, argument)| self.source(input, name, argument)) {
            Some(is_allowed) => is_allowed,
            None => input.is_none_or(|input| self.allows(input, FIND)),
        };
        is_source_allowed && self.stages(pipeline)
    }

    /// Whether a first stage is allowed that reads something else than the documents of the input. `None` for all
    /// others.
    fn source(&self, input: Option<Names<'_>>, name: &str, argument: Value<'_>) -> Option<bool> {
        let on_input = |wanted: ActionSet| match input {
            Some(input) => self.allows(input, wanted),
            None => (self.is_allowed)(Securable::Database(self.database), wanted),
        };
        let on_cluster = |wanted| (self.is_allowed)(Securable::Cluster, wanted);
        let is_about_all = argument
            .as_document()
            .is_some_and(|options| ["allUsers", "users"].iter().any(|name| is_set(options, name)));
        Some(match name {
            "$changeStream"
                if argument.as_document().is_some_and(|options| is_set(options, "allChangesForCluster")) =>
            {
                (self.is_allowed)(Securable::Database(""), CHANGE_STREAM)
            }
            "$changeStream" => on_input(CHANGE_STREAM),
            "$collStats" => on_input(COLLECTION_STATISTICS),
            "$currentOp" => !is_about_all || on_cluster(IN_PROGRESS),
            "$documents" => true,
            "$indexStats" => on_input(INDEX_STATISTICS),
            "$listLocalSessions" | "$listSessions" => !is_about_all || on_cluster(LIST_SESSIONS),
            "$listClusterCatalog" if self.database == "admin" => on_cluster(DISTRIBUTION),
            "$listClusterCatalog" => (self.is_allowed)(Securable::Database(self.database), LIST_COLLECTIONS),
            "$listSearchIndexes" => on_input(LIST_SEARCH_INDEXES),
            "$planCacheStats" => on_input(PLAN_CACHE),
            "$queryStats" => on_cluster(QUERY_STATISTICS),
            "$shardedDataDistribution" => on_cluster(DISTRIBUTION),
            _ => return None,
        })
    }

    fn stages(&self, pipeline: ArrayRef<'_>) -> bool {
        pipeline.iter().all(|stage| match only_field(&stage) {
            Some((name, argument)) => self.stage(name, argument),
            // Parsing refuses it.
            None => true,
        })
    }

    /// Whether the collections are allowed that a stage reads or writes in addition to its input.
    fn stage(&self, name: &str, argument: Value<'_>) -> bool {
        match name {
            "$facet" => argument.as_document().is_none_or(|facets| {
                facets.iter().all(|(_, facet)| facet.as_array().is_none_or(|stages| self.stages(stages)))
            }),
            "$graphLookup" | "$lookup" => self.joined(argument, "from"),
            "$unionWith" => match argument {
                Value::String(collection) => self.allows((self.database, collection), FIND),
                other => self.joined(other, "coll"),
            },
            "$out" => self.names(argument).is_none_or(|output| self.writes(output, REPLACE)),
            "$merge" => self.merge(argument),
            _ => true,
        }
    }

    /// Whether another collection is allowed as input, with the stage's own pipeline if it has one.
    fn joined(&self, argument: Value<'_>, name: &str) -> bool {
        let Some(options) = argument.as_document() else { return true };
        let other = last_value(options, name).and_then(|other| self.names(other));
        match last_value(options, "pipeline").and_then(|pipeline| pipeline.as_array()) {
            Some(pipeline) => self.pipeline(other, pipeline),
            None => other.is_none_or(|other| self.allows(other, FIND)),
        }
    }

    fn merge(&self, argument: Value<'_>) -> bool {
        let options = argument.as_document();
        let option = |name| options.and_then(|options| last_value(options, name));
        let into = option("into").unwrap_or(argument);
        let mode = |name| option(name).and_then(|mode| mode.as_str());
        let inserts = !matches!(mode("whenNotMatched"), Some("discard" | "fail"));
        let updates = mode("whenMatched") != Some("fail");
        let inserted = if inserts { INSERT } else { ActionSet::EMPTY };
        let wanted = if updates { inserted.and(UPDATE) } else { inserted };
        self.names(into).is_none_or(|output| self.writes(output, wanted))
    }

    /// The collection that a stage names: a string, or a document with the database.
    fn names<'n>(&'n self, value: Value<'n>) -> Option<Names<'n>> {
        match value {
            Value::String(collection) => Some((self.database, collection)),
            Value::Document(names) => {
                let text = |name| last_value(names, name).and_then(|value| value.as_str());
                Some((text("db").unwrap_or(self.database), text("coll")?))
            }
            _ => None,
        }
    }

    fn writes(&self, output: Names<'_>, wanted: ActionSet) -> bool {
        self.allows(output, wanted.and(self.written))
    }

    fn allows(&self, (database, collection): Names<'_>, wanted: ActionSet) -> bool {
        if wanted == FIND {
            let (database, collection) = (database.to_owned(), collection.to_owned());
            self.read.borrow_mut().push(Namespace { database, collection });
        }
        (self.is_allowed)(Securable::Collection(database, collection), wanted)
    }
}

/// The name and the argument of a stage.
fn only_field<'a>(stage: &Value<'a>) -> Option<(&'a str, Value<'a>)> {
    let stage = stage.as_document()?;
    let (name, _) = stage.iter().next()?;
    Some((name, last_value(stage, name)?))
}

/// The value of a field. A client can send a field several times, and parsing keeps the last one.
fn last_value<'a>(document: DocRef<'a>, name: &str) -> Option<Value<'a>> {
    document.iter().filter(|(other, _)| *other == name).last().map(|(_, value)| value)
}

fn is_set(options: DocRef<'_>, name: &str) -> bool {
    last_value(options, name).is_some_and(|value| is_truthy(&value))
}
