//! Builds a segment that is larger than its builder's memory. A full inverter becomes a run in a temporary file, and at the end
//! the runs are merged. A search for rare words costs about as much for each segment, whatever its size.
//!
//! Invariant: the segment has the bytes that one inverter with enough memory would have written.

use std::sync::Arc;

use segments::{Output, Result, SegmentFile, Temporary};

use crate::dictionary::{DictionaryWriter, FieldNumber, Summary, Terms};
use crate::field::Level;
use crate::inverter::Inverter;
use crate::postings::PostingsWriter;

/// The runs of one segment, in the order of their rows.
pub(crate) struct Runs {
    list: Vec<SegmentRun>,
    /// The rows of each level in all of them.
    pub(crate) rows: Vec<u32>,
}

struct SegmentRun {
    file: SegmentFile,
    summary: Arc<Summary>,
    /// The rows of each level in the runs before it.
    first_rows: Vec<u32>,
    _owner: Temporary,
}

/// The runs that have a field, each with its number there.
type FieldInRuns<'a> = Vec<(&'a SegmentRun, FieldNumber)>;

impl Runs {
    pub(crate) fn new(levels: usize) -> Runs {
        Runs { list: Vec::new(), rows: vec![0; levels] }
    }

    pub(crate) fn count(&self) -> usize {
        self.list.len()
    }

    /// Makes a run of an inverter, and frees its memory.
    pub(crate) fn add(&mut self, inverter: Inverter, out: &Output) -> Result<()> {
        let owner = out.temporary(move |out| inverter.finish(out))?;
        let (file, first_rows) = (owner.file(), self.rows.clone());
        let summary = Summary::open(&file, self.rows.len())?;
        self.rows.iter_mut().zip(&summary.rows).for_each(|(sum, rows)| *sum += rows);
        self.list.push(SegmentRun { file, summary, first_rows, _owner: owner });
        Ok(())
    }

    /// Writes the dictionary and the postings of the runs and of the last inverter.
    pub(crate) fn finish(mut self, last: Inverter, out: &mut Output) -> Result<()> {
        if self.list.is_empty() {
            return last.finish(out);
        }
        self.add(last, out)?;
        let has_omissions = self.list.iter().any(|run| run.summary.has_omissions);
        let mut merger = Merger {
            dictionary: DictionaryWriter::new(out, &self.rows, has_omissions),
            postings: PostingsWriter::default(),
        };
        let in_all = |field| Vec::from_iter(self.list.iter().map(|run| (run, field)));
        let mut fields = Vec::new();
        for_each_term(&in_all(FieldNumber::DIRECTORY), |name, found| {
            let level = Level(name.first().copied().unwrap_or_default());
            let numbers = found.iter().map(|(run, terms)| (*run, FieldNumber::of_ordinal(terms.ordinal())));
            fields.push((level, Vec::from_iter(numbers)));
            merger.add(FieldNumber::DIRECTORY, level, name, found)
        })?;
        for_each_term(&in_all(FieldNumber::OMISSIONS), |name, found| {
            merger.add(FieldNumber::OMISSIONS, Level::ROOT, name, found)
        })?;
        for ((level, in_runs), field) in fields.iter().zip((0..).map(FieldNumber::of_ordinal)) {
            for_each_term(in_runs, |term, found| merger.add(field, *level, term, found))?;
        }
        merger.dictionary.finish()
    }
}

struct Merger<'a> {
    dictionary: DictionaryWriter<'a>,
    postings: PostingsWriter,
}

impl Merger<'_> {
    fn add(
        &mut self,
        field: FieldNumber,
        level: Level,
        term: &[u8],
        found: &[(&SegmentRun, &Terms<'_>)],
    ) -> Result<()> {
        for (run, terms) in found {
            let first_row = run.first_rows.get(usize::from(level.0));
            let first_row = first_row.ok_or_else(|| run.file.damage("a field has an unknown level"))?;
            terms.entry()?.postings(&run.file, true)?.copy_to(&mut self.postings, *first_row)?;
        }
        self.dictionary.add(field, term, &mut self.postings)
    }
}

/// Visits the terms of a field in their order, each with the runs that have it.
fn for_each_term<'a>(
    field: &FieldInRuns<'a>,
    mut visit: impl FnMut(&[u8], &[(&'a SegmentRun, &Terms<'a>)]) -> Result<()>,
) -> Result<()> {
    let open = |&(run, number): &(&'a SegmentRun, _)| Terms::new(&run.file, &run.summary, number, &[]);
    let (mut cursors, mut leading) = (field.iter().map(open).collect::<Result<Vec<_>>>()?, Vec::new());
    loop {
        let mut least = None;
        for (number, terms) in cursors.iter().enumerate() {
            let Some(term) = terms.term()?.filter(|term| least.is_none_or(|least| *term <= least)) else {
                continue;
            };
            if least.replace(term) != Some(term) {
                leading.clear();
            }
            leading.push(number);
        }
        let Some(term) = least else { return Ok(()) };
        visit(term, &Vec::from_iter(leading.iter().map(|number| (field[*number].0, &cursors[*number]))))?;
        leading.iter().try_for_each(|number| cursors[*number].advance())?;
    }
}
