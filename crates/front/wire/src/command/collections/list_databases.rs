//! `listDatabases`: lists the databases of the cluster.

use access::{ActionSet, Privileges, Securable, actions};
use base::{Code, Error, Result};
use bson::{Bson, doc};
use protocol::reply::Reply;
use router::command::DatabaseInfo;

use super::list_collections::{matches, parse_filter};
use crate::call::{Audit, Call, Needs, Spec};
use crate::request::fields::{Accepts, Field, field};

const FIELDS: &[Field] = &[
    field("authorizedDatabases", Accepts::Bool),
    field("filter", Accepts::Object),
    field("nameOnly", Accepts::BoolOrNumber),
];

pub(crate) const SPEC: Spec = Spec {
    fields: FIELDS,
    admin_only: true,
    api_v1: true,
    needs: Needs::SignIn,
    audit: Audit::Never,
    ..Spec::asynchronous("listDatabases", "Lists the databases of the cluster.", |call| Box::pin(run(call)))
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let filter = parse_filter(call)?;
    let name_only = call.fields.bool("nameOnly").unwrap_or(false);
    let only_own = lists_only_own(call)?;
    let mut databases = call.state.backend.list_databases(&call.context).await?;
    // These always exist in MongoDB. Here, the catalog has what is in them.
    for name in ["admin", "config", "local"] {
        if let Err(position) = databases.binary_search_by(|database| database.name.as_str().cmp(name)) {
            databases.insert(position, DatabaseInfo { name: name.to_owned(), size_on_disk_bytes: 0 });
        }
    }
    let mut listed = Vec::with_capacity(databases.len());
    let mut total_bytes = 0_i64;
    for database in &databases {
        if only_own.is_some_and(|privileges| !privileges.allow_any_within(&database.name)) {
            continue;
        }
        let bytes = i64::try_from(database.size_on_disk_bytes).unwrap_or(i64::MAX);
        let shown = if name_only {
            doc! { "name": &database.name }
        } else {
            doc! { "name": &database.name, "sizeOnDisk": bytes, "empty": false }
        };
        if !matches(call, &filter, &shown)? {
            continue;
        }
        total_bytes = total_bytes.saturating_add(bytes);
        listed.push(Bson::Document(shown));
    }
    let mut reply = Reply::new();
    reply.values("databases", &listed);
    if !name_only {
        reply.i64("totalSize", total_bytes);
        reply.i64("totalSizeMb", total_bytes / (1024 * 1024));
    }
    Ok(reply.ok())
}

/// The privileges of the client's users, if only the databases that they are about are to be listed. Fails with
/// `Unauthorized` (13) if the client asks for all databases without the right to see them.
fn lists_only_own<'c>(call: &'c Call<'_>) -> Result<Option<&'c Privileges>> {
    const LIST: ActionSet = actions("listDatabases");
    let Some(authority) = &call.authority else { return Ok(None) };
    let sees_all = authority.allows(Securable::Cluster, LIST);
    match call.fields.bool("authorizedDatabases") {
        Some(false) if !sees_all => {
            Err(Error::new(Code::UNAUTHORIZED, "Insufficient permissions to list all databases"))
        }
        None | Some(false) if sees_all => Ok(None),
        _ => Ok(Some(&authority.privileges)),
    }
}
