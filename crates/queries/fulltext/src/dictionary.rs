//! The sorted terms of a segment, and where their postings are.
//!
//! A key is the number of a field and a term. Entries are in pages of about 4 KiB, which end with the offsets of their entries.
//! Short lists are inside their entries, and others between the pages. The segment ends with a summary, which
//! has the first key of each page, and with the summary's length.
//!
//! Invariant: only the summary must be in memory, whatever the number of terms and fields.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use segments::{Failure, Output, Result, SegmentFile};

use crate::postings::{Counts, Postings, PostingsWriter, ROW_BITS};
use crate::varint;

const PAGE_BYTES: usize = 4000;
const INLINE_BYTES_MAX: usize = 64;

/// The first bytes of a key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FieldNumber(pub(crate) u32);

impl FieldNumber {
    pub(crate) const BYTES: usize = 3;
    /// Its terms are the names of the fields. Their postings have the rows with that field, and its lengths as frequencies.
    pub(crate) const DIRECTORY: FieldNumber = FieldNumber(0);
    /// Its terms are the names of fields that lack values of some rows (`omissions`). The empty name stands for all fields.
    pub(crate) const OMISSIONS: FieldNumber = FieldNumber(1);

    /// The field whose name has this ordinal.
    pub(crate) fn of_ordinal(ordinal: u32) -> FieldNumber {
        FieldNumber(ordinal.saturating_add(2))
    }

    #[inline]
    pub(crate) fn write_key(self, term: &[u8], key: &mut Vec<u8>) {
        key.clear();
        key.extend_from_slice(&self.0.to_be_bytes()[1..]);
        key.extend_from_slice(term);
    }
}

pub(crate) fn common_prefix(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}

/// The first bytes as a number. If the heads of two keys differ, they have the order of the keys.
pub(crate) fn head(key: &[u8]) -> u64 {
    u64::from_be_bytes(std::array::from_fn(|at| key.get(at).copied().unwrap_or(0)))
}

pub(crate) struct DictionaryWriter<'a> {
    out: &'a mut Output,
    summary: Vec<u8>,
    page: Vec<u8>,
    offsets: Vec<[u8; 2]>,
    key: Vec<u8>,
    previous_key: Vec<u8>,
}

impl<'a> DictionaryWriter<'a> {
    /// `rows` has the number of rows of each level.
    pub(crate) fn new(out: &'a mut Output, rows: &[u32], has_omissions: bool) -> DictionaryWriter<'a> {
        let mut summary = vec![has_omissions.into()];
        rows.iter().for_each(|rows| varint::write(*rows, &mut summary));
        DictionaryWriter {
            out,
            summary,
            page: Vec::new(),
            offsets: Vec::new(),
            key: Vec::new(),
            previous_key: Vec::new(),
        }
    }

    /// Keys must ascend.
    pub(crate) fn add(
        &mut self,
        field: FieldNumber,
        term: &[u8],
        postings: &mut PostingsWriter,
    ) -> Result<()> {
        std::mem::swap(&mut self.key, &mut self.previous_key);
        field.write_key(term, &mut self.key);
        if self.page.is_empty() {
            varint::write_bytes(
                &self.key[..=common_prefix(&self.key, &self.previous_key)],
                &mut self.summary,
            );
        }
        self.offsets.push((self.page.len() as u16).to_le_bytes());
        varint::write_bytes(&self.key, &mut self.page);
        postings.finish(|counts, list, positions| {
            for number in
                [counts.rows as u32, counts.occurrences as u32, list.len() as u32, positions.len() as u32]
            {
                varint::write(number, &mut self.page);
            }
            if list.len() + positions.len() <= INLINE_BYTES_MAX {
                self.page.extend_from_slice(list);
                self.page.extend_from_slice(positions);
                return Ok(());
            }
            varint::write(self.out.position() as u32, &mut self.page);
            self.out.append(list)?;
            self.out.append(positions)
        })?;
        if self.page.len() + 2 * self.offsets.len() >= PAGE_BYTES { self.end_page() } else { Ok(()) }
    }

    fn end_page(&mut self) -> Result<()> {
        self.page.extend_from_slice(self.offsets.as_flattened());
        for number in [self.out.position() as u32, self.page.len() as u32, self.offsets.len() as u32] {
            varint::write(number, &mut self.summary);
        }
        self.out.append(&self.page)?;
        self.page.clear();
        self.offsets.clear();
        self.out.check()
    }

    pub(crate) fn finish(mut self) -> Result<()> {
        if !self.page.is_empty() {
            self.end_page()?;
        }
        self.out.append(&self.summary)?;
        self.out.append(&(self.summary.len() as u32).to_le_bytes())
    }
}

pub(crate) struct Summary {
    pub(crate) has_omissions: bool,
    /// The number of rows of each level.
    pub(crate) rows: Vec<u32>,
    keys: Vec<u8>,
    pages: Vec<PageSummary>,
    /// Those of the pages' keys. A search in them misses the processor's cache less often.
    heads: Vec<u64>,
}

struct PageSummary {
    /// A part of `keys` that is above all earlier pages, and not above this one.
    key: Range<usize>,
    offset: u32,
    bytes: u32,
    ordinals: Range<u32>,
}

impl Summary {
    pub(crate) fn open(file: &SegmentFile, levels: usize) -> Result<Arc<Summary>> {
        file.decoded(0, || {
            let (mut bytes, end) = (Vec::new(), file.bytes().saturating_sub(4));
            file.read_into(end, 4, &mut bytes)?;
            let length = bytes.first_chunk().map_or(0, |length| u32::from_le_bytes(*length));
            file.read_into(
                end.checked_sub(length.into()).ok_or_else(|| damage(file))?,
                length as usize,
                &mut bytes,
            )?;
            let summary = Summary::decode(&bytes, levels).ok_or_else(|| damage(file))?;
            let memory = summary.memory_bytes();
            Ok((summary, memory))
        })
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        size_of::<Summary>()
            + self.keys.capacity()
            + size_of_val(&self.heads[..])
            + self.pages.capacity() * size_of::<PageSummary>()
    }

    fn decode(mut bytes: &[u8], levels: usize) -> Option<Summary> {
        let has_omissions = *bytes.split_off_first()? != 0;
        let rows = (0..levels)
            .map(|_| varint::read(&mut bytes).filter(|rows| rows >> ROW_BITS == 0))
            .collect::<Option<_>>()?;
        let (mut keys, mut pages, mut ordinal) = (Vec::new(), Vec::new(), 0_u32);
        while !bytes.is_empty() {
            let start = keys.len();
            keys.extend_from_slice(varint::read_bytes(&mut bytes)?);
            let (offset, length) = (varint::read(&mut bytes)?, varint::read(&mut bytes)?);
            let entries = varint::read(&mut bytes).filter(|entries| (1..=length / 2).contains(entries))?;
            pages.push(PageSummary {
                key: start..keys.len(),
                offset,
                bytes: length,
                ordinals: ordinal..ordinal.checked_add(entries)?,
            });
            ordinal += entries;
        }
        let heads = pages.iter().map(|page| head(&keys[page.key.clone()])).collect();
        Some(Summary { has_omissions, rows, keys, pages, heads })
    }

    /// The page for a key, unless it is before the page `first`.
    fn find_page(&self, key: &[u8], first: usize) -> Option<usize> {
        let (wanted, later) = (head(key), &self.heads[first..]);
        if *later.first()? > wanted {
            return None;
        }
        let start = first + later.partition_point(|head| *head < wanted);
        let end = first + later.partition_point(|head| *head <= wanted);
        let reached =
            start + self.pages.get(start..end)?.partition_point(|page| self.keys[page.key.clone()] <= *key);
        (reached > first).then(|| reached - 1)
    }
}

#[cold]
fn damage(file: &SegmentFile) -> Failure {
    file.damage("its dictionary cannot be decoded")
}

/// What the dictionary has for a term.
pub(crate) struct Entry {
    /// Its position among all terms of the segment.
    pub(crate) ordinal: u32,
    /// With the dead rows.
    pub(crate) counts: Counts,
    list_bytes: usize,
    position_bytes: usize,
    place: PostingsLocation,
}

enum PostingsLocation {
    Inline(Bytes),
    Offset(u64),
}

impl Entry {
    /// That of its postings.
    pub(crate) fn memory_bytes(&self, with_positions: bool) -> usize {
        size_of::<Postings<'_>>() + self.list_bytes + if with_positions { self.position_bytes } else { 0 }
    }

    pub(crate) fn postings<'a>(&self, file: &'a SegmentFile, with_positions: bool) -> Result<Postings<'a>> {
        let read = |start: usize, bytes: usize| match &self.place {
            PostingsLocation::Inline(inline) => Ok(inline.slice(start..start + bytes)),
            PostingsLocation::Offset(offset) => file.read(offset + start as u64, bytes),
        };
        let positions =
            if with_positions { read(self.list_bytes, self.position_bytes)? } else { Bytes::new() };
        Postings::new(file, self.counts.rows as usize, read(0, self.list_bytes)?, positions)
    }
}

/// Reads the terms of one field forwards.
pub(crate) struct Terms<'a> {
    file: &'a SegmentFile,
    summary: &'a Summary,
    field: FieldNumber,
    /// The key that was sought last.
    target: Vec<u8>,
    /// The number of the page after the current one.
    next_page: usize,
    page: Bytes,
    /// From the current entry to the end of the page. Empty after the last page.
    ordinals: Range<u32>,
}

impl<'a> Terms<'a> {
    /// Begins at the first term that is at least `from`.
    pub(crate) fn new(
        file: &'a SegmentFile,
        summary: &'a Summary,
        field: FieldNumber,
        from: &[u8],
    ) -> Result<Terms<'a>> {
        let mut terms = Terms {
            file,
            summary,
            field,
            target: Vec::with_capacity(32),
            next_page: 0,
            page: Bytes::new(),
            ordinals: 0..0,
        };
        terms.seek(from)?;
        Ok(terms)
    }

    pub(crate) fn seek(&mut self, term: &[u8]) -> Result<()> {
        self.field.write_key(term, &mut self.target);
        // Automata mostly skip few terms, so the search gallops within the current page.
        let mut step = 1_u32;
        if let Some(page) = self.summary.find_page(&self.target, self.next_page) {
            self.next_page = page;
            self.load()?;
            step = u32::MAX;
        }
        let Range { start: mut low, end: mut high } = self.ordinals;
        while low < high {
            let middle = low + step.min((high - low) / 2);
            match self.split(middle)?.0 < &self.target[..] {
                true => low = middle + 1,
                false => high = middle,
            }
            step = step.saturating_mul(2);
        }
        self.move_to(low)
    }

    pub(crate) fn advance(&mut self) -> Result<()> {
        self.move_to(self.ordinals.start.saturating_add(1))
    }

    fn move_to(&mut self, ordinal: u32) -> Result<()> {
        self.ordinals.start = ordinal;
        if self.ordinals.is_empty() { self.load() } else { Ok(()) }
    }

    fn load(&mut self) -> Result<()> {
        if let Some(page) = self.summary.pages.get(self.next_page) {
            (self.page, self.ordinals) =
                (self.file.read(page.offset.into(), page.bytes as usize)?, page.ordinals.clone());
            self.next_page += 1;
        }
        Ok(())
    }

    /// The key of an entry of this page, and the bytes after it.
    #[inline]
    fn split(&self, ordinal: u32) -> Result<(&[u8], &[u8])> {
        let decode = || {
            let slot = self.page.len().checked_sub(2 * self.ordinals.end.checked_sub(ordinal)? as usize)?;
            let mut rest =
                self.page.get(usize::from(u16::from_le_bytes(*self.page[slot..].first_chunk()?))..)?;
            Some((varint::read_bytes(&mut rest)?, rest))
        };
        decode().ok_or_else(|| damage(self.file))
    }

    pub(crate) fn ordinal(&self) -> u32 {
        self.ordinals.start
    }

    /// `None` after the last term of the field.
    #[inline]
    pub(crate) fn term(&self) -> Result<Option<&[u8]>> {
        if self.ordinals.is_empty() {
            return Ok(None);
        }
        Ok(self.split(self.ordinal())?.0.strip_prefix(&self.target[..FieldNumber::BYTES]))
    }

    /// The entry of the current term.
    pub(crate) fn entry(&self) -> Result<Entry> {
        let mut rest = self.split(self.ordinal())?.1;
        let mut decode = || {
            let counts = Counts {
                rows: varint::read(&mut rest)?.into(),
                occurrences: varint::read(&mut rest)?.into(),
            };
            let (list_bytes, position_bytes) =
                (varint::read(&mut rest)? as usize, varint::read(&mut rest)? as usize);
            let place = match list_bytes + position_bytes {
                bytes @ ..=INLINE_BYTES_MAX => {
                    PostingsLocation::Inline(self.page.slice_ref(rest.get(..bytes)?))
                }
                _ => PostingsLocation::Offset(varint::read(&mut rest)?.into()),
            };
            Some(Entry { ordinal: self.ordinal(), counts, list_bytes, position_bytes, place })
        };
        decode().ok_or_else(|| damage(self.file))
    }
}
