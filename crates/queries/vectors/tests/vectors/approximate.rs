//! Approximate searches find most of the best documents with a part of the work, and always enough matching ones.

use bson::{Document, doc};
use fastrand::Rng;

use crate::support::{
    Collection, Encoding, SIMILARITIES, bits, bytes, clustered, floats, pick, rng, uniform,
};

fn mean_recall(collection: &Collection, mut options: impl FnMut() -> Document) -> f64 {
    (0..8).map(|_| collection.recall(options())).sum::<f64>() / 8.0
}

#[test]
fn all_similarities_and_types_have_a_high_recall() {
    let rng = &mut rng();
    let cases: [(&str, Encoding, usize); 6] = [
        ("cosine", floats, 48),
        ("dotProduct", floats, 32),
        ("euclidean", floats, 2),
        ("euclidean", floats, 1),
        ("dotProduct", bytes, 32),
        ("euclidean", bits, 72),
    ];
    for (similarity, encode, dimensions) in cases {
        let mut collection = Collection::new(dimensions, similarity, true);
        collection.put((0..3_000).map(|id| doc! { "_id": id, "v": encode(&clustered(rng, dimensions)) }));
        let recall = mean_recall(
            &collection,
            || doc! { "queryVector": encode(&clustered(rng, dimensions)), "numCandidates": 200 },
        );
        assert!(recall >= 0.9, "{recall} for {similarity} in {dimensions} dimensions");
    }
}

#[test]
fn filters_and_dead_rows_keep_the_recall() {
    let (rng, mut collection) = (&mut rng(), Collection::new(32, "cosine", true));
    for step in [1, 5, 500] {
        collection.put((0..15_000).step_by(step).map(|id| {
            let vector = clustered(rng, 32);
            doc! { "_id": id, "v": floats(&vector), "a": rng.i32(0..100), "b": { "c": vector[0] } }
        }));
    }
    assert_eq!(collection.replica.snapshot().segments().len(), 3);
    // The last filter excludes whole lists, often the nearest.
    for filter in [doc! {}, doc! { "a": { "$lt": 25 } }, doc! { "b.c": { "$gt": 0.2 } }] {
        let recall = mean_recall(
            &collection,
            || doc! { "queryVector": clustered(rng, 32), "filter": &filter, "numCandidates": 200 },
        );
        assert!(recall >= 0.9, "{recall} for {filter}");
    }
    let query = clustered(rng, 32);
    collection.assert_exact(doc! { "queryVector": &query });
    collection
        .assert_exact(doc! { "queryVector": &query, "filter": { "a": { "$lt": 10 } }, "numCandidates": 10 });
    assert!(collection.recall(doc! { "queryVector": &query, "limit": 3_000, "numCandidates": 3_000 }) > 0.9);
    assert!(
        2 * collection.steps(doc! { "queryVector": &query, "numCandidates": 50 })
            < collection.steps(doc! { "queryVector": &query })
    );
}

#[test]
fn candidates_buy_recall_and_exact_indexes_ignore_them() {
    let recalls = |is_approximate| {
        let (rng, mut collection) =
            (&mut Rng::with_seed(1), Collection::new(32, "euclidean", is_approximate));
        collection.put((0..4_000).map(|id| doc! { "_id": id, "v": floats(&uniform(rng, 32)) }));
        [10, 2_000].map(|candidates| {
            mean_recall(&collection, || doc! { "queryVector": uniform(rng, 32), "numCandidates": candidates })
        })
    };
    let [few, many] = recalls(true);
    assert!(few < 1.0 && many == 1.0, "{few} and {many}");
    assert_eq!(recalls(false), [1.0; 2]);
}

#[test]
fn duplicates_zeros_and_extreme_magnitudes_are_found() {
    let rng = &mut rng();
    for similarity in SIMILARITIES {
        let cases: [(u64, &[f64]); 5] = [
            (1, &[1.0]),
            (3, &[0.0, 1.0, 1.0, 1.0, 1.0]),
            (u64::MAX, &[1e-30]),
            (u64::MAX, &[1e13]),
            (u64::MAX, &[1.0, 1.0, 1e-40, 3e38]),
        ];
        for (distinct, scales) in cases {
            let scaled = |rng: &mut Rng, scale: f64| {
                Vec::from_iter(uniform(&mut Rng::with_seed(rng.u64(..distinct)), 8).iter().map(|x| scale * x))
            };
            let mut collection = Collection::new(8, similarity, true);
            collection.put((0..2_700).map(|id| {
                let scale = pick(rng, scales);
                doc! { "_id": id, "v": floats(&scaled(rng, scale)) }
            }));
            for scale in [1.0, 1e-30, 1e13, 1e38, if similarity == "cosine" { -1.0 } else { 0.0 }] {
                let recall =
                    collection.recall(doc! { "queryVector": scaled(rng, scale), "numCandidates": 200 });
                assert!(recall >= 0.7, "{recall} for {similarity} of {scale} in {scales:?}");
            }
        }
    }
}

/// Stored segments stay in use after an upgrade unless the format's number changes.
#[test]
fn the_bytes_of_a_segment_follow_from_its_documents_and_the_format() {
    let (random, mut collection) = (document::Random::new(1), Collection::new(40, "dotProduct", true));
    collection.put(
        (0..2_100)
            .map(|id| doc! { "_id": id, "v": floats(&[(); 40].map(|()| random.next_f64())), "a": id % 7 }),
    );
    let snapshot = collection.replica.snapshot();
    let file = snapshot.segments()[0].file();
    let bytes = file.read(0, file.bytes() as usize).expect("it is sound");
    assert_eq!((vectors::FORMAT, document::key::hash(&bytes)), (1, 4_556_254_985_985_367_971));
}
