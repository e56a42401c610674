//! The methods of `sh` and `rs`.

use bson::{Bson, Document, doc};

use super::{Arguments, Built, HELP, Method, ask, converted, method, run_admin, send};
use crate::request::{Answer, Request};

pub(super) const SHARDING_METHODS: &[Method] = &[
    method("abortReshardCollection", "(\"shop.users\")", "abort a change of the shard key", on_name),
    method("balancerCollectionStatus", "(\"shop.users\")", "whether the balancer has work to do", on_name),
    method(
        "enableSharding",
        "(\"shop\")",
        "not needed: every database can have sharded collections",
        |call| {
            let command = doc! { "enableSharding": call.string("database")? };
            run_admin(
                command,
                call.optional().map_or_else(Document::new, |shard| doc! { "primaryShard": shard }),
            )
        },
    ),
    method("getBalancerState", "()", "whether the balancer is on", |_| {
        converted(Request::admin(doc! { "balancerStatus": 1 }, Answer::Field("mode")), |mode| {
            Bson::Boolean(mode.as_str() != Some("off"))
        })
    }),
    HELP,
    method("isBalancerRunning", "()", "the state of the balancer", |_| ask("balancerStatus")),
    method("listShards", "()", "the data nodes", |_| {
        send(Request::admin(doc! { "listShards": 1 }, Answer::Field("shards")))
    }),
    method(
        "moveChunk",
        "(\"shop.users\", {_id: 1}, \"n2\")",
        "move the primary of a document's shard",
        |call| {
            let command = doc! { "moveChunk": call.string("namespace")?, "find": call.document("query")? };
            run_admin(command, doc! { "to": call.string("destination")? })
        },
    ),
    method("reshardCollection", "(\"shop.users\", {city: \"hashed\"})", "change the shard key", with_key),
    method("setBalancerState", "(false)", "switch the balancer on or off", |call| match call.flag() {
        Some(is_on) => ask(if is_on { "balancerStart" } else { "balancerStop" }),
        None => Err(call.error("needs true or false")),
    }),
    method("shardCollection", "(\"shop.users\", {_id: \"hashed\"})", "shard a collection by a key", with_key),
    method("splitAt", "(\"shop.users\", {_id: 0})", "split a shard at a hash", |call| split(call, "middle")),
    method("splitFind", "(\"shop.users\", {_id: 1})", "split the shard of a document", |call| {
        split(call, "find")
    }),
    method("startBalancer", "()", "switch the balancer on", |call| switch_balancer(call, "balancerStart")),
    method("status", "()", "nodes, shards and replicas; 'psdb status' shows them as tables", status),
    method("stopBalancer", "()", "switch the balancer off", |call| switch_balancer(call, "balancerStop")),
];

pub(super) const REPLICA_SET_METHODS: &[Method] = &[
    method("conf", "()", "the nodes as the configuration of a replica set", configuration),
    method("config", "()", "the same as conf", configuration),
    method("hello", "()", "the role of this node", |_| ask("hello")),
    HELP,
    method("initiate", "()", "for setup scripts; 'psdb start --replica-set' needs no initiation", |call| {
        run_admin(doc! { "replSetInitiate": call.optional_document("configuration")? }, Document::new())
    }),
    method("isMaster", "()", "the older form of hello", super::database::is_master),
    method("reconfig", "(rs.conf(), {force: true})", "set the address of a node of 'psdb mongod'", |call| {
        run_admin(doc! { "replSetReconfig": call.document("configuration")? }, call.any_options()?)
    }),
    method("status", "()", "the nodes as members of a replica set", |_| ask("replSetGetStatus")),
];

/// The status always has all details, so the flag that asks for them changes nothing.
pub(super) fn status(call: &mut Arguments) -> Built {
    call.flag();
    ask("psdbStatus")
}

/// A command that is called like its method, and has only a namespace.
fn on_name(call: &mut Arguments) -> Built {
    run_admin(doc! { call.method.clone(): call.string("namespace")? }, Document::new())
}

fn with_key(call: &mut Arguments) -> Built {
    let mut command = doc! { call.method.clone(): call.string("namespace")?, "key": call.document("key")? };
    command.extend(call.flag().map(|unique| ("unique".to_owned(), Bson::Boolean(unique))));
    run_admin(command, call.any_options()?)
}

fn split(call: &mut Arguments, field: &str) -> Built {
    run_admin(doc! { "split": call.string("namespace")?, field: call.document("query")? }, Document::new())
}

fn switch_balancer(call: &mut Arguments, command: &str) -> Built {
    run_admin(doc! { command: 1 }, call.number_or_options("maxTimeMS")?)
}

fn configuration(_: &mut Arguments) -> Built {
    send(Request::admin(doc! { "replSetGetConfig": 1 }, Answer::Field("config")))
}
