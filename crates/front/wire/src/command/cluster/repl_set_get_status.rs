//! `replSetGetStatus`: shows the nodes of the cluster as members of a replica set.
//!
//! The leader of the catalog is shown as PRIMARY. Each shard has its own primary, which `psdbStatus` shows. There is no
//! oplog, and every node that is up reads current data, so all positions in the oplog are the present time of the hybrid clock.

use access::action;
use base::id::CATALOG_SHARD;
use base::{Code, Error, Result, Timestamp};
use bson::{Bson, DateTime, Document, doc};
use monitoring::summary::narrow;
use protocol::reply::Reply;

use crate::call::{Audit, Call, Needs, Spec};
use crate::node::replica_set::ReplicaSet;
use crate::request::fields::{Accepts, Field, ignored};

const FIELDS: &[Field] =
    &[ignored("initialSync", Accepts::BoolOrNumber, "there is no initial sync; the catalog places replicas")];

pub(crate) const SPEC: Spec = Spec {
    any_fields: true,
    fields: FIELDS,
    admin_only: true,
    needs: Needs::Cluster(action("replSetGetStatus")),
    audit: Audit::Never,
    ..Spec::asynchronous(
        "replSetGetStatus",
        "The nodes of the cluster as members of a replica set.",
        |call| Box::pin(run(call)),
    )
};

/// MongoDB's numbers for the states of a member.
const PRIMARY: i32 = 1;
const SECONDARY: i32 = 2;
const ARBITER: i32 = 7;
const DOWN: i32 = 8;

async fn run(call: &Call<'_>) -> Result<Reply> {
    let set = call.state.monitored_set();
    // Health checks initiate the set, and so name the address for clients, only after this error.
    if call.state.is_mongod()
        && call.state.is_replica_set()
        && set.lacks_initiation(&call.state.backend.settings())
    {
        return Err(Error::new(Code::NOT_YET_INITIALIZED, "no replset config has been received"));
    }
    // Connectors open a change stream at this time. Asking the nodes advances their clocks past it, so later writes have later times.
    let now = call.state.backend.operation_time();
    let status = call.state.backend.cluster_status().await;
    let date = DateTime::from_millis(call.state.clock.wall_ms());
    let nodes = status.get_array("nodes").map(Vec::as_slice).unwrap_or_default();
    let members: Vec<Document> =
        nodes.iter().filter_map(Bson::as_document).map(|node| member(node, &set, now, date)).collect();
    let state = |member: &Document| member.get_i32("state").unwrap_or(DOWN);
    let mine = members.iter().find(|member| member.contains_key("self")).map_or(DOWN, state);
    let voters = i32::try_from(members.len()).unwrap_or(i32::MAX);
    let document = doc! {
        "set": &set.name,
        "date": date,
        "myState": mine,
        "term": set.term(),
        "syncSourceHost": "",
        "syncSourceId": -1,
        "majorityVoteCount": voters / 2 + 1,
        "votingMembersCount": voters,
        "writableVotingMembersCount": voters - i32::try_from(set.witnesses.len()).unwrap_or(0),
        "optimes": optimes(&set, now),
        "members": members,
    };
    Ok(Reply::from_document(&document).ok())
}

fn optimes(set: &ReplicaSet, now: Timestamp) -> Document {
    let (time, date) = (set.operation_time(now), DateTime::from_millis(now.millis()));
    doc! {
        "lastCommittedOpTime": &time,
        "lastCommittedWallTime": date,
        "readConcernMajorityOpTime": &time,
        "appliedOpTime": &time,
        "durableOpTime": &time,
        "writtenOpTime": &time,
        "lastAppliedWallTime": date,
        "lastDurableWallTime": date,
        "lastWrittenWallTime": date,
    }
}

/// `asked` is when the node has answered, or has failed to.
fn member(node: &Document, set: &ReplicaSet, now: Timestamp, asked: DateTime) -> Document {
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
        _ if node.get_bool("witness").unwrap_or(false) => (ARBITER, "ARBITER"),
        (true, true) => (PRIMARY, "PRIMARY"),
        (true, false) => (SECONDARY, "SECONDARY"),
    };
    let (time, time_ms) = match up {
        true => (set.operation_time(now), now.millis()),
        // MongoDB's values for an unknown position.
        false => (doc! { "ts": bson::Timestamp { time: 0, increment: 0 }, "t": -1_i64 }, 0),
    };
    let mut member = doc! {
        "_id": narrow(id),
        "name": set.host(id).unwrap_or(node.get_str("listen").unwrap_or_default()),
        "health": if up { 1.0 } else { 0.0 },
        "state": state,
        "stateStr": words,
        "uptime": narrow(node.get_i64("uptimeSeconds").unwrap_or_default()),
        "optime": time,
        "optimeDate": DateTime::from_millis(time_ms),
        // No node copies from one other node: each shard has its own primary.
        "syncSourceHost": "",
        "syncSourceId": -1,
        "infoMessage": "",
        "configVersion": 1,
        "configTerm": narrow(set.term()),
        "lastHeartbeatMessage": node.get_str("reason").unwrap_or_default(),
    };
    if id == i64::from(set.own.get()) {
        member.insert("self", true);
    } else {
        member.insert("lastHeartbeat", asked);
    }
    member
}
