//! Large documents and queries, budgets, and segments whose bytes make no sense.

use std::sync::Arc;

use base::{Code, MemoryBudget};
use bson::{Document, doc};
use document::DocRef;
use fastrand::Rng;
use segments::{Builder, Failure, Kind, Output, Result};

use crate::collection::Collection;
use crate::plain::{Generator, Item};
use crate::replica::Replica;

fn dynamic() -> Result<Collection> {
    Collection::new(&doc! { "mappings": { "dynamic": true } }, 1)
}

fn text(path: &str, query: &str) -> Document {
    doc! { "text": { "path": path, "query": query } }
}

fn ids(collection: &Collection, stage: &Document) -> Result<Vec<i32>> {
    Ok(collection.search(stage, 1, 10)?.iter().map(|row| row.id).collect())
}

#[track_caller]
fn assert_refused(collection: &Collection, stage: &Document, reason: &str) {
    let outcome = ids(collection, stage);
    assert!(matches!(&outcome, Err(Failure::Error(error)) if error.message.contains(reason)), "{outcome:?}");
}

#[test]
fn each_document_can_have_fields_of_its_own() -> Result<()> {
    let collection = dynamic()?;
    collection.put(&Vec::from_iter((0..17_000).map(|id| doc! { "_id": id, format!("f{id}"): "word" })));
    assert_eq!(ids(&collection, &text("f16999", "word"))?, [16_999]);
    assert_eq!(
        ids(&collection, &doc! { "text": { "path": { "wildcard": "f*6999" }, "query": "word" } })?,
        [6999, 16_999]
    );
    assert_refused(
        &collection,
        &doc! { "text": { "path": { "wildcard": "*" }, "query": "word" } },
        "limit of 16384 terms",
    );
    assert!(
        collection.shards[0].snapshot().segments().iter().map(|segment| segment.file().bytes()).sum::<u64>()
            < 17_000 * 100
    );
    Ok(())
}

#[test]
fn a_field_that_is_not_fully_indexed_is_refused_while_its_document_lives() -> Result<()> {
    let collection = dynamic()?;
    let large =
        doc! { "_id": 1, "vector": vec![0.5; 128], "many": Vec::from_iter(0..270_000), "title": "word" };
    collection.put(&[large, doc! { "_id": 2, "many": 7, "vector": 7 }]);
    let searches = ["many", "vector"].map(|path| doc! { "equals": { "path": path, "value": 7 } });
    for search in &searches {
        assert_refused(&collection, search, "the document with _id 1");
    }
    assert_eq!(collection.meta(&text("title", "word"))?, doc! { "count": { "lowerBound": 1_i64 } });
    collection.delete(1);
    for search in &searches {
        assert_eq!(ids(&collection, search)?, [2]);
    }
    Ok(())
}

#[test]
fn a_document_with_too_many_fields_is_named() -> Result<()> {
    let collection = dynamic()?;
    let fields = Document::from_iter((0..13_000).map(|number| (number.to_string(), true.into())));
    collection.put(&[doc! { "_id": 1, "p".repeat(1000): fields, "title": "word" }]);
    assert_refused(&collection, &text("title", "word"), "_id 1 has too many fields");
    Ok(())
}

#[test]
fn long_tokens_high_frequencies_and_deep_paths_are_found() -> Result<()> {
    let fields = doc! { "long": [{ "type": "token" }, { "type": "string", "analyzer": "lucene.keyword" }] };
    let collection = Collection::new(&doc! { "mappings": { "dynamic": true, "fields": fields } }, 1)?;
    let (deep, long) = ((0..90).fold(doc! { "a": "word" }, |inner, _| doc! { "a": inner }), "𝔸".repeat(8000));
    let repeated = (1..700).map(
        |id| doc! { "_id": id, "b": "x ".repeat(if id % 200 == 0 { 200 + id as usize } else { 1 }) + "y" },
    );
    collection.put(&Vec::from_iter(
        repeated.chain([doc! { "_id": 0, "a": deep, "long": [&long, long.repeat(9)] }]),
    ));
    assert_eq!(ids(&collection, &text(&["a"; 92].join("."), "word"))?, [0]);
    assert_eq!(ids(&collection, &text("long", &long))?, [0]);
    assert_eq!(ids(&collection, &doc! { "equals": { "path": "long", "value": long.repeat(9) } })?, [0]);
    assert_eq!(ids(&collection, &doc! { "phrase": { "path": "b", "query": "x x y" } })?, [200, 400, 600]);
    assert_eq!(collection.search(&text("b", "x"), 3, 1)?, collection.search(&text("b", "x"), 1, 700)?[..3]);
    Ok(())
}

#[test]
fn large_queries_are_refused() -> Result<()> {
    let collection = dynamic()?;
    let nested = (0..33).fold(text("a", "b"), |inner, _| doc! { "compound": { "must": inner } });
    assert_refused(&collection, &nested, "32 levels");
    assert_refused(
        &collection,
        &doc! { "compound": { "should": vec![text("a", "b"); 1024] } },
        "1024 clauses",
    );
    assert_refused(&collection, &text("a", &"b ".repeat(17_000)), "16384 terms");
    assert_refused(
        &collection,
        &doc! { "queryString": { "defaultPath": "a", "query": "(".repeat(100_000) } },
        "32 levels",
    );
    let regex = |query: &str| doc! { "regex": { "path": "a", "query": query, "allowAnalyzedField": true } };
    assert_refused(&collection, &regex("(.{1000}){1000}"), "too complex");
    let mut rng = Rng::with_seed(1);
    collection.put(&Vec::from_iter(
        (0..300).map(|id| doc! { "_id": id, "a": String::from_iter((0..200).map(|_| rng.char('a'..='b'))) }),
    ));
    assert_refused(&collection, &regex(".*a.{30}"), "too complex");
    Ok(())
}

#[test]
fn searches_count_their_steps_and_their_memory() -> Result<()> {
    let mut collection = dynamic()?;
    collection.put(&Vec::from_iter(
        (0..5000).map(|id| doc! { "_id": id, "a": if id < 10 { "rare common" } else { "common" } }),
    ));
    let code = |collection: &Collection| match collection.search(&text("a", "rare common"), 1, 5000) {
        Err(Failure::Error(error)) => Some(error.code),
        _ => None,
    };
    // The best ten need few steps, because pruning skips the common word.
    collection.cx.steps.set_limit(Some(2000));
    assert_eq!(ids(&collection, &text("a", "rare common"))?, Vec::from_iter(0..10));
    assert_eq!(code(&collection), Some(Code::STEP_LIMIT_EXCEEDED));
    collection.cx = dynamic()?.cx.with_budget(MemoryBudget::new(50_000));
    assert_eq!(code(&collection), Some(Code::EXCEEDED_MEMORY_LIMIT));
    Ok(())
}

/// A kind whose segment has given bytes, with valid checksums.
#[derive(Clone)]
struct Given(Vec<u8>);

impl Kind for Given {
    fn reads(&self, _: &str) -> bool {
        false
    }

    fn builder(&self) -> Box<dyn Builder + '_> {
        Box::new(self.clone())
    }
}

impl Builder for Given {
    fn add(&mut self, _: DocRef<'_>, _: &mut Output) -> Result<()> {
        Ok(())
    }

    fn is_full(&self) -> bool {
        false
    }

    fn finish(self: Box<Self>, out: &mut Output) -> Result<()> {
        out.append(&self.0)
    }
}

#[test]
fn wrong_bytes_that_pass_the_checksums_cause_no_panic() -> Result<()> {
    let rng = &mut Rng::with_seed(crate::seed::seed());
    let definition = doc! { "mappings": { "dynamic": true, "fields": { "children": { "type": "embeddedDocuments", "dynamic": true } } } };
    let mut collection = Collection::new(&definition, 1)?;
    collection.put(&Vec::from_iter((0..300).map(|id| Item::random(rng, id, 8).document())));
    let snapshot = collection.shards[0].snapshot();
    let file = snapshot.segments()[0].file();
    let (sound, mut noticed) = (file.read(0, file.bytes() as usize)?, 0);
    for _ in 0..40 {
        let mut bytes = sound.to_vec();
        for _ in 0..rng.usize(1..300) {
            bytes[rng.usize(..sound.len())] = rng.u8(..);
        }
        collection.shards[0] = Replica::new(Arc::new(Given(bytes)));
        collection.put(&Vec::from_iter((0..300).map(|id| doc! { "_id": id })));
        for _ in 0..5 {
            let (stage, _) = Generator { items: Vec::new(), prefix: "" }.operator(rng, 2);
            noticed += usize::from(matches!(ids(&collection, &stage), Err(Failure::Damage(_))));
        }
    }
    assert!(noticed > 0);
    Ok(())
}
