//! Collects the postings of a segment in memory, with tantivy's hash table and arena, and writes them in the order of their terms.
//!
//! Each document has an allowance of memory. A field that exceeds it keeps the terms that it has, and is recorded as an omission.
//!
//! Invariant: what a document is charged does not depend on the other documents, so all replicas omit the same.

use segments::{Output, Result};
use tantivy_stacker::{Addr, ExpUnrolledLinkedList, MemoryArena, SharedArenaHashMap};

use crate::dictionary::{DictionaryWriter, FieldNumber, head};
use crate::field::{FieldName, Level};
use crate::mapping::Detail;
use crate::postings::PostingsWriter;
use crate::{bm25, varint};

const ALLOWANCE_BYTES: usize = 24 << 20;
/// The part of the allowance that is kept for the other fields after the first omission.
const RESERVE_BYTES: usize = 2 << 20;
/// The memory of a term besides its text, of a field besides its name, of an occurrence, and of a row of a term or a field.
const TERM_BYTES: usize = 80;
const FIELD_BYTES: usize = 200;
const OCCURRENCE_BYTES: usize = 2;
const ROW_BYTES: usize = size_of::<FieldRow>();
/// A document with more omitted fields counts as omitted in all.
const OMISSIONS_MAX: usize = 1000;
/// Keeps a phrase from matching across the elements of an array.
const POSITION_GAP: u32 = 100;
const POSITION_MAX: u32 = u32::MAX >> 1;

/// The occurrences of a term, as varints: odd ones advance the row, and even ones the position.
#[derive(Clone, Copy, Default)]
struct Recorder {
    list: ExpUnrolledLinkedList,
    /// The last row plus one.
    rows_end: u32,
    position: u32,
}

struct Field {
    name: FieldName,
    detail: Detail,
    has_norms: bool,
    rows: Vec<FieldRow>,
    /// The position of the current value, and that of the last token.
    start: u32,
    position: Option<u32>,
    /// The last document that has paid for it, and the last one that has omitted it.
    charged: Option<u32>,
    omitted: Option<u32>,
}

struct FieldRow {
    row: u32,
    tokens: u32,
    /// Tokens at one position count once.
    length: u32,
}

/// Orders the terms. Most comparisons end at `head`.
struct SortedTerm<'a> {
    field: FieldNumber,
    head: u64,
    term: &'a [u8],
    recorder: Addr,
}

pub(crate) struct Inverter {
    /// From keys to recorders, or to indexes of `fields` for the directory. Fields are numbered as they appear.
    table: SharedArenaHashMap,
    arena: MemoryArena,
    /// The lists of the recorders.
    lists: MemoryArena,
    fields: Vec<Field>,
    field_bytes: usize,
    key: Vec<u8>,
    /// The current row of each level, and the first of the current document.
    pub(crate) rows: Vec<u32>,
    first_rows: Vec<u32>,
    /// What the current document has used.
    charged_bytes: usize,
    limit_bytes: usize,
    omissions: usize,
}

impl Inverter {
    pub(crate) fn new(levels: usize) -> Inverter {
        Inverter {
            table: SharedArenaHashMap::with_capacity(256),
            arena: MemoryArena::default(),
            lists: MemoryArena::default(),
            fields: Vec::new(),
            field_bytes: 0,
            key: Vec::new(),
            rows: vec![0; levels],
            first_rows: vec![0; levels],
            charged_bytes: 0,
            limit_bytes: ALLOWANCE_BYTES - RESERVE_BYTES,
            omissions: 0,
        }
    }

    pub(crate) fn end_row(&mut self, level: Level) {
        self.rows[usize::from(level.0)] += 1;
        if level == Level::ROOT {
            self.first_rows.copy_from_slice(&self.rows);
            (self.charged_bytes, self.limit_bytes, self.omissions) = (0, ALLOWANCE_BYTES - RESERVE_BYTES, 0);
        }
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let terms = self.table.len() * size_of::<SortedTerm<'_>>() + self.lists.mem_usage();
        self.table.mem_usage() + self.arena.mem_usage() + terms + self.field_bytes
    }

    /// Begins a value of the current row. `None` if the document has omitted the field.
    pub(crate) fn value(
        &mut self,
        name: &FieldName,
        detail: Detail,
        has_norms: bool,
    ) -> Option<ValueWriter<'_>> {
        if self.omissions > OMISSIONS_MAX {
            return None;
        }
        FieldNumber::DIRECTORY.write_key(name.as_bytes(), &mut self.key);
        let (new, bytes) = (self.fields.len() as u32, FIELD_BYTES + 2 * name.as_bytes().len());
        let index = self.table.mutate_or_create(&self.key, &mut self.arena, |known| known.unwrap_or(new));
        if index == new {
            self.fields.push(Field {
                name: name.clone(),
                detail,
                has_norms,
                rows: Vec::new(),
                start: 0,
                position: None,
                charged: None,
                omitted: None,
            });
            self.field_bytes += bytes;
        }
        let (field, document, level) =
            (&mut self.fields[index as usize], self.rows[0], usize::from(name.level().0));
        if field.omitted == Some(document) {
            return None;
        }
        if field.charged.replace(document) != Some(document) {
            self.charged_bytes += bytes;
        }
        let row = self.rows[level];
        if field.rows.last().is_none_or(|last| last.row != row) {
            let capacity = field.rows.capacity();
            field.rows.push(FieldRow { row, tokens: 0, length: 0 });
            (field.start, field.position) = (0, None);
            self.field_bytes += (field.rows.capacity() - capacity) * ROW_BYTES;
            self.charged_bytes += ROW_BYTES;
        }
        let mut writer =
            ValueWriter { index, row, first_row: self.first_rows[level], is_omitted: false, inverter: self };
        writer.has_room().then_some(writer)
    }

    /// Counts an embedded document of the current row. Returns whether it must get a row.
    pub(crate) fn add_child(&mut self, name: &FieldName) -> bool {
        let omissions = self.omissions;
        // An omission counts as a value too.
        self.value(name, Detail::Rows, false).map(ValueWriter::mark).is_some() || self.omissions > omissions
    }

    /// Records that the current document exceeds a limit.
    #[cold]
    pub(crate) fn note_omission(&mut self, name: &FieldName) {
        self.record(FieldNumber::OMISSIONS, name.as_bytes(), self.rows[0], None);
    }

    /// Returns the row after that of the term's previous occurrence, or zero.
    #[inline]
    fn record(&mut self, field: FieldNumber, term: &[u8], row: u32, position: Option<u32>) -> u32 {
        field.write_key(term, &mut self.key);
        let mut rows_end = 0;
        self.table.mutate_or_create(&self.key, &mut self.arena, |known| {
            let mut recorder: Recorder = known.unwrap_or_default();
            let mut bytes = varint::Buffer::default();
            rows_end = std::mem::replace(&mut recorder.rows_end, row + 1);
            if rows_end <= row {
                bytes.push((row - rows_end) << 1 | 1);
                recorder.position = 0;
            }
            if let Some(position) = position {
                bytes.push(position.saturating_sub(recorder.position) << 1);
                recorder.position = recorder.position.max(position);
            }
            recorder.list.writer(&mut self.lists).extend_from_slice(bytes.as_slice());
            recorder
        });
        rows_end
    }

    pub(crate) fn finish(&self, out: &mut Output) -> Result<()> {
        let mut fields = Vec::from_iter(self.fields.iter().zip(0..));
        fields.sort_unstable_by_key(|(field, _)| &field.name);
        let terms = self.sorted_terms(&fields);
        let has_omissions = terms.first().is_some_and(|term| term.field == FieldNumber::OMISSIONS);
        let (mut dictionary, mut postings) =
            (DictionaryWriter::new(out, &self.rows, has_omissions), PostingsWriter::default());
        for (field, _) in &fields {
            field
                .rows
                .iter()
                .filter(|row| row.tokens > 0)
                .for_each(|row| postings.add(row.row, row.tokens, 0));
            dictionary.add(FieldNumber::DIRECTORY, field.name.as_bytes(), &mut postings)?;
        }
        let (mut norms, mut recorded) =
            (vec![0; self.rows.iter().max().map_or(0, |rows| *rows as usize)], Vec::new());
        for terms in terms.chunk_by(|a, b| a.field == b.field) {
            let field = terms[0]
                .field
                .0
                .checked_sub(FieldNumber::of_ordinal(0).0)
                .map(|ordinal| fields[ordinal as usize].0);
            if let Some(field) = field {
                field.rows.iter().for_each(|row| {
                    norms[row.row as usize] = if field.has_norms { bm25::norm(row.length) } else { 0 }
                });
            }
            for term in terms {
                recorded.clear();
                self.arena.read::<Recorder>(term.recorder).list.read_to_end(&self.lists, &mut recorded);
                replay(
                    &recorded,
                    &norms,
                    field.is_some_and(|field| field.detail == Detail::Positions),
                    &mut postings,
                );
                dictionary.add(term.field, term.term, &mut postings)?;
            }
        }
        dictionary.finish()
    }

    /// `fields` are sorted, each with its index.
    fn sorted_terms(&self, fields: &[(&Field, u32)]) -> Vec<SortedTerm<'_>> {
        let mut numbers =
            vec![FieldNumber::OMISSIONS; FieldNumber::of_ordinal(fields.len() as u32).0 as usize];
        for ((_, index), ordinal) in fields.iter().zip(0..) {
            numbers[FieldNumber::of_ordinal(*index).0 as usize] = FieldNumber::of_ordinal(ordinal);
        }
        let mut terms = Vec::with_capacity(self.table.len());
        for (key, address) in self.table.iter(&self.arena) {
            let (number, term) =
                (u32::from_be_bytes([0, key[0], key[1], key[2]]), &key[FieldNumber::BYTES..]);
            if FieldNumber(number) != FieldNumber::DIRECTORY {
                terms.push(SortedTerm {
                    field: numbers[number as usize],
                    head: head(term),
                    term,
                    recorder: address,
                });
            }
        }
        terms.sort_unstable_by_key(|term| (term.field, term.head, term.term));
        terms
    }
}

fn replay(mut recorded: &[u8], norms: &[u8], has_positions: bool, postings: &mut PostingsWriter) {
    let (mut next, mut row) = (varint::read(&mut recorded), 0);
    while let Some(head) = next {
        row += head >> 1;
        let mut frequency = 0;
        loop {
            next = varint::read(&mut recorded);
            let Some(position) = next.filter(|number| number & 1 == 0) else { break };
            frequency += 1;
            if has_positions {
                postings.add_position(position >> 1);
            }
        }
        postings.add(row, frequency.max(1), norms[row as usize]);
        row += 1;
    }
}

/// Takes the terms of one value.
pub(crate) struct ValueWriter<'a> {
    inverter: &'a mut Inverter,
    index: u32,
    row: u32,
    first_row: u32,
    is_omitted: bool,
}

impl ValueWriter<'_> {
    #[inline]
    fn field(&mut self) -> &mut Field {
        &mut self.inverter.fields[self.index as usize]
    }

    #[inline]
    fn has_room(&mut self) -> bool {
        if !self.is_omitted && self.inverter.charged_bytes > self.inverter.limit_bytes {
            self.inverter.limit_bytes = ALLOWANCE_BYTES;
            self.omit();
        }
        !self.is_omitted
    }

    /// Records that the field lacks values of this document.
    #[cold]
    pub(crate) fn omit(&mut self) {
        let document = self.inverter.rows[0];
        (self.is_omitted, self.field().omitted) = (true, Some(document));
        self.inverter.omissions += 1;
        let name = if self.inverter.omissions > OMISSIONS_MAX {
            FieldName::default()
        } else {
            self.field().name.clone()
        };
        self.inverter.note_omission(&name);
        // The field still exists.
        self.count(true, false);
    }

    #[inline]
    pub(crate) fn add(&mut self, term: &[u8], position: u32) {
        if !self.has_room() {
            return;
        }
        let field = self.field();
        let position = field.start.saturating_add(position).min(POSITION_MAX);
        let is_new_position = field.position.replace(position) != Some(position);
        let recorded = match field.detail {
            Detail::Rows => None,
            Detail::Frequencies => Some(0),
            Detail::Positions => Some(position),
        };
        let rows_end = self.inverter.record(FieldNumber::of_ordinal(self.index), term, self.row, recorded);
        self.inverter.charged_bytes +=
            if rows_end <= self.first_row { TERM_BYTES + term.len() } else { OCCURRENCE_BYTES };
        self.count(recorded.is_some() || rows_end <= self.row, is_new_position);
    }

    /// Adds one to the length of a field that has no terms.
    pub(crate) fn mark(mut self) {
        self.count(true, false);
    }

    #[inline]
    fn count(&mut self, is_token: bool, is_new_position: bool) {
        if let Some(row) = self.field().rows.last_mut() {
            row.tokens += u32::from(is_token);
            row.length += u32::from(is_new_position);
        }
    }

    /// Ends a text with so many positions. Returns whether the row has a token in the field.
    pub(crate) fn end_text(mut self, positions: u32) -> bool {
        let field = self.field();
        field.start = field.start.saturating_add(positions).saturating_add(POSITION_GAP);
        field.position.is_some()
    }
}
