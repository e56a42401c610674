//! The options of collections: capped ones with their tailable cursors, validators, and time series.

use std::time::Duration;

use base::Code;
use bson::{Document, doc};
use catalog::{CappedLimits, CollectionOptions, TimeSeries, TimeSpacing, Validation};
use document::DocBuf;
use router::command::{
    CreateCommand, CursorId, CursorReply, FindCommand, GetMoreCommand, ReadSpec, Tailable, WriteCommand,
};
use router::{CursorBackend, DefinitionBackend, MonitoringBackend, ReadBackend, WriteBackend};

use crate::support::{Node, encode, insertion, named, set, set_all, things};

async fn create(node: &Node, options: CollectionOptions) -> base::Result<()> {
    node.router.create(&node.cx, CreateCommand { namespace: things(), options }).await
}

fn capped(documents_max: u64) -> CollectionOptions {
    let limits = CappedLimits { size_bytes: 1 << 20, documents_max: Some(documents_max) };
    CollectionOptions { capped: Some(limits), ..CollectionOptions::default() }
}

fn validated(validator: Document) -> Validation {
    Validation { validator: Some(encode(&validator)), ..Validation::default() }
}

fn ids(batch: &[DocBuf]) -> Vec<i32> {
    batch.iter().map(|document| document.to_document().get_i32("_id").expect("a number")).collect()
}

async fn all_ids(node: &Node) -> Vec<i32> {
    ids(&node.find(FindCommand::new(things(), ReadSpec::default())).await.batch)
}

async fn insert_ids(node: &Node, new: &[i32]) {
    node.insert(new.iter().map(|id| doc! { "_id": id })).await;
}

#[tokio::test]
async fn a_collection_is_created_again_only_with_the_same_options() {
    let node = Node::new().await;
    create(&node, capped(3)).await.expect("created");
    create(&node, capped(3)).await.expect("it has these options");
    let refusal = create(&node, capped(4)).await.expect_err("it has others");
    assert_eq!(refusal.code, Code::NAMESPACE_EXISTS);
}

#[tokio::test]
async fn a_capped_collection_keeps_the_newest_documents_in_order() {
    let node = Node::new().await;
    create(&node, capped(3)).await.expect("created");
    insert_ids(&node, &[5, 1, 4, 2]).await;
    assert_eq!(all_ids(&node).await, [1, 4, 2]);
    let node = node.crash_and_reopen().await;
    insert_ids(&node, &[3]).await;
    assert_eq!(all_ids(&node).await, [4, 2, 3]);
}

#[tokio::test]
async fn a_collection_becomes_capped() {
    let node = Node::new().await;
    insert_ids(&node, &[5]).await;
    insert_ids(&node, &[1]).await;
    insert_ids(&node, &[4]).await;
    node.create_index("a", false).await.expect("built");
    let limits = CappedLimits { size_bytes: 20, documents_max: None };
    node.router.convert_to_capped(&node.cx, things(), limits).await.expect("converted");
    assert_eq!(all_ids(&node).await, [4], "one document has 14 bytes");
    assert_eq!(node.router.list_indexes(&node.cx, things()).await.expect("listed").len(), 1);
}

async fn tail(node: &Node, waits: bool) -> CursorReply {
    let tailable = Some(Tailable { waits });
    node.find(FindCommand { tailable, ..FindCommand::new(things(), ReadSpec::default()) }).await
}

async fn more(node: &Node, cursor: CursorId) -> base::Result<CursorReply> {
    let command = GetMoreCommand { cursor, namespace: things().full_name(), batch_size: None };
    node.router.get_more(&node.cx, command).await
}

#[tokio::test]
async fn a_tailable_cursor_returns_new_documents() {
    let node = Node::new().await;
    create(&node, capped(100)).await.expect("created");
    insert_ids(&node, &[5, 1]).await;
    let first = tail(&node, false).await;
    assert_eq!(ids(&first.batch), [5, 1]);
    let cursor = first.cursor.expect("it stays open");
    assert!(more(&node, cursor).await.expect("open").batch.is_empty());
    insert_ids(&node, &[3]).await;
    assert_eq!(ids(&more(&node, cursor).await.expect("open").batch), [3]);
}

#[tokio::test]
async fn a_cursor_that_waits_returns_as_soon_as_a_document_is_inserted() {
    let node = Node::new().await;
    create(&node, capped(100)).await.expect("created");
    insert_ids(&node, &[1]).await;
    let cursor = tail(&node, true).await.cursor.expect("it stays open");
    let inserted = async {
        tokio::time::sleep(Duration::from_millis(20)).await;
        insert_ids(&node, &[2]).await;
    };
    let (next, ()) = tokio::join!(more(&node, cursor), inserted);
    assert_eq!(ids(&next.expect("open").batch), [2]);
}

#[tokio::test]
async fn a_tailable_cursor_ends_when_its_position_was_removed() {
    let node = Node::new().await;
    create(&node, capped(2)).await.expect("created");
    insert_ids(&node, &[1]).await;
    let cursor = tail(&node, false).await.cursor.expect("it stays open");
    insert_ids(&node, &[2, 3, 4]).await;
    let lost = more(&node, cursor).await.expect_err("documents are missing");
    assert_eq!(lost.code, Code::CAPPED_POSITION_LOST);
}

#[tokio::test]
async fn only_capped_collections_have_tailable_cursors() {
    let node = Node::new().await;
    insert_ids(&node, &[1]).await;
    let tailable = Some(Tailable { waits: false });
    let command = FindCommand { tailable, ..FindCommand::new(things(), ReadSpec::default()) };
    assert_eq!(node.router.find(&node.cx, command).await.expect_err("refused").code, Code::BAD_VALUE);
}

#[tokio::test]
async fn a_new_validator_applies_to_the_next_write() {
    let node = Node::new().await;
    insert_ids(&node, &[1]).await;
    let change = |options: &CollectionOptions| {
        let validation = validated(doc! { "a": { "$gt": 0 } });
        Ok(CollectionOptions { validation, ..options.clone() })
    };
    node.router.change_options(&node.cx, &things(), &change).await.expect("changed");
    let write = WriteCommand::new(things(), vec![insertion(&doc! { "_id": 2 })]);
    let reply = node.router.write(&node.cx, write.clone()).await.expect("answered");
    let codes: Vec<Code> = reply.write_errors.iter().map(|(_, error)| error.code).collect();
    assert_eq!(codes, [Code::DOCUMENT_VALIDATION_FAILURE]);
    let bypassing = router::OperationContext { bypasses_validator: true, ..node.cx.clone() };
    assert_eq!(node.router.write(&bypassing, write).await.expect("answered").n, 1);
}

#[tokio::test]
async fn validate_counts_the_documents_that_violate_the_validator() {
    let node = Node::new().await;
    node.shard_by(doc! { "_id": "hashed" }, 2).await;
    node.insert((0..10).map(|id| doc! { "_id": id, "a": id })).await;
    for (lowest, expected) in [(0, 0), (7, 7)] {
        let change = |options: &CollectionOptions| {
            let validation = validated(doc! { "a": { "$gte": lowest } });
            Ok(CollectionOptions { validation, ..options.clone() })
        };
        node.router.change_options(&node.cx, &things(), &change).await.expect("changed");
        let report = node.router.validate(&node.cx, things()).await.expect("validates");
        assert_eq!(report.get_i32("nNonCompliantDocuments").ok(), Some(expected));
        assert_eq!(report.get_array("warnings").expect("present").is_empty(), expected == 0);
        assert_eq!(report.get_bool("valid").ok(), Some(true));
    }
}

#[tokio::test]
async fn a_time_series_accepts_measurements_and_changes_of_their_source() {
    let node = Node::new().await;
    let series = TimeSeries {
        time_field: "at".to_owned(),
        meta_field: Some("source".to_owned()),
        spacing: TimeSpacing::Seconds,
    };
    create(&node, CollectionOptions { time_series: Some(series), ..CollectionOptions::default() })
        .await
        .expect("created");
    let indexes = node.router.list_indexes(&node.cx, things()).await.expect("listed");
    assert_eq!(indexes.iter().map(|index| index.name.as_str()).collect::<Vec<_>>(), ["source_1_at_1"]);
    let at = bson::DateTime::from_millis(0);
    node.insert([doc! { "_id": 1, "at": at, "source": "a", "v": 1 }]).await;
    assert_eq!(node.insert([doc! { "_id": 2, "source": "a" }]).await.write_errors.len(), 1, "it has no time");
    assert_eq!(node.update(set_all(doc! {}, doc! { "$set": { "source": "b" } })).await.n_modified, 1);
    assert_eq!(node.update(set_all(doc! {}, doc! { "$set": { "v": 2 } })).await.write_errors.len(), 1);
    assert_eq!(node.update(set(doc! {}, doc! { "$set": { "source": "b" } })).await.write_errors.len(), 1);
}

#[tokio::test]
async fn any_cursor_in_the_order_of_insertion_ends_when_its_position_was_removed() {
    for (direction, inserted, is_lost) in [(1, 1, false), (1, 2, true), (-1, 2, false), (-1, 4, true)] {
        let node = Node::new().await;
        create(&node, capped(5)).await.expect("created");
        insert_ids(&node, &[1, 2, 3, 4, 5]).await;
        let read = ReadSpec { sort: Some(encode(&doc! { "$natural": direction })), ..ReadSpec::default() };
        let first = node.find(FindCommand { batch_size: Some(2), ..FindCommand::new(things(), read) }).await;
        insert_ids(&node, &[6, 7, 8, 9][..inserted]).await;
        let error = more(&node, first.cursor.expect("open")).await.err();
        assert_eq!(error.map(|error| error.code), is_lost.then_some(Code::CAPPED_POSITION_LOST));
    }
}

#[tokio::test]
async fn a_large_document_does_not_join_a_batch_that_has_no_room_for_it() {
    let node = Node::new().await;
    let capped = Some(CappedLimits { size_bytes: 1 << 30, documents_max: None });
    create(&node, CollectionOptions { capped, ..CollectionOptions::default() }).await.expect("created");
    for megabytes in [2, 15] {
        node.insert([doc! { "_id": megabytes, "text": "x".repeat((megabytes as usize) << 20) }]).await;
    }
    for projection in [None, Some(encode(&doc! { "text": 1 }))] {
        for tailable in [None, Some(Tailable { waits: false })] {
            let read = ReadSpec { projection: projection.clone(), ..ReadSpec::default() };
            let first = node.find(FindCommand { tailable, ..FindCommand::new(things(), read) }).await;
            assert_eq!(ids(&first.batch), [2]);
            assert_eq!(ids(&more(&node, first.cursor.expect("open")).await.expect("open").batch), [15]);
        }
    }
}

#[tokio::test]
async fn a_merge_validates_a_row_only_if_it_inserts_it() {
    let node = Node::new().await;
    let validation = validated(doc! { "stock": { "$gte": 0 } });
    create(&node, CollectionOptions { validation, ..CollectionOptions::default() }).await.expect("created");
    node.insert([doc! { "_id": 1, "stock": 4 }]).await;
    for (name, id, sold, is_refused) in [("fits", 1, 3, false), ("exceeds", 1, 2, true), ("new", 2, 0, true)]
    {
        node.insert_into(name, [doc! { "_id": id, "sold": sold }]).await;
        let change = doc! { "$set": { "stock": { "$subtract": ["$stock", "$$new.sold"] } } };
        let merge = doc! { "$merge": { "into": "things", "whenMatched": [change] } };
        let error = node.try_aggregate(named(name), vec![merge]).await.err();
        assert_eq!(error.map(|error| error.code), is_refused.then_some(Code::DOCUMENT_VALIDATION_FAILURE));
        assert_eq!(node.all(doc! {}).await, [doc! { "_id": 1, "stock": 1 }]);
    }
}
