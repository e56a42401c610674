//! What index entries tell without their documents, keys that are cut, sorted runs, and implicit indexes.

use base::Code;
use bson::{Binary, Bson, Document, doc};
use catalog::{IndexOptions, IndexSpec, KeyKind};
use document::Random;
use document::text::{Language, StopList, TextFields};
use router::command::{CreateIndexesCommand, FindCommand, ReadSpec};
use router::{DefinitionBackend, MonitoringBackend, ReadBackend, SearchIndexChange};

use crate::support::{Node, encode, matching, set, things};

impl Node {
    pub(crate) async fn assert_valid(&self) {
        let report = self.router.validate(&self.cx, things()).await.expect("validates");
        assert_eq!(report.get_bool("valid").ok(), Some(true), "{report}");
    }

    /// The rows of a pipeline, and the number of documents that were fetched for them.
    async fn examined(&self, pipeline: Vec<Document>) -> (Vec<Document>, u64) {
        let before = self.router.query_metrics().docs_examined;
        let rows = self.aggregate(pipeline).await;
        (rows, self.router.query_metrics().docs_examined - before)
    }

    async fn add_index(&self, key: &[(&str, KeyKind)], options: IndexOptions) {
        let index = IndexSpec {
            options,
            ..IndexSpec::new(key.iter().map(|(path, kind)| ((*path).to_owned(), *kind)), false)
        };
        let command = CreateIndexesCommand { namespace: things(), indexes: vec![index] };
        self.router.create_indexes(&self.cx, command).await.expect("builds");
    }

    async fn index_names(&self) -> Vec<String> {
        let indexes = self.router.list_indexes(&self.cx, things()).await.expect("lists");
        indexes.into_iter().map(|index| index.name).collect()
    }
}

#[tokio::test]
async fn documents_that_are_made_of_entries_have_the_stored_bytes() {
    let node = Node::new().await;
    node.add_index(&[("a", KeyKind::Ascending), ("b", KeyKind::Descending)], IndexOptions::default()).await;
    let uuid = Binary { subtype: bson::spec::BinarySubtype::Uuid, bytes: vec![0; 16] };
    let time = bson::DateTime::from_millis(-5);
    let told = bson::bson!([
        1,
        1_i64,
        1.0,
        -2.5,
        0.0,
        null,
        "",
        "a\0\u{1}é",
        true,
        time,
        bson::oid::ObjectId::from_bytes([7; 12]),
        uuid
    ]);
    let others = bson::bson!([-0.0, f64::NAN, i64::MAX, [1, 2], [], { "c": 1 }, Bson::Symbol("s".into()), Bson::MinKey]);
    let (told, others) = (told.as_array().expect("an array"), others.as_array().expect("an array"));
    let documents = (0..).zip(told.iter().chain(others)).map(|(id, b)| match id % 2 {
        0 => doc! { "_id": id, "b": b, "c": 0, "a": 1 },
        _ => doc! { "_id": format!("id{id}"), "a": 1.0, "b": b },
    });
    node.insert(documents.chain([doc! { "_id": -1, "a": 1_i64 }])).await;
    // These change the type or the order of a field, and no key.
    node.update(set(doc! { "_id": 0 }, doc! { "$set": { "b": 1.0 } })).await;
    node.update(set(doc! { "_id": 2 }, doc! { "a": 1, "b": 1.0 })).await;
    node.update(set(doc! { "_id": -1 }, doc! { "$set": { "b": null } })).await;
    node.update(set(doc! { "_id": "id5" }, doc! { "$unset": { "b": 1 } })).await;
    let pipeline = |filter| vec![doc! { "$match": filter }, doc! { "$project": { "a": 1, "b": 1 } }];
    let bytes = |rows: Vec<Document>| {
        rows.iter().map(|row| encode(row).into_bytes()).collect::<std::collections::BTreeSet<_>>()
    };
    let (found, fetched) = node.examined(pipeline(doc! { "a": 1 })).await;
    assert_eq!(bytes(found), bytes(node.aggregate(pipeline(doc! {})).await));
    assert_eq!(fetched, others.len() as u64);
    node.assert_valid().await;
}

#[tokio::test]
async fn long_values_are_found_sorted_and_unique() {
    for shards in [1, 3] {
        let node = Node::new().await;
        node.shard_by(doc! { "_id": "hashed" }, shards).await;
        // Around the length from which keys are cut.
        let lengths = [5, 1_023, 64_980, 64_991, 64_992, 64_993, 64_994, 70_000, 70_001, 1 << 20];
        let text = |id: usize| "e".repeat(lengths[id]);
        node.insert((0..5).map(|id| doc! { "_id": id as i32, "text": text(2 * id) })).await;
        node.create_index("text", true).await.expect("builds");
        let reply =
            node.insert((5..10).map(|id| doc! { "_id": id as i32, "text": text(2 * (id - 5) + 1) })).await;
        assert_eq!(reply.n, 5, "{:?}", reply.write_errors);
        for id in 0..lengths.len() {
            assert_eq!(node.all(doc! { "text": text(id) }).await.len(), 1);
            assert_eq!(node.all(doc! { "text": { "$gt": text(id) } }).await.len(), lengths.len() - id - 1);
            let refused = node.insert([doc! { "_id": -1, "text": text(id) }]).await.write_errors;
            assert_eq!(
                refused.iter().map(|(_, error)| error.code).collect::<Vec<_>>(),
                [Code::DUPLICATE_KEY]
            );
        }
        let sorted = node.aggregate(vec![doc! { "$sort": { "text": 1 } }]).await;
        assert_eq!(
            sorted.iter().map(|row| row.get_str("text").map_or(0, str::len)).collect::<Vec<_>>(),
            lengths
        );
        node.update(set(doc! { "text": text(9) }, doc! { "$set": { "text": "short" } })).await;
        node.assert_valid().await;
    }
}

#[tokio::test]
async fn a_build_finds_a_duplicate_at_the_border_of_two_pieces() {
    let node = Node::new().await;
    node.insert((0..4_100).map(|id| doc! { "_id": id, "code": if id == 4_000 { 3_999 } else { id } })).await;
    assert_eq!(node.create_index("code", true).await.expect_err("has a duplicate").code, Code::DUPLICATE_KEY);
    node.update(set(doc! { "_id": 4_000 }, doc! { "$set": { "code": [-1, -2] } })).await;
    node.create_index("code", true).await.expect("builds");
    node.assert_valid().await;
}

#[tokio::test]
async fn the_best_of_a_search_are_those_of_a_full_sort_and_little_else_is_fetched() {
    let (node, random) = (Node::new().await, Random::new(3));
    let number = || (random.next_u64() % 2_001) as f64 / 1_000.0 - 1.0;
    let words = ["lamp", "lamps", "chair", "steel", "the", "tent", "soft", "red"];
    let text = || {
        (0..2 + random.next_u64() % 12)
            .map(|_| words[random.next_u64() as usize % 8])
            .collect::<Vec<_>>()
            .join(" ")
    };
    let vector = || (0..24).map(|_| number()).collect::<Vec<_>>();
    node.shard_by(doc! { "_id": "hashed" }, 3).await;
    let vectors =
        doc! { "fields": [{ "type": "vector", "path": "v", "numDimensions": 24, "similarity": "cosine" }] };
    let change = SearchIndexChange::Create(vec![("v".to_owned(), catalog::SearchIndexKind::Vector, vectors)]);
    node.router.change_search_indexes(&node.cx, &things(), change).await.expect("is new");
    // Waits for the implicit index.
    node.reshard_by(doc! { "_id": "hashed" }, 3).await.expect("changes nothing");
    let place = || vec![179.0 + number(), 45.0 + number().powi(3)];
    node.insert(
        (0..1_000)
            .map(|id| doc! { "_id": id, "a": text(), "b": [text(), text()], "at": place(), "v": vector() }),
    )
    .await;
    let weights = [("a".to_owned(), 3), ("b".to_owned(), 1)].into();
    let fields = TextFields {
        weights,
        default_language: Language::English,
        stop_list: StopList::MongoDb,
        language_override: "language".to_owned(),
    };
    node.add_index(
        &[(KeyKind::TEXT_PATH, KeyKind::Text)],
        IndexOptions { text: Some(fields.into()), ..Default::default() },
    )
    .await;
    node.add_index(&[("at", KeyKind::Sphere)], IndexOptions::default()).await;
    node.update(set(
        doc! { "_id": 7 },
        doc! { "$set": { "a": "lamp lamp lamp chair chair steel tent soft red" } },
    ))
    .await;

    let by_score = doc! { "$sort": { "score": { "$meta": "textScore" }, "_id": 1 } };
    let texts = ["lamp", "lamp steel -tent", "\"soft red\" chair"];
    let texts =
        texts.map(|search| vec![doc! { "$match": { "$text": { "$search": search } } }, by_score.clone()]);
    let near = |at: [f64; 2], from: f64| {
        vec![
            doc! { "$geoNear": { "near": { "type": "Point", "coordinates": at.to_vec() }, "distanceField": "d", "minDistance": from } },
        ]
    };
    let searches = texts.into_iter().zip([40, 1_000, 1_000]);
    let places = [
        (near([179.0, 45.0], 0.0), 150),
        (near([-179.9, 45.0], 0.0), 300),
        (near([179.0, 45.0], 5e4), 1_000),
        (near([0.0, -45.0], 0.0), 1_000),
    ];
    for (search, fetched_max) in searches.chain(places) {
        let all = node.aggregate(search.clone()).await;
        let (best, fetched) = node.examined([search.clone(), vec![doc! { "$limit": 10 }]].concat()).await;
        assert!(best == all[..10] && fetched <= fetched_max, "{search:?} has fetched {fetched}");
    }
    let wanted = vector();
    let similar = |limit| {
        vec![
            doc! { "$vectorSearch": { "index": "v", "path": "v", "queryVector": &wanted, "exact": true, "limit": limit } },
        ]
    };
    let (all, (best, fetched)) = (node.aggregate(similar(2_000)).await, node.examined(similar(10)).await);
    assert!(best == all[..10] && fetched < 30, "{fetched} were fetched");
    assert_eq!(node.index_names().await, ["_id_", "_fts_text", "at_2dsphere"]);
    node.assert_valid().await;
}

#[tokio::test]
async fn a_shard_key_has_an_index_that_is_in_nobodys_way() {
    for is_empty in [true, false] {
        let node = Node::new().await;
        let documents = (0..200).map(|id| doc! { "_id": id, "paper": id / 4, "change": id % 4 });
        if is_empty {
            node.shard_by(doc! { "paper": "hashed", "change": 1 }, 4).await;
        }
        node.insert(documents).await;
        node.shard_by(doc! { "paper": "hashed", "change": 1 }, 4).await;
        let filter = doc! { "paper": 7, "change": { "$gte": 2 } };
        let (rows, fetched) = node.examined(vec![doc! { "$match": &filter }]).await;
        assert_eq!((rows.len(), fetched), (2, 2));
        let read = matching(filter);
        let explain = router::command::ExplainCommand::Read { namespace: things(), read };
        let explained = node
            .router
            .explain(&node.cx, explain, router::command::Verbosity::QueryPlanner)
            .await
            .expect("explains");
        let plan =
            explained.get_document("queryPlanner").and_then(|planner| planner.get_document("winningPlan"));
        assert_eq!(plan.and_then(|plan| plan.get_array("shards")).map(Vec::len).ok(), Some(1), "{explained}");

        assert_eq!(node.index_names().await, ["_id_"]);
        node.add_index(
            &[("paper", KeyKind::Ascending), ("change", KeyKind::Ascending)],
            IndexOptions::default(),
        )
        .await;
        let hint = Some(query::read::Hint::Key(doc! { "paper": 1, "change": 1 }));
        assert_eq!(
            node.find(FindCommand::new(things(), ReadSpec { hint, ..matching(doc! { "paper": 1 }) }))
                .await
                .batch
                .len(),
            4
        );
    }
}

#[tokio::test]
async fn a_group_on_several_cores_sees_the_documents_in_their_order() {
    let node = Node::new().await;
    for start in (0..32_000).step_by(8_000) {
        node.insert((start..start + 8_000).map(|id| doc! { "_id": id, "kind": id % 2 })).await;
    }
    let group =
        doc! { "$group": { "_id": "$kind", "ids": { "$push": "$_id" }, "last": { "$last": "$_id" } } };
    let (rows, fetched) = node.examined(vec![group, doc! { "$sort": { "_id": 1 } }]).await;
    let expected = |kind: i32| doc! { "_id": kind, "ids": (kind..32_000).step_by(2).collect::<Vec<_>>(), "last": 31_998 + kind };
    assert!(rows == [expected(0), expected(1)] && fetched == 32_000);
}
