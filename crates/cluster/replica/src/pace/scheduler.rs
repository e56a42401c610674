//! The state that all tasks of a node share.
//!
//! Always holds: the CPU is measured only while tasks run beside clients, and at most once in a [`PERIOD`].

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base::{NodeId, ShardId};
use catalog::settings::{BACKGROUND_MIB_PER_SECOND, BACKGROUND_SHARE_PERCENT, Settings};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::allowance::{Allowance, CpuMeter};
use super::clients::ClientOperations;
use super::kind::{Kind, Priority};
use super::ledger::{Account, Ledger};
use super::progress::{Counter, TaskStatus};
use super::throttle::Throttles;

/// How often the allowance is decided. A waiting task asks again after this time.
const PERIOD: Duration = Duration::from_millis(100);
/// Clients count for this long after they were last served, because a task may only have stalled them. A measurement of the CPU lasts as long.
const MEMORY: Duration = Duration::from_secs(2);
/// A timer would round a shorter wait up. It is added to the next one.
const WAIT_MIN: Duration = Duration::from_millis(1);
/// A step that has waited for an election must not make its task rest for minutes.
const STEP_MAX: Duration = Duration::from_secs(2);
/// The time of [`Priority::Idle`] costs so many times as much.
const IDLE_PRICE: f64 = 10.0;
/// It also rests so many times as long as its step took. That leaves the disk to clients that are too few to be noticed.
const IDLE_REST_FACTOR: u32 = 4;
/// A larger entry of a leader may be a piece of background work.
const CLIENT_ENTRY_BYTES_MAX: usize = 16 * 1024;

/// What the operator has set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The part of the node's CPU time that background work gets even if clients want all of it. With 100, it never waits for them.
    pub share_percent: u32,
    /// The ceiling, with or without clients.
    pub bytes_per_s_max: Option<u64>,
}

impl Limits {
    /// The limits that the cluster's settings give each node.
    pub fn of(settings: &Settings) -> Limits {
        let mebibytes = u64::from(settings.number(BACKGROUND_MIB_PER_SECOND).unsigned_abs());
        Limits {
            share_percent: settings.number(BACKGROUND_SHARE_PERCENT).unsigned_abs(),
            bytes_per_s_max: (mebibytes > 0).then_some(mebibytes << 20),
        }
    }
}

impl Default for Limits {
    fn default() -> Limits {
        Limits::of(&Settings::default())
    }
}

/// What the tasks of one kind have done since the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// The bytes of their steps.
    pub bytes: u64,
    /// How long they have waited for their turn.
    pub paused: Duration,
}

/// Decides when the background work of a node runs.
#[derive(Default)]
pub struct Scheduler {
    meter: OnceLock<Arc<dyn CpuMeter>>,
    operations: ClientOperations,
    throttles: Throttles,
    state: Mutex<State>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TaskId(u64);

/// A running task.
pub(super) struct Record {
    kind: Kind,
    shard: Option<ShardId>,
    pub(super) peer: Option<NodeId>,
    pub(super) own_priority: Priority,
    /// See [`Scheduler::hurry_target`].
    urgent_until: Option<Instant>,
    /// The CPU time of the current step.
    pub(super) computed: Duration,
    /// What is done, and the total.
    pub(super) progress: Option<(Counter, u64)>,
    pub(super) is_shown: bool,
    /// When the current step began, or the earliest time for the next one.
    turn: Instant,
    bytes: Counter,
    time_account: Account,
    byte_account: Account,
}

impl Record {
    pub(super) fn priority(&self) -> Priority {
        if self.urgent_until.is_some_and(|until| Instant::now() < until) {
            Priority::Urgent
        } else {
            self.own_priority
        }
    }
}

struct State {
    limits: Limits,
    allowance: Allowance,
    time: Ledger,
    bytes: Ledger,
    /// Up to when the ledgers have their income.
    now: Instant,
    period_began: Instant,
    /// The CPU seconds of the steps of this period, without the urgent ones, and of those.
    counted_s: f64,
    urgent_s: f64,
    /// The beginning of the last period with clients, as long as they count.
    served: Option<Instant>,
    tasks: BTreeMap<TaskId, Record>,
    last_id: TaskId,
    totals: BTreeMap<Kind, Totals>,
}

impl Default for State {
    fn default() -> State {
        State {
            limits: Limits::default(),
            allowance: Allowance::default(),
            time: Ledger::default(),
            bytes: Ledger::default(),
            now: Instant::now(),
            period_began: Instant::now(),
            counted_s: 0.0,
            urgent_s: 0.0,
            served: None,
            tasks: BTreeMap::new(),
            last_id: TaskId::default(),
            totals: BTreeMap::new(),
        }
    }
}

const LISTED: &str = "a task is listed until it is dropped";

impl Scheduler {
    /// Sets the meter, once. Without one, tasks get the guaranteed share of one core, and only the estimates for their writes count.
    pub fn measure_with(&self, meter: Arc<dyn CpuMeter>) {
        self.meter.get_or_init(|| meter);
    }

    /// The current limits.
    pub fn limits(&self) -> Limits {
        self.state.lock().limits
    }

    /// Changes the limits, also for tasks that are waiting.
    pub fn set_limits(&self, limits: Limits) {
        let mut state = self.state.lock();
        state.advance();
        state.limits = limits;
        state.set_rates();
    }

    /// Whether the node serves clients. If not, a task may take larger steps.
    pub fn has_clients(&self) -> bool {
        self.current().served.is_some()
    }

    /// The running tasks, the oldest first.
    pub fn tasks(&self) -> Vec<TaskStatus> {
        let (state, now) = (self.state.lock(), Instant::now());
        let status = |task: &Record| TaskStatus {
            kind: task.kind,
            priority: task.priority(),
            shard: task.shard,
            peer: task.peer,
            bytes: task.bytes.value,
            bytes_per_s: task.bytes.per_s(now).map(|rate| rate as u64),
            done: task
                .progress
                .as_ref()
                .map(|(done, total)| done.value as f64 / done.value.max(*total).max(1) as f64),
            total: task.progress.as_ref().map(|(_, total)| *total),
            time_left: task.progress.as_ref().and_then(|(done, total)| done.time_to(*total, now)),
        };
        state.tasks.values().filter(|task| task.is_shown).map(status).collect()
    }

    /// Makes the running build and snapshots of a reshard's target urgent for a while. Any of its sources may ask for that.
    pub fn hurry_target(&self, target: ShardId, duration: Duration) {
        for task in self.state.lock().tasks.values_mut() {
            if task.shard == Some(target) && matches!(task.kind, Kind::Reshard | Kind::SnapshotSent) {
                task.urgent_until = Some(Instant::now() + duration);
            }
        }
    }

    /// What the tasks of a kind have done.
    pub fn totals(&self, kind: Kind) -> Totals {
        self.state.lock().totals.get(&kind).copied().unwrap_or_default()
    }

    /// Notes a read or a command of a client.
    pub(crate) fn count_operation(&self) {
        self.operations.count(|| 1);
    }

    /// Notes that a client's operation does the work of so many small ones.
    #[inline]
    pub fn count_work(&self, operations: impl FnOnce() -> usize) {
        self.operations.count(operations);
    }

    /// What delays the writers that outrun a copy.
    pub fn throttles(&self) -> &Throttles {
        &self.throttles
    }

    /// Notes an entry that a leader has sent. Its clients wait for this node too.
    pub(crate) fn count_entry(&self, bytes: usize) {
        if (1..=CLIENT_ENTRY_BYTES_MAX).contains(&bytes) {
            self.count_operation();
        }
    }

    pub(crate) fn thread_time(&self) -> Duration {
        self.meter.get().map_or(Duration::ZERO, |meter| meter.thread_time())
    }

    pub(super) fn add(&self, kind: Kind, shard: Option<ShardId>) -> TaskId {
        let state = &mut *self.state.lock();
        state.advance();
        let record = Record {
            kind,
            shard,
            peer: None,
            own_priority: kind.priority(),
            urgent_until: None,
            computed: Duration::ZERO,
            progress: None,
            is_shown: true,
            turn: state.now,
            bytes: Counter::new(0, state.now),
            time_account: state.time.open(),
            byte_account: state.bytes.open(),
        };
        state.last_id.0 += 1;
        state.tasks.insert(state.last_id, record);
        state.last_id
    }

    pub(super) fn remove(&self, id: TaskId) {
        self.state.lock().tasks.remove(&id);
    }

    pub(super) fn with_task<T>(&self, id: TaskId, change: impl FnOnce(&mut Record) -> T) -> T {
        change(self.state.lock().tasks.get_mut(&id).expect(LISTED))
    }

    pub(super) fn end_step(&self, id: TaskId, bytes: u64) {
        let state = &mut *self.current();
        let task = state.tasks.get_mut(&id).expect(LISTED);
        let priority = task.priority();
        let cpu_s = std::mem::take(&mut task.computed).as_secs_f64();
        // Urgent work counts like that of clients: other tasks cannot have its time.
        if priority == Priority::Urgent {
            state.urgent_s += cpu_s;
        } else {
            state.counted_s += cpu_s;
        }
        let (price, rest_factor) =
            if priority == Priority::Idle { (IDLE_PRICE, IDLE_REST_FACTOR) } else { (1.0, 0) };
        task.turn = state.now + (state.now - task.turn).min(STEP_MAX) * rest_factor;
        state.time.charge(&mut task.time_account, priority, cpu_s * price);
        if task.kind.has_ceiling() && bytes > 0 {
            state.bytes.charge(&mut task.byte_account, priority, bytes as f64);
        }
        task.bytes.set(task.bytes.value + bytes, state.now);
        state.totals.entry(task.kind).or_default().bytes += bytes;
    }

    /// How long a task must sleep before it asks again. `None` if it is its turn.
    pub(super) fn next_pause(&self, id: TaskId) -> Option<Duration> {
        let state = &mut *self.current();
        let task = state.tasks.get_mut(&id).expect(LISTED);
        let wait_s = state.time.wait_s(&task.time_account).max(state.bytes.wait_s(&task.byte_account));
        let pause = Duration::try_from_secs_f64(wait_s)
            .map_or(PERIOD, |wait| wait.max(task.turn - state.now).min(PERIOD));
        if pause < WAIT_MIN || task.priority() == Priority::Urgent {
            task.turn = state.now;
            return None;
        }
        state.totals.entry(task.kind).or_default().paused += pause;
        Some(pause)
    }

    /// The state, brought up to date.
    fn current(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        state.advance();
        if state.now - state.period_began >= PERIOD {
            self.end_period(&mut state);
        }
        state
    }

    fn end_period(&self, state: &mut State) {
        let (now, began) = (state.now, std::mem::replace(&mut state.period_began, state.now));
        let counted = std::mem::take(&mut state.counted_s) / (now - began).as_secs_f64();
        state.allowance.add_urgent(now - began, std::mem::take(&mut state.urgent_s));
        let remembered = state.served.filter(|served| now - *served < MEMORY);
        state.served = if self.operations.end_period(now - began) { Some(began) } else { remembered };
        if let Some(meter) = self.meter.get().filter(|_| state.served.is_some()) {
            state.allowance.update(meter.sample(), counted);
        }
        // The first sample beside clients also covers the time before them.
        if remembered.is_none() {
            state.allowance.expire();
        }
        state.set_rates();
    }
}

impl State {
    fn advance(&mut self) {
        let before = std::mem::replace(&mut self.now, Instant::now());
        let seconds = (self.now - before).as_secs_f64();
        self.time.advance(seconds);
        self.bytes.advance(seconds);
    }

    fn set_rates(&mut self) {
        let share = f64::from(self.limits.share_percent) / 100.0;
        self.time.set_rate((self.served.is_some() && share < 1.0).then(|| self.allowance.cores(share)));
        self.bytes.set_rate(self.limits.bytes_per_s_max.map(|rate| rate as f64));
    }
}
