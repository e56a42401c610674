//! Ordered inserts into several shards, which are committed as transactions.

use base::Code;
use bson::{DateTime, Document, doc};
use catalog::{CollectionOptions, TimeSeries, TimeSpacing, Validation};
use router::command::{CreateCommand, WriteCommand, WriteReply};
use router::read_time::{ReadAt, TransactionStatement};
use router::{DefinitionBackend, TransactionBackend, WriteBackend};

use crate::support::{Node, encode, insertion, things};

async fn sharded(options: CollectionOptions, key: Document) -> Node {
    let node = Node::new().await;
    node.router.create(&node.cx, CreateCommand { namespace: things(), options }).await.expect("creates");
    node.shard_by(key, 4).await;
    node
}

fn errors(reply: &WriteReply) -> Vec<(usize, Code)> {
    reply.write_errors.iter().map(|(at, error)| (*at, error.code)).collect()
}

#[tokio::test]
async fn an_insert_ends_at_the_first_document_that_anybody_refuses() {
    let validator = Some(encode(&doc! { "bad": { "$exists": false } }));
    let validation = Validation { validator, ..Validation::default() };
    let node = sharded(CollectionOptions { validation, ..Default::default() }, doc! { "team": 1 }).await;
    node.create_index("mail", true).await.expect("is built");
    node.insert([doc! { "team": -1, "mail": -1, "_id": -1 }]).await;
    let refused = [
        (doc! { "bad": true }, Code::DOCUMENT_VALIDATION_FAILURE),
        (doc! { "team": [1, 2] }, Code::SHARD_KEY_NOT_FOUND),
        (doc! { "team": -1, "_id": -1 }, Code::DUPLICATE_KEY),
        (doc! { "mail": -1 }, Code::DUPLICATE_KEY),
        (doc! { "_id": "x".repeat(100_000) }, Code::KEY_TOO_LONG),
    ];
    let mut ids = 0..;
    for (round, (fields, code)) in (0..).zip(refused) {
        for position in [0, 17, 99] {
            let document = |id: i32| doc! { "_id": id, "team": id, "mail": id, "round": [round, position] };
            let mut documents: Vec<Document> = ids.by_ref().take(100).map(document).collect();
            let at = usize::try_from(position).expect("positive");
            documents[at].extend(fields.clone());
            let reply = node.insert(documents.clone()).await;
            assert_eq!((reply.n, errors(&reply)), (at as u64, vec![(at, code)]), "{fields}");
            assert_eq!(node.all(doc! { "round": [round, position] }).await, documents[..at]);
        }
    }
}

#[tokio::test]
async fn measurements_are_inserted_together_too() {
    let series = TimeSeries { time_field: "at".to_owned(), meta_field: None, spacing: TimeSpacing::Seconds };
    let options = CollectionOptions { time_series: Some(series), ..CollectionOptions::default() };
    let node = sharded(options, doc! { "_id": "hashed" }).await;
    let measurement = |id: i64| match id {
        70 => doc! { "_id": id },
        _ => doc! { "_id": id, "at": DateTime::from_millis(id) },
    };
    let reply = node.insert((0..100).map(measurement)).await;
    assert_eq!((reply.n, errors(&reply)), (70, vec![(70, Code::BAD_VALUE)]));
    assert_eq!(node.all(doc! {}).await.len(), 70);
}

#[tokio::test]
async fn a_full_disk_refuses_transactions_like_other_writes() {
    let node = sharded(CollectionOptions::default(), doc! { "_id": "hashed" }).await;
    let inserts = || (0..100).map(|id| insertion(&doc! { "_id": id })).collect();
    let (earlier, _) = node.begin(1, inserts()).await;
    node.disk.set_free_bytes(900 << 20);
    let at = ReadAt::Transaction(TransactionStatement { number: 2, starts: true });
    node.router.commit_transaction(&earlier, None).await.expect_err("is aborted");
    for cx in [node.cx.clone(), router::OperationContext { at, ..earlier }] {
        let refused = node.router.write(&cx, WriteCommand::new(things(), inserts())).await;
        assert_eq!(refused.expect_err("has no space").code, Code::OUT_OF_DISK_SPACE);
    }
    assert_eq!(node.all(doc! {}).await, []);
}

#[tokio::test]
async fn an_unordered_insert_of_a_transaction_ends_at_its_first_error() {
    let node = sharded(CollectionOptions::default(), doc! { "_id": "hashed" }).await;
    let (_, reply) = node.begin(1, [1, 2, 1, 3, 2].map(|id| insertion(&doc! { "_id": id })).into()).await;
    assert_eq!((reply.n, errors(&reply)), (2, vec![(2, Code::DUPLICATE_KEY)]));
}
