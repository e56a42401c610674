//! `dbStats`: the size of a database.

use access::action;
use base::{Namespace, Result};
use bson::Bson;
use monitoring::summary::{long, narrow};
use protocol::reply::Reply;

use super::coll_stats::scale;
use crate::call::{Audit, Call, Needs, Spec};
use crate::command::collections::list_collections::is_gone;
use crate::request::fields::{Accepts, Field, field, ignored};

const FIELDS: &[Field] = &[
    ignored("freeStorage", Accepts::Integer, "the store does not report its free space"),
    field("scale", Accepts::Integer),
];

pub(crate) const SPEC: Spec = Spec {
    aliases: &["dbstats"],
    fields: FIELDS,
    needs: Needs::Database(action("dbStats")),
    audit: Audit::Never,
    ..Spec::asynchronous("dbStats", "The size of a database.", |call| Box::pin(run(call)))
};

#[derive(Default)]
struct Totals {
    collections: u64,
    views: u64,
    documents: u64,
    data_bytes: u64,
    storage_bytes: u64,
    log_bytes: u64,
    indexes: u64,
    index_bytes: u64,
}

async fn run(call: &Call<'_>) -> Result<Reply> {
    let scale = scale(call)?;
    let totals = totals(call).await?;
    // These counts have 64 bits in the reply of a `mongod`, and 32 in the reply of a `mongos`.
    let is_router = !call.state.is_mongod() && !call.state.is_replica_set();
    let count = |number: u64| if is_router { narrow(long(number)) } else { Bson::Int64(long(number)) };
    let mut reply = Reply::new();
    reply.str("db", call.database);
    reply.value("collections", &count(totals.collections));
    reply.value("views", &count(totals.views));
    reply.value("objects", &count(totals.documents));
    reply.f64("avgObjSize", totals.data_bytes as f64 / totals.documents.max(1) as f64);
    reply.f64("dataSize", (totals.data_bytes / scale) as f64);
    reply.f64("storageSize", (totals.storage_bytes.saturating_sub(totals.index_bytes) / scale) as f64);
    reply.value("indexes", &count(totals.indexes));
    reply.f64("indexSize", (totals.index_bytes / scale) as f64);
    reply.f64("totalSize", (totals.storage_bytes / scale) as f64);
    reply.f64("psdbChangeLogSize", (totals.log_bytes / scale) as f64);
    reply.value("scaleFactor", &count(scale));
    let (used, total) = call.state.facts.disk();
    reply.f64("fsUsedSize", (used / scale) as f64);
    reply.f64("fsTotalSize", (total / scale) as f64);
    Ok(reply.ok())
}

async fn totals(call: &Call<'_>) -> Result<Totals> {
    let mut totals = Totals::default();
    for collection in call.state.backend.list_collections(&call.context, call.database).await? {
        if collection.view.is_some() {
            totals.views += 1;
            continue;
        }
        let namespace = Namespace::new(call.database, &collection.name)?;
        let stats = match call.state.backend.collection_stats(&call.context, namespace).await {
            Ok(stats) => stats,
            Err(error) if is_gone(&error) => continue,
            Err(error) => return Err(error),
        };
        totals.collections += 1;
        totals.documents += stats.documents;
        totals.data_bytes += stats.data_bytes;
        totals.storage_bytes += stats.storage_bytes;
        totals.log_bytes += stats.log_bytes.unwrap_or(0);
        totals.indexes += stats.indexes.len() as u64;
        totals.index_bytes += stats.index_bytes();
    }
    Ok(totals)
}
