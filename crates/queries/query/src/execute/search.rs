//! Leaves that give a top-k those documents of a search that may be among the best (`plan::search`).
//!
//! They end as soon as the sort's last key shows that no other document can win.

use document::batch::Batch;
use document::pipeline::Row;
use document::pipeline::operator::{Flow, NextBatch, Operator, Tree};
use document::{Value, key};

use super::context::ShardContext;
use super::keys::RowKeys;
use super::scan::Scan;
use super::source::{Next, Source};
use crate::Failure;
use crate::plan::{Access, Candidates, Plan, Ranking, Wanted, Widening};
use crate::read::ReadRequest;

/// The leaf of a sort: the search that the plan makes of a scan, or else this scan.
pub(super) fn leaf(scan: Scan, plan: &Plan, request: &ReadRequest) -> Tree<ShardContext> {
    let Access::Index(access) = &plan.access else { return Box::new(scan) };
    match Ranking::of(access, request) {
        None => Box::new(scan),
        Some(Ranking::Widening(search)) => {
            Box::new(NearestFirst { source: scan.source, search, is_in_area: false, unfinished: None })
        }
        Some(Ranking::BestFirst(candidates)) => {
            Box::new(BestFirst { source: scan.source, candidates, is_gathering: true, unfinished: None })
        }
    }
}

/// Reads the entries of one area after the other, and fetches documents in the order of their distances.
struct NearestFirst {
    source: Source,
    search: Widening,
    is_in_area: bool,
    /// The key of the document whose filter has exceeded the step limit.
    unfinished: Option<Vec<u8>>,
}

impl NearestFirst {
    fn fill(&mut self, cx: &mut ShardContext, wanted: usize) -> Result<(Batch, Flow), Failure> {
        cx.keys.clear();
        let mut batch = Batch::default();
        while cx.has_room(&batch, wanted) {
            if self.is_in_area {
                match self.source.next(cx)? {
                    Next::Entry => self.search.add(self.source.reached.entry())?,
                    Next::Paused => break,
                    _ => self.is_in_area = false,
                }
                continue;
            }
            let is_too_far = |distance| {
                let mut bound = Vec::new();
                key::encode(&Value::Double(distance), &mut bound);
                cx.top.excludes(&bound)
            };
            let next = match self.unfinished.take() {
                Some(key) => Wanted::Document(key),
                None => self.search.next(&cx.request, cx.counters.matched, &is_too_far)?,
            };
            match next {
                Wanted::Document(key) => self.unfinished = offer(&mut self.source, key, &mut batch, cx)?,
                Wanted::Entries(area) => {
                    self.source.extend(&area);
                    self.is_in_area = true;
                }
                Wanted::Nothing => return Ok((batch, Flow::Done)),
            }
        }
        Ok((batch, Flow::More))
    }
}

impl Operator<ShardContext> for NearestFirst {
    fn next<'a>(&'a mut self, cx: &'a mut ShardContext, wanted: usize) -> NextBatch<'a, ShardContext> {
        Box::pin(std::future::ready(self.fill(cx, wanted)))
    }

    fn suspend(&mut self) {
        self.source.suspend();
    }
}

/// Adds the document with a key to the batch, if it exists and matches. Returns the key if the step limit has ended the slice instead.
fn offer(
    source: &mut Source,
    key: Vec<u8>,
    batch: &mut Batch,
    cx: &mut ShardContext,
) -> Result<Option<Vec<u8>>, Failure> {
    let Some(document) = source.cursor.document(&key, cx)? else { return Ok(None) };
    let Some(matches) = cx.is_wanted(&document, false)? else { return Ok(Some(key)) };
    cx.counters.docs_examined += 1;
    if matches {
        cx.counters.matched += 1;
        cx.keys.push(RowKeys { document: &key, ..RowKeys::default() });
        batch.push(Row::Raw(document));
    }
    Ok(None)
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
                Next::Entry => self.candidates.add(self.source.reached.entry())?,
                Next::Paused => return Ok(()),
                _ => self.is_gathering = false,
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
        while !self.is_gathering && cx.has_room(&batch, wanted) {
            let Some(key) = self.unfinished.take().or_else(|| self.next_key(cx)) else {
                return Ok((batch, Flow::Done));
            };
            self.unfinished = offer(&mut self.source, key, &mut batch, cx)?;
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
