//! The workers of a node, and who gets which.
//!
//! An operation has a worker for one batch at a time, so operations cannot deadlock, and an open cursor holds none. Its query thread
//! blocks meanwhile. A watchdog thread kills the workers of cancelled operations, and ends idle workers. Without workers there is no
//! watchdog, so the pool costs nothing until a script runs.
//!
//! A change of the operation costs a new engine, which takes as long as a thousand short calls. So an operation gets a worker for a
//! *turn*, and keeps it between batches that follow closely on each other.
//!
//! Invariants: the memory of a worker is reserved in the node's budget while the worker lives. One connection has at most half of the
//! workers. Apart from that, operations get turns in the order of their arrival.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use std::{fmt, io, thread};

use base::{Code, Error, Interrupt, MemoryAccount, MemoryBudget, Reservation, Result};
use document::DocBuf;
use document::script::{Caller, Calls, ScriptHost};
use parking_lot::{Condvar, Mutex};

use crate::engine::TURN;
use crate::process::{Pipes, Process};

/// A worker gets a fifth of the node's budget, within these bounds.
const WORKER_BYTES_MIN: usize = 16 * 1024 * 1024;
const WORKER_BYTES_MAX: usize = 160 * 1024 * 1024;
/// The pool has as many workers as fit into a third of the budget, within these bounds.
const WORKERS_MIN: usize = 2;
const WORKERS_MAX: usize = 16;
/// Each waiting batch occupies a query thread. So only this many may wait once the first has waited for [`BACKLOG_MAX`].
const WAITING_MAX: usize = 32;
const BACKLOG_MAX: Duration = Duration::from_secs(3);
/// A call that takes longer fails, as in MongoDB.
const CALL_MAX: Duration = Duration::from_secs(60);
/// An idle worker ends after this time.
const IDLE_MAX: Duration = Duration::from_secs(5);
/// A turn ends early if its worker is idle for so long.
const PAUSE_MAX: Duration = Duration::from_millis(1);
/// How often interrupts are checked.
const TICK: Duration = Duration::from_millis(20);

/// The limits of all running workers together.
static WORKERS_BYTES: AtomicUsize = AtomicUsize::new(0);

/// The memory that this program's workers may take. They share its control group.
pub fn workers_bytes() -> usize {
    WORKERS_BYTES.load(Ordering::Relaxed)
}

/// The memory of a worker, in the budget and in [`workers_bytes`].
struct WorkerMemory(Reservation);

impl WorkerMemory {
    fn new(reserved: Reservation) -> WorkerMemory {
        WORKERS_BYTES.fetch_add(reserved.used(), Ordering::Relaxed);
        WorkerMemory(reserved)
    }
}

impl Drop for WorkerMemory {
    fn drop(&mut self) {
        WORKERS_BYTES.fetch_sub(self.0.used(), Ordering::Relaxed);
    }
}

/// What a pool needs of its node.
pub struct PoolOptions {
    /// The memory for the node's clients.
    pub memory: MemoryBudget,
    /// Whether clients must sign in. Otherwise they all count as one user.
    pub has_users: bool,
}

/// Runs scripts in child processes of this program.
pub struct Pool {
    options: PoolOptions,
    worker_bytes: usize,
    workers_max: usize,
    state: Arc<Mutex<State>>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// By the ticket that has started them.
    workers: BTreeMap<u64, Worker>,
    /// The connections and the arrivals of the waiting batches, by their tickets.
    waiting: BTreeMap<u64, (u32, Instant)>,
    tickets: u64,
    has_watchdog: bool,
}

struct Worker {
    process: Process,
    _memory: WorkerMemory,
    /// `None` while it runs a batch.
    pipes: Option<Pipes>,
    /// Of its last batch.
    caller: Caller,
    interrupt: Interrupt,
    /// When it became busy or idle.
    since: Instant,
    turn_ends: Instant,
}

impl Worker {
    fn is_in_turn(&self, now: Instant) -> bool {
        now < self.turn_ends && (self.pipes.is_none() || now < self.since + PAUSE_MAX)
    }

    fn is_free(&self, now: Instant) -> bool {
        self.pipes.is_some() && !self.is_in_turn(now)
    }
}

impl State {
    /// Whether no earlier batch could run in place of this one.
    fn is_next(&self, ticket: u64, share: usize, now: Instant) -> bool {
        let busy = |connection: u32| {
            self.workers
                .values()
                .filter(|worker| !worker.is_free(now) && worker.caller.connection == connection)
                .count()
        };
        self.waiting
            .iter()
            .find(|(_, (connection, _))| busy(*connection) < share)
            .is_some_and(|(next, _)| *next == ticket)
    }

    /// Whether a batch must give up its thread, so that queries without scripts go on.
    fn is_surplus(&self, ticket: u64, now: Instant) -> bool {
        self.waiting.values().next().is_some_and(|(_, arrival)| now > *arrival + BACKLOG_MAX)
            && self.waiting.range(..ticket).count() >= WAITING_MAX
    }

    /// Of the idle workers that suit, the one that was used last.
    fn idle(&self, suits: impl Fn(&Worker) -> bool) -> Option<u64> {
        let idle = self.workers.iter().filter(|(_, worker)| worker.pipes.is_some() && suits(worker));
        idle.max_by_key(|(_, worker)| worker.since).map(|(id, _)| *id)
    }
}

fn is_same_operation(last: Caller, next: Caller) -> bool {
    last == next && next.operation != MemoryAccount::default()
}

impl Pool {
    /// A pool without workers. They start when they are needed.
    pub fn new(options: PoolOptions) -> Pool {
        let budget = options.memory.bytes_max().unwrap_or(usize::MAX);
        let worker_bytes = (budget / 5).clamp(WORKER_BYTES_MIN, WORKER_BYTES_MAX);
        let workers_max = (budget / 3 / worker_bytes).clamp(WORKERS_MIN, WORKERS_MAX);
        Pool { options, worker_bytes, workers_max, state: Arc::default(), changed: Condvar::new() }
    }

    /// Waits for a worker. Returns its id, its pipes, and whether it needs a new engine.
    fn acquire(&self, caller: Caller, interrupt: &Interrupt) -> Result<(u64, Pipes, bool)> {
        let mut state = self.state.lock();
        state.tickets += 1;
        let ticket = state.tickets;
        state.waiting.insert(ticket, (caller.connection, Instant::now()));
        let chosen = loop {
            if let Err(error) = interrupt.check() {
                break Err(error);
            }
            let now = Instant::now();
            if let Some(id) =
                state.idle(|worker| worker.is_in_turn(now) && is_same_operation(worker.caller, caller))
            {
                break Ok((id, false));
            }
            if state.is_next(ticket, self.workers_max / 2, now)
                && let Some(chosen) = self.choose(&mut state, ticket, caller, now).transpose()
            {
                break chosen.map(|id| (id, true));
            }
            if state.is_surplus(ticket, now) {
                let message =
                    "Too many scripts wait for a worker. Retry later, or end the slow scripts with killOp";
                break Err(Error::new(Code::JS_INTERPRETER_FAILURE, message));
            }
            // A pause ends a turn without a notification.
            let may_pause = state.workers.values().any(|worker| worker.is_in_turn(now));
            self.changed.wait_for(&mut state, if may_pause { PAUSE_MAX } else { TICK });
        };
        state.waiting.remove(&ticket);
        let (id, begins_turn) = chosen?;
        let worker = state.workers.get_mut(&id).expect("it was chosen under this lock");
        if begins_turn {
            worker.turn_ends = Instant::now() + TURN;
            self.changed.notify_all();
        }
        let resets = !is_same_operation(worker.caller, caller);
        (worker.caller, worker.interrupt, worker.since) = (caller, interrupt.clone(), Instant::now());
        Ok((id, worker.pipes.take().expect("it is idle"), resets))
    }

    /// A free worker that may serve the caller, or a new one. `None` if the caller must wait.
    fn choose(&self, state: &mut State, ticket: u64, caller: Caller, now: Instant) -> Result<Option<u64>> {
        if let Some(id) = state.idle(|worker| is_same_operation(worker.caller, caller)) {
            return Ok(Some(id));
        }
        state.workers.retain(|_, worker| worker.pipes.is_none() || worker.process.is_alive());
        let may_serve = |worker: &Worker| {
            let is_same_user = caller.principal.is_some() && worker.caller.principal == caller.principal;
            worker.is_free(now) && (is_same_user || !self.options.has_users)
        };
        // An operation that is between two batches keeps its engine, if the pool has room for another worker.
        let is_unused =
            |worker: &Worker| worker.caller.connection == caller.connection || worker.since.elapsed() > TICK;
        if let Some(id) = state.idle(|worker| may_serve(worker) && is_unused(worker)) {
            return Ok(Some(id));
        }
        let memory = self.options.memory.reservation();
        if state.workers.len() >= self.workers_max || memory.set(self.worker_bytes).is_err() {
            if let Some(id) = state.idle(may_serve) {
                return Ok(Some(id));
            }
            match state.idle(|worker| worker.is_free(now)) {
                Some(of_another_user) => drop(state.workers.remove(&of_another_user)),
                None if state.workers.is_empty() => {}
                None => return Ok(None),
            }
            memory.set(self.worker_bytes)?;
        }
        let (process, pipes) = self.start(state).map_err(|error| {
            Error::new(
                Code::JS_INTERPRETER_FAILURE,
                format!("The process for a script cannot start: {error}"),
            )
        })?;
        let (pipes, interrupt, since) = (Some(pipes), Interrupt::default(), Instant::now());
        state.workers.insert(
            ticket,
            Worker {
                process,
                _memory: WorkerMemory::new(memory),
                pipes,
                caller,
                interrupt,
                since,
                turn_ends: since,
            },
        );
        Ok(Some(ticket))
    }

    fn start(&self, state: &mut State) -> io::Result<(Process, Pipes)> {
        if !state.has_watchdog {
            let watched = Arc::clone(&self.state);
            thread::Builder::new().name("script-watchdog".to_owned()).spawn(move || watch(&watched))?;
            state.has_watchdog = true;
        }
        Process::start(self.worker_bytes)
    }

    /// Ends a batch. Without pipes, or if it `retires`, it ends the worker too.
    fn release(&self, id: u64, pipes: Option<Pipes>, retires: bool) -> Result<()> {
        let mut state = self.state.lock();
        let mut worker = state.workers.remove(&id).expect("only its batch removes a busy worker");
        if !worker.is_in_turn(Instant::now()) {
            self.changed.notify_all();
        }
        // In these two cases the watchdog may have killed the worker, even after its reply.
        worker.interrupt.check()?;
        let message = if worker.since.elapsed() > CALL_MAX {
            format!("The script was stopped, because one call took more than {} seconds", CALL_MAX.as_secs())
        } else if pipes.is_none() {
            let limit = self.worker_bytes >> 20;
            format!(
                "The process of the script has ended: it was killed, has crashed, or needed more than {limit} MiB of memory"
            )
        } else if retires {
            return Ok(());
        } else {
            (worker.pipes, worker.since) = (pipes, Instant::now());
            state.workers.insert(id, worker);
            return Ok(());
        };
        Err(Error::new(Code::JS_INTERPRETER_FAILURE, message))
    }
}

fn watch(state: &Mutex<State>) {
    loop {
        thread::sleep(TICK);
        let mut state = state.lock();
        state.workers.retain(|_, worker| worker.pipes.is_none() || worker.since.elapsed() < IDLE_MAX);
        for worker in state.workers.values_mut().filter(|worker| worker.pipes.is_none()) {
            if worker.interrupt.reason().is_some() || worker.since.elapsed() > CALL_MAX {
                worker.process.kill();
            }
        }
        if state.workers.is_empty() {
            state.has_watchdog = false;
            return;
        }
    }
}

impl ScriptHost for Pool {
    fn run(
        &self,
        caller: Caller,
        interrupt: &Interrupt,
        program: &DocBuf,
        calls: &Calls,
    ) -> Result<Vec<Result<DocBuf>>> {
        let (id, mut pipes, resets) = self.acquire(caller, interrupt)?;
        let outcomes = pipes.exchange(resets, program, calls);
        // Freed memory still counts towards the kernel's limit. So a large value, or a script that has failed for lack of memory, could
        // make a later batch fail.
        let is_large = |bytes: usize| bytes > self.worker_bytes / 10;
        let retires = calls.lengths().iter().copied().any(is_large)
            || outcomes
                .iter()
                .flatten()
                .any(|outcome| outcome.as_ref().ok().is_none_or(|result| is_large(result.bytes().len())));
        self.release(id, outcomes.is_some().then_some(pipes), retires)?;
        Ok(outcomes.expect("a release without pipes fails"))
    }
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pool").field("workers_max", &self.workers_max).finish_non_exhaustive()
    }
}
