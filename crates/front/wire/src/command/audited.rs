//! What commands declare to the audit log if that depends on their arguments.
//!
//! Always holds: nothing here fails. A command whose arguments cannot be read will fail itself, and accesses nothing.

use access::Securable;
use access::audit_filter::DataAccess;
use access::audit_filter::Operation::{self, Read, Write};
use base::Namespace;
use document::{DocRef, Value};
use router::command::{CursorId, Scope};

use super::rules::full_target;
use super::spec_of;
use super::writes::bulk_write;
use crate::call::{Audit, Call};
use crate::checks::audited_command::is_filtered;
use crate::checks::authorization::{call_target, pipeline};

/// Reads the collection of the first field, or else the whole database.
pub(super) fn read(call: &Call<'_>) -> Vec<DataAccess> {
    vec![DataAccess::new(Read, call_target(call))]
}

/// Reads the collection whose full name is in the first field.
pub(super) fn read_by_full_name(call: &Call<'_>) -> Vec<DataAccess> {
    vec![DataAccess::new(Read, full_target(call.target.decode().and_then(|name| name.as_str())))]
}

/// Writes the collection of the first field.
pub(super) fn write(call: &Call<'_>) -> Vec<DataAccess> {
    vec![DataAccess::new(Write, call_target(call))]
}

pub(super) fn find_and_modify(call: &Call<'_>) -> Vec<DataAccess> {
    [read(call), write(call)].concat()
}

pub(super) fn bulk_write(call: &Call<'_>) -> Vec<DataAccess> {
    bulk_write::namespaces(call).iter().flatten().map(|name| of_collection(Write, name)).collect()
}

pub(super) fn aggregate(call: &Call<'_>) -> Vec<DataAccess> {
    let Some(Value::Array(stages)) = call.fields.value("pipeline") else { return Vec::new() };
    pipeline::accesses(call.database, call.target.decode().and_then(|name| name.as_str()), stages)
}

/// An explanation tells how many documents match, and writes nothing.
pub(super) fn explain(call: &Call<'_>) -> Vec<DataAccess> {
    let Some(Value::Document(DocRef::Raw(inner))) = call.target.decode() else { return Vec::new() };
    let Ok(inner) = spec_of(call.state, inner).and_then(|spec| call.nested(spec, inner)) else {
        return Vec::new();
    };
    let Audit::Data(accesses) = inner.spec.audit else { return Vec::new() };
    accesses(&inner).into_iter().map(|access| DataAccess { operation: Read, ..access }).collect()
}

pub(super) fn get_more(call: &Call<'_>) -> Vec<DataAccess> {
    let Some(Value::Int64(cursor)) = call.target.decode() else { return Vec::new() };
    if let Some(watch) = call.state.backend.cursor_watch(CursorId(cursor)) {
        return match &watch.scope {
            Scope::Collection(name) => vec![of_collection(Read, name)],
            Scope::Database(database) => vec![DataAccess::new(Read, Securable::Database(database))],
            Scope::Cluster => vec![DataAccess::new(Read, Securable::Cluster)],
            // A backup was recorded when it began.
            Scope::Everything => Vec::new(),
        };
    }
    let own = call.fields.str("collection").filter(|name| !name.starts_with("$cmd."));
    let own = own.map(|name| DataAccess::new(Read, Securable::Collection(call.database, name)));
    let others = call.state.backend.cursor_inputs(CursorId(cursor)).unwrap_or_default();
    others.iter().map(|name| of_collection(Read, name)).chain(own).collect()
}

/// Any node may get the end of a transaction, so it is recorded if any write of this user could have been.
pub(super) fn end_transaction(call: &Call<'_>) -> bool {
    is_filtered(call, [&DataAccess::new(Write, Securable::Cluster)])
}

/// For commands that only show something if they have no arguments.
pub(super) fn has_setting(call: &Call<'_>) -> bool {
    const ONLY_SHOW: [&str; 4] = ["authorities", "dryRun", "explain", "progress"];
    call.spec
        .fields
        .iter()
        .any(|field| !ONLY_SHOW.contains(&field.name) && call.fields.element(field.name).is_some())
}

fn of_collection(operation: Operation, name: &Namespace) -> DataAccess {
    DataAccess::new(operation, Securable::Collection(&name.database, &name.collection))
}
