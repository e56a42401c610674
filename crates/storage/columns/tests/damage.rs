//! Damaged blocks cause no panic, and no allocation beyond the limits.

use bytes::Bytes;
use columns::{Block, Damage};

use crate::checks::{round_trip, run};
use crate::generate::{documents, fields, for_seeds, raw, text, valid};

#[test]
fn changed_and_missing_bytes() {
    for_seeds(100, |random| {
        let intact = round_trip(&raw(&documents(random, 30)));
        for _ in 0..60 {
            assert_eq!(run(&intact[..random.usize(..intact.len())]), None);
            let mut bytes = intact.to_vec();
            for _ in 0..random.usize(1..4) {
                let byte = &mut bytes[random.usize(..intact.len())];
                *byte = [random.u8(..), *byte ^ 1 << random.u8(..8), 0, 0xFF, random.u8(64..68)]
                    [random.usize(..5)];
            }
            run(&bytes);
        }
    });
}

#[test]
fn a_block_says_what_is_wrong() {
    let reason = |bytes: &[u8]| {
        let Damage(reason) = Block::open(Bytes::copy_from_slice(bytes))
            .and_then(|block| block.all_documents())
            .expect_err("damage");
        reason
    };
    assert_eq!(reason(&[2, 0, 1]), "its format is 2, and this program reads 1");
    assert_eq!(reason(&[1, 0, 1, 0, 0, 0, 0xFF, 0xFF, 0xFF, 0x7F, 0]), "a size is out of range");
    assert_eq!(reason(&[1, 0, 1, 0, 0, 8, 0, 0]), "its columns are no tree");

    let mut understated = round_trip(&[valid(fields([("a", (2, text("abc")))])).as_raw(); 4]).to_vec();
    understated[1] -= 1;
    assert_eq!(reason(&understated), "its documents are too large");
}
