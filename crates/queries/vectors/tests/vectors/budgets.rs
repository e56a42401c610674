//! Searches that must fail.

use base::{Code, MemoryBudget};
use bson::doc;
use segments::Failure;

use crate::support::{Collection, Ranks, context};

fn code(outcome: segments::Result<Ranks>) -> Code {
    match outcome {
        Err(Failure::Error(error)) => error.code,
        other => panic!("{other:?}"),
    }
}

#[test]
fn fetched_documents_count_as_memory_and_rows_as_steps() {
    let mut collection = Collection::new(1, "euclidean", false);
    collection.put((0..40).map(|id| doc! { "_id": id, "v": [id], "text": "x".repeat(200_000) }));
    collection.cx = context().with_budget(MemoryBudget::new(4 << 20));
    collection.assert_exact(doc! { "queryVector": [1], "limit": 5 });
    let all = collection.parse(doc! { "queryVector": [1], "limit": 40 });
    assert_eq!(code(collection.search(&all)), Code::EXCEEDED_MEMORY_LIMIT);
    collection.cx.steps.set_limit(Some(20));
    assert_eq!(code(collection.search(&all)), Code::STEP_LIMIT_EXCEEDED);
}

#[test]
fn a_search_for_another_definition_is_refused() {
    let search = Collection::new(1, "euclidean", false).parse(doc! { "queryVector": [1] });
    for changed in [Collection::new(2, "euclidean", false), Collection::new(1, "cosine", false)] {
        assert_eq!(code(changed.search(&search)), Code::QUERY_PLAN_KILLED);
    }
}
