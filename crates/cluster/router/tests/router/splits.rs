//! A split changes no answer: generated programs get the same replies from one shard and from twelve on three nodes. The
//! twelve are split and get placement keys on the way, also under open cursors.

use std::time::Duration;

use base::versions::SUPPORTED;
use base::{Code, Namespace, NodeId};
use bson::{Bson, Document, doc};
use catalog::{IndexSpec, IndexState, KeyKind};
use document::DocBuf;
use proptest::prelude::*;
use router::command::{
    AggregateCommand, CountCommand, CreateIndexesCommand, CursorReply, DistinctCommand, FindAndModifyCommand,
    FindCommand, GetMoreCommand, IndexSelector, ReadSpec, UpdateStatement, WriteCommand, WriteStatement,
};
use router::{
    CursorBackend, DefinitionBackend, KeyRequest, OperationContext, ReadBackend, Router, ShardRequest,
    ShardSelector, ShardingBackend, WriteBackend,
};

use crate::bystanders::create;
use crate::repair::cluster::Cluster;
use crate::support::{encode, insertion, matching, named, one, set, set_all, updating};

/// Stands for the collection of a pipeline in its own stages.
const SAME: &str = "same";

#[derive(Clone, Debug)]
enum Step {
    Write { statements: Vec<WriteStatement>, ordered: bool },
    FindAndModify(WriteStatement),
    Find(ReadSpec, u64),
    Count(ReadSpec),
    Distinct(Document),
    Aggregate(Vec<Document>),
}

/// What happens to the collection with many shards before a step, or after the first batch of its cursor.
#[derive(Clone, Debug)]
enum Change {
    Split(u64),
    PlaceBy(&'static str),
}

fn change() -> impl Strategy<Value = Option<Change>> {
    let keys = prop::sample::select(vec!["group", "key", "_id"]).prop_map(Change::PlaceBy);
    prop::option::weighted(0.1, prop_oneof![any::<u64>().prop_map(Change::Split), keys])
}

async fn apply(router: &Router, change: Option<Change>) {
    let (cx, namespace) = (&OperationContext::default(), named("split"));
    match change {
        Some(Change::Split(hash)) => {
            router.split_shard(cx, &namespace, &ShardSelector::Hash(hash), 2).await.expect("splits")
        }
        Some(Change::PlaceBy(path)) => {
            let (path, spread, reason) = (Some(path.to_owned()), Vec::new(), String::new());
            let request = KeyRequest { namespace, path, spread, reason, is_pinned: true, judged: None };
            router.choose_key(cx, request).await.expect("places")
        }
        None => {}
    }
}

/// Few values, so that ids and keys collide. `key` and `code` have unique indexes.
fn document() -> impl Strategy<Value = Document> {
    (0..80, 0..50, prop::option::weighted(0.3, 0..10), 0..5).prop_map(|(id, key, code, group)| {
        let mut document = doc! { "_id": id, "key": key, "group": group, "tags": [group, key] };
        document.extend(code.map(|code: i32| ("code".to_owned(), code.into())));
        document
    })
}

/// None of them scans an index of several documents, whose order a split may change.
fn filter() -> impl Strategy<Value = Document> {
    prop_oneof![
        Just(doc! {}),
        (0..80).prop_map(|id| doc! { "_id": id }),
        (0..80).prop_map(|id| doc! { "_id": { "$gte": id } }),
        prop::collection::vec(0..80, 0..9).prop_map(|ids| doc! { "_id": { "$in": ids } }),
        (0..50).prop_map(|key| doc! { "key": key }),
        (0..50, 0..5).prop_map(|(key, group)| doc! { "key": key, "group": group }),
        (0..5).prop_map(|group| doc! { "group": group }),
    ]
}

fn sort() -> impl Strategy<Value = Option<DocBuf>> {
    let sorts = vec![
        None,
        None,
        Some(doc! { "_id": -1 }),
        Some(doc! { "group": 1 }),
        Some(doc! { "group": -1, "key": 1 }),
    ];
    prop::sample::select(sorts).prop_map(|sort| sort.as_ref().map(encode))
}

/// The projection fails for some documents.
fn read() -> impl Strategy<Value = ReadSpec> {
    let projection =
        prop::option::weighted(0.3, Just(encode(&doc! { "part": { "$divide": [1, "$group"] } })));
    (filter(), sort(), prop_oneof![Just(0), 0..4_u64], prop::option::of(1..20_u64), projection).prop_map(
        |(filter, sort, skip, limit, projection)| ReadSpec {
            sort,
            skip,
            limit,
            projection,
            ..matching(filter)
        },
    )
}

/// Each may change what a later one finds.
fn regrouping() -> impl Strategy<Value = WriteStatement> {
    (filter(), 0..5, any::<bool>()).prop_map(|(filter, group, is_multi)| {
        let update = doc! { "$set": { "group": group } };
        updating(if is_multi { set_all(filter, update) } else { set(filter, update) })
    })
}

fn change_of_one() -> impl Strategy<Value = WriteStatement> {
    prop_oneof![
        3 => filter().prop_map(|filter| updating(set(filter, doc! { "$inc": { "n": 1 } }))),
        2 => (filter(), 0..50).prop_map(|(filter, key)| updating(set(filter, doc! { "$set": { "key": key } }))),
        2 => (0..50, 0..80).prop_map(|(key, id)| {
            let update = doc! { "$inc": { "n": 1 }, "$setOnInsert": { "_id": id } };
            updating(UpdateStatement { upsert: true, ..set(doc! { "key": key }, update) })
        }),
        1 => filter().prop_map(|filter| WriteStatement::Delete(one(filter).into())),
    ]
}

fn step() -> impl Strategy<Value = Step> {
    let ordered = |statements| Step::Write { statements, ordered: true };
    let by_ids = (0..80, 0..50, any::<bool>()).prop_map(|(id, key, changes_key)| {
        let update = if changes_key {
            doc! { "$set": { "key": key } }
        } else {
            doc! { "$inc": { "n": 1 } }
        };
        updating(set(doc! { "_id": id }, update))
    });
    let stages = prop::sample::select(vec![
        vec![doc! { "$project": { "key": 1 } }],
        vec![doc! { "$unwind": "$tags" }, doc! { "$limit": 15 }],
        vec![doc! { "$skip": 1 }, doc! { "$group": { "_id": null, "ids": { "$push": "$_id" } } }],
        vec![
            doc! { "$group": { "_id": "$group", "least": { "$min": "$key" }, "n": { "$sum": 1 } } },
            doc! { "$sort": { "_id": 1 } },
        ],
        // Without a sort, each shard would build its part of the groups.
        vec![
            doc! { "$sort": { "key": 1 } },
            doc! { "$group": { "_id": "$group", "first": { "$first": "$_id" }, "ids": { "$push": "$_id" } } },
            doc! { "$sort": { "_id": 1 } },
        ],
        vec![doc! { "$count": "n" }],
        vec![
            doc! { "$set": { "g": "$group" } },
            doc! { "$sort": { "g": 1 } },
            doc! { "$skip": 2 },
            doc! { "$limit": 9 },
        ],
        vec![doc! { "$project": { "_id": 0, "group": 1, "key": 1 } }, doc! { "$sort": { "group": -1 } }],
        vec![doc! { "$unwind": "$tags" }, doc! { "$sortByCount": "$tags" }, doc! { "$limit": 12 }],
        vec![
            doc! { "$facet": { "page": [{ "$sort": { "group": 1 } }, { "$limit": 6 }], "all": [{ "$count": "n" }] } },
        ],
        vec![
            doc! { "$lookup": { "from": SAME, "localField": "group", "foreignField": "key", "as": "other" } },
            doc! { "$sort": { "other.group": 1 } },
        ],
        vec![doc! { "$unionWith": { "coll": SAME, "pipeline": [{ "$sort": { "group": 1 } }] } }],
    ]);
    prop_oneof![
        4 => (prop::collection::vec(document(), 1..30), prop::bool::weighted(0.3))
            .prop_map(|(documents, ordered)| Step::Write { statements: documents.iter().map(insertion).collect(), ordered }),
        3 => prop::collection::vec(change_of_one(), 1..4).prop_map(ordered),
        3 => prop::collection::vec(regrouping(), 2..6).prop_map(|statements| Step::Write { statements, ordered: false }),
        1 => prop::collection::vec(by_ids, 6..20).prop_map(ordered),
        1 => filter().prop_map(move |filter| ordered(vec![updating(set_all(filter, doc! { "$inc": { "n": 1 } }))])),
        1 => filter().prop_map(move |filter| ordered(vec![WriteStatement::Delete(matching(filter).into())])),
        2 => (change_of_one(), sort()).prop_map(|(mut statement, sort)| {
            statement.target_mut().expect("it is no insert").sort = sort;
            Step::FindAndModify(statement)
        }),
        6 => (read(), 0..30_u64).prop_map(|(read, batch)| Step::Find(read, batch)),
        1 => read().prop_map(|read| Step::Count(ReadSpec { sort: None, projection: None, ..read })),
        1 => filter().prop_map(Step::Distinct),
        6 => (filter(), stages).prop_map(|(filter, stages)| Step::Aggregate([vec![doc! { "$match": filter }], stages].concat())),
    ]
}

/// All batches of a cursor.
async fn drain(router: &Router, mut reply: CursorReply, batch: u64) -> base::Result<String> {
    let mut documents = std::mem::take(&mut reply.batch);
    while let Some(cursor) = reply.cursor {
        let command =
            GetMoreCommand { namespace: reply.namespace.clone(), cursor, batch_size: Some(batch.max(1)) };
        reply = router.get_more(&OperationContext::default(), command).await?;
        documents.append(&mut reply.batch);
    }
    Ok(Vec::from_iter(documents.iter().map(|document| document.to_document().to_string())).join("\n"))
}

/// What a client sees of a step.
async fn run(
    router: &Router,
    namespace: Namespace,
    step: Step,
    mut change: Option<Change>,
) -> base::Result<String> {
    let cx = &OperationContext::default();
    apply(router, change.take_if(|_| !matches!(step, Step::Find(..) | Step::Aggregate(_)))).await;
    Ok(match step {
        Step::Write { statements, ordered } => {
            let reply = router
                .write(cx, WriteCommand { ordered, ..WriteCommand::new(namespace, statements) })
                .await?;
            let errors: Vec<(usize, Code)> =
                reply.write_errors.iter().map(|(at, error)| (*at, error.code)).collect();
            format!("{} {} {:?} {errors:?}", reply.n, reply.n_modified, reply.upserted)
        }
        Step::FindAndModify(statement) => {
            let reply = router
                .find_and_modify(cx, FindAndModifyCommand { namespace, statement, return_new: false })
                .await?;
            format!("{} {:?} {:?}", reply.n, reply.upserted, reply.value.map(|value| value.to_document()))
        }
        Step::Find(read, batch) => {
            let command = FindCommand { batch_size: Some(batch), ..FindCommand::new(namespace, read) };
            let first = router.find(cx, command).await?;
            apply(router, change).await;
            drain(router, first, batch).await?
        }
        Step::Count(read) => router.count(cx, CountCommand { namespace, read }).await?.to_string(),
        Step::Distinct(filter) => {
            let command = DistinctCommand { namespace, key: "tags".to_owned(), read: matching(filter) };
            format!("{:?}", router.distinct(cx, command).await?.values)
        }
        Step::Aggregate(stages) => {
            let mut pipeline = Vec::from_iter(stages.into_iter().map(Bson::from));
            let arguments =
                pipeline.iter_mut().filter_map(Bson::as_document_mut).flat_map(Document::iter_mut);
            for (_, value) in
                arguments.filter_map(|(_, argument)| argument.as_document_mut()).flat_map(Document::iter_mut)
            {
                if value.as_str() == Some(SAME) {
                    *value = namespace.collection.clone().into();
                }
            }
            let command =
                AggregateCommand { namespace, pipeline, read: ReadSpec::default(), batch_size: Some(7) };
            let first = router.aggregate(cx, command).await?;
            apply(router, change).await;
            drain(router, first, 7).await?
        }
    })
}

async fn compare(steps: Vec<(u32, Step, Option<Change>)>, uses_directory: bool) -> Result<(), TestCaseError> {
    let (cluster, cx) = (Cluster::start(3, SUPPORTED).await, &OperationContext::default());
    for (name, shards) in [("whole", 1), ("split", 12)] {
        let request = ShardRequest {
            namespace: named(name),
            key: doc! { "_id": 1 },
            shards: Some(shards),
            unique_ids: None,
        };
        cluster.node(1).router().shard_collection(cx, request).await.expect("shards");
        let mut indexes = Vec::from(
            ["key", "code"].map(|field| IndexSpec::new(vec![(field.to_owned(), KeyKind::Ascending)], true)),
        );
        indexes[1].options.sparse = true;
        cluster
            .node(1)
            .router()
            .create_indexes(cx, CreateIndexesCommand { namespace: named(name), indexes })
            .await
            .expect("builds");
    }
    if uses_directory {
        (1..=3).for_each(|node| cluster.node(node).router().use_directory_eagerly());
    }
    for (node, step, change) in steps.into_iter().chain([(1, Step::Find(matching(doc! {}), 100), None)]) {
        let node = cluster.node(node);
        let reply = async |name, change| {
            run(node.router(), named(name), step.clone(), change).await.map_err(|error| error.code)
        };
        let (split, whole) = (reply("split", change).await, reply("whole", None).await);
        prop_assert_eq!(split, whole, "{:?}", step);
    }
    (1..=3).for_each(|node| cluster.kill(node));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_statement_for_all_matches_of_a_unique_key_stays_one() {
    let (cluster, cx) = (Cluster::start(3, SUPPORTED).await, &OperationContext::default());
    create(cluster.node(1).router(), "a").await;
    cluster.add_node(4).await;
    let write = async |node, statements| {
        cluster
            .node(node)
            .router()
            .write(cx, WriteCommand::new(named("a"), statements))
            .await
            .expect("is answered")
    };
    let replaced = write(4, vec![updating(set_all(doc! { "key": 1 }, doc! { "other": 1 }))]).await;
    assert_eq!(
        Vec::from_iter(replaced.write_errors.iter().map(|(_, error)| error.code)),
        [Code::FAILED_TO_PARSE]
    );

    // The fourth node still knows the index when it gets the delete.
    *cluster.late_catalog.lock() = Some((NodeId(4), Duration::from_millis(1_500)));
    cluster.node(1).router().drop_indexes(cx, named("a"), IndexSelector::All).await.expect("drops");
    assert_eq!(write(1, (100..110).map(|id| insertion(&doc! { "_id": id, "key": 1 })).collect()).await.n, 10);
    let known = cluster.node(4).host().catalog_state().expect("it has a copy");
    assert_eq!(
        known.find(&named("a")).and_then(|record| record.indexes.last()).map(|(_, state)| *state),
        Some(IndexState::Ready)
    );
    assert_eq!(known.find(&named("a")).map(|record| record.indexes.len()), Some(2));
    assert_eq!(write(4, vec![WriteStatement::Delete(matching(doc! { "key": 1 }).into())]).await.n, 11);
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 8,
        max_shrink_iters: 40,
        rng_seed: proptest::test_runner::RngSeed::Fixed(crate::seed::seed()),
        ..ProptestConfig::default()
    })]

    #[test]
    fn twelve_shards_answer_like_one(steps in prop::collection::vec((1..=3_u32, step(), change()), 20..60), uses_directory: bool) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.expect("a runtime").block_on(compare(steps, uses_directory))?;
    }
}
