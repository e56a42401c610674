//! The answers to "why is it slow?": query shapes with advice, errors, waits for transactions, and unused indexes.

use bson::{Document, doc};
use protocol::literal::parse_document;
use server::Server;
use tokio::net::TcpStream;

use crate::monitor::{run, start, suggested, text};
use crate::support::{ask, await_reply, parts, reply, send};

/// Two nodes, and 300 documents in `test.c`.
async fn two_nodes(directory: &tempfile::TempDir) -> (Server, Server) {
    let ash = start(directory.path(), "ash", None).await;
    let documents = Vec::from_iter((0..300).map(|n| format!("{{_id: {n}, n: {n}}}"))).join(",");
    run(&ash, "test", &format!("{{insert: 'c', documents: [{documents}]}}")).await;
    let elm = start(directory.path(), "elm", Some(&ash)).await;
    (ash, elm)
}

async fn stop(nodes: [Server; 2]) {
    for node in nodes {
        node.stop().await.expect("stops");
    }
}

async fn connect(server: &Server, application: &str) -> TcpStream {
    let mut client = TcpStream::connect(server.address()).await.expect("connects");
    ask(&mut client, "admin", doc! { "hello": 1, "client": { "application": { "name": application } } })
        .await;
    client
}

fn command(text: &str) -> Document {
    parse_document(text).expect("a command")
}

/// The 64-bit integer at a dotted path.
fn number(document: &Document, path: &str) -> i64 {
    match path.split_once('.') {
        Some((first, rest)) => number(document.get_document(first).expect(path), rest),
        None => document.get_i64(path).expect(path),
    }
}

async fn get_more(server: &Server, first: &Document, collection: &str, options: &str) {
    let cursor = number(first, "cursor.id");
    run(
        server,
        "test",
        &format!("{{getMore: NumberLong('{cursor}'), collection: '{collection}', {options}}}"),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn query_stats_has_whole_cursors_of_all_nodes_and_no_waiting() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (ash, elm) = two_nodes(&directory).await;
    for (node, below) in [(&ash, 150), (&elm, 200)] {
        let first =
            run(node, "test", &format!("{{find: 'c', filter: {{n: {{$lt: {below}, $ne: 'private'}}}}}}"))
                .await;
        get_more(node, &first, "c", "").await;
    }
    let stages = "{$queryStats: {psdbSeconds: 600}}, {$match: {'key.queryShape.command': 'find'}}";
    let listed = run(&elm, "admin", &format!("{{aggregate: 1, pipeline: [{stages}], cursor: {{}}}}")).await;
    let [row] = parts(listed.get_document("cursor").expect("a cursor"), "firstBatch")[..] else {
        panic!("{listed}")
    };
    let figures =
        ["execCount", "docsReturned.sum", "docsReturned.min", "docsReturned.max", "docsExamined.sum"];
    assert_eq!(figures.map(|path| number(row, &format!("metrics.{path}"))), [2, 350, 150, 200, 600], "{row}");
    assert!(number(row, "metrics.totalExecMicros.sum") > number(row, "metrics.firstResponseExecMicros.sum"));
    assert!(!listed.to_string().contains("private"), "{listed}");

    run(&elm, "test", "{findAndModify: 'd', query: {}, update: {a: 1}, upsert: true}").await;
    let listed = run(&ash, "admin", "{psdbQueryShapes: 1, ns: 'test.d'}").await;
    assert_eq!(number(parts(&listed, "shapes")[0], "documents"), 1);

    run(&elm, "test", "{create: 'log', capped: true, size: 4096}").await;
    run(&elm, "test", "{insert: 'log', documents: [{}]}").await;
    let reads = async || number(&run(&elm, "admin", "{serverStatus: 1}").await, "opLatencies.reads.ops");
    for open in [
        "{find: 'log', tailable: true, awaitData: true}",
        "{aggregate: 'log', pipeline: [{$changeStream: {}}], cursor: {}}",
    ] {
        let (first, before) = (run(&elm, "test", open).await, reads().await);
        get_more(&elm, &first, "log", "maxTimeMS: 200").await;
        assert_eq!(reads().await, before, "{open}");
    }
    stop([elm, ash]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shape_without_values_gets_the_advice_of_its_statement() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let node = start(directory.path(), "ash", None).await;
    let cases = [
        ("find: 'c', filter: {a: {$gt: 1, $lt: 5}, b: 2}, sort: {c: -1}", Some("{ b: 1, c: -1, a: 1 }")),
        (
            "find: 'c', filter: {a: {$size: 1}, b: {$type: 'int', $in: [1, 2]}, $expr: {$eq: ['$x', 1]}}",
            Some("{ b: 1 }"),
        ),
        ("aggregate: 'c', pipeline: [{$match: {e: /^p/}}, {$count: 'n'}], cursor: {}", Some("{ e: 1 }")),
        ("count: 'c', query: {$and: [{f: {$elemMatch: {g: 1}}}, {h: {$mod: [2, 1]}}]}", Some("{ f.g: 1 }")),
        ("update: 'c', updates: [{q: {h: {$regex: '^p'}}, u: {$set: {a: 1}}}]", Some("{ h: 1 }")),
        ("find: 'c', filter: {x: /^x/i, y: {$ne: 1}, z: {$regex: 'p'}}", None),
        ("find: 'c', filter: {x: 1}, hint: {$natural: 1}", None),
    ];
    for (position, (statement, key)) in cases.into_iter().enumerate() {
        let database = &format!("d{position}");
        run(&node, database, "{insert: 'c', documents: [{}]}").await;
        run(&node, database, &format!("{{{statement}}}")).await;
        let shapes = doc! { "psdbQueryShapes": 1, "ns": format!("{database}.c") };
        let advice = |reply: &Document| parts(reply, "shapes").into_iter().find_map(suggested);
        await_reply(&node, shapes.clone(), &|reply| advice(reply).as_deref() == key).await;
        let Some(key) = key.map(|key| key.replace("f.g", "'f.g'")) else { continue };
        run(&node, database, &format!("{{createIndexes: 'c', indexes: [{{key: {key}, name: 'i'}}]}}")).await;
        run(&node, database, &format!("{{{statement}}}")).await;
        let after = await_reply(&node, shapes, &|_| true).await;
        assert!(advice(&after).is_none() && after.to_string().contains("IXSCAN"), "{after}");
    }
    node.stop().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_and_unused_indexes_are_those_of_all_nodes() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (ash, elm) = two_nodes(&directory).await;
    run(&ash, "test", "{insert: 'c', documents: [{_id: 1}, {_id: 2}], ordered: false}").await;
    let bulk =
        "{bulkWrite: 1, nsInfo: [{ns: 'x.y'}, {ns: 'test.c'}], ops: [{insert: 1, document: {_id: 3}}]}";
    run(&elm, "admin", bulk).await;
    ask(&mut connect(&elm, "").await, "test", command("{find: 'd', filter: {$private: 1}}")).await;
    let listed = run(&ash, "admin", "{psdbErrors: 1, seconds: 600}").await;
    let errors = parts(&listed, "errors")
        .into_iter()
        .map(|kind| (text(kind, "ns"), text(kind, "codeName"), number(kind, "count")));
    assert_eq!(Vec::from_iter(errors), [("test.c", "DuplicateKey", 3), ("test.d", "BadValue", 1)]);
    ask(&mut connect(&elm, "").await, "test", command("{fnid: 1}")).await;
    let listed = run(&ash, "admin", "{psdbErrors: 1}").await;
    assert!(parts(&listed, "errors").iter().any(|kind| text(kind, "lastCommand") == "fnid"), "{listed}");

    let before = bson::DateTime::now();
    let indexes = "{key: {idle: 1}, name: 'idle'}, {key: {r: 1}, name: 'read'}, {key: {w: 1}, name: 'write'},
        {key: {t: 'text'}, name: 'text'}, {key: {j: 1}, name: 'join'}, {key: {place: '2dsphere'}, name: 'geo'},
        {key: {n: 1}, name: 'unique', unique: true}, {key: {at: 1}, name: 'ttl', expireAfterSeconds: 9}";
    run(&ash, "test", &format!("{{createIndexes: 'c', indexes: [{indexes}]}}")).await;
    await_reply(&elm, doc! { "psdbUnusedIndexes": 1 }, &|reply| parts(reply, "indexes").len() == 5).await;
    run(&elm, "test", "{find: 'c', filter: {r: 1}}").await;
    let stages = "{$limit: 1}, {$lookup: {from: 'c', localField: 'n', foreignField: 'j', as: 'x'}}";
    run(&elm, "test", &format!("{{aggregate: 'c', pipeline: [{stages}], cursor: {{}}}}")).await;
    run(&elm, "test", "{find: 'c', filter: {$text: {$search: 'word'}}}").await;
    run(&elm, "test", "{delete: 'c', deletes: [{q: {w: 1}, limit: 0}]}").await;
    let listed = run(&elm, "admin", "{psdbUnusedIndexes: 1}").await;
    let [index] = parts(&listed, "indexes")[..] else { panic!("{listed}") };
    assert!(
        text(index, "name") == "idle" && index.get_datetime("since").is_ok_and(|since| *since >= before),
        "{index}"
    );
    await_reply(&elm, doc! { "psdbUnusedIndexes": 1, "seconds": 1 }, &|reply| {
        parts(reply, "indexes").len() == 5
    })
    .await;
    stop([elm, ash]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_is_listed_with_the_clients_that_wait_for_it() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (ash, elm) = two_nodes(&directory).await;
    let session = "lsid: {id: UUID('00000000-0000-4000-8000-000000000001')}, txnNumber: NumberLong(1), autocommit: false";
    let update = |ids| {
        format!(
            "update: 'c', updates: [{{q: {{_id: {{$in: [{ids}]}}}}, u: {{$inc: {{n: 1}}}}, multi: true}}]"
        )
    };
    let mut holder = connect(&elm, "holder").await;
    ask(&mut holder, "test", command(&format!("{{{}, {session}, startTransaction: true}}", update("1, 2"))))
        .await;
    let mut waiters = [connect(&ash, "at ash").await, connect(&elm, "at elm").await];
    for (waiter, id) in waiters.iter_mut().zip(["1", "2"]) {
        send(waiter, "test", command(&format!("{{{}}}", update(id)))).await;
    }
    let has_both =
        |reply: &Document| parts(reply, "transactions").iter().any(|open| parts(open, "waiters").len() == 2);
    let listed = await_reply(&ash, doc! { "psdbTransactions": 1 }, &has_both).await;
    let open = parts(&listed, "transactions")[0];
    assert_eq!((text(open, "appName"), text(open, "node")), ("holder", "elm"));
    let mut seen = Vec::from_iter(
        parts(open, "waiters").into_iter().map(|wait| ["appName", "node", "ns"].map(|name| text(wait, name))),
    );
    seen.sort_unstable();
    assert_eq!(seen, [["at ash", "ash", "test.c"], ["at elm", "elm", "test.c"]]);
    ask(&mut holder, "admin", command(&format!("{{abortTransaction: 1, {session}}}"))).await;
    for waiter in &mut waiters {
        assert_eq!(reply(waiter).await.get_i32("n").ok(), Some(1));
    }
    assert!(parts(&run(&ash, "admin", "{psdbTransactions: 1}").await, "transactions").is_empty());
    stop([elm, ash]).await;
}
