//! The position of a read. A new executor can continue from it, on another replica of the shard or on a shard that took
//! over some or all of its documents.
//!
//! `execute` creates positions; `plan` and `execute` continue from them. Nodes send them to each other as bytes. Always
//! holds: whether a document was already returned follows from the document, the filter and the sort of the read, and
//! the position. It does not depend on the other documents of a shard. A position therefore contains the indexes of its
//! access path and the path components at which they had arrays, because these determine the bounds of a scan. It does
//! not contain `skip` and `limit`: the caller that continues a read requests only what is left of it.

use base::{Error, IndexId, Result};
use bytes::{BufMut, Bytes};
use indexing::conditions::Choice;
use storage::{Direction, KEY_BYTES_MAX};

use crate::series::place::document_key;

/// The version of the encoding.
const VERSION: u8 = 1;
const AT_START: u8 = 0;
const IN_DOCUMENTS: u8 = 1;
const IN_INDEX: u8 = 2;
const IN_UNION: u8 = 3;
const IN_SORT: u8 = 4;
const IN_INSERTIONS: u8 = 5;
/// Like `IN_INDEX` and `IN_UNION`, with a [`Choice`] after each index.
const IN_CHOSEN_INDEX: u8 = 6;
const IN_CHOSEN_UNION: u8 = 7;
/// In place of the number of a preferred condition.
const NONE_PREFERRED: u16 = u16::MAX;

/// The position of a read: after all documents that it has returned. Opaque: `encode` and `decode` convert it for other
/// nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Position(pub(crate) Bookmark);

/// The content of a position.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Bookmark {
    /// The read has returned nothing.
    #[default]
    Start,
    /// The read returns documents in the order of its scan.
    Scan(ScanPlace),
    /// The read sorts its documents. Its position is the rank of the last one, whatever the access path was.
    Sort(Rank),
}

/// The position of a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ScanPlace {
    pub(crate) scanned: Scanned,
    pub(crate) direction: Direction,
    pub(crate) mark: Mark,
}

/// The keys that a scan visits. Their bounds follow from the read's filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Scanned {
    /// Documents in the order of `_id`: all, a range or one.
    Documents,
    /// The documents of a capped collection in the order of their insertion.
    Insertions,
    Index(UsedIndex),
    /// The scans for the branches of an `$or`. `or` is the number of this `$or` in the filter.
    Union {
        or: u16,
        indexes: Vec<UsedIndex>,
    },
}

/// An index, as it was when the read was planned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UsedIndex {
    pub(crate) id: IndexId,
    /// For each field, the path components at which documents had arrays.
    pub(crate) multikey: Vec<Vec<u16>>,
    /// The conditions that give its bounds. All indexes of a union have a choice, or none has.
    pub(crate) choice: Option<Choice>,
}

/// The key at which the last returned document was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Mark {
    /// The branch of a union, otherwise zero.
    pub(crate) branch: u16,
    /// The key of the index entry, or of the document if the scan reads documents.
    pub(crate) key: Bytes,
}

/// The rank of a sorted document. Its sort key includes what orders ties (`ties`).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    pub(crate) sort_key: Bytes,
    pub(crate) document_key: Bytes,
}

impl Rank {
    /// Whether it comes after that of a position, which may be from before a time series had addresses.
    pub(crate) fn follows(&self, other: &Rank) -> bool {
        (&self.sort_key, document_key(&self.document_key))
            > (&other.sort_key, document_key(&other.document_key))
    }
}

impl Position {
    /// The start of a read.
    pub fn start() -> Position {
        Position::default()
    }

    /// The encoded position.
    pub fn encode(&self) -> Bytes {
        let mut out = vec![VERSION];
        match &self.0 {
            Bookmark::Start => out.push(AT_START),
            Bookmark::Scan(place) => place.encode(&mut out),
            Bookmark::Sort(rank) => {
                out.push(IN_SORT);
                put_bytes(&mut out, &rank.sort_key);
                put_bytes(&mut out, &rank.document_key);
            }
        }
        out.into()
    }

    /// Decodes a position. Fails with `FailedToParse` (9) if the bytes are invalid. Allocates no more memory than the
    /// bytes take.
    pub fn decode(bytes: &[u8]) -> Result<Position> {
        let mut reader = Reader { rest: bytes };
        let place = reader.place().filter(|_| reader.rest.is_empty());
        place.map(Position).ok_or_else(|| Error::failed_to_parse("The position of a read cannot be decoded"))
    }
}

impl UsedIndex {
    fn encode(&self, out: &mut Vec<u8>) {
        out.put_u32(self.id.get());
        out.put_u16(length(self.multikey.len()));
        for components in &self.multikey {
            out.put_u16(length(components.len()));
            components.iter().for_each(|component| out.put_u16(*component));
        }
        if let Some(Choice { branches, preferred }) = &self.choice {
            out.put_u16(length(branches.len()));
            for (or, branch) in branches {
                out.put_u16(*or);
                out.put_u16(*branch);
            }
            out.put_u16(preferred.unwrap_or(NONE_PREFERRED));
        }
    }
}

impl ScanPlace {
    fn encode(&self, out: &mut Vec<u8>) {
        match &self.scanned {
            Scanned::Documents => out.push(IN_DOCUMENTS),
            Scanned::Insertions => out.push(IN_INSERTIONS),
            Scanned::Index(index) => {
                out.push(if index.choice.is_some() { IN_CHOSEN_INDEX } else { IN_INDEX });
                index.encode(out);
            }
            Scanned::Union { or, indexes } => {
                let is_chosen = indexes.iter().any(|index| index.choice.is_some());
                out.push(if is_chosen { IN_CHOSEN_UNION } else { IN_UNION });
                out.put_u16(*or);
                out.put_u16(length(indexes.len()));
                indexes.iter().for_each(|index| index.encode(out));
            }
        }
        out.push(u8::from(self.direction == Direction::Reverse));
        out.put_u16(self.mark.branch);
        put_bytes(out, &self.mark.key);
    }
}

/// Encodes a length. The limits on indexes and plans keep it small.
fn length(length: usize) -> u16 {
    u16::try_from(length).expect("an index has few fields, a path few components, a union few branches")
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32(u32::try_from(bytes.len()).expect("a key is shorter than 4 GiB"));
    out.put_slice(bytes);
}

/// The bytes that are not decoded yet. Every method returns `None` if there are too few.
struct Reader<'a> {
    rest: &'a [u8],
}

impl Reader<'_> {
    fn place(&mut self) -> Option<Bookmark> {
        if self.u8()? != VERSION {
            return None;
        }
        let scanned = match self.u8()? {
            AT_START => return Some(Bookmark::Start),
            IN_SORT => {
                let (sort_key, document_key) = (self.bytes()?, self.key()?);
                return Some(Bookmark::Sort(Rank { sort_key, document_key }));
            }
            IN_DOCUMENTS => Scanned::Documents,
            IN_INSERTIONS => Scanned::Insertions,
            tag @ (IN_INDEX | IN_CHOSEN_INDEX) => Scanned::Index(self.index(tag == IN_CHOSEN_INDEX)?),
            tag @ (IN_UNION | IN_CHOSEN_UNION) => {
                let or = self.u16()?;
                Scanned::Union { or, indexes: self.list(|reader| reader.index(tag == IN_CHOSEN_UNION))? }
            }
            _ => return None,
        };
        let direction = match self.u8()? {
            0 => Direction::Forward,
            1 => Direction::Reverse,
            _ => return None,
        };
        let branches = if let Scanned::Union { indexes, .. } = &scanned { indexes.len() } else { 1 };
        let mark = Mark { branch: self.u16()?, key: self.key()? };
        (usize::from(mark.branch) < branches).then_some(Bookmark::Scan(ScanPlace {
            scanned,
            direction,
            mark,
        }))
    }

    fn index(&mut self, is_chosen: bool) -> Option<UsedIndex> {
        let id = IndexId(self.u32()?);
        let multikey = self.list(|reader| reader.list(Reader::u16))?;
        let choice = if is_chosen { Some(self.choice()?) } else { None };
        Some(UsedIndex { id, multikey, choice })
    }

    fn choice(&mut self) -> Option<Choice> {
        let branches = self.list(|reader| Some((reader.u16()?, reader.u16()?)))?;
        Some(Choice { branches, preferred: Some(self.u16()?).filter(|number| *number != NONE_PREFERRED) })
    }

    /// A count, followed by as many items. Memory is allocated only for items that are there.
    fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let count = self.u16()?;
        (0..count).map(|_| item(self)).collect()
    }

    /// A key of the store.
    fn key(&mut self) -> Option<Bytes> {
        self.bytes().filter(|key| key.len() <= KEY_BYTES_MAX)
    }

    fn bytes(&mut self) -> Option<Bytes> {
        let length = usize::try_from(self.u32()?).ok()?;
        let (bytes, rest) = self.rest.split_at_checked(length)?;
        self.rest = rest;
        Some(Bytes::copy_from_slice(bytes))
    }

    fn u8(&mut self) -> Option<u8> {
        self.array().map(|[byte]: [u8; 1]| byte)
    }

    fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_be_bytes)
    }

    fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_be_bytes)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (first, rest) = self.rest.split_first_chunk()?;
        self.rest = rest;
        Some(*first)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn positions() -> Vec<Position> {
        let index = |id, components: &[u16]| UsedIndex {
            id: IndexId(id),
            multikey: vec![components.to_vec(), vec![]],
            choice: None,
        };
        let chosen = |preferred| UsedIndex {
            choice: Some(Choice { branches: vec![(0, 2)], preferred }),
            ..index(1, &[0])
        };
        let scanned = [
            Scanned::Documents,
            Scanned::Insertions,
            Scanned::Index(chosen(Some(1))),
            Scanned::Union { or: 0, indexes: vec![chosen(None), chosen(Some(0))] },
            Scanned::Index(index(7, &[0, 2])),
            Scanned::Union { or: 1, indexes: vec![index(3, &[]), index(0, &[1])] },
        ];
        let scans = scanned.into_iter().map(|scanned| {
            let branch = u16::from(matches!(scanned, Scanned::Union { .. }));
            let mark = Mark { branch, key: Bytes::from_static(b"dkey") };
            Bookmark::Scan(ScanPlace { scanned, direction: Direction::Reverse, mark })
        });
        let rank = Rank { sort_key: Bytes::from_static(b"sort"), document_key: Bytes::from_static(b"d1") };
        scans.chain([Bookmark::Start, Bookmark::Sort(rank)]).map(Position).collect()
    }

    #[test]
    fn a_position_can_be_decoded_and_is_refused_if_bytes_are_missing_or_added() {
        for position in positions() {
            let bytes = position.encode();
            assert_eq!(Position::decode(&bytes), Ok(position));
            for length in 0..bytes.len() {
                assert!(Position::decode(&bytes[..length]).is_err());
            }
            assert!(Position::decode(&[&bytes[..], &[0]].concat()).is_err());
        }
    }

    #[test]
    fn a_key_that_no_store_can_hold_is_refused() {
        let key = Bytes::from(vec![b'd'; KEY_BYTES_MAX + 1]);
        let rank = Rank { sort_key: key.clone(), document_key: key };
        assert!(Position::decode(&Position(Bookmark::Sort(rank)).encode()).is_err());
    }

    proptest! {
        #[test]
        fn no_bytes_panic(bytes in prop::collection::vec(any::<u8>(), 0..60), kind in 0_u8..9) {
            let _ = Position::decode(&bytes);
            let likely = [&[VERSION, kind][..], &bytes].concat();
            if let Ok(position) = Position::decode(&likely) {
                prop_assert_eq!(Position::decode(&position.encode()), Ok(position));
            }
        }
    }
}
