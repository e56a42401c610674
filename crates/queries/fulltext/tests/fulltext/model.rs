//! Compares searches under writes with the plain evaluator, and the pruned pages of several shards with all hits of a new index.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bson::{Document, doc};
use fastrand::Rng;
use segments::Result;

use crate::collection::Collection;
use crate::plain::{Generator, Item};

const IDS: i32 = 1500;

#[test]
fn hits_and_scores_depend_only_on_the_documents() -> Result<()> {
    let rng = &mut Rng::with_seed(crate::seed::seed());
    let definition = doc! { "mappings": { "dynamic": true, "fields": { "children": { "type": "embeddedDocuments", "dynamic": true } } } };
    let (sharded, mut items) = (Collection::new(&definition, rng.usize(1..=3))?, BTreeMap::new());
    // The average lengths of the segments differ much.
    for (writes, words) in [(2 * IDS, 6), (5, 40), (IDS / 3, 40), (40, 2)] {
        let written = BTreeMap::from_iter((0..writes).map(|_| {
            let id = rng.i32(0..IDS);
            (id, Item::random(rng, id, words))
        }));
        sharded.put(&Vec::from_iter(written.values().map(Item::document)));
        items.extend(written);
        for id in (0..rng.u8(..10)).map(|_| rng.i32(0..IDS)) {
            items.remove(&id);
            sharded.delete(id);
        }
        if rng.u8(..3) == 0 {
            sharded.shards[0].settle();
        }
        let fresh = Collection::new(&definition, 1)?;
        fresh.put(&Vec::from_iter(items.values().map(Item::document)));
        for _ in 0..25 {
            compare(rng, &items, &sharded, &fresh)?;
        }
    }
    Ok(())
}

fn compare(
    rng: &mut Rng,
    items: &BTreeMap<i32, Item>,
    sharded: &Collection,
    fresh: &Collection,
) -> Result<()> {
    let (mut stage, scores) = Generator { items: items.values().collect(), prefix: "" }.operator(rng, 2);
    let expected =
        BTreeMap::from_iter(items.values().zip(scores).filter_map(|(item, score)| Some((item.id, score?))));
    compare_totals(sharded, &stage, &Vec::from_iter(expected.keys().map(|id| &items[id])))?;
    let sorts = [
        doc! { "n": -1 },
        doc! { "s": { "$meta": "searchScore" }, "n": 1 },
        doc! { "s": { "$meta": "searchScore", "order": 1 } },
    ];
    let sort = rng.usize(..8);
    stage.insert("sort", sorts.get(sort));

    let all = fresh.search(&stage, 1, usize::MAX)?;
    assert_eq!(all.len(), expected.len(), "{stage}");
    for row in &all {
        let score = expected.get(&row.id);
        assert!(
            score.is_some_and(|score| (score - f64::from(row.score)).abs() <= 1e-4 * score),
            "{stage}: {row:?}, not {score:?}"
        );
    }
    let is_sorted = match sort {
        0 => all.is_sorted_by_key(|row| (Reverse(items[&row.id].numbers.iter().max()), row.id)),
        1 => all.is_sorted_by_key(|row| (-row.score, items[&row.id].numbers.iter().min(), row.id)),
        2 => all.is_sorted_by_key(|row| (row.score, row.id)),
        _ => all.is_sorted_by_key(|row| (-row.score, row.id)),
    };
    assert!(is_sorted, "{stage}");

    let limit = rng.usize(1..12);
    assert_eq!(sharded.search(&stage, 3, limit)?, all[..all.len().min(3 * limit)], "{stage}");
    let Some(at) = rng.choice(0..all.len()) else { return Ok(()) };
    let (option, rest) = match rng.bool() {
        true => ("searchAfter", all[at + 1..].iter().take(2 * limit).cloned().collect()),
        false => ("searchBefore", Vec::from_iter(all[..at].iter().rev().take(2 * limit).cloned())),
    };
    stage.insert(option, all[at].token());
    assert_eq!(sharded.search(&stage, 2, limit)?, rest, "{stage}");
    Ok(())
}

fn compare_totals(collection: &Collection, operator: &Document, matches: &[&Item]) -> Result<()> {
    let facets = doc! { "n": { "type": "number", "path": "n", "boundaries": [0, 20], "default": "other" } };
    let count = |is_inside| {
        matches.iter().filter(|item| item.numbers.iter().any(|n| (0..20).contains(n) == is_inside)).count()
            as i64
    };
    let buckets =
        vec![doc! { "_id": 0, "count": count(true) }, doc! { "_id": "other", "count": count(false) }];
    let expected =
        doc! { "count": { "lowerBound": matches.len() as i64 }, "facet": { "n": { "buckets": buckets } } };
    assert_eq!(
        collection.meta(&doc! { "facet": { "operator": operator, "facets": facets } })?,
        expected,
        "{operator}"
    );
    Ok(())
}
