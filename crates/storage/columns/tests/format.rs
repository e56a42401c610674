//! Time series keep their blocks for ever. `fuzz/corpus/block/format-1` was recorded from these documents, and has every encoding.
//! Neither may change. The encoder may come to make other choices.

use document::DocBuf;

use crate::checks::{round_trip, run};
use crate::generate::{fields, raw, text, valid};

const CORPUS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../fuzz/corpus/block");

fn recorded_document(row: i64) -> DocBuf {
    let word = |tag: u8, number: i64| (tag, number.to_le_bytes().to_vec());
    let int = |number: i64| (16, (number as i32).to_le_bytes().to_vec());
    let double = |number: f64| (1, number.to_le_bytes().to_vec());
    let noise = (row * row * row).wrapping_mul(0x5851_F42D_4C95_7F2D);
    let mixed = [int(row), (10, vec![]), (2, text("x")), (0xFF, vec![]), (11, format!("{row}\0\0").into())];
    let mut all = vec![
        (
            "_id",
            (
                7,
                [&[1, 2, 3, row as u8 / 9][..], &[row as u8 % 2; 5], &(row * 7 - 99).to_be_bytes()[5..]]
                    .concat(),
            ),
        ),
        ("scaled", word(9, 1_772_000_000_000 + row * 10_000)),
        ("squares", word(18, row * row)),
        ("patched", int(if row == 17 { -1 << 30 } else { row % 3 })),
        ("wide", word(18, noise >> 3)),
        ("cents", double(if row == 5 { -0.0 } else { (noise % 999) as f64 / 100.0 })),
        ("patterns", double(row as f64 / 7.0)),
        ("flag", (8, vec![u8::from(noise > 0)])),
        ("timestamp", word(17, row << 32 | 1)),
        ("decimal", (19, [row.to_le_bytes(), (0x303C_i64 << 48).to_le_bytes()].concat())),
        ("short", (2, text(["a", "", "ccc"][row as usize % 3]))),
        ("lz4", (2, text(&format!("a repeated text {}", row % 9)))),
        ("zstd", (2, text(&format!("a longer text that each of the rows repeats {row}")))),
        ("constant", double(1.5)),
        ("meta", (3, fields([("host", (2, text("h")))]))),
        ("b", mixed[row as usize % 5].clone()),
        ("a", (4, fields((i64::from(row == 7)..row % 4).map(|key| (key, (3, fields([("a", int(key))]))))))),
    ];
    match row {
        11 => all.reverse(),
        12 => all.push(("b", int(0))),
        13 => drop(all.pop()),
        _ => {}
    }
    valid(fields(all))
}

#[test]
fn a_block_of_format_1_is_read() {
    let documents = Vec::from_iter((0..40).map(recorded_document));
    let recorded = std::fs::read(format!("{CORPUS}/format-1")).expect("readable");
    assert!(round_trip(&raw(&documents)).len() <= recorded.len() * 11 / 10);
    assert_eq!(run(&recorded), Some(documents));

    let head = columns::Head::parse(recorded.into()).expect("a head");
    let bounds = |name| {
        format!(
            "{:?}",
            head.summary(document::path::Path::parse(name).parts()).and_then(|summary| summary.bounds)
        )
    };
    assert_eq!(bounds("squares"), "Some((Int64(0), Int64(1521)))");
    assert_eq!(bounds("patterns"), format!("Some((Double(0.0), Double({})))", 39.0 / 7.0));
    assert_eq!(bounds("short"), r#"Some((String(""), String("ccc")))"#);
}

#[test]
fn every_input_of_the_fuzz_corpus_passes() {
    for input in
        std::fs::read_dir(CORPUS).expect("the target has a corpus").map(|entry| entry.expect("listed"))
    {
        let is_block = run(&std::fs::read(input.path()).expect("readable")).is_some();
        assert_eq!(is_block, input.file_name().to_string_lossy().starts_with("format"), "{input:?}");
    }
}
