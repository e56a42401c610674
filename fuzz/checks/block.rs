//! Properties of blocks of columns that hold for arbitrary input. The tests of `columns` run them too.

use bytes::Bytes;
use columns::{Block, Kept};
use document::path::Path;
use document::{DocBuf, RawDoc, validate};

/// Takes the input for a sequence of documents, and for a block. Returns the documents of that block.
pub(crate) fn run(data: &[u8]) -> Option<Vec<DocBuf>> {
    let mut rest = data;
    let documents = std::iter::from_fn(|| {
        let length = u32::from_le_bytes(*rest.first_chunk()?) as usize;
        rest.split_off(..length).filter(|bytes| validate::validate(bytes).is_ok()).map(RawDoc::new)
    });
    round_trip(&documents.take(columns::ROWS_MAX).collect::<Vec<_>>());

    let block = Block::open(Bytes::copy_from_slice(data)).ok()?;
    for path in ["a", "b", "a.a", "a.b.c"].map(Path::parse) {
        std::hint::black_box((block.head().summary(path.parts()), block.head().constant(path.parts())));
    }
    let documents = block.all_documents().ok()?;
    assert!(
        documents.iter().map(|document| document.bytes().len()).sum::<usize>() <= block.head().plain_bytes()
    );
    Some(documents)
}

/// Checks that the block of some documents returns their bytes, and returns its own.
pub(crate) fn round_trip(rows: &[RawDoc<'_>]) -> Bytes {
    let encoded = columns::encode(rows, &Kept::all());
    let bytes = Bytes::from(encoded.bytes);
    let block = Block::open(bytes.clone()).expect("a block");
    assert_eq!((block.head().head_bytes(), block.head().rows()), (encoded.head_len, rows.len()));
    let documents = block.all_documents().expect("its documents");
    assert!(documents.iter().map(DocBuf::as_raw).eq(rows.iter().copied()), "other documents came back");
    bytes
}
