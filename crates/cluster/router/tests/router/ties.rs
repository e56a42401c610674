//! Documents with equal sort keys have one order, whatever the plan, the page and the number of shards are.

use bson::{Bson, Document, doc};
use catalog::IndexSpec;
use document::DocBuf;
use document::sort::SortDirection::{Ascending, Descending};
use proptest::prelude::*;
use query::read::Hint;
use router::command::{CreateIndexesCommand, FindCommand, ReadSpec, WriteCommand};
use router::{DefinitionBackend, OperationContext, ReadBackend, WriteBackend, offload};
use storage::Direction;

use crate::support::{Node, encode, insertion, matching, things};

/// A path that begins with `-` descends.
fn index(paths: &[&str]) -> IndexSpec<()> {
    let field = |path: &&str| match path.strip_prefix('-') {
        Some(path) => (path.to_owned(), Descending),
        None => ((*path).to_owned(), Ascending),
    };
    IndexSpec::new(Vec::from_iter(paths.iter().map(field)), false)
}

fn indexes() -> impl Strategy<Value = Vec<IndexSpec<()>>> {
    let all: [&[&str]; 9] = [
        &["a"],
        &["-a"],
        &["b"],
        &["a", "b"],
        &["a", "-c"],
        &["b", "a", "c"],
        &["c", "a"],
        &["a", "_id"],
        &["a", "b", "c"],
    ];
    prop::sample::subsequence(all.map(index).to_vec(), 0..4)
}

fn documents() -> impl Strategy<Value = Vec<Document>> {
    let document = (prop::option::weighted(0.9, 0..3), 0..4, 0..5, prop::bool::weighted(0.1));
    (prop::collection::vec(document, 20..150), prop::bool::weighted(0.2)).prop_map(|(all, has_arrays)| {
        let numbered = |(id, (a, b, c, is_array)): (i32, (Option<i32>, i32, i32, bool))| {
            let c: Bson = if has_arrays && is_array { vec![c, 4 - c].into() } else { c.into() };
            let mut document = doc! { "_id": id * 37 % 151, "b": b, "c": c };
            document.extend(a.map(|a| ("a".to_owned(), a.into())));
            document
        };
        (0..).zip(all).map(numbered).collect()
    })
}

/// A filter, a sort, and the size of a page.
fn query() -> impl Strategy<Value = (Document, Document, u64)> {
    let filters = vec![
        doc! {},
        doc! { "a": 1 },
        doc! { "b": 2 },
        doc! { "b": { "$gte": 1, "$lte": 1 } },
        doc! { "a": { "$gte": 1 } },
        doc! { "b": { "$in": [0, 3] } },
        doc! { "c": { "$lt": 3 } },
        doc! { "$or": [{ "a": 0 }, { "b": 1 }] },
        doc! { "_id": { "$gte": 40 } },
    ];
    let sorts = vec![
        doc! { "a": 1 },
        doc! { "a": -1 },
        doc! { "b": -1 },
        doc! { "c": 1 },
        doc! { "a": 1, "b": 1 },
        doc! { "a": -1, "c": 1 },
    ];
    (prop::sample::select(filters), prop::sample::select(sorts), prop::sample::select(vec![7, 25]))
}

fn ids(documents: &[Document]) -> Vec<i32> {
    documents.iter().map(|document| document.get_i32("_id").expect("has one")).collect()
}

async fn found(node: &Node, read: ReadSpec) -> Vec<i32> {
    let reply = node.find(FindCommand { batch_size: Some(10), ..FindCommand::new(things(), read) }).await;
    let first = Vec::from_iter(reply.batch.iter().map(DocBuf::to_document));
    ids(&[first, node.rest(reply.cursor, 30).await].concat())
}

async fn compare(
    documents: Vec<Document>,
    indexes: Vec<IndexSpec<()>>,
    queries: Vec<(Document, Document, u64)>,
) -> Result<(), TestCaseError> {
    let node = Node::new().await;
    node.shard_by(doc! { "_id": 1 }, 1).await;
    node.insert(documents).await;
    let mut hints = vec![None, Some(Hint::Natural(Direction::Forward))];
    hints.extend(indexes.iter().map(|index| Some(Hint::Name(index.name.clone()))));
    if !indexes.is_empty() {
        let command = CreateIndexesCommand { namespace: things(), indexes };
        node.router.create_indexes(&node.cx, command).await.expect("builds");
    }
    let read = |filter: &Document, sort| ReadSpec { sort: Some(encode(sort)), ..matching(filter.clone()) };
    let mut expected = Vec::new();
    for (filter, sort, _) in &queries {
        expected.push(found(&node, read(filter, sort)).await);
    }
    for shards in [1, 12] {
        if shards > 1 {
            // Under `_id`, the node reads its shards as one. Otherwise the router merges them.
            let key = if hints.len() % 2 == 0 { "_id" } else { "b" };
            node.reshard_by(doc! { key: 1 }, shards).await.expect("is split");
        }
        for ((filter, sort, size), expected) in queries.iter().zip(&expected) {
            for (skip, page) in (0..).step_by(*size as usize).zip(expected.chunks(*size as usize)) {
                let what = format!("{filter} by {sort} after {skip} in {shards} shards");
                for hint in &hints {
                    let read =
                        ReadSpec { skip, limit: Some(*size), hint: hint.clone(), ..read(filter, sort) };
                    prop_assert_eq!(found(&node, read.clone()).await, page, "{} with {:?}", what, hint);
                    let projection = Some(encode(&doc! { "_id": 1 }));
                    prop_assert_eq!(
                        found(&node, ReadSpec { projection, ..read }).await,
                        page,
                        "{} with {:?}, only ids",
                        what,
                        hint
                    );
                }
                let stages =
                    doc! { "$match": filter, "$sort": sort, "$skip": skip as i64, "$limit": *size as i64 };
                let stages = stages.into_iter().map(|stage| Document::from_iter([stage])).collect();
                prop_assert_eq!(ids(&node.aggregate(stages).await), page, "{} as a pipeline", what);
            }
        }
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 24,
        max_shrink_iters: 200,
        rng_seed: proptest::test_runner::RngSeed::Fixed(crate::seed::seed()),
        ..ProptestConfig::default()
    })]

    #[test]
    fn pages_lose_no_row(documents in documents(), indexes in indexes(), queries in prop::collection::vec(query(), 4)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("builds");
        runtime.block_on(compare(documents, indexes, queries))?;
    }
}

#[tokio::test]
async fn a_late_page_of_many_shards_fetches_only_its_documents() {
    let node = Node::new().await;
    // Under this key, each shard gets a request of its own.
    node.shard_by(doc! { "b": 1 }, 12).await;
    node.insert((0..2_000).map(|id| doc! { "_id": id, "a": id % 7, "b": id, "text": "words" })).await;
    let indexes = vec![index(&["a"]), index(&["a", "-_id"])];
    node.router
        .create_indexes(&node.cx, CreateIndexesCommand { namespace: things(), indexes })
        .await
        .expect("builds");
    for sort in [doc! { "a": -1 }, doc! { "a": 1, "_id": -1 }] {
        let read = ReadSpec { sort: Some(encode(&sort)), ..matching(doc! { "a": { "$gte": 1 } }) };
        let all = found(&node, read.clone()).await;
        for skip in [499, 500, 1_700, 5_000] {
            let page = Vec::from_iter(all.iter().copied().skip(skip).take(25));
            let read = ReadSpec { skip: skip as u64, limit: Some(25), ..read.clone() };
            assert_eq!(found(&node, read.clone()).await, page);
            let stages = doc! { "$match": { "a": { "$gte": 1 } }, "$sort": &sort, "$skip": skip as i64, "$limit": 25, "$set": { "c": 1 } };
            assert_eq!(
                ids(&node
                    .aggregate(stages.into_iter().map(|stage| Document::from_iter([stage])).collect())
                    .await),
                page
            );

            let router = node.router.clone();
            let find = |offload| async move {
                let cx = OperationContext { offload, ..OperationContext::default() };
                router.find(&cx, FindCommand::new(things(), read)).await.expect("finds");
                cx.offload.plan_counts().docs_examined
            };
            let fetched =
                offload::run(|task| drop(tokio::spawn(task)), Default::default(), find).await.expect("ends");
            assert_eq!(
                fetched == page.len() as u64,
                skip >= 500,
                "{fetched} documents after {skip} by {sort}"
            );
        }
    }
}

#[tokio::test]
async fn late_pages_tell_equal_ids_apart_and_check_their_projections() {
    let node = Node::new().await;
    node.shard_by(doc! { "b": 1 }, 4).await;
    let documents = (0..520).map(|b| insertion(&doc! { "_id": b.min(500), "b": b }));
    let command = WriteCommand { ordered: false, ..WriteCommand::new(things(), documents.collect()) };
    assert_eq!(node.router.write(&node.cx, command).await.expect("writes").n, 504);
    let page =
        |skip, limit| ReadSpec { sort: Some(encode(&doc! { "_id": 1 })), skip, limit, ..ReadSpec::default() };
    let rows = async |read| {
        node.router.find(&node.cx, FindCommand::new(things(), read)).await.map(|reply| reply.batch)
    };
    let mut paged = Vec::new();
    for skip in 500..505 {
        paged.extend(rows(page(skip, Some(1))).await.expect("finds"));
    }
    assert_eq!(paged, rows(page(500, None)).await.expect("finds"));
    let projection = Some(encode(&doc! { "a": 1, "b": 0 }));
    assert!(rows(ReadSpec { projection, ..page(600, Some(1)) }).await.is_err());
}
