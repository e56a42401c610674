//! `replSetGetConfig`: shows the nodes of the cluster as the configuration of a replica set. The catalog has the real one.

use access::action;
use base::Result;
use bson::{Bson, Document, doc};
use monitoring::summary::narrow;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::node::replica_set::ReplicaSet;
use crate::request::fields::{Accepts, Field, field};

const FIELDS: &[Field] = &[field("commitmentStatus", Accepts::Bool)];

pub(crate) const SPEC: Spec = Spec {
    any_fields: true,
    fields: FIELDS,
    admin_only: true,
    needs: Needs::Cluster(action("replSetGetConfig")),
    audit: Audit::Never,
    ..Spec::asynchronous("replSetGetConfig", "The nodes of the cluster as a replica set.", |call| {
        Box::pin(run(call))
    })
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    let status = call.state.backend.cluster_status().await;
    let nodes = status.get_array("nodes").map(Vec::as_slice).unwrap_or_default();
    let set = call.state.monitored_set();
    let members = nodes.iter().filter_map(Bson::as_document).map(|node| member(node, &set));
    let members: Vec<Document> = members.collect();
    let config = doc! {
        "_id": &set.name,
        "version": 1,
        "term": narrow(set.term()),
        "members": members,
        "protocolVersion": 1_i64,
        "writeConcernMajorityJournalDefault": true,
        "settings": { "chainingAllowed": false, "heartbeatIntervalMillis": 2000, "getLastErrorModes": {} },
    };
    let mut reply = Reply::new();
    reply.value("config", &Bson::Document(config));
    if call.fields.bool("commitmentStatus") == Some(true) {
        reply.bool("commitmentStatus", true);
    }
    Ok(reply.ok())
}

fn member(node: &Document, set: &ReplicaSet) -> Document {
    let id = node.get_i64("node").unwrap_or_default();
    let is_witness = node.get_bool("witness").unwrap_or(false);
    doc! {
        "_id": narrow(id),
        "host": set.host(id).unwrap_or(node.get_str("listen").unwrap_or_default()),
        "arbiterOnly": is_witness,
        "buildIndexes": true,
        "hidden": false,
        "priority": if is_witness { 0.0 } else { 1.0 },
        "tags": {},
        "secondaryDelaySecs": 0_i64,
        "votes": 1,
    }
}
