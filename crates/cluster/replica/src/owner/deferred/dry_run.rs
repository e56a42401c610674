//! Finds the blocks that a deferred command will read, by evaluating it outside of the owner loop.
//!
//! To find many at once, it goes on after a miss as if the key were absent.
//! Always holds: it has a state machine of its own, and discards that with the changes and the reply.

use std::sync::Arc;

use base::LogIndex;
use bytes::Bytes;
use storage::misses::{Misses, Quota};
use storage::{Direction, KeyRange, KvBatch, Result, Scan, View};

use crate::machine::{EvaluateContext, StateMachine};
use crate::overlay::{Overlay, OverlayReader};

/// Each dry run has a state machine and a batch in memory. Those that wait for each read must not hold up the others.
static OVERLAPPED_RUNS: Quota = Quota::new(4);
static WAITING_RUNS: Quota = Quota::new(4);

pub(super) struct DryRun<'a, M: StateMachine> {
    pub(super) view: Arc<dyn View>,
    pub(super) cx: &'a EvaluateContext,
    pub(super) command: &'a M::Command,
}

impl<M: StateMachine> DryRun<'_, M> {
    /// Notes the blocks that can be found without reading another one first.
    pub(super) fn note_misses(&self, misses: &mut Misses) -> Result<()> {
        let _running = OVERLAPPED_RUNS.take(1);
        let (machine, cached) = (misses.hold(|| self.machine())?, CachedPart(self.view.clone()));
        misses.collect(|| self.evaluate(machine, &cached))
    }

    /// Loads all blocks, one after the other.
    pub(super) fn load_in_turn(&self, misses: &mut Misses) -> Result<()> {
        let _running = WAITING_RUNS.take(1);
        misses.hold(|| self.evaluate(self.machine()?, self.view.as_ref()))
    }

    fn machine(&self) -> Result<M> {
        M::load(OverlayReader::new(self.view.as_ref(), &Overlay::default()))
    }

    fn evaluate(&self, mut machine: M, view: &dyn View) -> Result<()> {
        machine.begin_dry_run();
        let (overlay, mut batch) = (Overlay::default(), KvBatch::default());
        machine.evaluate(self.cx, OverlayReader::new(view, &overlay), self.command, &mut batch).map(drop)
    }
}

/// A view without what cannot be read at once.
struct CachedPart(Arc<dyn View>);

impl View for CachedPart {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        Ok(self.0.get(key).unwrap_or_default())
    }

    fn scan(&self, range: KeyRange, direction: Direction) -> Scan {
        Box::new(self.0.scan(range, direction).take_while(Result::is_ok))
    }

    fn applied_index(&self) -> Result<LogIndex> {
        self.0.applied_index()
    }
}
