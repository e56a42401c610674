//! `renameCollection`: gives a collection another name, in the same database or in another one.

use base::limits::NAMESPACE_BYTES_MAX;
use base::namespace::{RESTORE_PREFIX, check_database};
use base::{Code, Error, Namespace, Result};
use bson::doc;
use document::Value;
use protocol::reply::Reply;
use router::command::{RenameCommand, RenameTarget};

use crate::call::{Audit, Call, Needs, Spec};
use crate::checks::audit;
use crate::command::rules;
use crate::request::fields::{Accepts, COLLECTION_UUID, Field, field, ignored, missing_field, required};

const FIELDS: &[Field] = &[
    COLLECTION_UUID,
    field("dropTarget", Accepts::Any),
    ignored("stayTemp", Accepts::Bool, "there are no temporary collections"),
    required("to", Accepts::String),
];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    admin_only: true,
    writes: true,
    needs: Needs::Rule(rules::rename_collection),
    audit: Audit::Always,
    ..Spec::asynchronous("renameCollection", "Gives a collection another name.", |call| Box::pin(run(call)))
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let command = parse(call)?;
    let detail = doc! { "ns": command.from.to_string(), "to": command.to.to_string() };
    let replaced = (command.target != RenameTarget::Keep)
        .then(|| format!("collection {}, if it existed, and gave its name to {}", command.to, command.from));
    call.state.backend.rename_collection(&call.context, command).await?;
    if let Some(replaced) = replaced {
        audit::log_drop(call.client, &replaced);
    }
    audit::describe(call, "renameCollection", detail);
    Ok(Reply::new().ok())
}

fn parse(call: &Call<'_>) -> Result<RenameCommand> {
    let from = match call.target.decode() {
        Some(Value::String(name)) => renamable(name)?,
        None | Some(Value::Null | Value::Undefined) => return Err(missing_field(SPEC.name, SPEC.name)),
        Some(other) => {
            return Err(crate::request::fields::wrong_type(
                SPEC.name,
                SPEC.name,
                other.kind(),
                Accepts::String,
            ));
        }
    };
    let to = call.fields.str("to").unwrap_or_default();
    // Clients can create some collections of the system, so a backup has them.
    let is_restored = from.collection.starts_with(RESTORE_PREFIX)
        && to.split_once('.').is_some_and(|(_, name)| name.starts_with("system."));
    let to = if is_restored { Namespace::parse(to)? } else { renamable(to)? };
    if from == to {
        return Err(Error::new(Code::ILLEGAL_OPERATION, "Can't rename a collection to itself"));
    }
    let target = target(call)?;
    if matches!(target, RenameTarget::DropWithUuid(_)) && from.database != to.database {
        let message = "dropTarget must be a boolean if the collection is renamed to another database";
        return Err(Error::new(Code::INVALID_OPTIONS, message));
    }
    Ok(RenameCommand { from, to, target })
}

/// `dropTarget`: a boolean, or the UUID of the collection to drop. Fails with `TypeMismatch` (14) for other types, and with
/// `InvalidUUID` (207) for other binary values.
fn target(call: &Call<'_>) -> Result<RenameTarget> {
    match call.fields.value("dropTarget") {
        None | Some(Value::Boolean(false)) => Ok(RenameTarget::Keep),
        Some(Value::Boolean(true)) => Ok(RenameTarget::Drop),
        Some(Value::Binary { subtype: 4, bytes }) if bytes.len() == 16 => {
            Ok(RenameTarget::DropWithUuid(bytes.try_into().expect("the length was checked")))
        }
        Some(Value::Binary { .. }) => Err(Error::new(
            Code::INVALID_UUID,
            "dropTarget must be a boolean or a UUID (binary subtype 4, 16 bytes)",
        )),
        Some(other) => Err(Error::type_mismatch(format!(
            "BSON field 'renameCollection.dropTarget' is the wrong type '{}', expected types '[bool, binData]'",
            other.kind().name()
        ))),
    }
}

/// The collection with this full name. Fails with `IllegalOperation` (20) for names that no rename can have, and with
/// `InvalidNamespace` (73) for others that are not valid.
fn renamable(name: &str) -> Result<Namespace> {
    let refuse = |reason: &str| Err(Error::new(Code::ILLEGAL_OPERATION, format!("{name}: {reason}")));
    let (database, collection) = name.split_once('.').unwrap_or((name, ""));
    if collection.starts_with("system.") {
        return refuse("collections of the system cannot be renamed, and none can get such a name");
    }
    if database == "local" && collection.starts_with("oplog.") {
        return refuse("the name is reserved for the oplog");
    }
    if name.contains('$') {
        return refuse("the names of databases and collections have no '$'");
    }
    if name.len() > NAMESPACE_BYTES_MAX && check_database(database).is_ok() {
        return refuse(&format!("a full name has at most {NAMESPACE_BYTES_MAX} bytes"));
    }
    Namespace::parse(name)
}
