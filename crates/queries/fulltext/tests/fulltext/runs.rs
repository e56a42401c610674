//! Segments that are merged from several runs.

use std::sync::Arc;

use bson::{Document, doc};
use fastrand::Rng;
use fulltext::{Definition, SegmentSize};
use segments::Result;

use crate::plain::Item;
use crate::replica::Replica;

/// The bytes of each segment.
fn segments(documents: &[Document], size: SegmentSize) -> Result<Vec<Vec<u8>>> {
    let fields = doc! { "children": { "type": "embeddedDocuments", "dynamic": true }, "place": { "type": "geo", "indexShapes": true } };
    let definition = Definition::parse((&doc! { "mappings": { "dynamic": true, "fields": fields } }).into())?;
    let replica = Replica::new(Arc::new(definition.building(size)));
    replica.put(documents.iter().cloned());
    let snapshot = replica.snapshot();
    let files = snapshot.segments().iter().map(|segment| segment.file());
    files.map(|file| Ok(file.read(0, file.bytes() as usize)?.to_vec())).collect()
}

#[test]
fn merged_runs_have_the_bytes_of_one_run() -> Result<()> {
    let rng = &mut Rng::with_seed(crate::seed::seed());
    let documents = Vec::from_iter((0..1500).map(|id| {
        let mut document = Item::random(rng, id, 40).document();
        match rng.u16(..300) {
            0 => document.insert("omitted".repeat(200), 1),
            1 => document
                .insert("place", doc! { "type": "LineString", "coordinates": [[0, 0], [1, rng.i32(0..9)]] }),
            _ => document.insert(format!("f{}", rng.u16(..2000)), "rare"),
        };
        document
    }));
    let expected = segments(&documents, SegmentSize::DEFAULT)?;
    assert_eq!(expected.len(), 1);
    // An empty inverter has two pages of 1 MiB.
    for run_bytes in [10_000..40_000, 40_000..150_000].map(|bytes| (2 << 20) + rng.usize(bytes)) {
        assert!(segments(&documents, SegmentSize { run_bytes, runs_max: 2 })?.len() > 1);
        assert!(
            segments(&documents, SegmentSize { run_bytes, runs_max: usize::MAX })? == expected,
            "runs of {run_bytes}"
        );
    }
    Ok(())
}
