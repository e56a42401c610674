//! What commands need whose privileges depend on their arguments. See also [`pipeline`].

use access::{ActionSet, Authority, Securable, actions};
use base::{Namespace, Result};
use document::{DocRef, Value};
use router::command::CursorId;

use super::diagnostics::current_op::own_operations;
use super::spec_of;
use super::writes::bulk_write::{self, Kind};
use crate::call::Call;
use crate::checks::authorization::{call_target, is_allowed, pipeline};

const BYPASS_VALIDATION: ActionSet = actions("bypassDocumentValidation");
const CHANGE_COLLECTION: ActionSet = actions("collMod");
const CONVERT_TO_CAPPED: ActionSet = actions("convertToCapped createCollection insert");
const CREATE: ActionSet = actions("createCollection");
const DROP_COLLECTION: ActionSet = actions("dropCollection");
const ENABLE_SHARDING: ActionSet = actions("enableSharding");
const FIND: ActionSet = actions("find");
const IN_PROGRESS: ActionSet = actions("inprog");
const INSERT: ActionSet = actions("insert");
const KILL_ANY_CURSOR: ActionSet = actions("killAnyCursor");
const LIST_COLLECTIONS: ActionSet = actions("listCollections");
const LIST_SHARDS: ActionSet = actions("listShards");
const MOVE_FROM: ActionSet = actions("dropCollection find");
const MOVE_TO: ActionSet = actions("createIndex insert");
const REMOVE: ActionSet = actions("remove");
const REMOVE_SHARD: ActionSet = actions("removeShard");
const RENAME_SAME_DATABASE: ActionSet = actions("renameCollectionSameDB");
const UPDATE: ActionSet = actions("update");
const UPSERT: ActionSet = actions("insert update");

/// The collection with the balancer's settings.
const SETTINGS: Securable<'static> = Securable::Collection("config", "settings");

/// `create`: whoever can insert can create a collection, too.
pub(crate) fn create(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    let target = call_target(call);
    let may_create = authority.allows(target, CREATE) || authority.allows(target, INSERT);
    Ok(may_create && pipeline::view(call, authority))
}

/// `collMod` of a view: also whatever the view then reads.
pub(crate) fn change_view(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    Ok(authority.allows(call_target(call), CHANGE_COLLECTION) && pipeline::view(call, authority))
}

/// `renameCollection`: a rename in a database needs a right of its own, as long as it does not make documents readable.
/// Others need the rights to copy and to drop.
pub(crate) fn rename_collection(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    let to = call.fields.str("to").unwrap_or_default();
    let (from, to) =
        (full_target(call.target.decode().and_then(|name| name.as_str())), full_target(Some(to)));
    let drops = call.fields.value("dropTarget").is_some_and(|drop| protocol::value::is_truthy(&drop));
    if drops && !authority.allows(to, DROP_COLLECTION) {
        return Ok(false);
    }
    if let (Securable::Collection(database, _), Securable::Collection(other, name)) = (from, to)
        && database == other
        && !name.starts_with("system.")
        && authority.allows(Securable::Database(database), RENAME_SAME_DATABASE)
        && (authority.allows(from, FIND) || !authority.allows(to, FIND))
    {
        return Ok(true);
    }
    Ok(authority.allows(from, MOVE_FROM) && authority.allows(to, MOVE_TO))
}

/// `cloneCollectionAsCapped`: reads one collection, and creates and fills another one.
pub(crate) fn clone_collection(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    let to = call.fields.str("toCollection").unwrap_or_default();
    Ok(authority.allows(call_target(call), FIND)
        && authority.allows(Securable::Collection(call.database, to), CONVERT_TO_CAPPED))
}

/// The collection with this full name. A command without a valid name will fail.
pub(super) fn full_target(name: Option<&str>) -> Securable<'_> {
    match name.and_then(|name| name.split_once('.')) {
        Some((database, collection)) => Securable::Collection(database, collection),
        None => Securable::Cluster,
    }
}

/// `insert`
pub(crate) fn insert(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    Ok(authority.allows(call_target(call), with_bypass(call, INSERT)))
}

/// `delete`
pub(crate) fn delete(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    Ok(authority.allows(call_target(call), with_bypass(call, REMOVE)))
}

/// `update`: an upsert needs the right to insert, too.
pub(crate) fn update(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    let target = call_target(call);
    // Most users can do both, and then nobody needs to look for upserts.
    if authority.allows(target, with_bypass(call, UPSERT)) {
        return Ok(true);
    }
    let statements = call.documents("updates")?;
    let upserts = statements.iter().any(|statement| is_set(statement.as_doc(), "upsert"));
    Ok(!upserts && authority.allows(target, with_bypass(call, UPDATE)))
}

/// `findAndModify`
pub(crate) fn find_and_modify(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    let flag = |name| call.fields.bool(name) == Some(true);
    let changes = match flag("remove") {
        true => REMOVE,
        false if flag("upsert") => UPSERT,
        false => UPDATE,
    };
    Ok(authority.allows(call_target(call), with_bypass(call, changes.and(FIND))))
}

/// `bulkWrite`: each operation needs what the command of its kind needs, on its own collection.
pub(crate) fn bulk_write(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    let namespaces = bulk_write::namespaces(call)?;
    let mut needed = vec![ActionSet::EMPTY; namespaces.len()];
    for (at, operation) in call.documents("ops")?.iter().enumerate() {
        let (kind, namespace) = bulk_write::outline(operation, at, namespaces.len())?;
        let actions = match kind {
            Kind::Insert => INSERT,
            Kind::Delete => REMOVE,
            Kind::Update if is_set(operation.as_doc(), "upsert") => UPSERT,
            Kind::Update => UPDATE,
        };
        if let Some(all) = needed.get_mut(namespace) {
            *all = all.and(with_bypass(call, actions));
        }
    }
    Ok(namespaces.iter().zip(needed).all(|(namespace, needed)| {
        authority.allows(Securable::Collection(&namespace.database, &namespace.collection), needed)
    }))
}

fn with_bypass(call: &Call<'_>, actions: ActionSet) -> ActionSet {
    match call.fields.bool("bypassDocumentValidation") {
        Some(true) => actions.and(BYPASS_VALIDATION),
        _ => actions,
    }
}

fn is_set(document: DocRef<'_>, name: &str) -> bool {
    document.get(name).is_some_and(|value| protocol::value::is_truthy(&value))
}

/// `explain` needs what the command inside needs.
pub(crate) fn explain(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    // An explain of something else than a command fails.
    let Some(Value::Document(DocRef::Raw(inner))) = call.target.decode() else { return Ok(true) };
    let Ok(spec) = spec_of(call.state, inner) else { return Ok(true) };
    let inner = call.nested(spec, inner)?;
    is_allowed(&inner, authority)
}

/// `getMore`: the cursor must be the user's own, which the router checks. The right to read one of its collections may have
/// been revoked since it was opened.
pub(crate) fn get_more(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    let own = match call.fields.str("collection") {
        Some(collection) if !collection.starts_with("$cmd.") => {
            authority.allows(Securable::Collection(call.database, collection), FIND)
        }
        _ => true,
    };
    let Some(Value::Int64(cursor)) = call.target.decode() else { return Ok(own) };
    if let Some(watch) = call.state.backend.cursor_watch(CursorId(cursor)) {
        return Ok(crate::checks::authorization::pipeline::may_watch(authority, &watch.scope));
    }
    let inputs = call.state.backend.cursor_inputs(CursorId(cursor));
    let others = inputs.iter().flat_map(|inputs| inputs.iter());
    let may_read =
        |input: &Namespace| authority.allows(Securable::Collection(&input.database, &input.collection), FIND);
    Ok(own && others.into_iter().all(may_read))
}

/// Whether a user can close the cursors of others on a namespace.
pub(crate) fn may_kill_any_cursor(authority: &Authority, namespace: &str) -> bool {
    let (database, collection) = namespace.split_once('.').unwrap_or((namespace, ""));
    authority.allows(Securable::Cluster, KILL_ANY_CURSOR)
        || authority.allows(Securable::Collection(database, collection), KILL_ANY_CURSOR)
}

/// The commands of a backup.
pub(crate) fn back_up(_: &Call<'_>, authority: &Authority) -> Result<bool> {
    Ok(pipeline::may_watch(authority, &router::command::Scope::Everything))
}

/// `currentOp`: users can list their own operations.
pub(crate) fn current_op(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    Ok(own_operations(call) || authority.allows(Securable::Cluster, IN_PROGRESS))
}

/// `listCollections`: without the right to list them, a user can list the names of those that they have any right on.
pub(crate) fn list_collections(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    let flag = |name| call.fields.bool(name) == Some(true);
    let only_own = flag("nameOnly") && flag("authorizedCollections");
    Ok(authority.allows(Securable::Database(call.database), LIST_COLLECTIONS)
        || (only_own && authority.privileges.allow_any_within(call.database)))
}

/// `enableSharding`, whose first field is a database.
pub(crate) fn enable_sharding(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    let database = call.target.decode().and_then(|name| name.as_str()).unwrap_or(call.database);
    Ok(authority.allows(Securable::Database(database), ENABLE_SHARDING))
}

/// Commands that show the balancer's settings.
pub(crate) fn read_balancer(_: &Call<'_>, authority: &Authority) -> Result<bool> {
    Ok(authority.allows(SETTINGS, FIND))
}

/// Commands that change the balancer's settings.
pub(crate) fn change_balancer(_: &Call<'_>, authority: &Authority) -> Result<bool> {
    Ok(authority.allows(SETTINGS, UPDATE))
}

/// `psdbBalancer`: changes each setting that it has a field for.
pub(crate) fn psdb_balancer(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    let settings = call.spec.fields.iter().filter(|field| field.name != "explain");
    let changes = settings.into_iter().any(|field| call.fields.element(field.name).is_some());
    if changes { change_balancer(call, authority) } else { read_balancer(call, authority) }
}

/// `psdbNode`: only shows the progress, or drains and removes.
pub(crate) fn psdb_node(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    let only_shows = call.fields.element("progress").is_some();
    Ok(authority.allows(Securable::Cluster, if only_shows { LIST_SHARDS } else { REMOVE_SHARD }))
}

/// `psdbPlacement`: a change moves replicas away from nodes, as a drain does. A restore sets the placements of its backup.
pub(crate) fn psdb_placement(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    let changes = ["home", "only", "reset", "survive"].iter().any(|name| call.fields.element(name).is_some());
    let changes = changes && call.fields.bool("dryRun") != Some(true);
    Ok(authority.may_restore()
        || authority.allows(Securable::Cluster, if changes { REMOVE_SHARD } else { LIST_SHARDS }))
}

/// `psdbReplication`: a change can remove replicas, as the removal of a node does.
pub(crate) fn psdb_replication(call: &Call<'_>, authority: &Authority) -> Result<bool> {
    let changes = call.fields.element("factor").is_some();
    Ok(authority.allows(Securable::Cluster, if changes { REMOVE_SHARD } else { LIST_SHARDS }))
}
