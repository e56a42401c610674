//! Summaries, and parts of documents, against the documents themselves.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bson::doc;
use bytes::Bytes;
use columns::{Block, Body, Damage, Head, Kept, encode};
use document::path::{Leaf, Path, walk};
use document::{DocBuf, Value, order};

use crate::generate::{documents, for_seeds, raw};

const PATHS: [&str; 10] = ["a", "b", "0", "z", "a.a", "a.b", "b.c", "c.a.b", "a.0", "b.0.a"];

fn block(documents: &[DocBuf], kept: &Kept) -> Block {
    Block::open(encode(&raw(documents), kept).bytes.into()).expect("a block")
}

/// What a filter sees at a path.
fn values<'a>(documents: &'a [DocBuf], path: &Path, leaf: Leaf) -> Vec<Option<Value<'a>>> {
    let mut values = Vec::new();
    for document in documents {
        let _ = walk(document.as_doc(), path.parts(), leaf, None, &mut |value, _| {
            values.push(value);
            ControlFlow::Continue(())
        });
    }
    values
}

#[test]
fn kept_paths_have_their_values() {
    for_seeds(200, |random| {
        let whole = documents(random, 30);
        let paths = [(); 3].map(|()| Path::parse(PATHS[random.usize(..PATHS.len())]));
        let kept = Kept::of(paths.iter().map(Path::parts));
        let block = block(&whole, &kept);
        for path in &paths {
            assert!(kept.covers(path.parts()) && !kept.covers(Path::parse("y").parts()));
            let reduced = block.documents(0..whole.len(), &Kept::of([path.parts()])).expect("documents");
            let shown = |documents| format!("{:?}", values(documents, path, Leaf::Whole));
            assert_eq!(shown(&reduced), shown(&whole), "{path}");
            assert!(reduced.iter().flat_map(|row| row.as_doc().iter()).all(|(name, _)| name == path.first()));
        }
    });
}

#[test]
fn summaries_hold_for_every_row() {
    static BOUNDED: AtomicUsize = AtomicUsize::new(0);
    for_seeds(300, |random| {
        let documents = documents(random, 20);
        let block = block(&documents, &Kept::all());
        for path in PATHS.map(Path::parse) {
            if let Some(constant) = block.head().constant(path.parts()) {
                let expected = vec![constant; documents.len()];
                assert_eq!(format!("{:?}", values(&documents, &path, Leaf::Whole)), format!("{expected:?}"));
            }
            let Some(summary) = block.head().summary(path.parts()) else { continue };
            let values = values(&documents, &path, Leaf::Traverse);
            for value in &values {
                let is_told = match value {
                    None | Some(Value::Null) => summary.has_nulls,
                    Some(Value::Array(_)) => summary.has_arrays,
                    Some(value) => summary.bounds.is_some_and(|(least, greatest)| {
                        order::compare(&least, value).is_le() && order::compare(value, &greatest).is_le()
                    }),
                };
                assert!(is_told, "{path}: {value:?} is not in {summary:?}");
            }
            for bound in summary.bounds.filter(|_| !summary.has_arrays).into_iter().flat_map(<[_; 2]>::from) {
                assert!(values.iter().flatten().any(|value| order::compare(value, &bound).is_eq()));
                BOUNDED.fetch_add(1, Ordering::Relaxed);
            }
        }
    });
    assert!(BOUNDED.load(Ordering::Relaxed) > 200);
}

#[test]
fn only_the_needed_columns_are_read() {
    struct Counted(Bytes, Arc<AtomicUsize>);
    impl Body for Counted {
        fn read(&self, range: Range<usize>) -> Result<Bytes, Damage> {
            self.1.fetch_add(1, Ordering::Relaxed);
            self.0.read(range)
        }
    }
    let row = |n: i32| doc! { "meta": { "host": "h" }, "n": n, "lines": [{ "x": n, "y": -n }, 7] };
    let documents = Vec::from_iter((0..100).map(|n| DocBuf::encode(&row(n)).expect("encoded")));
    let (mut encoded, reads) = (encode(&raw(&documents), &Kept::all()), Arc::new(AtomicUsize::new(0)));
    let body = Counted(encoded.bytes.split_off(encoded.head_len).into(), Arc::clone(&reads));
    let block = Block::new(Arc::new(Head::parse(encoded.bytes.into()).expect("a head")), Box::new(body));
    let read = |path| {
        let rows = block.documents([5], &Kept::of([Path::parse(path).parts()])).expect("documents");
        (rows[0].to_document(), reads.swap(0, Ordering::Relaxed))
    };
    assert_eq!(read("meta"), (doc! { "meta": { "host": "h" } }, 0));
    assert_eq!(read("n"), (doc! { "n": 5 }, 1));
    assert_eq!(read("lines.x"), (doc! { "lines": [{ "x": 5 }, 7] }, 3));
    assert_eq!(read("lines.y"), (doc! { "lines": [{ "y": -5 }, 7] }, 1));
}
