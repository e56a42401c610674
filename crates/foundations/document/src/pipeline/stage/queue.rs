//! A queue of rows, in memory or on disk, for stages that need all rows before they return the first one.

use std::collections::VecDeque;

use base::{Code, Error, Reservation, Result, SpillFile, limits};

use crate::batch::{Batch, Row};
use crate::context::EvalContext;

/// Rows in the order of their arrival. All rows are added before the first one is taken.
#[derive(Default)]
pub(super) struct RowQueue {
    rows: VecDeque<Row>,
    memory_bytes: usize,
    /// The memory of the rows in the node's budget.
    reserved: Option<Reservation>,
    /// The rows after those in memory.
    file: Option<Box<dyn SpillFile>>,
}

impl RowQueue {
    /// Adds a row. Fails with code 292 if the rows exceed the memory limit and the context has no spill area.
    pub(super) fn push(&mut self, stage: &str, mut row: Row, cx: &EvalContext) -> Result<()> {
        let bytes = row.memory_bytes();
        if self.file.is_none() && cx.reserve_spillable(&mut self.reserved, self.memory_bytes + bytes)? {
            if self.rows.len() >= Batch::ROWS_MAX {
                row.unshare();
            }
            self.memory_bytes += bytes;
            self.rows.push_back(row);
            return Ok(());
        }
        let file = match &mut self.file {
            Some(file) => file,
            None => {
                let area = cx.spill.ok_or_else(|| too_large(stage))?;
                self.file.insert(area.create()?)
            }
        };
        let mut record = Vec::new();
        row.append_to(&mut record)?;
        cx.read_document(row.as_doc())?;
        file.append(&record)
    }

    /// Takes the first row.
    pub(super) fn pop(&mut self, cx: &EvalContext) -> Result<Option<Row>> {
        if let Some(row) = self.rows.pop_front() {
            self.memory_bytes = self.memory_bytes.saturating_sub(row.memory_bytes());
            cx.reserve(&mut self.reserved, self.memory_bytes)?;
            return Ok(Some(row));
        }
        let Some(file) = &mut self.file else { return Ok(None) };
        let record = file.next_record()?;
        if record.is_none() {
            self.file = None;
        }
        Ok(record.map(|record| Row::from_record(&record)))
    }
}

fn too_large(stage: &str) -> Error {
    let limit = limits::SORT_MEMORY_BYTES_MAX;
    let message = format!(
        "PlanExecutor error during aggregation :: caused by :: Exceeded the memory limit of {limit} bytes for {stage}, \
         but didn't allow it to use the disk. Pass allowDiskUse:true to opt in."
    );
    Error::new(Code::QUERY_EXCEEDED_MEMORY_LIMIT, message)
}
