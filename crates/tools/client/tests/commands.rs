//! Tests of the client with servers that inject faults.

use bson::{Bson, Document, doc, rawdoc};
use client::{Client, ClientError, ConnectionString};

use crate::support::scripted::{Action, ScriptedServer, encode_reply};

#[tokio::test]
async fn a_write_without_a_reply_is_retried_on_another_server_with_the_same_transaction_number() {
    let mut first = ScriptedServer::start([Action::Close]).await;
    let mut second = ScriptedServer::start([]).await;
    let client = client(&[&first, &second], "");
    let insert = rawdoc! { "insert": "things", "ordered": true };
    client.run_raw("shop", &insert, &[rawdoc! { "_id": 1 }]).await.expect("the second server answers");
    let (lost, retried) = (first.command().await, second.command().await);
    assert_eq!(lost, retried);
    assert_eq!(lost.get("txnNumber"), Some(&Bson::Int64(1)));
    assert_eq!(lost.get("documents"), Some(&bson::bson!([{ "_id": 1 }])));

    client.run_command("shop", doc! { "insert": "things", "documents": [{}] }).await.expect("answered");
    let next = tokio::select! { next = first.command() => next, next = second.command() => next };
    assert_eq!(next.get("lsid"), lost.get("lsid"), "the session is reused");
    assert_eq!(next.get("txnNumber"), Some(&Bson::Int64(2)));
}

#[tokio::test]
async fn a_write_is_retried_if_the_error_has_the_retryable_label() {
    let shutting_down = doc! {
        "ok": 0, "code": 91, "codeName": "ShutdownInProgress", "errmsg": "bye",
        "errorLabels": ["RetryableWriteError"],
    };
    let mut first = ScriptedServer::start([Action::Reply(shutting_down)]).await;
    let mut second = ScriptedServer::start([]).await;
    let client = client(&[&first, &second], "");
    let delete = doc! { "delete": "things", "deletes": [{ "q": {}, "limit": 1 }] };
    client.run_command("shop", delete).await.expect("the second server answers");
    assert_eq!(first.command().await, second.command().await);
}

#[tokio::test]
async fn multi_updates_and_writes_without_retry_writes_are_sent_only_once() {
    let many =
        doc! { "update": "things", "updates": [{ "q": {}, "u": { "$inc": { "n": 1 } }, "multi": true }] };
    let one = doc! { "insert": "things", "documents": [{ "_id": 1 }] };
    for (command, options) in [(many, ""), (one, "retryWrites=false")] {
        let first = ScriptedServer::start([Action::Close]).await;
        let mut second = ScriptedServer::start([]).await;
        let outcome = client(&[&first, &second], options).run_command("shop", command).await;
        assert!(matches!(outcome, Err(ClientError::Lost(_))), "{outcome:?}");
        assert!(second.has_no_command());
    }
}

#[tokio::test]
async fn writes_to_a_server_without_sessions_have_no_transaction_number_and_are_not_retried() {
    let mut alone = ScriptedServer::start_as(doc! { "isWritablePrimary": true }, [Action::Close]).await;
    let insert = doc! { "insert": "things", "documents": [{ "_id": 1 }] };
    let outcome = client(&[&alone], "").run_command("shop", insert.clone()).await;
    assert!(matches!(outcome, Err(ClientError::Lost(_))), "{outcome:?}");
    let mut expected = insert;
    expected.insert("$db", "shop");
    assert_eq!(alone.command().await, expected);
    assert!(alone.has_no_command());
}

#[tokio::test]
async fn a_secondary_is_only_used_with_a_direct_connection() {
    let hello = doc! { "isWritablePrimary": false, "secondary": true, "setName": "set" };
    let mut secondary = ScriptedServer::start_as(hello, []).await;
    let refused =
        client(&[&secondary], "serverSelectionTimeoutMS=50").run_command("a", doc! { "ping": 1 }).await;
    assert!(refused.is_err_and(|error| error.to_string().contains("the server is not a primary")));
    let answered = client(&[&secondary], "directConnection=true").run_command("a", doc! { "ping": 1 }).await;
    answered.expect("the secondary answers");
    let expected = doc! { "ping": 1, "$db": "a", "$readPreference": { "mode": "primaryPreferred" } };
    assert_eq!(secondary.command().await, expected);
}

#[tokio::test]
async fn read_preference_and_write_concern_are_only_added_to_the_commands_that_use_them() {
    let mut server = ScriptedServer::start([]).await;
    let client = client(&[&server], "readPreference=secondary&w=2&retryWrites=false");
    for command in [doc! { "count": "c" }, doc! { "delete": "c", "deletes": [] }, doc! { "drop": "c" }] {
        client.run_command("a", command).await.expect("answered");
    }
    let read = doc! { "count": "c", "$db": "a", "$readPreference": { "mode": "secondary" } };
    assert_eq!(server.command().await, read);
    let write = doc! { "delete": "c", "deletes": [], "$db": "a", "writeConcern": { "w": 2 } };
    assert_eq!(server.command().await, write);
    assert_eq!(server.command().await, doc! { "drop": "c", "$db": "a" });
}

#[tokio::test]
async fn a_cursor_uses_the_same_server_until_it_is_dropped_and_closed_there() {
    let batch = |name: &str, id: i64, documents: Vec<Document>| {
        Action::Reply(doc! { "cursor": { "id": id, "ns": "shop.things", name: documents }, "ok": 1 })
    };
    let actions = [
        batch("firstBatch", 7, vec![doc! { "_id": 1 }]),
        batch("nextBatch", 7, vec![doc! { "_id": 2 }, doc! { "_id": 3 }]),
    ];
    let mut first = ScriptedServer::start(actions).await;
    let mut second = ScriptedServer::start([]).await;
    let client = client(&[&first, &second], "");
    let find = doc! { "find": "things", "batchSize": 1 };
    let mut cursor = client.open_cursor("shop", find).await.expect("answered");
    for id in 1..=2 {
        assert_eq!(cursor.next().await.expect("answered"), Some(doc! { "_id": id }));
    }
    drop(cursor);
    first.command().await;
    let more = doc! { "getMore": 7_i64, "collection": "things", "batchSize": 1_i64, "$db": "shop" };
    assert_eq!(first.command().await, more);
    let kill = doc! { "killCursors": "things", "cursors": [7_i64], "$db": "shop" };
    assert_eq!(first.command().await, kill);
    assert!(second.has_no_command());
}

#[tokio::test]
async fn a_cursor_that_was_read_to_its_end_is_not_closed() {
    let all = doc! { "cursor": { "id": 0_i64, "ns": "a.b", "firstBatch": [{ "_id": 1 }] }, "ok": 1 };
    let mut server = ScriptedServer::start([Action::Reply(all)]).await;
    let client = client(&[&server], "");
    let cursor = client.open_cursor("a", doc! { "find": "b" }).await.expect("answered");
    assert_eq!(cursor.collect().await.expect("read"), [doc! { "_id": 1 }]);
    client.run_command("a", doc! { "ping": 1 }).await.expect("answered");
    server.command().await;
    assert!(server.command().await.contains_key("ping"));
}

#[tokio::test]
async fn errors_contain_the_reply_of_the_server() {
    let command = doc! {
        "ok": 0, "code": 112, "codeName": "WriteConflict", "errmsg": "busy", "errorLabels": ["TransientTransactionError"],
    };
    let statement = doc! { "ok": 1, "n": 1, "writeErrors": [{ "index": 1, "code": 11_000, "errmsg": "E11000 duplicate" }] };
    let concern = doc! { "ok": 1, "writeConcernError": { "code": 100, "errmsg": "not enough nodes" } };
    let expected = [
        (command, "WriteConflict (112): busy", vec!["TransientTransactionError".to_owned()]),
        (statement, "DuplicateKey (11000): E11000 duplicate", vec![]),
        (concern, "UnsatisfiableWriteConcern (100): not enough nodes", vec![]),
    ];
    for (reply, message, labels) in expected {
        let server = ScriptedServer::start([Action::Reply(reply.clone())]).await;
        let outcome =
            client(&[&server], "").run_command("a", doc! { "insert": "b", "documents": [{}] }).await;
        let Err(ClientError::Refused(error)) = outcome else { panic!("{outcome:?}") };
        assert_eq!((error.to_string().as_str(), &error.labels), (message, &labels));
        assert_eq!(error.reply.to_document(), reply);
    }
}

#[tokio::test]
async fn an_invalid_reply_is_an_error_and_the_next_command_uses_a_new_connection() {
    let invalid_replies: [(&str, EncodeReply); 7] = [
        ("a length above the limit", |request| patched(request, 0, i32::MAX)),
        ("a negative length", |request| patched(request, 0, -1)),
        ("a document longer than its message", |request| patched(request, 21, 1_000)),
        ("a reply to another request", |request| patched(request, 8, request + 1)),
        ("the flag moreToCome", |request| patched(request, 16, 2)),
        ("half a message", |request| encode_reply(request, &doc! { "ok": 1 })[..20].to_vec()),
        ("documents nested too deeply", |request| {
            encode_reply(request, &(0..220).fold(doc! { "ok": 1 }, |inner, _| doc! { "a": inner }))
        }),
    ];
    for (problem, bytes) in invalid_replies {
        let server = ScriptedServer::start([Action::Send(bytes)]).await;
        let client = client(&[&server], "");
        let outcome = client.run_command("a", doc! { "drop": "b" }).await;
        assert!(matches!(outcome, Err(ClientError::Lost(_))), "{problem}: {outcome:?}");
        client.run_command("a", doc! { "drop": "b" }).await.expect("a new connection works");
    }
}

#[tokio::test]
async fn a_server_that_hangs_is_replaced_by_another_one() {
    let mut first = ScriptedServer::start([Action::Freeze]).await;
    let mut second = ScriptedServer::start([]).await;
    let client = client(&[&first, &second], "");
    for number in 1..=2 {
        let insert = doc! { "insert": "things", "documents": [{ "_id": number }] };
        client.run_command("shop", insert).await.expect("the second server answers");
    }
    assert_eq!(first.command().await, second.command().await);
    assert!(first.has_no_command(), "it is avoided");
}

#[tokio::test]
async fn an_impaired_server_is_used_only_if_there_is_no_other() {
    let mut impaired =
        ScriptedServer::start_as(doc! { "isWritablePrimary": true, "psdbImpaired": true }, []).await;
    let well = ScriptedServer::start([]).await;
    let both = client(&[&impaired, &well], client::DRIVER_OPTIONS);
    assert!(both.options().warnings.is_empty());
    for _ in 0..4 {
        both.run_command("a", doc! { "drop": "b" }).await.expect("the second server answers");
    }
    assert!(impaired.has_no_command());
    client(&[&impaired], "").run_command("a", doc! { "ping": 1 }).await.expect("the only server answers");
}

#[tokio::test]
async fn a_commit_without_a_reply_asks_another_server_for_the_outcome() {
    let token = doc! { "hash": 7 };
    let mut first =
        ScriptedServer::start([Action::Reply(doc! { "ok": 1, "recoveryToken": &token }), Action::Freeze])
            .await;
    let mut second = ScriptedServer::start([]).await;
    let mut transaction = client(&[&first, &second], "").transaction();
    transaction.run_command("a", doc! { "insert": "b" }).await.expect("the first server answers");
    transaction.commit().await.expect("the second server answers");
    let (statement, commit) = (first.command().await, second.command().await);
    assert_eq!(commit.get_document("recoveryToken").ok(), Some(&token));
    assert_eq!(
        (commit.get("lsid"), commit.get("txnNumber")),
        (statement.get("lsid"), statement.get("txnNumber"))
    );
}

#[tokio::test]
async fn a_repeated_transaction_that_has_lost_a_statement_is_transient_and_never_commits() {
    let (first, second) = (ScriptedServer::start([Action::Close]).await, ScriptedServer::start([]).await);
    let mut transaction = client(&[&first, &second], "").transaction().repeated();
    let lost = transaction.run_command("a", doc! { "insert": "b" }).await.expect_err("there is no reply");
    assert!(lost.is_transient_in_transaction(), "{lost}");
    assert!(transaction.commit().await.is_err_and(|error| error.is_transient_in_transaction()));
    assert_eq!((first.connections().len(), second.connections().len()), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn a_command_without_an_available_server_fails_after_the_selection_timeout() {
    let unused = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("loopback has a free port");
    let address = unused.local_addr().expect("a bound socket has an address");
    drop(unused);
    let client = Client::new(ConnectionString::parse(&format!("mongodb://{address}")).expect("valid"));
    let error = client.run_command("a", doc! { "ping": 1 }).await.expect_err("nobody listens");
    assert!(matches!(error, ClientError::Unreachable(_)), "{error:?}");
    assert!(error.to_string().starts_with(&format!("no server is available: {address}: ")), "{error}");
}

/// Encodes a reply to the request with the given id.
type EncodeReply = fn(i32) -> Vec<u8>;

/// A client that tries the servers in the given order.
fn client(servers: &[&ScriptedServer], options: &str) -> Client {
    let hosts: Vec<String> = servers.iter().map(|server| server.address.to_string()).collect();
    let uri = format!("mongodb://{}/?{options}", hosts.join(","));
    Client::new(ConnectionString::parse(&uri).expect("a valid connection string"))
}

/// A reply in which the integer at `position` is replaced.
fn patched(request: i32, position: usize, number: i32) -> Vec<u8> {
    let mut message = encode_reply(request, &doc! { "ok": 1 });
    message[position..position + 4].copy_from_slice(&number.to_le_bytes());
    message
}

#[tokio::test]
async fn a_document_that_is_not_valid_is_named_and_not_asked_for_again() {
    let latin_1 = |request| {
        let batch = [doc! { "_id": 1 }, doc! { "_id": 2, "name": "caf~" }];
        let mut reply = encode_reply(
            request,
            &doc! { "cursor": { "id": 0_i64, "ns": "a.b", "firstBatch": batch.to_vec() }, "ok": 1 },
        );
        *reply.iter_mut().rfind(|byte| **byte == b'~').expect("it is there") = 0xE9;
        reply
    };
    let server = ScriptedServer::start([Action::Send(latin_1)]).await;
    let error =
        client(&[&server], "").run_command("a", doc! { "find": "b" }).await.expect_err("it is not valid");
    assert!(
        !error.is_resumable()
            && error.to_string().contains("the document 2 cannot be read in its field name"),
        "{error}"
    );
}
