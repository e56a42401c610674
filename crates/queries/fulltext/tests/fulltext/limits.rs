//! Large documents and queries, budgets, and segments whose bytes make no sense.

use std::sync::Arc;

use base::{Code, MemoryBudget};
use bson::{Document, doc};
use document::DocRef;
use document::metadata::MetadataField;
use fastrand::Rng;
use fulltext::{Definition, Page, Search};
use segments::{Builder, Failure, Kind, Output, Result};

use crate::collection::Collection;
use crate::plain::{Generator, Item};
use crate::replica::{Replica, key_of};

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
    assert!(
        collection.shards[0].snapshot().segments().iter().map(|segment| segment.file().bytes()).sum::<u64>()
            < 17_000 * 100
    );
    Ok(())
}

/// The `_id`, the path and the reason of each listed omission.
fn omissions(collection: &Collection) -> Result<Vec<String>> {
    let listed = collection.omissions()?.listed;
    Ok(listed.iter().map(|omission| format!("{} {}", omission.place, omission.reason)).collect())
}

#[test]
fn long_arrays_of_numbers_are_indexed() -> Result<()> {
    let collection = dynamic()?;
    let prices = |count: i32| Vec::from_iter((0..count).map(|number| f64::from(number) + 0.5));
    collection.put(&[doc! { "_id": 1, "n": prices(128) }, doc! { "_id": 2, "n": prices(10_000) }]);
    assert_eq!(ids(&collection, &doc! { "range": { "path": "n", "gt": 127 } })?, [1, 2]);
    assert_eq!(ids(&collection, &doc! { "equals": { "path": "n", "value": 9999.5 } })?, [2]);
    assert_eq!(omissions(&collection)?, [""; 0]);
    Ok(())
}

#[test]
fn a_document_beyond_a_limit_affects_only_itself_and_is_named_while_it_lives() -> Result<()> {
    let fields =
        doc! { "tags": { "type": "token" }, "whole": { "type": "string", "analyzer": "lucene.keyword" } };
    let mut collection = Collection::new(&doc! { "mappings": { "dynamic": true, "fields": fields } }, 1)?;
    let numbered =
        |count: i32| Document::from_iter((0..count).map(|number| (number.to_string(), "word".into())));
    collection.put(&[doc! { "_id": 0, "title": "word", "many": -7, "tags": "z" }]);
    let facet =
        doc! { "facet": { "facets": { "f": { "type": "string", "path": "tags", "numBuckets": 1 } } } };
    let tags = Vec::from_iter((0..2200).map(|number| format!("{number:08000}")));
    for (mut document, expected) in [
        (doc! { "many": Vec::from_iter(0..270_000) }, "\"many\" } needs more than 22 MiB"),
        (doc! { "p".repeat(1000): numbered(13_000) }, "1 } has too many fields"),
        (doc! { "seen": numbered(17_000) }, "1 } has more than 10,000 fields"),
        (doc! { "p".repeat(1025): 1 }, "ppp\" } has a path of more than"),
        (doc! { "whole": "x".repeat(40_000) }, "\"whole\" } has a string with a term of more than"),
        (doc! { "tags": tags }, "\"tags\" } has more than 4 MiB of distinct strings"),
    ] {
        document.insert("_id", 1);
        collection.put(&[document]);
        assert!(
            matches!(&omissions(&collection)?[..], [only] if only.contains(expected)),
            "{:?}",
            omissions(&collection)?
        );
        assert_eq!(ids(&collection, &text("title", "word"))?, [0]);
        assert_eq!(ids(&collection, &doc! { "range": { "path": "many", "lt": 0 } })?, [0]);
        assert_eq!(
            ids(&collection, &doc! { "text": { "path": { "wildcard": "*" }, "query": "a word" } })?,
            [0]
        );
        collection.meta(&facet)?;
    }
    let Replica { disk, files, kind, .. } = {
        collection.shards[0].settle();
        collection.shards[0].store.flush()?;
        collection.shards.remove(0)
    };
    collection.shards.push(Replica::open(kind, disk, files));
    assert!(collection.shards[0].index.status().is_ready);
    assert_eq!(collection.omissions()?.documents, 1);
    collection.delete(1);
    assert_eq!(omissions(&collection)?, [""; 0]);
    Ok(())
}

#[test]
fn all_omissions_are_counted_and_few_are_listed() -> Result<()> {
    let collection = Collection::new(&doc! { "mappings": { "dynamic": true } }, 2)?;
    collection.put(&Vec::from_iter((0..50).map(|id| doc! { "_id": id, "p".repeat(1025): 1 })));
    let omissions = collection.omissions()?;
    assert_eq!((omissions.documents, omissions.listed.len()), (50, 10));
    Ok(())
}

#[test]
fn the_terms_of_a_search_count_once_for_all_fields_of_a_wildcard_path() -> Result<()> {
    let collection = dynamic()?;
    let fields = Document::from_iter((0..2000).map(|number| (number.to_string(), "other".into())));
    collection.put(&[doc! { "_id": 1, "title": "word" }, doc! { "_id": 2, "seen": fields }]);
    let search = doc! { "text": { "path": { "wildcard": "*" }, "query": "word a b c d e f g h i" } };
    assert_eq!(ids(&collection, &search)?, [1]);
    Ok(())
}

#[test]
fn the_highlights_of_a_document_are_bounded() -> Result<()> {
    let collection = dynamic()?;
    collection.put(&[doc! { "_id": 1, "a": "x ".repeat(30_000) }]);
    let search = doc! { "text": { "path": "a", "query": "x" }, "highlight": { "path": "a" } };
    let rows = collection.search(&search, 1, 1)?;
    let passages = rows[0].metadata.get(MetadataField::SearchHighlights).and_then(|all| all.as_array());
    let parts = passages.and_then(|all| all[0].as_document()?.get_array("texts").ok()).map_or(0, Vec::len);
    assert!((10_000..25_000).contains(&parts), "{parts}");
    Ok(())
}

#[test]
fn many_ties_of_several_segments_are_ordered_by_their_keys() -> Result<()> {
    let definition = Definition::parse((&doc! { "mappings": { "dynamic": true } }).into())?;
    let mut collection = Collection::of(definition, 7)?;
    collection.put(&Vec::from_iter((0..7000).map(|id| doc! { "_id": id })));
    let others = collection.shards.split_off(1).iter().map(Replica::snapshot).collect();
    let snapshot = collection.shards[0].snapshot().union(others);
    let search = Search::parse(
        &collection.definition,
        (&doc! { "exists": { "path": "_id" } }).into(),
        &collection.cx,
    )?;
    let page = Page { after: None, limit: 900, wants_totals: false };
    let found = search.run(
        &collection.definition,
        &Default::default(),
        &Default::default(),
        &snapshot,
        page,
        &collection.cx,
    )?;
    assert!(found.hits.iter().map(|hit| hit.key.to_vec()).eq((0..900).map(|id| key_of(&id.into()))));
    Ok(())
}

#[test]
fn parsing_checks_the_limits_first_and_counts_its_memory() -> Result<()> {
    let Collection { definition, cx, .. } = dynamic()?;
    let cx = cx.with_budget(MemoryBudget::new(2 << 20));
    let refusal = |stage: Document| {
        Search::parse(&definition, (&stage).into(), &cx).err().map(|error| error.message).unwrap_or_default()
    };
    assert!(refusal(text("a", &"word ".repeat(1_000_000))).contains("bytes for the texts"));
    let fuzzy = doc! { "text": { "path": "a", "query": "word ".repeat(17_000), "fuzzy": {} } };
    assert!(refusal(fuzzy).contains("16384 terms"));
    let list = |count: i32| doc! { "in": { "path": "a", "value": Vec::from_iter(0..count) } };
    assert!(refusal(list(100_001)).contains("0 to 100000 elements"));
    assert!(refusal(list(100_000)).contains("memory"));
    assert_eq!(refusal(list(1000)), "");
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
    assert_refused(&collection, &regex(&"<1-999>".repeat(100)), "too complex");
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
