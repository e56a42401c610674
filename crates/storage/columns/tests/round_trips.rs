//! Whatever goes into a block comes back, also beyond each limit of its columns.

use columns::{Head, ROWS_MAX, integers};
use fastrand::Rng;

use crate::checks::round_trip;
use crate::generate::{Raw, documents, fields, for_seeds, number, raw, text, valid};

fn int(number: usize) -> Raw {
    (16, (number as i32).to_le_bytes().into())
}

/// The block is at most a little larger than the documents, and its head is small.
fn check(rows: impl IntoIterator<Item = Vec<u8>>) {
    let rows: Vec<_> = rows.into_iter().map(valid).collect();
    let bytes = round_trip(&raw(&rows));
    let head = Head::parse(bytes.clone()).expect("a head");
    assert!(head.head_bytes() < 64 * 1024, "a head of {}", head.head_bytes());
    assert!(head.body_bytes() <= head.plain_bytes(), "{} of {}", bytes.len(), head.plain_bytes());
}

#[test]
fn integers_of_every_width_and_pattern() {
    fn check(values: &[i64]) {
        let mut bytes = Vec::new();
        integers::encode(values, &mut bytes);
        bytes.push(0xFF);
        let mut input = &bytes[..];
        assert_eq!(integers::decode(&mut input, values.len()).as_deref(), Ok(values));
        assert_eq!(input, [0xFF]);
    }
    for_seeds(1, |random| {
        for (shift, count) in (0..64).flat_map(|shift| [0, 1, 7, 8, 9, 64, 601].map(|count| (shift, count))) {
            check(&Vec::from_iter((0..count).map(|_| random.i64(..) >> shift)));
        }
    });
    for_seeds(1_000, |random| {
        let (schema, count) = (random.u64(..), random.i64(0..300));
        check(&Vec::from_iter((0..count).map(|row| number(&mut Rng::with_seed(schema), random, row))));
    });
}

#[test]
fn random_documents() {
    for_seeds(300, |random| {
        let documents = documents(random, 120);
        assert_eq!(round_trip(&raw(&documents)), round_trip(&raw(&documents)), "the bytes vary");
    });
}

#[test]
fn more_names_than_columns() {
    check([fields((0..100_000).map(|name| (name, int(name))))]);
    check((0..2_000).map(|row| fields((0..50).map(|name| (row * 50 + name, int(name))))));
    check(
        (0..3).map(|row| {
            fields((0..60).map(|outer| (outer, (3, fields((0..60).map(|name| (name, int(row))))))))
        }),
    );
    check((0..3).map(|row| fields([("n".repeat(100_000), int(row))])));
    check([fields((0..10_000).map(|_| ("", (10, Vec::new()))))]);
}

#[test]
fn the_deepest_documents() {
    for tags in [[3, 3], [4, 4], [3, 4]] {
        check(
            (0..3)
                .map(|row| (0..200).fold(int(row), |inner, level| (tags[level % 2], fields([(0, inner)]))).1),
        );
    }
}

#[test]
fn the_largest_documents_and_the_most_rows() {
    check([fields([("a", (2, text(&"x".repeat((16 << 20) - 13))))]), fields([("a", int(1))])]);
    check(
        [1_100_000, 2]
            .map(|length| fields([("a", (4, fields((0..length).map(|key| (key, (10, Vec::new()))))))])),
    );
    check((0..ROWS_MAX).map(|row| fields((row % 2 == 0).then(|| ("a", int(row))))));
}
