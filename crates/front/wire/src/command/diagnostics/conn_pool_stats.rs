//! `connPoolStats`: the connections of this node to the others. Each pair of nodes shares one.

use access::action;
use base::Result;
use bson::{Bson, Document, doc};
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};

pub(crate) const SPEC: Spec = Spec {
    any_fields: true,
    needs: Needs::Cluster(action("connPoolStats")),
    audit: Audit::Never,
    ..Spec::asynchronous("connPoolStats", "The connections of this node to the others.", |call| {
        Box::pin(run(call))
    })
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let status = call.state.backend.cluster_status().await;
    let own = status.get_i64("answeredBy").unwrap_or_default();
    let nodes = status.get_array("nodes").map(Vec::as_slice).unwrap_or_default();
    let connected = nodes.iter().filter_map(Bson::as_document).filter(|node| {
        node.get_i64("node").ok() != Some(own) && node.get_str("health").is_ok_and(|health| health == "up")
    });
    let one = doc! { "inUse": 1, "available": 0, "created": 1, "refreshing": 0 };
    let hosts: Document = connected
        .map(|node| (node.get_str("listen").unwrap_or_default().to_owned(), Bson::from(one.clone())))
        .collect();
    let total = i32::try_from(hosts.len()).unwrap_or(i32::MAX);
    let clients = i32::try_from(call.state.clients.all().len()).unwrap_or(i32::MAX);
    let document = doc! {
        "numClientConnections": clients,
        "numAScopedConnections": 0,
        "totalInUse": total,
        "totalAvailable": 0,
        "totalCreated": total,
        "totalRefreshing": 0,
        "pools": {},
        "hosts": hosts,
    };
    Ok(Reply::from_document(&document).ok())
}
