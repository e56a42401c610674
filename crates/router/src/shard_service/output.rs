//! What a scan does with the documents that it finds: its projection, or its part of a pipeline.

use std::sync::Arc;

use base::Result;
use bytes::Bytes;
use document::filter::Filter;
use document::pipeline::{Row, Runner};
use document::projection::Projection;
use document::{DocBuf, EvalContext};
use query::Failure;
use query::execute::{FindExecutor, Progress, Ranked, Slice};

/// Maximum number of groups that are returned in one step.
const DRAINED_ROWS: usize = 256;
/// Maximum number of counted documents that stages get in one step.
const COUNTED_ROWS: u64 = 16_384;
/// What stages get for a document of which they need no field.
const EMPTY_DOCUMENT: &[u8] = &[5, 0, 0, 0, 0];

/// What a scan does with the documents that it finds.
pub(super) struct Output {
    pub(super) filter: Arc<Filter>,
    /// Whether the filter gives each document metadata.
    pub(super) is_search: bool,
    pub(super) projection: Option<Projection>,
    /// Whether the fields of the index are returned instead of the document.
    pub(super) returns_key: bool,
    /// Whether documents get a field `$recordId`.
    pub(super) shows_record_id: bool,
    /// The shard's part of an aggregation's stages.
    pub(super) stages: Option<Runner>,
    /// Whether these stages group, so that there are no results before the end.
    pub(super) groups: bool,
    /// If they only count: the documents that were counted and not passed to them yet, and whether these are the last.
    pub(super) counted: Option<(u64, Progress)>,
    /// Whether all documents have been grouped, so that the groups can be returned.
    pub(super) is_grouped: bool,
    /// Whether the results have this metadata too, for the router's stages.
    pub(super) is_annotated: bool,
    pub(super) context: EvalContext,
}

impl Output {
    /// Applies the stages and the projection to a slice of documents.
    pub(super) fn process(
        &mut self,
        executor: &mut FindExecutor,
        slice: &Slice,
        ranked: bool,
        out: &mut Vec<(DocBuf, Bytes)>,
    ) -> Result<Progress, Failure> {
        if self.is_grouped {
            return self.drain(slice.documents_max.min(DRAINED_ROWS), out);
        }
        if !self.groups {
            return self.transform(executor, slice, ranked, out);
        }
        let progress = match self.counted {
            Some(counted) => self.count(executor, counted, slice, out)?,
            None => executor.visit(&Slice::examining(slice.examined_max), false, |found| {
                self.add(found.document, &found.sort_key, out).map(|()| true)
            })?,
        };
        if progress == Progress::Done {
            self.is_grouped = true;
            self.stages.iter_mut().try_for_each(Runner::finish)?;
            return Ok(Progress::Paused);
        }
        Ok(progress)
    }

    /// Gives the stages an empty row for each of the next documents.
    fn count(
        &mut self,
        executor: &mut FindExecutor,
        counted: (u64, Progress),
        slice: &Slice,
        out: &mut Vec<(DocBuf, Bytes)>,
    ) -> Result<Progress, Failure> {
        let (left, progress) =
            if counted.1 == Progress::Done { counted } else { executor.count_batch(slice.examined_max)? };
        let now = if progress == Progress::Done { left.min(COUNTED_ROWS) } else { left };
        for _ in 0..now {
            self.add(DocBuf::from_validated(Bytes::from_static(EMPTY_DOCUMENT)), &Bytes::new(), out)?;
        }
        self.counted = Some((left - now, progress));
        Ok(if left > now { Progress::Paused } else { progress })
    }

    /// Finds and processes one document after the other, because the slice limits the results: a small document may have
    /// a large one.
    fn transform(
        &mut self,
        executor: &mut FindExecutor,
        slice: &Slice,
        ranked: bool,
        out: &mut Vec<(DocBuf, Bytes)>,
    ) -> Result<Progress, Failure> {
        if self.returns_key {
            let mut found = Vec::new();
            let progress = executor.next_ranked_batch(slice, &mut found)?;
            for Ranked { document, sort_key, document_key } in found {
                let index_key = DocBuf::encode(&executor.index_key(&document_key, &document))?;
                out.push((self.with_record_id(index_key, &document_key)?, sort_key));
            }
            return Ok(progress);
        }
        let mut bytes = 0;
        let unlimited = Slice { documents_max: usize::MAX, bytes_max: usize::MAX, ..*slice };
        executor.visit(&unlimited, ranked, |Ranked { document, sort_key, document_key }| {
            let before = out.len();
            self.add(document, &sort_key, out)?;
            for (document, _) in out.iter_mut().skip(before) {
                if self.shows_record_id {
                    *document = self.with_record_id(document.clone(), &document_key)?;
                }
                bytes += document.bytes().len();
            }
            Ok(out.len() < slice.documents_max && (out.is_empty() || bytes < slice.bytes_max))
        })
    }

    /// The document with a field `$recordId`, if the read requests it: a number that stays the same as long as the
    /// document exists.
    fn with_record_id(&self, document: DocBuf, document_key: &[u8]) -> Result<DocBuf> {
        if !self.shows_record_id {
            return Ok(document);
        }
        let mut shown = document.to_document();
        // MongoDB's record ids are positive.
        shown.insert("$recordId", (document::key::hash(document_key) >> 1).cast_signed());
        DocBuf::encode(&shown)
    }

    /// Whether processing a single document may take long.
    pub(super) fn computes(&self) -> bool {
        self.stages.is_some() || self.is_search || self.projection.as_ref().is_some_and(Projection::computes)
    }

    /// Adds the results for a document.
    fn add(&mut self, mut document: DocBuf, sort_key: &Bytes, out: &mut Vec<(DocBuf, Bytes)>) -> Result<()> {
        let metadata = match self.is_search {
            true => self.filter.metadata(document.as_doc(), &self.context)?,
            false => None,
        };
        let mut rows = Vec::new();
        if let Some(stages) = &mut self.stages {
            // None of these stages ends the read early.
            let _ =
                stages.push(Row::Raw(document).with_metadata(metadata.as_ref()), &self.context, &mut rows)?;
        } else if self.is_annotated {
            rows.push(Row::Raw(document).with_metadata(metadata.as_ref()));
        } else {
            self.context.set_metadata(metadata.as_ref());
            self.project(&mut document)?;
            out.push((document, sort_key.clone()));
        }
        for row in rows {
            let row = if self.is_annotated { row.into_message()? } else { row.into_docbuf()? };
            out.push((row, sort_key.clone()));
        }
        Ok(())
    }

    /// Adds groups that are complete.
    fn drain(&mut self, rows_max: usize, out: &mut Vec<(DocBuf, Bytes)>) -> Result<Progress, Failure> {
        let Some(stages) = &mut self.stages else { return Ok(Progress::Done) };
        let mut rows = Vec::new();
        let more = stages.drain(rows_max, &self.context, &mut rows)?;
        for row in rows {
            out.push((row.into_docbuf()?, Bytes::new()));
        }
        Ok(if more { Progress::Paused } else { Progress::Done })
    }

    fn project(&self, document: &mut DocBuf) -> Result<()> {
        let Some(projection) = &self.projection else { return Ok(()) };
        let details = if projection.is_positional() {
            self.filter.matches_positional(document.as_doc(), &self.context)?
        } else {
            None
        };
        *document = projection.apply(document.as_doc(), details.as_ref(), &self.context)?;
        Ok(())
    }
}
