//! The space that usual values take.

use bson::oid::ObjectId;
use bson::{Bson, DateTime, Document, doc};
use document::DocBuf;
use fastrand::Rng;

use crate::checks::round_trip;
use crate::generate::raw;

fn bytes(rows: i64, row: impl FnMut(i64) -> Document) -> usize {
    round_trip(&raw(&Vec::from_iter((0..rows).map(row).map(|row| DocBuf::encode(&row).expect("encoded")))))
        .len()
}

#[track_caller]
fn takes_bits<T: Into<Bson>>(bits_max: f64, mut value: impl FnMut(i64) -> T) {
    let bits = bytes(2_000, |row| doc! { "a": value(row).into() }) as f64 * 8.0 / 2_000.0;
    assert!(bits <= bits_max, "{bits} bits for a value");
}

/// The id that a process makes for every hundredth of its documents. The counter wraps early on.
fn id(process: u8, row: i64) -> ObjectId {
    let [.., high, middle, low] = (0xFF_F000 + i64::from(process) * 777_777 + row * 100).to_be_bytes();
    ObjectId::from_parts(1_772_000_000 + row as u32 / 500, [process; 5], [high, middle, low])
}

#[test]
fn each_kind_of_sequence() {
    let (mut random, time) = (Rng::with_seed(1), |millis| DateTime::from_millis(1_772_000_000_000 + millis));
    takes_bits(0.3, |row| time(row * 10_000));
    takes_bits(0.5, |row| time(row * 10_000 + row / 300 * 86_400_123));
    takes_bits(4.3, |row| time(row * 10_000 + random.i64(0..8)));
    takes_bits(11.3, |_| time(random.i64(0..2_000) * 86_400_000));
    takes_bits(0.3, |row| row * row);
    takes_bits(5.0, |row| if row % 100 == 99 { i32::MAX } else { random.i32(0..8) });
    takes_bits(14.3, |_| f64::from(random.i32(0..10_000)) / 100.0);
    takes_bits(8.0, |row| if row % 100 == 0 { f64::NAN } else { f64::from(random.i32(0..100)) / 10.0 });
    takes_bits(23.3, |_| f64::from(1.0 + random.f32()));
    takes_bits(2.3, |_| ["get", "put", "post", "delete"][random.usize(..4)]);
    takes_bits(0.5, |row| id(1, row));
    takes_bits(2.8, |row| id((row % 4) as u8, row / 4));
}

#[test]
fn measurements_of_ten_walks() {
    let (mut random, mut levels) = (Rng::with_seed(1), [50; 10]);
    let mut measurement = |row| {
        let time = DateTime::from_millis(1_772_000_000_000 + row * 10_000);
        let mut all =
            doc! { "_id": id(1, row), "time": time, "meta": { "host": "host-1", "region": "asia" } };
        for (number, level) in levels.iter_mut().enumerate() {
            *level += random.i32(-2..=2);
            all.insert(format!("metric_{number}"), *level);
        }
        all
    };
    let (large, small) = (bytes(1_000, &mut measurement), bytes(10, &mut measurement));
    assert!(large < 4_300 && small < 450, "{large} and {small} bytes");
}
