//! Changes of indexes with `collMod`, and the deletion of expired documents.

use std::time::Duration;

use base::Code;
use bson::{DateTime, Document, doc};
use catalog::{CollectionOptions, IndexOptions, IndexSpec, KeyKind, SettingChange, TimeSeries, TimeSpacing};
use document::DocBuf;
use document::sort::SortDirection;
use router::command::{
    ChangeIndexCommand, ChangedIndex, CreateCommand, CreateIndexesCommand, ExplainCommand, FindCommand,
    IndexChange, IndexSelector, ReadSpec, Verbosity, WriteStatement,
};
use router::{
    ClusterBackend, DefinitionBackend, MonitoringBackend, ReadBackend, ShardRequest, ShardingBackend,
};

use crate::support::{Node, encode, matching, one, things};

impl Node {
    async fn change_index(&self, change: IndexChange) -> base::Result<ChangedIndex> {
        let index = IndexSelector::Names(vec!["v_1".to_owned()]);
        let command = ChangeIndexCommand { namespace: things(), index, change, dry_run: false };
        self.router.change_index(&self.cx, command).await
    }

    /// How the planner finds documents by `v`.
    async fn plan(&self) -> String {
        let read = ExplainCommand::Read { namespace: things(), read: matching(doc! { "v": 3 }) };
        self.router.explain(&self.cx, read, Verbosity::QueryPlanner).await.expect("explains").to_string()
    }

    async fn options(&self) -> IndexOptions {
        let indexes = self.router.list_indexes(&self.cx, things()).await.expect("lists");
        indexes.last().expect("there is one").options.clone()
    }
}

#[tokio::test]
async fn a_hidden_index_is_not_used_from_the_reply_on() {
    let node = Node::new().await;
    node.create_index("v", false).await.expect("builds");
    assert!(node.plan().await.contains("IXSCAN"));
    let hide = |hidden| IndexChange { hidden: Some(hidden), ..IndexChange::default() };
    let changed = node.change_index(hide(true)).await.expect("changes");
    assert!(!changed.before.hidden && changed.after.hidden);
    let plan = node.plan().await;
    assert!(plan.contains("COLLSCAN") && plan.contains("the index is hidden"), "{plan}");
    let node = node.crash_and_reopen().await;
    assert!(node.options().await.hidden);
    node.change_index(hide(false)).await.expect("changes");
    assert!(node.plan().await.contains("IXSCAN"));
}

#[tokio::test]
async fn an_index_becomes_unique_when_its_duplicates_are_gone() {
    let node = Node::new().await;
    let request =
        ShardRequest { namespace: things(), key: doc! { "v": 1 }, shards: Some(3), unique_ids: None };
    node.router.shard_collection(&node.cx, request).await.expect("creates the collection");
    node.create_index("v", false).await.expect("builds");
    node.insert((0..20).map(|id| doc! { "_id": id, "v": id % 19 })).await;
    let unique = IndexChange { unique: true, ..IndexChange::default() };
    assert_eq!(node.change_index(unique).await.expect_err("not prepared").code, Code::INVALID_OPTIONS);
    let prepare = IndexChange { prepare_unique: Some(true), ..IndexChange::default() };
    node.change_index(prepare).await.expect("prepares");
    let refused = node.insert([doc! { "_id": 30, "v": 7 }]).await;
    assert_eq!(refused.write_errors[0].1.code, Code::DUPLICATE_KEY);
    let error = node.change_index(unique).await.expect_err("two documents share a key");
    assert_eq!(error.code, Code::CANNOT_CONVERT_INDEX_TO_UNIQUE);
    let details = Document::from_reader(&error.details.expect("has details")[..]).expect("a document");
    assert_eq!(details, doc! { "violations": [{ "ids": [0, 19] }] });
    node.write(vec![WriteStatement::Delete(Box::new(one(doc! { "_id": 19 })))]).await;
    node.change_index(unique).await.expect("converts");
    let options = node.options().await;
    assert!(options.unique && !options.prepare_unique);
}

#[tokio::test]
async fn an_index_build_ends_when_its_collection_is_dropped_meanwhile() {
    let node = Node::new().await;
    // The drop comes at each moment of the build: after another number of steps of other tasks.
    for steps in 0..60 {
        node.insert([doc! { "v": 1 }]).await;
        let drop = async {
            for _ in 0..steps {
                tokio::task::yield_now().await;
            }
            node.router.drop_collection(&node.cx, things()).await
        };
        let (built, dropped) = tokio::join!(node.create_index("v", false), drop);
        dropped.expect("dropped");
        if let Err(error) = built {
            let codes = [Code::INDEX_BUILD_ABORTED, Code::NAMESPACE_NOT_FOUND];
            assert!(codes.contains(&error.code), "{error}");
        }
    }
}

#[tokio::test]
async fn all_clients_that_request_an_index_learn_that_it_cannot_be_built() {
    let node = Node::new().await;
    node.insert([doc! { "_id": 1, "v": 1 }, doc! { "_id": 2, "v": 1 }]).await;
    for steps in 0..40 {
        let later = async {
            for _ in 0..steps {
                tokio::task::yield_now().await;
            }
            node.create_index("v", true).await
        };
        let (first, second) = tokio::join!(node.create_index("v", true), later);
        for refused in [first, second] {
            let code = refused.expect_err("two documents share a key").code;
            assert!([Code::DUPLICATE_KEY, Code::INDEX_BUILD_ABORTED].contains(&code), "{code:?}");
        }
    }
}

#[tokio::test]
async fn expired_documents_are_deleted() {
    let node = Node::new().await;
    let mut index = IndexSpec::new([("at".to_owned(), SortDirection::Ascending)], false);
    index.options = IndexOptions { expire_after_s: Some(60), hidden: true, ..IndexOptions::default() };
    let command = CreateIndexesCommand { namespace: things(), indexes: vec![index] };
    node.router.create_indexes(&node.cx, command).await.expect("builds");
    // The wall clock of the node stands still.
    let ago = |seconds: i64| DateTime::from_millis(1_700_000_000_000 - 1_000 * seconds);
    node.insert((0..1_500).map(|id| doc! { "_id": id, "at": ago(60 + i64::from(id)) })).await;
    node.insert([doc! { "_id": 2_000, "at": ago(59) }, doc! { "_id": 2_001 }]).await;
    let often = SettingChange::set("ttlMonitorSleepSecs", 1).expect("encodes");
    node.router.change_settings(vec![often]).await.expect("changes");
    let expiring = tokio::spawn(node.router.keep_expired());
    while node.all(doc! {}).await.len() > 2 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    expiring.abort();
    let left: Vec<i32> =
        node.all(doc! {}).await.iter().map(|document| document.get_i32("_id").expect("an int")).collect();
    assert_eq!(left, [2_000, 2_001]);
    assert_eq!(node.router.expiry_metrics().deleted_documents, 1_500);
}

/// Runs the deletion of expired documents until only `left` documents remain.
async fn expire(node: &Node, left: usize) {
    let often = SettingChange::set("ttlMonitorSleepSecs", 1).expect("encodes");
    node.router.change_settings(vec![often]).await.expect("changes");
    let expiring = tokio::spawn(node.router.keep_expired());
    while node.all(doc! {}).await.len() > left {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    expiring.abort();
}

#[tokio::test]
async fn documents_of_a_clustered_collection_expire_by_the_date_in_their_id() {
    let node = Node::new().await;
    let clustered_index = Some("_id_".to_owned());
    let options = CollectionOptions { clustered_index, expire_after_s: Some(60), ..Default::default() };
    node.router.create(&node.cx, CreateCommand { namespace: things(), options }).await.expect("created");
    let ago = |seconds: i64| DateTime::from_millis(1_700_000_000_000 - 1_000 * seconds);
    node.insert((0..10).map(|number| doc! { "_id": ago(60 + number) })).await;
    node.insert([doc! { "_id": ago(59) }, doc! { "_id": 1 }]).await;
    expire(&node, 2).await;
    assert_eq!(node.all(doc! {}).await, [doc! { "_id": 1 }, doc! { "_id": ago(59) }]);
}

#[tokio::test]
async fn measurements_expire_by_their_time() {
    let node = Node::new().await;
    let spacing = TimeSpacing::Seconds;
    let time_series = Some(TimeSeries { time_field: "at".to_owned(), meta_field: None, spacing });
    let options = CollectionOptions { time_series, expire_after_s: Some(60), ..Default::default() };
    node.router.create(&node.cx, CreateCommand { namespace: things(), options }).await.expect("created");
    let ago = |seconds: i64| DateTime::from_millis(1_700_000_000_000 - 1_000 * seconds);
    node.insert((0..10).map(|id| doc! { "_id": id, "at": ago(55 + i64::from(id)) })).await;
    expire(&node, 5).await;
    let indexes = node.router.list_indexes(&node.cx, things()).await.expect("lists");
    assert_eq!(indexes, [], "expiry takes no name that a client might want");
}

#[tokio::test]
async fn an_index_filter_restricts_the_reads_of_its_shape() {
    let node = Node::new().await;
    node.create_index("v", false).await.expect("builds");
    assert!(node.plan().await.contains("IXSCAN"));
    let filter = doc! { "query": { "v": { "$eq": 1 } }, "sort": {}, "projection": {}, "indexes": ["other"] };
    let change = |options: &CollectionOptions| {
        let index_filters = Some(encode(&doc! { "filters": [filter.clone()] }));
        Ok(CollectionOptions { index_filters, ..options.clone() })
    };
    node.router.change_options(&node.cx, &things(), &change).await.expect("changes");
    let plan = node.plan().await;
    assert!(plan.contains("COLLSCAN") && plan.contains("\"indexFilterSet\": true"), "{plan}");
}

#[tokio::test]
async fn a_search_for_the_nearest_documents_reads_few_others() {
    let node = Node::new().await;
    // A grid whose points are about eleven kilometres apart.
    let point = |id: i32| doc! { "_id": id, "at": [f64::from(id % 40) / 10.0, f64::from(id / 40) / 10.0] };
    node.insert((0..1_600).map(point)).await;
    let index = IndexSpec::new([("at".to_owned(), KeyKind::Sphere)], false);
    let command = CreateIndexesCommand { namespace: things(), indexes: vec![index] };
    node.router.create_indexes(&node.cx, command).await.expect("builds");

    let place = doc! { "type": "Point", "coordinates": [1.52, 2.21] };
    let nearest =
        |limit| ReadSpec { limit, ..matching(doc! { "at": { "$near": { "$geometry": place.clone() } } }) };
    let find = async |limit| {
        let command = FindCommand { batch_size: Some(2_000), ..FindCommand::new(things(), nearest(limit)) };
        let found = node.find(command).await.batch;
        found.iter().map(DocBuf::to_document).collect::<Vec<Document>>()
    };
    let all = find(None).await;
    assert_eq!(all.len(), 1_600);
    assert_eq!(find(Some(5)).await, all[..5]);
    let explained = ExplainCommand::Read { namespace: things(), read: nearest(Some(5)) };
    let explained =
        node.router.explain(&node.cx, explained, Verbosity::ExecutionStats).await.expect("explains");
    let examined = explained.get_document("executionStats").expect("executed").get("totalDocsExamined");
    assert!(examined.and_then(bson::Bson::as_i32).is_some_and(|examined| examined < 100), "{explained}");
}
