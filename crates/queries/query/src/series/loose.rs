//! The tier that writes change: a pair for each measurement that was inserted or deleted since its place was packed.

use base::Timestamp;
use bytes::Bytes;
use document::DocBuf;
use storage::Result;

use super::place::Measurement;
use crate::encoding::{self, DOCUMENT_HEADER_BYTES};

/// A pair of that tier. Its value is that of a document, and a tombstone has no BSON in it.
#[derive(Clone, Debug)]
pub struct Loose {
    /// Its key.
    pub place: Bytes,
    pub(crate) value: Bytes,
    /// The time of the entry that wrote it.
    pub commit: Timestamp,
}

impl Loose {
    pub(crate) fn encode(document: Option<&DocBuf>, commit: Timestamp) -> Bytes {
        encoding::encode_document(document.map_or(&[], |document| document.bytes()), commit)
    }

    /// Returns a fault if the value is damaged.
    pub fn decode(place: Bytes, value: Bytes) -> Result<Loose> {
        let commit = encoding::decode_record(&place, &value)?.first_chunk().copied();
        let commit = commit.ok_or_else(|| encoding::damaged(&place, "is too short for a measurement"))?;
        Ok(Loose { place, value, commit: Timestamp::from_u64(u64::from_be_bytes(commit)) })
    }

    /// The next pair of a scan.
    pub(super) fn next(pairs: &mut dyn Iterator<Item = Result<(Bytes, Bytes)>>) -> Result<Option<Loose>> {
        pairs.next().transpose()?.map(|(place, value)| Loose::decode(place, value)).transpose()
    }

    /// The BSON of the measurement. `None` for a tombstone.
    pub fn bytes(&self) -> Option<&[u8]> {
        self.value.get(DOCUMENT_HEADER_BYTES..).filter(|bytes| !bytes.is_empty())
    }

    /// `None` for a tombstone.
    pub fn measurement(&self) -> Option<Measurement> {
        let document = DocBuf::from_validated(self.value.slice_ref(self.bytes()?));
        Some(Measurement { place: self.place.clone(), document, commit: self.commit })
    }
}

/// Lays loose pairs over packed measurements. All three lists ascend.
pub(super) fn merge(packed: Vec<Measurement>, loose: &[Loose]) -> Vec<Measurement> {
    if loose.is_empty() {
        return packed;
    }
    let mut merged = Vec::with_capacity(packed.len() + loose.len());
    let mut packed = packed.into_iter().peekable();
    for pair in loose {
        merged.extend(std::iter::from_fn(|| packed.next_if(|row| row.place < pair.place)));
        packed.next_if(|row| row.place == pair.place);
        merged.extend(pair.measurement());
    }
    merged.extend(packed);
    merged
}
