//! Returns the matches of one segment after the other. It reads no keys but the first of each segment.

use document::batch::Batch;
use document::pipeline::operator::Flow;
use segments::Result;

use super::plan::{ColumnPlan, Reading};
use super::segment::SegmentScan;
use crate::execute::context::ShardContext;

/// The segments that are left, the next one last.
pub(super) struct AnyOrder(Vec<SegmentScan>);

impl AnyOrder {
    /// Segments that do not overlap have the order of the documents.
    pub(super) fn new(scans: Vec<SegmentScan>) -> Result<AnyOrder> {
        let keyed = scans.into_iter().map(|scan| Ok((scan.segment.key(scan.rest.start)?, scan)));
        let mut keyed = keyed.collect::<Result<Vec<_>>>()?;
        keyed.sort_by(|(one, _), (other, _)| other.cmp(one));
        Ok(AnyOrder(keyed.into_iter().map(|(_, scan)| scan).collect()))
    }

    pub(super) fn next(&mut self, cx: &mut ShardContext, plan: &ColumnPlan) -> Result<(Batch, Flow)> {
        let Some(scan) = self.0.last_mut() else { return Ok((Batch::default(), Flow::Done)) };
        let batch = match (scan.advance(cx, plan)?, &plan.reading) {
            (None, _) => Batch::default(),
            (Some(matches), Reading::Count) => Batch::of_empty(matches.rows.len()),
            (Some(matches), _) => Batch::of_stored(matches.block, matches.rows),
        };
        cx.counters.matched += batch.len() as u64;
        self.0.pop_if(|scan| scan.rest.is_empty());
        Ok((batch, Flow::done_if(self.0.is_empty())))
    }
}
