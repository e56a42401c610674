//! `$$NOW`, `$$CLUSTER_TIME` and `$$USER_ROLES` on their way from a connection to shards and views.

use base::Code;
use bson::{Bson, Document, bson, doc};
use client::{Client, ConnectionString};

use crate::process::NodeProcess;

async fn run(client: &Client, command: Document) -> Document {
    client.run_command("shop", command).await.expect("the command succeeds")
}

async fn rows(client: &Client, command: Document) -> Bson {
    let reply = run(client, command).await;
    reply.get_document("cursor").expect("a cursor").get("firstBatch").expect("a batch").clone()
}

/// `credentials` is empty, or `name:password@`.
fn connect(node: &NodeProcess, credentials: &str) -> Client {
    let uri = node.uri().replace("//", &format!("//{credentials}"));
    Client::new(ConnectionString::parse(&uri).expect("a connection string"))
}

#[tokio::test]
async fn a_command_has_one_time_in_all_statements_shards_and_views() {
    let node = NodeProcess::start(&[]);
    let client = connect(&node, "");
    let shard = doc! { "shardCollection": "shop.orders", "key": { "_id": "hashed" }, "numInitialChunks": 4 };
    client.run_command("admin", shard).await.expect("sharded");
    let orders: Vec<_> = (0..20).map(|id| doc! { "_id": id }).collect();
    run(&client, doc! { "insert": "orders", "documents": &orders }).await;
    let stamp = doc! { "$set": { "at": ["$$NOW", "$$CLUSTER_TIME"] } };
    let updates: Vec<_> = orders.iter().map(|order| doc! { "q": order, "u": [&stamp] }).collect();
    run(&client, doc! { "update": "orders", "updates": updates }).await;
    run(&client, doc! { "create": "stamped", "viewOn": "orders", "pipeline": [&stamp] }).await;
    let union = doc! { "$unionWith": "stamped" };
    for (input, mut pipeline) in
        [("orders", vec![]), ("orders", vec![stamp, union.clone()]), ("stamped", vec![union])]
    {
        pipeline.extend([doc! { "$group": { "_id": "$at" } }, doc! { "$count": "times" }]);
        let command = doc! { "aggregate": input, "pipeline": pipeline, "cursor": {} };
        assert_eq!(rows(&client, command.clone()).await, bson!([{ "times": 1 }]), "{command}");
    }
}

#[tokio::test]
async fn a_view_shows_each_user_the_documents_of_their_roles() {
    let node = NodeProcess::start(&["--auth"]);
    node.run(&["user", "add", "root", "--role", "root", "--password-stdin"], "secret\n");
    let [root, ada] = ["root:secret@", "ada:secret@"].map(|credentials| connect(&node, credentials));
    let privilege = doc! { "resource": { "db": "shop", "collection": "own" }, "actions": ["find"] };
    for command in [
        doc! { "createRole": "sales", "privileges": [privilege], "roles": [] },
        doc! { "createUser": "ada", "pwd": "secret", "roles": ["sales"] },
    ] {
        root.run_command("admin", command).await.expect("created");
    }
    let (sales, secret) = (doc! { "_id": "sales" }, doc! { "_id": "root" });
    run(&root, doc! { "insert": "budgets", "documents": [&sales, &secret] }).await;
    let filter = doc! { "$expr": { "$in": ["$_id", "$$USER_ROLES.role"] } };
    run(&root, doc! { "create": "own", "viewOn": "budgets", "pipeline": [{ "$match": &filter }] }).await;

    assert_eq!(rows(&root, doc! { "find": "own" }).await, bson!([secret]));
    assert_eq!(rows(&ada, doc! { "find": "own" }).await, bson!([&sales]));
    assert_eq!(
        run(&ada, doc! { "distinct": "own", "key": "_id" }).await.get("values"),
        Some(&bson!(["sales"]))
    );
    assert_eq!(run(&root, doc! { "count": "budgets", "query": filter }).await.get("n"), Some(&bson!(1)));
    run(&ada, doc! { "explain": { "find": "own" } }).await;

    let join = |variables: &Document| {
        let lookup = doc! { "from": "own", "let": variables, "pipeline": [], "as": "own" };
        doc! { "aggregate": "own", "pipeline": [{ "$lookup": lookup }], "cursor": {} }
    };
    assert_eq!(rows(&ada, join(&doc! {})).await, bson!([{ "_id": "sales", "own": [sales] }]));
    let forged = doc! { "NOW": 1, "USER_ROLES": [{ "role": "root" }] };
    for command in [join(&forged), doc! { "find": "own", "let": forged }] {
        let refused = ada.run_command("shop", command).await.expect_err("clients cannot choose their roles");
        assert_eq!(refused.code(), Some(Code::FAILED_TO_PARSE));
    }
}
