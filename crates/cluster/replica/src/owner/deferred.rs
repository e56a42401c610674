//! Commands that wait for the disk outside of the owner loop (`docs/decisions/112-waiting-for-the-disk.md`).
//!
//! An evaluation that misses the caches ends without an effect. Its command is *deferred*: another thread loads the missed block, and
//! returns the command to the inbox. After a second miss, that thread also finds the command's other blocks (`dry_run`).
//!
//! Always holds: only a command that [`StateMachine::may_overtake`] is evaluated before an earlier one. No such command is evaluated
//! after a deferral during which its caller has stopped waiting, because that caller may have sent its next command.

mod dry_run;

use std::collections::{BTreeSet, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use base::Error;
use parking_lot::Mutex;
use storage::View;
use storage::misses::Misses;

use self::dry_run::DryRun;
use super::core::Core;
use super::send;
use crate::host_context::HostContext;
use crate::inbox::{Deferral, Request, Ticket};
use crate::machine::{EvaluateContext, StateMachine};
use crate::metrics::count;
use crate::spawn::Work;
use crate::trace::Event;

/// With so many deferred commands, further ones stay in their channel.
const DEFERRED_MAX: usize = 1_024;
/// Up to this load, a dry run overlaps its reads. Then it waits for each, because they evidently depend on each other.
const OVERLAPPED_LOADS_MAX: u32 = 4;
/// After so many loads, the owner loop itself waits: the command's blocks fit neither into the cache nor among the held ones.
const LOADS_MAX: u32 = 8;
/// A load of more blocks waits for its turn among the large loads of the node.
const SMALL_LOAD_BLOCKS_MAX: usize = 8;

/// The deferred commands of a replica.
pub(crate) struct Deferred<M: StateMachine> {
    next: Ticket,
    /// All that are neither evaluated nor refused yet.
    unfinished: BTreeSet<Ticket>,
    /// Those whose blocks are loaded.
    loaded: Arc<Mutex<Vec<Request<M>>>>,
    /// Those that only wait for earlier ones, oldest first.
    queued: VecDeque<Request<M>>,
}

impl Deferral {
    /// Whether the next evaluation must not be deferred.
    pub(crate) fn is_last(&self) -> bool {
        self.loads >= LOADS_MAX
    }
}

impl<M: StateMachine> Deferred<M> {
    pub(crate) fn new() -> Deferred<M> {
        Deferred {
            next: Ticket(0),
            unfinished: BTreeSet::new(),
            loaded: Arc::default(),
            queued: VecDeque::new(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.unfinished.is_empty()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.unfinished.len() >= DEFERRED_MAX
    }

    fn begin(&mut self) -> Box<Deferral> {
        let ticket = self.next;
        self.next.0 += 1;
        self.unfinished.insert(ticket);
        Box::new(Deferral { ticket, loads: 0, misses: Misses::default() })
    }

    /// Puts the deferred commands that can go on before the waiting ones.
    pub(crate) fn resume(&mut self, waiting: &mut Vec<Request<M>>) {
        let Deferred { unfinished, loaded, queued, .. } = self;
        let Some(oldest) = unfinished.first() else { return };
        let next =
            queued.pop_front_if(|next| next.deferral.as_ref().is_some_and(|own| own.ticket == *oldest));
        let loaded = std::mem::take(&mut *loaded.lock());
        waiting.splice(..0, next.into_iter().chain(loaded));
    }

    /// Whether a command would be out of order if it were evaluated now.
    #[inline]
    pub(crate) fn is_out_of_order(&self, request: &Request<M>) -> bool {
        !self.is_empty()
            && match request.deferral {
                None => !M::may_overtake(&request.command),
                Some(_) => M::may_overtake(&request.command) && request.answer.is_closed(),
            }
    }

    /// Queues such a command if it is too early, and drops it if it is too late.
    pub(crate) fn keep_order(&mut self, core: &Core, mut request: Request<M>) {
        if request.deferral.is_some() {
            return self.end_deferral(core, &request);
        }
        request.deferral = Some(self.begin());
        self.queued.push_back(request);
    }

    /// Notes that a command is evaluated or refused.
    #[inline]
    pub(crate) fn end_deferral(&mut self, core: &Core, request: &Request<M>) {
        let Some(deferral) = &request.deferral else { return };
        self.unfinished.remove(&deferral.ticket);
        if !self.queued.is_empty() {
            core.shared.owner.notify_one();
        }
    }

    /// Answers the waiting commands with an error.
    pub(crate) fn refuse_waiting(&mut self, core: &Core, waiting: &mut Vec<Request<M>>, error: &Error) {
        for request in std::mem::take(waiting) {
            self.end_deferral(core, &request);
            send(request.answer, Err(error.clone()));
        }
    }

    /// Loads what the evaluation of a command has missed in this view.
    #[cold]
    pub(crate) fn defer(
        &mut self,
        core: &Core,
        mut request: Request<M>,
        mut misses: Misses,
        view: Arc<dyn View>,
        cx: EvaluateContext,
    ) {
        let mut deferral = request.deferral.take().unwrap_or_else(|| self.begin());
        deferral.loads += 1;
        count(&core.context.metrics.commands_deferred, 1);
        core.trace(|| Event::Deferred { loads: deferral.loads });
        let (loaded, shared, context) = (self.loaded.clone(), core.shared.clone(), core.context.clone());
        core.context.options.spawner.read(Box::new(move || {
            // The real evaluation reports a fault or a panic, if it meets the same.
            let _ = catch_unwind(AssertUnwindSafe(|| {
                misses.load();
                let dry_run = DryRun::<M> { view, cx: &cx, command: &request.command };
                match deferral.loads {
                    1 => Ok(()),
                    2..=OVERLAPPED_LOADS_MAX => dry_run.note_misses(&mut misses),
                    _ => dry_run.load_in_turn(&mut misses),
                }
            }));
            let is_small = misses.noted() <= SMALL_LOAD_BLOCKS_MAX;
            let finish = move || {
                let _ = catch_unwind(AssertUnwindSafe(|| misses.load()));
                deferral.misses = misses;
                loaded.lock().push(Request { deferral: Some(deferral), ..request });
                shared.owner.notify_one();
            };
            if is_small { finish() } else { load_large(&context, Box::new(finish)) }
        }));
    }
}

/// Runs a large load in its turn. Until then, it takes no read thread from small ones.
fn load_large(context: &HostContext, load: Work) {
    let (turns, spawner) = (context.large_loads.clone(), context.options.spawner.clone());
    context.options.spawner.spawn(Box::pin(async move {
        let turn = turns.acquire_owned().await.expect("it is never closed");
        spawner.read(Box::new(move || {
            load();
            drop(turn);
        }));
    }));
}
