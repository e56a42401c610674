//! The definitions of search indexes: what is refused, and what becomes of them when their collection is renamed or replaced.

use base::{Code, Namespace};
use bson::{Document, doc};
use catalog::SearchIndexKind::{self, Text, Vector};
use catalog::{CollectionOptions, TimeSeries, TimeSpacing};
use router::command::{CreateCommand, RenameCommand, RenameTarget};
use router::{DefinitionBackend, SearchIndexChange, SearchIndexSelector};

use crate::support::{Node, named, things};

fn words() -> Document {
    doc! { "mappings": { "dynamic": true } }
}

fn vectors(dimensions: i32, similarity: &str) -> Document {
    doc! { "fields": [{ "type": "vector", "path": "v", "numDimensions": dimensions, "similarity": similarity }] }
}

/// Returns the id of the index.
async fn create(node: &Node, kind: SearchIndexKind, definition: Document) -> Result<String, Code> {
    let change = SearchIndexChange::Create(vec![("default".to_owned(), kind, definition)]);
    let created = node.router.change_search_indexes(&node.cx, &things(), change).await;
    created.map(|mut created| created.remove(0).id).map_err(|error| error.code)
}

#[tokio::test]
async fn a_definition_is_checked_by_its_kind_and_can_be_created_twice() {
    let node = Node::new().await;
    node.insert([doc! { "_id": 1 }]).await;
    for wrong in [doc! {}, vectors(0, "cosine"), vectors(3, "other"), words()] {
        assert_eq!(create(&node, Vector, wrong).await, Err(Code(8)));
    }
    assert!(create(&node, Text, vectors(3, "cosine")).await.is_err());
    let id = create(&node, Text, words()).await.expect("is new");
    assert_eq!(create(&node, Text, words()).await, Ok(id));
    assert_eq!(create(&node, Vector, vectors(3, "cosine")).await, Err(Code::INDEX_ALREADY_EXISTS));
    let other_kind =
        SearchIndexChange::Update(SearchIndexSelector::Name("default".into()), vectors(3, "cosine"));
    assert!(node.router.change_search_indexes(&node.cx, &things(), other_kind).await.is_err());
}

#[tokio::test]
async fn a_time_series_has_no_text_index() {
    let node = Node::new().await;
    let time_series =
        Some(TimeSeries { time_field: "at".to_owned(), meta_field: None, spacing: TimeSpacing::Seconds });
    let options = CollectionOptions { time_series, ..Default::default() };
    node.router.create(&node.cx, CreateCommand { namespace: things(), options }).await.expect("created");
    assert_eq!(create(&node, Text, words()).await, Err(Code::CANNOT_CREATE_INDEX));
}

#[tokio::test]
async fn an_index_survives_out_and_a_rename_but_its_synonyms_stay_in_their_database() {
    let node = Node::new().await;
    node.insert([doc! { "_id": 1, "text": "old" }]).await;
    let mut definition = words();
    let mapping = doc! { "name": "s", "analyzer": "lucene.standard", "source": { "collection": "synonyms" } };
    definition.insert("synonyms", vec![mapping]);
    create(&node, Text, definition).await.expect("is new");
    node.aggregate(vec![doc! { "$set": { "text": "new" } }, doc! { "$out": things().collection }]).await;
    let rename = async |to| {
        let command = RenameCommand { from: things(), to, target: RenameTarget::Keep };
        node.router.rename_collection(&node.cx, command).await.map_err(|error| error.code)
    };
    assert_eq!(
        rename(Namespace::new("elsewhere", "things").expect("valid")).await,
        Err(Code::ILLEGAL_OPERATION)
    );
    assert_eq!(rename(named("renamed")).await, Ok(()));
    let search = doc! { "$search": { "text": { "query": "new", "path": "text" } } };
    let found = node.try_aggregate(named("renamed"), vec![search]).await.expect("searched");
    assert_eq!(found, [doc! { "_id": 1, "text": "new" }]);
}

#[tokio::test]
async fn a_ready_index_is_listed_with_figures_only_on_request() {
    let node = Node::new().await;
    node.insert([doc! { "_id": 1 }]).await;
    create(&node, Text, words()).await.expect("is new");
    // Waits for the build.
    node.aggregate(vec![doc! { "$search": { "exists": { "path": "a" } } }]).await;
    let list = async |options: Document| {
        node.aggregate(vec![doc! { "$listSearchIndexes": options }]).await.remove(0)
    };
    let fields = ["id", "name", "type", "status", "queryable", "latestVersion", "latestDefinition"];
    assert_eq!(Vec::from_iter(list(doc! {}).await.keys()), fields);
    assert_eq!(list(doc! { "psdbDetails": true }).await.get_i64("numDocs").ok(), Some(1));
}
