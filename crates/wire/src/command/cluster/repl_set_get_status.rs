//! `replSetGetStatus`: shows the nodes of the cluster as members of a replica set.
//!
//! The leader of the catalog is shown as PRIMARY. Each shard has its own primary, which `psdbStatus` shows.

use access::action;
use base::id::CATALOG_SHARD;
use base::{Code, Error, Result, Timestamp};
use bson::{Bson, Document, doc};
use futures::FutureExt;
use futures::future::BoxFuture;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::fields::{Accepts, Field, ignored};
use crate::replica_set::ReplicaSet;

const FIELDS: &[Field] =
    &[ignored("initialSync", Accepts::BoolOrNumber, "there is no initial sync; the catalog places replicas")];

pub(crate) const SPEC: Spec = Spec {
    any_fields: true,
    fields: FIELDS,
    admin_only: true,
    needs: Needs::Cluster(action("replSetGetStatus")),
    audit: Audit::Never,
    ..Spec::asynchronous("replSetGetStatus", "The nodes of the cluster as members of a replica set.", run)
};

/// MongoDB's numbers for the states of a member.
const PRIMARY: i32 = 1;
const SECONDARY: i32 = 2;
const DOWN: i32 = 8;

fn run<'c>(call: &'c Call<'_>) -> BoxFuture<'c, Result<Reply>> {
    async move {
        let status = call.state.backend.cluster_status().await;
        let own = status.get_i64("answeredBy").unwrap_or_default();
        let nodes = status.get_array("nodes").map(Vec::as_slice).unwrap_or_default();
        let mut members: Vec<Document> =
            nodes.iter().filter_map(Bson::as_document).map(|node| member(node, own)).collect();
        let set = call.state.topology().set;
        if let Some(set) = &set {
            // Health checks initiate the set, and so name the address for clients, only after this error.
            if call.state.is_mongod() && set.lacks_initiation(&call.state.backend.settings()) {
                return Err(Error::new(Code::NOT_YET_INITIALIZED, "no replset config has been received"));
            }
            members.iter_mut().for_each(|member| complete(member, set, call.state.backend.operation_time()));
        }
        let state = |member: &Document| member.get_i32("state").unwrap_or(DOWN);
        let mine = members.iter().find(|member| member.contains_key("self")).map_or(DOWN, state);
        let voters = i32::try_from(members.len()).unwrap_or(i32::MAX);
        let mut document = doc! {
            "set": set.as_ref().map_or(status.get_str("cluster").unwrap_or_default(), |set| &set.name),
            "date": bson::DateTime::from_millis(call.state.clock.wall_ms()),
            "myState": mine,
            "majorityVoteCount": voters / 2 + 1,
            "votingMembersCount": voters,
            "members": members.into_iter().map(Bson::Document).collect::<Vec<_>>(),
        };
        document.extend(set.iter().map(|set| ("term".to_owned(), Bson::Int64(set.term()))));
        Ok(Reply::from_document(&document).ok())
    }
    .boxed()
}

/// Gives a member the address that `hello` names, and the times from which monitors compute its lag. A node that is up reads
/// current data.
fn complete(member: &mut Document, set: &ReplicaSet, now: Timestamp) {
    if let Some(host) = member.get_i64("_id").ok().and_then(|id| set.host(id)) {
        member.insert("name", host);
    }
    if member.get_i32("state").is_ok_and(|state| state != DOWN) {
        member.insert("optime", set.operation_time(now));
        member.insert("optimeDate", bson::DateTime::from_millis(now.millis()));
    }
}

fn member(node: &Document, own: i64) -> Document {
    let id = node.get_i64("node").unwrap_or_default();
    let up = node.get_str("health").is_ok_and(|health| health == "up");
    let replicas = node.get_array("replicas").map(Vec::as_slice).unwrap_or_default();
    let is_catalog = |replica: &&Document| {
        replica.get_i64("shard").ok().and_then(|shard| u64::try_from(shard).ok()) == Some(CATALOG_SHARD.get())
    };
    let catalog = replicas.iter().filter_map(Bson::as_document).find(is_catalog);
    let leads = catalog.is_some_and(|replica| replica.get_str("role").is_ok_and(|role| role == "primary"));
    let (state, words) = match (up, leads) {
        (false, _) => (DOWN, "(not reachable/healthy)"),
        (true, true) => (PRIMARY, "PRIMARY"),
        (true, false) => (SECONDARY, "SECONDARY"),
    };
    let mut member = doc! {
        "_id": id,
        "name": node.get_str("listen").unwrap_or_default(),
        "health": if up { 1.0 } else { 0.0 },
        "state": state,
        "stateStr": words,
        "uptime": node.get_i64("uptimeSeconds").unwrap_or_default(),
    };
    if let Ok(reason) = node.get_str("reason") {
        member.insert("lastHeartbeatMessage", reason);
    }
    if id == own {
        member.insert("self", true);
    }
    member
}
