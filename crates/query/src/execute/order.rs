//! Brings the documents that a read finds into its order: as they come, or by a sort.
//!
//! Two things save fetches. A sort with a limit ranks documents by their index entries where it can, and fetches only the
//! winners. A tentative plan holds its documents back until it has all, so that the read can start again with a rival that has
//! turned out to be cheaper.

use std::collections::VecDeque;

use document::external_sort::ExternalSort;

use super::sorter::{Sorted, Sorter, Verdict};
use super::source::{Next, Source};
use super::{At, FindExecutor, Given, Located};
use crate::Failure;
use crate::plan::{self, Plan};
use crate::position::Rank;
use crate::read::ReadRequest;

/// The steps for finding the next document in sort order.
const SORT_STEPS: usize = 8;
/// The fetches after which a tentative plan is first compared with its rivals, at least.
const FIRST_CHECK_MIN: u64 = 32;
/// The most bytes that a tentative plan holds back. With more, it is final.
const TRIAL_BYTES_MAX: usize = 4 << 20;

/// The stage of a read.
pub(super) enum Stage {
    /// Documents are returned in the order in which they are found.
    Streaming,
    /// They are held back, because the plan may still change.
    Trying(Box<Trial>),
    /// Those that were held back are returned.
    Releasing(VecDeque<Given>),
    /// Documents are collected for a sort. None is returned before all were examined.
    Collecting(Box<Sorter>),
    /// The documents of the best ranks are fetched.
    Fetching(Box<(ExternalSort<Sorted>, Sorter)>),
    /// Sorted documents are returned. The view is not needed any more.
    Draining(Box<ExternalSort<Sorted>>),
}

/// What a tentative plan has found.
pub(super) struct Trial {
    found: VecDeque<Given>,
    bytes: usize,
    /// The number of documents that the read needs.
    needed: u64,
    /// The cost, in fetches, at which the plan is compared with its rivals again.
    next_check: u64,
}

impl Stage {
    /// The first stage of a read with this plan.
    pub(super) fn first(plan: &Plan, request: &ReadRequest, after: Option<Rank>) -> Stage {
        match (&request.sort, request.limit) {
            (Some(sort), _) if plan.sort_needed => {
                Stage::Collecting(Box::new(Sorter::of_read(sort, request, &plan.access, after)))
            }
            (_, Some(limit)) if plan.is_tentative => {
                let needed = limit.saturating_add(request.skip);
                let next_check = needed.saturating_mul(4).max(FIRST_CHECK_MIN);
                Stage::Trying(Box::new(Trial { found: VecDeque::new(), bytes: 0, needed, next_check }))
            }
            _ => Stage::Streaming,
        }
    }
}

impl FindExecutor {
    /// The next document in the order of the sort.
    #[inline]
    pub(super) fn next_ordered(&mut self, stop_at: u64) -> Result<Next<Given>, Failure> {
        match self.stage {
            Stage::Streaming => self.next_matching(stop_at),
            _ => self.next_held(stop_at),
        }
    }

    fn next_held(&mut self, stop_at: u64) -> Result<Next<Given>, Failure> {
        loop {
            let has_ended = match &mut self.stage {
                Stage::Streaming => return self.next_matching(stop_at),
                Stage::Trying(_) => self.try_plan(stop_at)?,
                Stage::Releasing(found) => match found.pop_front() {
                    Some(given) => return Ok(Next::Found(given)),
                    None => {
                        self.stage = Stage::Streaming;
                        true
                    }
                },
                Stage::Collecting(_) => self.collect(stop_at)?,
                Stage::Fetching(_) => self.fetch_winners(stop_at)?,
                Stage::Draining(sorted) => {
                    let cx = &self.request.context;
                    if super::within_steps(cx, cx.step(SORT_STEPS))?.is_none() {
                        return Ok(Next::Paused);
                    }
                    let Some(Sorted { rank, document }) = sorted.next_item()? else { return Ok(Next::Done) };
                    let located = Located { key: rank.document_key.clone(), document };
                    return Ok(Next::Found(Given { located, at: At::Sort(rank) }));
                }
            };
            if !has_ended {
                return Ok(Next::Paused);
            }
        }
    }

    /// Continues a tentative plan. This function and the next two return whether their stage has ended.
    fn try_plan(&mut self, stop_at: u64) -> Result<bool, Failure> {
        while let Stage::Trying(trial) = &mut self.stage {
            let spent = self.counters.docs_examined + self.counters.keys_examined / plan::ENTRIES_PER_FETCH;
            if trial.found.len() as u64 >= trial.needed
                || trial.bytes > TRIAL_BYTES_MAX
                || spent > plan::ENTRIES_MAX
            {
                break;
            }
            if spent >= trial.next_check && self.unfinished.is_none() {
                trial.next_check = 2 * spent;
                if self.change_plan(spent)? {
                    return Ok(true);
                }
                continue;
            }
            let until_check = trial.next_check.saturating_sub(spent).max(1);
            let until = stop_at.min(self.counters.examined().saturating_add(until_check));
            match (self.next_matching(until)?, &mut self.stage) {
                (Next::Found(given), Stage::Trying(trial)) => {
                    trial.bytes += given.located.document.bytes().len();
                    trial.found.push_back(given);
                }
                // Otherwise, the limit of steps has paused it.
                (Next::Paused, _)
                    if (until..stop_at).contains(&self.counters.examined()) && self.unfinished.is_none() => {}
                (Next::Paused, _) => return Ok(false),
                _ => break,
            }
        }
        if let Stage::Trying(trial) = std::mem::replace(&mut self.stage, Stage::Streaming) {
            self.stage = Stage::Releasing(trial.found);
        }
        Ok(true)
    }

    /// Starts the read again with a rival that costs less than the plan has spent. Returns false if there is none.
    fn change_plan(&mut self, spent: u64) -> Result<bool, Failure> {
        let view = self.source.view().expect("a running read has a view").clone();
        let Some(position) = plan::cheapest_within(&view, &self.plan.rejected, spent)? else {
            return Ok(false);
        };
        let Some(rival) = self.plan.rejected.get_mut(position) else { return Ok(false) };
        std::mem::swap(rival, &mut self.plan.access);
        let is_sorted = self.request.sort.as_ref().is_some_and(|sort| !sort.is_empty());
        (self.plan.sort_needed, self.plan.is_tentative) =
            (is_sorted && !self.plan.access.provides_sort(), false);
        self.source = Source::new(&self.plan.access, view, None, &self.request);
        self.is_exact = super::is_exact(&self.plan.access, &self.request, &self.source);
        self.stage = Stage::first(&self.plan, &self.request, None);
        self.counters.matched = 0;
        Ok(true)
    }

    fn collect(&mut self, stop_at: u64) -> Result<bool, Failure> {
        let has_ended =
            if self.searching.is_some() { self.search(stop_at)? } else { self.collect_scan(stop_at)? };
        if !has_ended {
            return Ok(false);
        }
        if let Stage::Collecting(sorter) = std::mem::replace(&mut self.stage, Stage::Streaming) {
            match self.is_exact && sorter.ranks_entries() {
                true => {
                    let winners = sorter.for_all();
                    self.stage = Stage::Fetching(Box::new((sorter.finish(&self.request.context)?, winners)));
                }
                false => self.drain(*sorter)?,
            }
        }
        Ok(true)
    }

    /// Gives the sort the documents that are left in the scan.
    pub(super) fn collect_scan(&mut self, stop_at: u64) -> Result<bool, Failure> {
        loop {
            match (self.next_matching(stop_at)?, &mut self.stage) {
                (Next::Found(Given { located, at: At::Scan(mark) }), Stage::Collecting(sorter)) => {
                    if sorter.push(located, &self.request)? == Verdict::Beyond {
                        self.source.end_ordered(mark.branch);
                    }
                }
                (Next::Paused, _) => return Ok(false),
                _ => return Ok(true),
            }
        }
    }

    fn fetch_winners(&mut self, stop_at: u64) -> Result<bool, Failure> {
        while let Stage::Fetching(fetching) = &mut self.stage {
            if self.counters.examined() >= stop_at {
                return Ok(false);
            }
            let (ranks, winners) = &mut **fetching;
            let Some(Sorted { rank, .. }) = ranks.next_item()? else { break };
            if self.skipped < self.request.skip {
                self.skipped += 1;
                continue;
            }
            self.counters.docs_examined += 1;
            // In a newer view, the document may be gone or may no longer match.
            let Some(document) = self.source.document(&rank.document_key)? else { continue };
            let ReadRequest { filter, context, .. } = &*self.request;
            let matches = || filter.matches(document.as_doc(), context);
            let at_once = super::within_steps(context, matches())?;
            if at_once.map_or_else(matches, Ok)? {
                winners.add(Sorted { rank, document }, context)?;
            }
            if at_once.is_none() {
                return Ok(false);
            }
        }
        if let Stage::Fetching(fetching) = std::mem::replace(&mut self.stage, Stage::Streaming) {
            self.drain(fetching.1)?;
        }
        Ok(true)
    }

    fn drain(&mut self, sorter: Sorter) -> Result<(), Failure> {
        self.stage = Stage::Draining(Box::new(sorter.finish(&self.request.context)?));
        self.source.release_view();
        Ok(())
    }
}
