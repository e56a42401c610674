//! The commands that show the whole cluster from any node, also while most of it is down.

use std::path::Path;

use bson::{Bson, Document, doc};
use protocol::literal::parse_document;
use server::{Options, Server};
use tokio::net::TcpStream;

use crate::support::{ask, await_reply, endless_read, options, parts, reply, send};

/// Starts a node with a name, which joins the cluster of `other`.
pub(crate) async fn start(directory: &Path, name: &str, other: Option<&Server>) -> Server {
    let join = Vec::from_iter(other.map(|other| other.peer_address().to_string()));
    let options = Options { name: Some(name.to_owned()), join, ..options(&directory.join(name)) };
    Server::start(options.resolve().expect("valid options")).await.expect("starts")
}

pub(crate) async fn run(server: &Server, database: &str, command: &str) -> Document {
    let mut client = TcpStream::connect(server.address()).await.expect("connects");
    let reply = ask(&mut client, database, parse_document(command).expect("a command")).await;
    assert_eq!(reply.get_f64("ok").ok(), Some(1.0), "{reply}");
    reply
}

async fn await_summary(server: &Server, summary: &str) -> Document {
    await_reply(server, doc! { "psdbHealth": 1, "shards": true }, &|health| {
        text(health, "summary") == summary
    })
    .await
}

pub(crate) fn text<'d>(document: &'d Document, name: &str) -> &'d str {
    document.get_str(name).unwrap_or_default()
}

pub(crate) fn suggested(advice: &Document) -> Option<String> {
    Some(advice.get_document("suggestedIndex").ok()?.get_document("key").ok()?.to_string().replace('"', ""))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_verdict_follows_the_loss_of_nodes_and_replies_name_them() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let ash = start(directory.path(), "ash", None).await;
    run(&ash, "test", "{insert: 'c', documents: [{}]}").await;
    let elm = start(directory.path(), "elm", Some(&ash)).await;
    let oak = start(directory.path(), "oak", Some(&ash)).await;
    await_summary(&ash, "3 nodes, every shard has 3 up-to-date copies").await;
    await_reply(&ash, doc! { "psdbStatus": 1 }, &|status| crate::cluster::fewest_voters(status) == Some(3))
        .await;

    oak.stop().await.expect("stops");
    let health = await_summary(&ash, "Node oak does not answer; all data is available").await;
    let shard = parts(parts(&health, "collections")[0], "shards")[0];
    assert_eq!((text(&health, "level"), text(shard, "state")), ("warning", "degraded"));

    assert_eq!(
        (health.get_bool("hasMajority").ok(), health.get_i64("dataBytes").ok()),
        (Some(true), Some(22))
    );

    elm.stop().await.expect("stops");
    let is_advised = |problem: &&Document| text(problem, "advice").starts_with("Bring back elm and oak,");
    let health = await_reply(&ash, doc! { "psdbHealth": 1 }, &|health| {
        parts(health, "problems").iter().any(is_advised)
    })
    .await;
    assert_eq!(text(&health, "summary"), "1 shard of test.c is unavailable: too few copies are reachable");
    assert_eq!((text(&health, "level"), health.get_bool("hasMajority").ok()), ("critical", Some(false)));
    for node in parts(&health, "nodes") {
        assert!(
            node.get_i64("primaries").ok() == Some(0) && text(node, "peer").starts_with("127.0.0.1:"),
            "{node}"
        );
    }
    let advice =
        Vec::from_iter(parts(&health, "problems").iter().map(|problem| text(problem, "advice"))).join(" ");
    assert!(advice.contains("gone for good, stop the remaining nodes and run `psdb recover"), "{advice}");
    assert!(!advice.contains("add a node"), "{advice}");
    for name in [
        "Errors",
        "Log",
        "Metrics",
        "Operations",
        "QueryShapes",
        "SlowQueries",
        "Transactions",
        "UnusedIndexes",
    ] {
        let reply = run(&ash, "admin", &format!("{{psdb{name}: 1}}")).await;
        assert!(
            parts(&reply, "silent").iter().map(|silent| text(silent, "node")).eq(["elm", "oak"]),
            "{reply}"
        );
    }
    ash.stop().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_node_shows_and_ends_the_operations_of_another() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let ash = start(directory.path(), "ash", None).await;
    run(&ash, "test", "{insert: 'c', documents: [{n: 10000}]}").await;
    let elm = start(directory.path(), "elm", Some(&ash)).await;
    for (node, value) in [(&ash, "private"), (&elm, "private too")] {
        run(node, "test", "{profile: 0, slowms: 0}").await;
        await_reply(node, doc! { "psdbSlowQueries": 1 }, &|slow| slow.get_i64("slowMs").ok() == Some(0))
            .await;
        run(node, "test", &format!("{{find: 'c', filter: {{name: '{value}'}}}}")).await;
    }
    let is_merged = |query: &&Document| {
        query.get_i64("count").ok() == Some(2) && suggested(query).as_deref() == Some("{ name: 1 }")
    };
    let slow = await_reply(&ash, doc! { "psdbSlowQueries": 1 }, &|slow| {
        parts(slow, "queries").iter().any(is_merged)
    })
    .await;
    assert!(!slow.to_string().contains("private"), "{slow}");
    let all = run(&ash, "admin", "{psdbQueryShapes: 1, ns: 'test.c'}").await;
    let shape = parts(&slow, "queries").into_iter().find(is_merged).map(|query| text(query, "shape"));
    let same = parts(&all, "shapes").into_iter().find(|each| Some(text(each, "shape")) == shape);
    assert_eq!(same.and_then(|same| same.get_i64("count").ok()), Some(2), "{all}");

    let last = |reply: &Document, name: &str| reply.get_array(name).ok()?.last().cloned();
    let has_point = |reply: &Document| matches!(last(reply, "memoryBytes"), Some(Bson::Double(1.0..)));
    let since = last(&await_reply(&ash, doc! { "psdbMetrics": 1, "node": "elm" }, &has_point).await, "time")
        .expect("a time");
    let later = await_reply(&ash, doc! { "psdbMetrics": 1, "since": &since }, &|_| true).await;
    assert!(!later.get_array("time").expect("times").contains(&since));

    let mut client = TcpStream::connect(elm.address()).await.expect("connects");
    send(&mut client, "test", endless_read()).await;
    let has_plan = |reply: &Document| {
        parts(reply, "operations").iter().any(|each| text(each, "planSummary") == "COLLSCAN")
    };
    let listed = await_reply(&ash, doc! { "psdbOperations": 1 }, &has_plan).await;
    let operation = parts(&listed, "operations")[0];
    assert_eq!(text(operation, "node"), "elm");
    await_reply(&ash, doc! { "killOp": 1, "op": text(operation, "opid") }, &|reply| {
        reply.contains_key("info")
    })
    .await;
    assert_eq!(text(&reply(&mut client).await, "codeName"), "Interrupted");
    elm.stop().await.expect("stops");
    ash.stop().await.expect("stops");
}

/// The times at which the nodes have measured their data, as soon as there is one.
async fn measured_times(server: &Server) -> Vec<Bson> {
    let times = |reply: &Document| {
        let column = |name| reply.get_array(name).into_iter().flatten();
        let points = column("time").zip(column("storedBytes"));
        Vec::from_iter(points.filter(|(_, bytes)| bytes.as_f64() > Some(0.0)).map(|(time, _)| time.clone()))
    };
    times(&await_reply(server, doc! { "psdbMetrics": 1 }, &|reply| !times(reply).is_empty()).await)
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_outlive_a_restart_and_a_damaged_file_loses_nothing_else() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let node = start(directory.path(), "ash", None).await;
    run(&node, "test", "{insert: 'c', documents: [{}]}").await;
    measured_times(&node).await;
    node.stop().await.expect("stops");
    let is_before = |times: Vec<Bson>, moment: bson::DateTime| {
        times.iter().any(|time| time.as_datetime().is_some_and(|time| *time <= moment))
    };

    // A rate takes two samples, so the next process has no point of its own until then.
    let stopped = bson::DateTime::now().saturating_add_duration(monitoring::history::SAMPLE_INTERVAL);
    let node = start(directory.path(), "ash", None).await;
    assert!(is_before(measured_times(&node).await, stopped));
    node.stop().await.expect("stops");

    let file = directory.path().join("ash/metrics");
    let mut bytes = std::fs::read(&file).expect("saved");
    *bytes.last_mut().expect("not empty") ^= 1;
    std::fs::write(&file, bytes).expect("written");
    let node = start(directory.path(), "ash", None).await;
    assert!(!is_before(measured_times(&node).await, stopped));
    assert_eq!(run(&node, "test", "{count: 'c'}").await.get_i32("n").ok(), Some(1));
    node.stop().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_removed_stays_in_the_metrics_of_another_one_over_its_restart() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let ash = start(directory.path(), "ash", None).await;
    let elm = start(directory.path(), "elm", Some(&ash)).await;
    let knows_elm = |reply: &Document| parts(reply, "nodes").iter().any(|node| text(node, "node") == "elm");
    await_reply(&ash, doc! { "psdbMetrics": 1 }, &knows_elm).await;
    run(&ash, "admin", "{psdbNode: 1, drain: 'elm'}").await;
    await_reply(&ash, doc! { "psdbNode": 1, "remove": "elm" }, &|reply| {
        reply.get_f64("ok").ok() == Some(1.0)
    })
    .await;
    let _ = elm.stop().await;
    ash.stop().await.expect("stops");

    let ash = start(directory.path(), "ash", None).await;
    let has_points = |reply: &Document| {
        reply.get_array("memoryBytes").into_iter().flatten().any(|bytes| bytes.as_f64() > Some(0.0))
    };
    let reply = await_reply(&ash, doc! { "psdbMetrics": 1, "node": "elm" }, &has_points).await;
    assert!(parts(&reply, "silent").is_empty(), "{reply}");
    let week = run(&ash, "admin", "{psdbMetrics: 1, seconds: 604800}").await;
    assert_eq!(week.get_i32("stepSeconds").ok(), Some(2_016));
    ash.stop().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn explain_suggests_an_index_that_the_planner_then_uses() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let node = start(directory.path(), "ash", None).await;
    run(&node, "test", "{insert: 'c', documents: [{}]}").await;
    for (command, key) in [
        ("find: 'c', filter: {a: {$gt: 1}, b: 2}, sort: {c: -1}", Some("{ b: 1, c: -1, a: 1 }")),
        ("find: 'c', filter: {b: 2}, sort: {c: 1}", None),
        ("find: 'c', filter: {b: 2}, sort: {d: 1}", Some("{ b: 1, d: 1 }")),
        ("aggregate: 'c', pipeline: [{$match: {e: /^x/}}, {$count: 'n'}], cursor: {}", Some("{ e: 1 }")),
        ("count: 'c', query: {f: {$elemMatch: {g: 1}}}", Some("{ f.g: 1 }")),
        ("delete: 'c', deletes: [{q: {h: {$in: [1, 2]}}, limit: 0}]", Some("{ h: 1 }")),
        ("find: 'c', filter: {x: /x/, y: {$ne: 1}}", None),
        ("find: 'c', filter: {_id: {$in: [1, 2]}, x: 1}", None),
        ("find: 'c', filter: {x: 1}, hint: {$natural: 1}", None),
    ] {
        let explain = format!("{{explain: {{{command}}}}}");
        let before = run(&node, "test", &explain).await;
        assert_eq!(suggested(&before).as_deref(), key, "{before}");
        let Ok(key) = before.get_document("suggestedIndex").and_then(|index| index.get_document("key"))
        else {
            continue;
        };
        run(&node, "test", &format!("{{createIndexes: 'c', indexes: [{{key: {key}, name: '{key}'}}]}}"))
            .await;
        let after = run(&node, "test", &explain).await;
        assert!(
            suggested(&after).is_none() && after.to_string().contains(&format!("\"keyPattern\": {key}")),
            "{after}"
        );
    }
    node.stop().await.expect("stops");
}
