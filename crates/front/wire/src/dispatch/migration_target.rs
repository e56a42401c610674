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
    for_each_written(call, &mut |database, name| {
        is_in_doubt |= call.state.backend.may_be_migrated(database, name)
    });
    is_in_doubt && !is_migration(call)
}

/// Fails with `IllegalOperation` (20) if it does.
pub(crate) async fn check(call: &Call<'_>) -> Result<()> {
    let settings = call.state.backend.current_settings().await;
    if call.spec.name == "dropDatabase" {
        return settings.migrated().check_database(call.database);
    }
    let mut written = Vec::new();
    for_each_written(call, &mut |database, name| written.extend(Namespace::new(database, name)));
    written.iter().try_for_each(|name| settings.migrated().check(name))
}

fn is_migration(call: &Call<'_>) -> bool {
    call.generic.bool("mayBypassWriteBlocking") == Some(true)
        && call.authority.as_ref().is_none_or(|authority| authority.may_restore())
}

/// Visits the collections whose documents or definitions a command changes. If a name is not valid, the command fails by itself.
/// A migration leaves the shards and the search indexes to the operator.
fn for_each_written(call: &Call<'_>, visit: &mut dyn FnMut(&str, &str)) {
    let mut visit =
        |database: &str, name: &str| visit(database, name.strip_prefix(BUCKETS_PREFIX).unwrap_or(name));
    let target = || call.target.decode().and_then(|name| name.as_str());
    match call.spec.name {
        "insert" | "update" | "delete" | "findAndModify" | "create" | "collMod" | "convertToCapped"
        | "drop" | "createIndexes" | "dropIndexes" => {
            target().into_iter().for_each(|name| visit(call.database, name))
        }
        "aggregate" | "mapReduce" => {
            aggregate::output(call).iter().for_each(|name| visit(&name.database, &name.collection));
        }
        "bulkWrite" => {
            bulk_write::namespaces(call)
                .iter()
                .flatten()
                .for_each(|name| visit(&name.database, &name.collection));
        }
        "cloneCollectionAsCapped" => {
            call.fields.str("toCollection").into_iter().for_each(|name| visit(call.database, name))
        }
        "renameCollection" => {
            let names = [target(), call.fields.str("to")].into_iter().flatten();
            names.filter_map(|name| name.split_once('.')).for_each(|(database, name)| visit(database, name));
        }
        _ => {}
    }
}
