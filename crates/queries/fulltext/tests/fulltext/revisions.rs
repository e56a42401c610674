//! Segments with the first revision of terms, as releases before cluster version 15 have written them.
//!
//! The files in `tests/first_revision` were recorded with the writer of that revision, which no longer exists. They hold only for the
//! definition and the documents here.

use std::sync::Arc;

use bson::spec::BinarySubtype;
use bson::{Binary, Bson, Document, bson, doc};
use document::DocRef;
use fastrand::Rng;
use fulltext::Definition;
use segments::{Builder, Kind, Output, Result};

use crate::collection::Collection;
use crate::replica::Replica;

/// The segment of the 100 documents of the first test.
const SEGMENT: &[u8] = include_bytes!("../first_revision/segment");
/// For each document that [`fields`] generates from the seed 0, the CRC-32 of a segment with only this document, little-endian.
const CHECKSUMS: &[u8; 8_000] = include_bytes!("../first_revision/checksums");

/// An index of the first revision, whose builder writes [`SEGMENT`].
struct Recorded;

impl Kind for Recorded {
    fn reads(&self, _: &str) -> bool {
        true
    }

    fn builder(&self) -> Box<dyn Builder + '_> {
        Box::new(Recorded)
    }
}

impl Builder for Recorded {
    fn add(&mut self, _: DocRef<'_>, _: &mut Output) -> Result<()> {
        Ok(())
    }

    fn is_full(&self) -> bool {
        false
    }

    fn finish(self: Box<Self>, out: &mut Output) -> Result<()> {
        out.append(SEGMENT)
    }
}

fn definition() -> Result<Definition> {
    let fields = doc! {
        "name": { "type": "autocomplete", "analyzer": "lucene.keyword" },
        "title": { "type": "autocomplete", "minGrams": 3 },
        "short": { "type": "string", "ignoreAbove": 4 },
        "place": { "type": "geo" },
        "area": { "type": "geo", "indexShapes": true },
        "items": { "type": "embeddedDocuments", "dynamic": true },
    };
    Ok(Definition::parse((&doc! { "mappings": { "dynamic": true, "fields": fields } }).into())?)
}

/// Starts the replica again with the second revision.
fn upgrade(collection: &mut Collection) -> Result<()> {
    let Replica { disk, files, store, .. } = collection.shards.remove(0);
    store.flush()?;
    collection.shards.push(Replica::open(collection.definition.clone(), disk, files));
    Ok(())
}

/// The revision, the rows and the live rows of each segment.
fn segments(collection: &Collection) -> Vec<(u32, u32, u32)> {
    let segments = collection.shards[0].index.latest_segments();
    segments.iter().map(|segment| (segment.revision(), segment.rows(), segment.live().count())).collect()
}

#[test]
fn old_segments_serve_until_the_rows_that_change_are_built_again() -> Result<()> {
    let mut collection = Collection::of(definition()?, 0)?;
    collection.shards.push(Replica::new(Arc::new(Recorded)));
    let changing = [
        doc! { "name": "Blue Moon" },
        doc! { "title": "Oz" },
        doc! { "tags": [] },
        doc! { "n": vec![0.5; 128] },
    ];
    let plain = (0..96).map(|_| doc! { "title": "Plain words", "n": 1 });
    let with_id = |(mut document, id): (Document, i32)| {
        document.insert("_id", id);
        document
    };
    collection.put(&Vec::from_iter(changing.into_iter().chain(plain).zip(0..).map(with_id)));
    collection.shards[0].settle();
    let found = |collection: &Collection| {
        let searches = [
            doc! { "autocomplete": { "path": "name", "query": "Blue M" } },
            doc! { "autocomplete": { "path": "name", "query": "blue m" } },
            doc! { "autocomplete": { "path": "title", "query": "oz" } },
            doc! { "exists": { "path": "tags" } },
            doc! { "range": { "path": "n", "lt": 1 } },
        ];
        searches.iter().map(|search| Ok(collection.search(search, 1, 10)?.len())).collect::<Result<Vec<_>>>()
    };
    upgrade(&mut collection)?;
    assert!(collection.shards[0].index.status().is_ready);
    assert_eq!(found(&collection)?, [1, 0, 0, 0, 0]);
    assert_eq!((segments(&collection), collection.omissions()?.documents), (vec![(0, 100, 100)], 0));

    collection.shards[0].settle();
    for _ in 0..2 {
        assert_eq!(segments(&collection), [(1, 100, 96), (1, 4, 4)]);
        assert_eq!((found(&collection)?, collection.omissions()?.documents), (vec![1; 5], 0));
        upgrade(&mut collection)?;
    }
    Ok(())
}

fn value(rng: &mut Rng, depth: u32) -> Bson {
    match rng.u8(..if depth == 0 { 12 } else { 17 }) {
        0..4 => ["word", "Two Words", "a b", "", "οδος"][rng.usize(..5)].into(),
        4 => rng.i32(..).into(),
        5 => [Bson::Null, f64::NAN.into(), true.into()][rng.usize(..3)].clone(),
        6 => Binary { subtype: BinarySubtype::Generic, bytes: vec![1] }.into(),
        7 => vec![0.5; rng.usize(127..129)].into(),
        8 => bson!({ "type": "Point", "coordinates": [1, rng.i32(89..92)] }),
        9 => bson!({ "type": "MultiPoint", "coordinates": [[1, 2], [3, 4]] }),
        10 => bson!({ "type": "LineString", "coordinates": [[1, 2], [3, 4]] }),
        11 => bson!({ "p".repeat(rng.usize(1015..1025)): 1 }),
        12..15 => (0..rng.u8(..3)).map(|_| value(rng, depth - 1)).collect(),
        _ => fields(rng, depth - 1).into(),
    }
}

fn fields(rng: &mut Rng, depth: u32) -> Document {
    let names = ["name", "title", "short", "place", "area", "items", "other", "name.x"];
    (0..rng.u8(..3)).map(|_| (names[rng.usize(..names.len())].to_owned(), value(rng, depth))).collect()
}

#[test]
fn exactly_the_documents_with_other_terms_need_a_new_row() -> Result<()> {
    let (rng, definition) = (&mut Rng::with_seed(0), Arc::new(definition()?));
    for first in CHECKSUMS.as_chunks().0 {
        let mut document = fields(rng, 2);
        document.insert("_id", 0);
        let replica = Replica::new(definition.clone());
        replica.put([document.clone()]);
        let snapshot = replica.snapshot();
        let file = snapshot.segments()[0].file();
        let second = crc32fast::hash(&file.read(0, file.bytes() as usize)?).to_le_bytes();
        assert_eq!(definition.needs_new_row((&document).into()), *first != second, "{document}");
    }
    Ok(())
}
