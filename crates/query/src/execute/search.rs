//! Leaves that give a top-k those documents of a search that may be among the best (`plan::search`).
//!
//! They end as soon as the sort's last key shows that no other document can win.

use std::sync::Arc;

use document::batch::Batch;
use document::pipeline::Row;
use document::pipeline::operator::{Flow, NextBatch, Operator, Tree};
use document::{Value, key};

use super::context::ShardContext;
use super::keys::RowKeys;
use super::scan::Scan;
use super::source::{Next, Source};
use crate::Failure;
use crate::plan::{Access, Candidates, IndexAccess, Plan, Ranking, Widening};
use crate::read::ReadRequest;

/// The leaf of a sort: the search that the plan makes of a scan, or else this scan.
pub(super) fn leaf(scan: Scan, plan: &Plan, request: &ReadRequest) -> Tree<ShardContext> {
    let Access::Index(access) = &plan.access else { return Box::new(scan) };
    match Ranking::of(access, request) {
        None => Box::new(scan),
        Some(Ranking::Widening(areas)) => {
            Box::new(WideningScan { scan, access: Arc::clone(access), areas, is_in_area: false })
        }
        Some(Ranking::BestFirst(candidates)) => {
            Box::new(BestFirst { source: scan.source, candidates, is_gathering: true, unfinished: None })
        }
    }
}

/// Scans one area after the other, each wider than the last.
struct WideningScan {
    scan: Scan,
    access: Arc<IndexAccess>,
    areas: Widening,
    is_in_area: bool,
}

impl Operator<ShardContext> for WideningScan {
    fn next<'a>(&'a mut self, cx: &'a mut ShardContext, _: usize) -> NextBatch<'a, ShardContext> {
        Box::pin(async move {
            if !self.is_in_area {
                let area = self.areas.next(
                    &self.access,
                    &cx.request,
                    cx.counters.matched,
                    cx.top.last_key.as_deref(),
                )?;
                let Some(ranges) = area else { return Ok((Batch::default(), Flow::Done)) };
                self.scan.source.extend(&self.access, &ranges);
            }
            // Every document of an area is needed.
            let (batch, flow) = self.scan.fill(cx, Batch::ROWS_MAX)?;
            self.is_in_area = flow == Flow::More;
            Ok((batch, Flow::More))
        })
    }

    fn suspend(&mut self) {
        self.scan.suspend();
    }
}

/// Reads the bounds of scores from index entries, and then fetches documents in the order of these.
struct BestFirst {
    source: Source,
    candidates: Candidates,
    is_gathering: bool,
    /// The key of the document whose filter has exceeded the step limit.
    unfinished: Option<Vec<u8>>,
}

impl BestFirst {
    fn gather(&mut self, cx: &mut ShardContext) -> Result<(), Failure> {
        while self.is_gathering {
            match self.source.next(cx)? {
                Next::Entry => self.is_gathering = self.candidates.add(self.source.reached.entry())?,
                Next::Paused => return Ok(()),
                _ => (self.candidates.has_all, self.is_gathering) = (true, false),
            }
        }
        self.candidates.order();
        Ok(())
    }

    /// The key of the next document that can still win.
    fn next_key(&mut self, cx: &ShardContext) -> Option<Vec<u8>> {
        let mut bound = Vec::new();
        key::encode_descending(&Value::Double(self.candidates.highest()?), &mut bound);
        if cx.top.excludes(&bound) { None } else { self.candidates.take() }
    }

    fn fill(&mut self, cx: &mut ShardContext, wanted: usize) -> Result<(Batch, Flow), Failure> {
        if self.is_gathering {
            self.gather(cx)?;
        }
        cx.keys.clear();
        let mut batch = Batch::default();
        while cx.has_room(&batch, wanted) {
            let Some(key) = self.unfinished.take().or_else(|| self.next_key(cx)) else {
                self.candidates.dismiss();
                self.is_gathering = true;
                return Ok((batch, Flow::done_if(self.candidates.has_all)));
            };
            let Some(document) = self.source.cursor.document(&key, cx)? else { continue };
            let Some(matches) = cx.is_wanted(&document, false)? else {
                self.unfinished = Some(key);
                break;
            };
            cx.counters.docs_examined += 1;
            if matches {
                cx.counters.matched += 1;
                cx.keys.push(RowKeys { document: &key, ..RowKeys::default() });
                batch.push(Row::Raw(document));
            }
        }
        Ok((batch, Flow::More))
    }
}

impl Operator<ShardContext> for BestFirst {
    fn next<'a>(&'a mut self, cx: &'a mut ShardContext, wanted: usize) -> NextBatch<'a, ShardContext> {
        Box::pin(std::future::ready(self.fill(cx, wanted)))
    }

    fn suspend(&mut self) {
        self.source.suspend();
    }
}
