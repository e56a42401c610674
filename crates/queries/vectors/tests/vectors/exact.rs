//! Exact searches return the oracle's documents and scores.

use bson::{Bson, bson, doc};
use fastrand::Rng;

use crate::support::{
    Collection, Encoding, SIMILARITIES, array, bits, bytes, floats, pick, ranks, rng, uniform,
};

const SCALES: [f64; 8] = [1.0, 1.0, 1.0, 1e-3, 1e4, 1e-41, 1e19, 1.5e38];

/// Mostly of one scale around one point. Some are equal, and some have another scale. None is zero.
fn vector(rng: &mut Rng, around: &[f64], spread: f64, scale: f64) -> Vec<f64> {
    let (spread, scale) = match rng.u8(..20) {
        0 => (0.0, scale),
        1 => (1.0, pick(rng, &SCALES)),
        _ => (spread, scale),
    };
    let elements =
        around.iter().zip(uniform(rng, around.len())).map(|(x, noise)| scale * (x + spread * noise));
    elements.map(|x| x + 1e-44_f64.copysign(x)).collect()
}

fn stored(rng: &mut Rng, mut vector: Vec<f64>) -> Bson {
    match rng.u8(..40) {
        0 => vector.fill(0.0),
        1 => vector[0] = pick(rng, &[f64::NAN, f64::INFINITY, 1e300]),
        2 => vector.push(1.0),
        3 => vector.truncate(vector.len() - 1),
        4 => return pick(rng, &[Bson::Null, bson!("text"), bson!(["text"]), bson!([vector])]),
        5 => return vector.iter().map(|x| *x as i64).collect(),
        _ => {}
    }
    pick::<Encoding>(rng, &[array, floats, floats, floats, bytes, bytes, bits])(&vector)
}

#[test]
fn all_types_magnitudes_and_sizes_under_writes() {
    let rng = &mut rng();
    for dimensions in [1, 1, 2, 2, 3, 8, 8, 32, 33, 104, 8192] {
        for similarity in SIMILARITIES {
            let mut collection = Collection::new(dimensions, similarity, false);
            let (around, spread, scale) =
                (uniform(rng, dimensions), pick(rng, &[1.0, 1.0, 1e-2, 1e-6]), pick(rng, &SCALES));
            let count = if dimensions > 1_000 { 12 } else { 400 };
            for writes in [count, count / 5, 1] {
                collection.put((0..writes).map(|_| {
                    let vector = vector(rng, &around, spread, scale);
                    doc! { "_id": rng.i32(0..count), "v": stored(rng, vector), "other": { "v": uniform(rng, 2) } }
                }));
                collection.delete(rng.i32(0..count));
                let has_bits = similarity == "euclidean" && dimensions % 8 == 0;
                for encode in [array as Encoding, floats, bytes, if has_bits { bits } else { floats }] {
                    let query = encode(&vector(rng, &around, spread, scale));
                    collection
                        .assert_exact(doc! { "queryVector": query, "limit": pick(rng, &[1, 3, 10, 40]) });
                }
            }
            collection.assert_exact(doc! { "path": "other.v", "queryVector": [0, 0], "limit": 1_000 });
        }
    }
}

#[test]
fn the_longest_products_do_not_overflow() {
    for similarity in SIMILARITIES {
        let mut collection = Collection::new(8192, similarity, false);
        collection.put((0..5).map(|id| doc! { "_id": id, "v": floats(&vec![f64::from(id - 2); 8192]) }));
        collection.assert_exact(doc! { "queryVector": vec![1.0; 8192], "limit": 1 });
    }
}

#[test]
fn several_shards_are_searched_as_one_even_with_equal_keys() {
    let rng = &mut rng();
    let mut shards = [(); 2].map(|()| Collection::new(4, "euclidean", false));
    for shard in &mut shards {
        shard.put(
            (0..100).map(|id| doc! { "_id": id, "v": if id == 0 { vec![0.0; 4] } else { uniform(rng, 4) } }),
        );
    }
    let [a, b] = &shards;
    let search = a.parse(doc! { "queryVector": [0, 0, 0, 0] });
    let mut expected = [a.oracle(&search), b.oracle(&search)].concat();
    expected.sort_by(|x, y| y.0.total_cmp(&x.0).then(x.1.cmp(&y.1)));
    let found = a.definition.search(&search, &a.replica.snapshot().union(vec![b.replica.snapshot()]), &a.cx);
    assert_eq!(ranks(found.expect("it succeeds")), expected[..10]);
}
