//! Refuses the writes of other clients to what a migration is filling (`catalog::MigratedNames`).
//!
//! `dispatch` calls it before every command. A migration lists a name before it creates the collection. So a copy of the catalog that has
//! the collection also has the name, and only other writes ask the catalog's leader. An undo checks its collections itself.

use base::namespace::BUCKETS_PREFIX;
use base::{Namespace, Result};

use crate::call::Call;
use crate::command::reads::aggregate;
use crate::command::writes::bulk_write;

/// Whether the command may write to a migrated collection, as far as this node knows by itself.
#[inline]
pub(crate) fn may_refuse(call: &Call<'_>) -> bool {
    let mut is_in_doubt = call.spec.name == "dropDatabase";
    for_each_written(call, &mut |name| is_in_doubt |= call.state.backend.may_be_migrated(&name));
    is_in_doubt && !is_migration(call)
}

/// Fails with `IllegalOperation` (20) if it does.
pub(crate) async fn check(call: &Call<'_>) -> Result<()> {
    let settings = call.state.backend.current_settings().await;
    if call.spec.name == "dropDatabase" {
        return settings.migrated().check_database(call.database);
    }
    let mut written = Vec::new();
    for_each_written(call, &mut |name| written.push(name));
    written.iter().try_for_each(|name| settings.migrated().check(name))
}

fn is_migration(call: &Call<'_>) -> bool {
    call.generic.bool("mayBypassWriteBlocking") == Some(true)
        && call.authority.as_ref().is_none_or(|authority| authority.may_restore())
}

/// Visits the collections whose documents or definitions a command changes. If a name is not valid, the command fails by itself.
/// A migration leaves the shards and the search indexes to the operator.
fn for_each_written(call: &Call<'_>, visit: &mut dyn FnMut(Namespace)) {
    let mut visit = |name: Namespace| match name.collection.strip_prefix(BUCKETS_PREFIX) {
        Some(series) => visit(Namespace { collection: series.to_owned(), database: name.database }),
        None => visit(name),
    };
    match call.spec.name {
        "insert" | "update" | "delete" | "findAndModify" | "create" | "collMod" | "convertToCapped"
        | "drop" | "createIndexes" | "dropIndexes" => call.namespace().into_iter().for_each(&mut visit),
        "aggregate" | "mapReduce" => aggregate::output(call).into_iter().for_each(&mut visit),
        "bulkWrite" => bulk_write::namespaces(call).into_iter().flatten().for_each(&mut visit),
        "cloneCollectionAsCapped" => {
            call.namespace_of(call.fields.value("toCollection")).into_iter().for_each(&mut visit);
        }
        "renameCollection" => {
            let names = [call.target.decode().and_then(|from| from.as_str()), call.fields.str("to")];
            names.into_iter().flatten().flat_map(Namespace::parse).for_each(&mut visit);
        }
        _ => {}
    }
}
