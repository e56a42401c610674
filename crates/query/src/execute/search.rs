//! Gives a sort those documents of a search that may be among the best (`plan::search`).

use document::{Value, key};

use super::order::Stage;
use super::source::Next;
use super::{FindExecutor, Located, is_wanted};
use crate::Failure;
use crate::plan::{Access, Candidates, Plan, Ranking, Widening};
use crate::read::ReadRequest;

/// The progress of a search.
pub(super) enum Searching {
    Widening(Widening),
    /// Entries are read.
    Gathering(Candidates),
    /// Their documents are fetched.
    Fetching(Candidates),
}

impl Searching {
    /// `None` if the plan is no search.
    #[inline]
    pub(super) fn of(plan: &Plan, request: &ReadRequest) -> Option<Box<Searching>> {
        let Access::Index(access) = &plan.access else { return None };
        Some(Box::new(match Ranking::of(access, request)? {
            Ranking::Widening(areas) => Searching::Widening(areas),
            Ranking::BestFirst(candidates) => Searching::Gathering(candidates),
        }))
    }
}

impl FindExecutor {
    /// Continues the search. Returns whether it has ended.
    pub(super) fn search(&mut self, stop_at: u64) -> Result<bool, Failure> {
        while let Some(searching) = self.searching.take() {
            let (next, is_paused) = match *searching {
                Searching::Widening(mut areas) => match self.collect_scan(stop_at)? {
                    true => (self.widen(&mut areas)?.then_some(Searching::Widening(areas)), false),
                    false => (Some(Searching::Widening(areas)), true),
                },
                Searching::Gathering(mut candidates) => match self.gather(&mut candidates, stop_at)? {
                    true => (Some(Searching::Fetching(candidates)), false),
                    false => (Some(Searching::Gathering(candidates)), true),
                },
                Searching::Fetching(mut candidates) => match self.fetch_best(&mut candidates, stop_at)? {
                    true => ((!candidates.has_all).then_some(Searching::Gathering(candidates)), false),
                    false => (Some(Searching::Fetching(candidates)), true),
                },
            };
            self.searching = next.map(Box::new);
            if is_paused {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Adds the next ring to the scan. Returns false if none is needed.
    fn widen(&mut self, areas: &mut Widening) -> Result<bool, Failure> {
        let (Access::Index(access), Stage::Collecting(sorter)) = (&self.plan.access, &self.stage) else {
            return Ok(false);
        };
        let ranges = areas.next(access, &self.request, self.counters.matched, sorter.last_key())?;
        Ok(ranges.map(|ranges| self.source.extend(access, &ranges)).is_some())
    }

    /// This function and the next one return whether their phase has ended.
    fn gather(&mut self, candidates: &mut Candidates, stop_at: u64) -> Result<bool, Failure> {
        loop {
            let has_room =
                match self.source.next(&mut self.counters, stop_at, &self.request.context, &mut |_| true)? {
                    Next::Found(reached) => {
                        reached.entry().map_or(Ok(true), |entry| candidates.add(entry))?
                    }
                    Next::Paused => return Ok(false),
                    Next::Done => {
                        candidates.has_all = true;
                        false
                    }
                };
            if !has_room {
                candidates.order();
                return Ok(true);
            }
        }
    }

    fn fetch_best(&mut self, candidates: &mut Candidates, stop_at: u64) -> Result<bool, Failure> {
        let mut bound = Vec::new();
        while let (Some(highest), Stage::Collecting(sorter)) = (candidates.highest(), &mut self.stage) {
            bound.clear();
            key::encode_descending(&Value::Double(highest), &mut bound);
            if sorter.last_key().is_some_and(|last| *last < *bound) {
                break;
            }
            if self.counters.examined() >= stop_at {
                return Ok(false);
            }
            let Some(key) = candidates.take() else { break };
            let Some(document) = self.source.document(&key)? else { continue };
            self.counters.docs_examined += 1;
            let matches = || is_wanted(&self.request, document.as_doc(), false);
            let at_once = super::within_steps(&self.request.context, matches())?;
            if at_once.map_or_else(matches, Ok)? {
                self.counters.matched += 1;
                sorter.push(Located { key: key.into(), document }, &self.request)?;
            }
            if at_once.is_none() {
                return Ok(false);
            }
        }
        candidates.dismiss();
        Ok(true)
    }
}
