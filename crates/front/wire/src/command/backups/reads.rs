//! `psdbDefinitions`, `psdbScan` and `psdbChanges`: cursors over everything that a backup stores.

use base::{CollectionId, Error, Result};
use document::Value;
use futures::FutureExt;
use futures::future::BoxFuture;
use monitoring::usage::LatencyKind;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::checks::audit;
use crate::command::reads::find::first_batch;
use crate::command::rules;
use crate::request::fields::{Accepts, field};

pub(crate) const DEFINITIONS: Spec = Spec {
    fields: &[field("whole", Accepts::Bool)],
    admin_only: true,
    latency: LatencyKind::None,
    needs: Needs::Rule(rules::back_up),
    audit: Audit::Always,
    ..Spec::asynchronous(
        "psdbDefinitions",
        "Collections, views, users and roles, for a backup. Specific to PSDB.",
        definitions,
    )
};

pub(crate) const SCAN: Spec = Spec {
    fields: &[field("after", Accepts::Object)],
    admin_only: true,
    latency: LatencyKind::None,
    needs: Needs::Rule(rules::back_up),
    audit: Audit::Always,
    ..Spec::asynchronous(
        "psdbScan",
        "A snapshot of a collection's documents, for a backup. Specific to PSDB.",
        |call| Box::pin(scan(call)),
    )
};

pub(crate) const CHANGES: Spec = Spec {
    fields: &[field("after", Accepts::String)],
    admin_only: true,
    latency: LatencyKind::None,
    needs: Needs::Rule(rules::back_up),
    audit: Audit::Always,
    ..Spec::asynchronous(
        "psdbChanges",
        "The raw changes of the whole cluster, for a backup. Specific to PSDB.",
        changes,
    )
};

fn definitions<'c>(call: &'c Call<'_>) -> BoxFuture<'c, Result<Reply>> {
    let is_whole = call.fields.bool("whole").unwrap_or(true);
    // With the value 2, a tool says that it checks the cluster's encryption itself.
    let is_earlier = !matches!(call.target.decode(), Some(Value::Int32(2)));
    async move {
        if is_earlier {
            call.state.backend.admit_earlier_tool().await?;
        }
        call.state.backend.definitions(&call.context, is_whole).await.map(first_batch)
    }
    .boxed()
}

async fn scan(call: &Call<'_>) -> Result<Reply> {
    let Some(Value::Int64(id)) = call.target.decode() else {
        return Err(Error::type_mismatch("psdbScan needs the id of a collection, as a long"));
    };
    let id = CollectionId(id.cast_unsigned());
    if call.state.audit_log().is_some()
        && let Some(record) = call.state.backend.known_collections().iter().find(|record| record.id == id)
    {
        audit::describe(call, SCAN.name, bson::doc! { "ns": record.namespace.to_string() });
    }
    let id_of = |after: document::DocBuf| {
        after
            .as_raw()
            .get("_id")
            .map(|id| id.to_bson())
            .ok_or_else(|| Error::bad_value("'after' needs an _id"))
    };
    let after = call.document("after").map(id_of).transpose()?;
    call.state.backend.scan(&call.context, id, after).await.map(first_batch)
}

fn changes<'c>(call: &'c Call<'_>) -> BoxFuture<'c, Result<Reply>> {
    let after = call.fields.str("after").map(str::to_owned);
    async move { call.state.backend.changes(&call.context, after).await.map(first_batch) }.boxed()
}
