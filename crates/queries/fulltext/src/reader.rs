//! One segment during one search: its fields, terms, live rows and embedded documents.
//!
//! Invariant: counts leave out dead rows, so they do not depend on how documents are spread over segments.

use std::cell::OnceCell;
use std::sync::Arc;

use base::Reservation;
use document::{EvalContext, key};
use segments::{Bitmap, Result, Segment, SegmentFile};

use crate::definition::Definition;
use crate::dictionary::{Entry, FieldNumber, Summary, Terms};
use crate::field::{Content, FieldName, Level};
use crate::postings::{Counts, Postings};
use crate::scalar::TermRange;

/// The live rows of shorter lists are counted for each search.
const CACHED_ROWS_MIN: u64 = 1024;

pub(crate) type TermVisitor<'v> = dyn FnMut(&[u8], &Terms<'_>) -> Result<()> + 'v;

pub(crate) struct Reader<'a> {
    pub(crate) definition: &'a Definition,
    pub(crate) segment: &'a Segment,
    pub(crate) cx: &'a EvalContext,
    /// What the search holds of this segment.
    pub(crate) memory: Reservation,
    summary: Arc<Summary>,
    live_hash: OnceCell<u64>,
}

/// For each embedded document, the row of an outer level that contains it. They ascend.
pub(crate) struct Ancestors(pub(crate) Vec<u32>);

impl<'a> Reader<'a> {
    pub(crate) fn new(
        definition: &'a Definition,
        segment: &'a Segment,
        cx: &'a EvalContext,
    ) -> Result<Reader<'a>> {
        let summary = Summary::open(segment.file(), definition.levels())?;
        if summary.rows.first() != Some(&segment.rows()) {
            return Err(segment.file().damage("it has a wrong number of rows"));
        }
        Ok(Reader { definition, segment, cx, memory: cx.memory.clone(), summary, live_hash: OnceCell::new() })
    }

    /// What it keeps in memory, even if the cache gives that up.
    pub(crate) fn pinned_bytes(&self) -> usize {
        self.summary.memory_bytes()
    }

    pub(crate) fn has_omissions(&self) -> bool {
        self.summary.has_omissions
    }

    pub(crate) fn file(&self) -> &'a SegmentFile {
        self.segment.file()
    }

    pub(crate) fn rows(&self, level: Level) -> u32 {
        self.summary.rows[usize::from(level.0)]
    }

    pub(crate) fn terms(&self, field: FieldNumber, from: &[u8]) -> Result<Terms<'_>> {
        self.cx.step(16)?;
        Terms::new(self.file(), &self.summary, field, from)
    }

    pub(crate) fn entry(&self, field: FieldNumber, term: &[u8]) -> Result<Option<Entry>> {
        let terms = self.terms(field, term)?;
        (terms.term()? == Some(term)).then(|| terms.entry()).transpose()
    }

    pub(crate) fn scan(
        &self,
        field: FieldNumber,
        range: &TermRange,
        visit: &mut TermVisitor<'_>,
    ) -> Result<()> {
        let mut terms = self.terms(field, &range.start)?;
        while let Some(term) = terms.term()?.filter(|term| *term < &range.end[..]) {
            self.cx.step(4)?;
            visit(term, &terms)?;
            terms.advance()?;
        }
        Ok(())
    }

    /// Visits the fields whose names begin with a prefix.
    pub(crate) fn scan_fields(&self, prefix: &str, visit: &mut TermVisitor<'_>) -> Result<()> {
        self.scan(FieldNumber::DIRECTORY, &(prefix.into()..[prefix.as_bytes(), &[u8::MAX]].concat()), visit)
    }

    /// The rows that have a field, and its lengths.
    pub(crate) fn field_entry(&self, name: &FieldName) -> Result<Option<Entry>> {
        self.entry(FieldNumber::DIRECTORY, name.as_bytes())
    }

    pub(crate) fn field(&self, name: &FieldName) -> Result<Option<FieldNumber>> {
        Ok(self.field_entry(name)?.map(|entry| FieldNumber::of_ordinal(entry.ordinal)))
    }

    /// A list that is kept while the segment is searched.
    pub(crate) fn postings(&self, entry: &Entry, with_positions: bool) -> Result<Postings<'a>> {
        self.memory.grow(entry.memory_bytes(with_positions))?;
        entry.postings(self.file(), with_positions)
    }

    /// Visits the rows of a term with their frequencies, also dead ones. All are rows of the level.
    pub(crate) fn for_each_row(
        &self,
        level: Level,
        entry: &Entry,
        visit: impl FnMut(u32, u32),
    ) -> Result<()> {
        self.cx.step(entry.counts.rows as usize / 4)?;
        entry.postings(self.file(), false)?.for_each(self.rows(level), visit)
    }

    pub(crate) fn live_counts(&self, level: Level, entry: &Entry) -> Result<Counts> {
        let live = self.segment.live();
        if live.count() == self.segment.rows() {
            return Ok(entry.counts);
        }
        if entry.counts.rows < CACHED_ROWS_MIN {
            return self.count_live(level, entry);
        }
        let hash = self.live_hash.get_or_init(|| {
            key::hash(Vec::from_iter(live.words().iter().map(|word| word.to_le_bytes())).as_flattened())
        });
        Ok(*self.file().decoded(hash ^ u64::from(entry.ordinal), || {
            Ok((self.count_live(level, entry)?, size_of::<Counts>()))
        })?)
    }

    fn count_live(&self, level: Level, entry: &Entry) -> Result<Counts> {
        let live = self.segment.live();
        if level == Level::ROOT
            && u64::from(self.segment.rows() - live.count()) * 8 + live.words().len() as u64 / 2
                < entry.counts.rows
        {
            return self.subtract_dead(entry);
        }
        let ancestors = (level != Level::ROOT).then(|| self.ancestors(level, Level::ROOT)).transpose()?;
        let mut counts = Counts::default();
        self.for_each_row(level, entry, |row, frequency| {
            let rows = u64::from(
                live.contains(ancestors.as_ref().map_or(row, |ancestors| ancestors.0[row as usize])),
            );
            counts.add(Counts { rows, occurrences: rows * u64::from(frequency) });
        })?;
        Ok(counts)
    }

    /// Decodes only the blocks that may have dead rows.
    fn subtract_dead(&self, entry: &Entry) -> Result<Counts> {
        let dead = Bitmap::from_words(self.segment.live().words().iter().map(|word| !word).collect());
        self.cx.step(dead.count() as usize)?;
        let (mut postings, mut counts) = (entry.postings(self.file(), false)?, entry.counts);
        for row in dead.iter() {
            if postings.seek(row)? == row {
                counts.rows = counts.rows.saturating_sub(1);
                counts.occurrences = counts.occurrences.saturating_sub(postings.current().0.into());
            }
        }
        Ok(counts)
    }

    /// `outer` must contain `level`.
    pub(crate) fn ancestors(&self, level: Level, outer: Level) -> Result<Arc<Ancestors>> {
        let (scope, rows) = (self.definition.scope(level), self.rows(level) as usize);
        let children = self.field_entry(&FieldName::new(scope.parent, &scope.path, Content::Children))?;
        let above = (scope.parent != outer).then(|| self.ancestors(scope.parent, outer)).transpose()?;
        self.file().decoded(u16::from_le_bytes([level.0, outer.0]).into(), || {
            let mut ancestors = Vec::with_capacity(rows);
            if let Some(children) = children {
                self.for_each_row(scope.parent, &children, |parent, count| {
                    let ancestor = above.as_ref().map_or(parent, |above| above.0[parent as usize]);
                    ancestors.resize((ancestors.len() + count as usize).min(rows + 1), ancestor);
                })?;
            }
            if ancestors.len() != rows {
                return Err(self.file().damage("it has a wrong number of embedded documents"));
            }
            Ok((Ancestors(ancestors), rows * size_of::<u32>()))
        })
    }
}

/// Collects the rows of many terms.
pub(crate) struct RowSet<'a> {
    reader: &'a Reader<'a>,
    level: Level,
    /// Empty until it has a row.
    words: Vec<u64>,
}

impl<'a> RowSet<'a> {
    pub(crate) fn new(reader: &'a Reader<'a>, level: Level) -> RowSet<'a> {
        RowSet { reader, level, words: Vec::new() }
    }

    pub(crate) fn add(&mut self, entry: &Entry) -> Result<()> {
        if self.words.is_empty() {
            let words = self.reader.rows(self.level).div_ceil(64) as usize;
            self.reader.memory.grow(words * size_of::<u64>())?;
            self.words = vec![0; words];
        }
        self.reader.for_each_row(self.level, entry, |row, _| self.words[row as usize / 64] |= 1 << (row % 64))
    }

    pub(crate) fn finish(self) -> Bitmap {
        Bitmap::from_words(self.words)
    }
}
