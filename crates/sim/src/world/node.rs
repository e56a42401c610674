//! A simulated node: its disk, its clocks, and its process, if one runs.
//!
//! Faults and repairs change it. Invariants: at most one process uses a disk. Whoever starts or stops the process holds
//! the node's lock.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use base::{Clock, HybridClock, MonoTime, NodeId, Timestamp};
use parking_lot::Mutex;
use storage::DiskBudget;
use storage::derived::DerivedFolder;
use storage::memory::{MemoryDisk, MemoryFileSystem};
use tokio::time::Instant;

use super::World;
use super::process::Process;

/// Wall-clock time at the start of every run, in milliseconds.
const WALL_START_MS: i64 = 1_700_000_000_000;
/// Largest difference between the speed of a node's monotonic clock and that of simulated time, which leases must
/// tolerate. The ticks for election timeouts use simulated time.
pub(crate) const DRIFT_PERMILLE_MAX: i64 = 95;

/// Largest error of a wall clock that is ahead. Nodes refuse others whose clocks are ten minutes ahead, and every
/// restart may add some seconds.
const WALL_AHEAD_MS_MAX: u64 = 2 * 60_000;
/// Largest error of a wall clock that is behind: longer than the idle time after which sessions expire.
const WALL_BEHIND_MS_MAX: u64 = 60 * 60_000;

/// The state of a node.
pub(crate) struct SimulatedNode {
    id: NodeId,
    pub(crate) clock: Arc<NodeClock>,
    /// Locked while the node's process is started, stopped or paused.
    pub(crate) busy: tokio::sync::Mutex<()>,
    /// Whether its first replicas were created, which happens only once.
    pub(crate) is_founded: AtomicBool,
    /// Whether its next process runs the newer program: in a whole cluster, the first restart of a node is an upgrade.
    pub(crate) is_upgraded: AtomicBool,
    disk: Mutex<MemoryDisk>,
    /// The part of the disk with the segments of search indexes.
    files: Mutex<MemoryFileSystem>,
    /// Whether a process was started on the disk, which then holds a bound of the clock.
    is_disk_used: AtomicBool,
    /// The last time that its clock sent to another node.
    told: Mutex<Timestamp>,
    process: Mutex<Option<Arc<Process>>>,
}

/// A node's clocks.
pub(crate) struct NodeClock {
    started: Instant,
    drift_permille: AtomicI64,
    /// The error of the wall clock; positive if it is ahead.
    wall_ahead_ms: AtomicI64,
}

impl SimulatedNode {
    pub(crate) fn new(id: NodeId, started: Instant) -> SimulatedNode {
        let clock =
            NodeClock { started, drift_permille: AtomicI64::new(0), wall_ahead_ms: AtomicI64::new(0) };
        SimulatedNode {
            id,
            clock: Arc::new(clock),
            busy: tokio::sync::Mutex::new(()),
            is_founded: AtomicBool::new(false),
            is_upgraded: AtomicBool::new(false),
            disk: Mutex::default(),
            files: Mutex::default(),
            is_disk_used: AtomicBool::new(false),
            told: Mutex::default(),
            process: Mutex::new(None),
        }
    }

    /// Its disk.
    pub(crate) fn disk(&self) -> MemoryDisk {
        self.disk.lock().clone()
    }

    /// The folder of its segments.
    pub(crate) fn segment_folder(&self) -> DerivedFolder {
        let system = Arc::new(self.files.lock().clone());
        // The limit is never reached, because which file would be closed does not depend on the seed.
        DerivedFolder {
            system,
            path: "/segments".into(),
            budget: DiskBudget::default(),
            open_files_max: 4_096,
            keyring: Default::default(),
        }
    }

    /// Replaces the disk by an empty one. Also corrects the wall clock, because without its disk the node has no other
    /// source of time.
    pub(crate) fn wipe(&self) {
        *self.disk.lock() = MemoryDisk::new();
        *self.files.lock() = MemoryFileSystem::default();
        self.is_disk_used.store(false, Ordering::SeqCst);
        *self.told.lock() = Timestamp::default();
        self.clock.correct_time();
    }

    /// Replaces the disk by a copy or a snapshot, whose bound of the clock may be older.
    pub(crate) fn replace_disk(&self, disk: MemoryDisk) {
        *self.disk.lock() = disk;
        *self.told.lock() = Timestamp::default();
    }

    /// Sets the wall clock to a wrong time. Returns how far it is ahead, or `None` if the disk is new: with a clock that
    /// is far behind and nothing on its disk, a node would refuse all others until somebody corrects the clock.
    pub(crate) fn set_wrong_time(&self, world: &World) -> Option<i64> {
        self.is_disk_used.load(Ordering::SeqCst).then(|| self.clock.set_wrong_time(world))
    }

    /// The time that its process sends to another node. Fails when the clock went back.
    pub(crate) fn tell(&self, clock: &HybridClock) -> Result<Timestamp, String> {
        let now = clock.now();
        let before = std::mem::replace(&mut *self.told.lock(), now);
        match now < before {
            true => Err(format!("the clock of {} went back from {before} to {now}", self.id)),
            false => Ok(now),
        }
    }

    /// The running process.
    pub(crate) fn process(&self) -> Option<Arc<Process>> {
        self.process.lock().clone()
    }

    /// Starts a process on the disk, with only a replica host; [`crate::boot`] adds the rest. Fails with the error
    /// that the process would report.
    pub(crate) async fn start_host(&self, world: &Arc<World>) -> Result<Arc<Process>, String> {
        world.trace(&format!("{} starts", self.id));
        if world.options.counts_rounds_on.is_none() {
            self.clock.set_drift(world);
        }
        let started = Process::start(world, self.id).await;
        let process = started.map_err(|fault| format!("{} does not start: {fault}", self.id))?;
        self.is_disk_used.store(true, Ordering::SeqCst);
        let process = Arc::new(process);
        *self.process.lock() = Some(process.clone());
        process.watch();
        Ok(process)
    }

    /// Kills the process at once. Its unsynced writes remain in the page cache.
    pub(crate) fn kill(&self) {
        if let Some(process) = self.process.lock().take() {
            process.end();
            // What the process removes while its tasks are dropped does not count.
            let mut files = self.files.lock();
            *files = files.crash();
        }
    }

    /// As [`SimulatedNode::kill`], but unsynced writes may be lost or torn.
    pub(crate) fn power_off(&self, world: &World) {
        self.kill();
        self.disk().crash(&mut |bound| world.choose(bound));
        self.files.lock().lose_power(&mut |bound| world.choose(bound));
    }
}

impl NodeClock {
    /// Changes the speed of the monotonic clock. This must only happen while no process runs, because the clock would
    /// go back.
    fn set_drift(&self, world: &World) {
        let max = DRIFT_PERMILLE_MAX;
        let between = i64::try_from(world.choose(2 * max.unsigned_abs() + 1)).expect("small") - max;
        self.drift_permille.store(world.pick(&[-max, 0, max, between]), Ordering::SeqCst);
    }

    /// Sets the wall clock to a wrong time. Returns how far it is ahead.
    fn set_wrong_time(&self, world: &World) -> i64 {
        let (behind_ms_max, ahead_ms_max) =
            world.pick(&[(10_000, 10_000), (WALL_BEHIND_MS_MAX, 0), (WALL_BEHIND_MS_MAX, WALL_AHEAD_MS_MAX)]);
        let ahead_ms = world.choose(behind_ms_max + ahead_ms_max + 1);
        let ahead_ms =
            i64::try_from(ahead_ms).expect("minutes") - i64::try_from(behind_ms_max).expect("minutes");
        self.set_ahead(ahead_ms);
        ahead_ms
    }

    /// Sets the error of the wall clock.
    pub(crate) fn set_ahead(&self, ahead_ms: i64) {
        self.wall_ahead_ms.store(ahead_ms, Ordering::SeqCst);
    }

    /// Sets the wall clock to a time, from which it drifts on.
    pub(crate) fn set_wall_ms(&self, wall_ms: i64) {
        self.wall_ahead_ms.fetch_add(wall_ms - self.wall_ms(), Ordering::SeqCst);
    }

    /// Corrects the wall clock.
    pub(crate) fn correct_time(&self) {
        self.wall_ahead_ms.store(0, Ordering::SeqCst);
    }

    fn passed(&self) -> Duration {
        let permille = 1_000 + self.drift_permille.load(Ordering::SeqCst);
        let permille = u32::try_from(permille).expect("no clock stands still");
        self.started.elapsed() * permille / 1_000
    }
}

impl Clock for NodeClock {
    fn monotonic(&self) -> MonoTime {
        MonoTime(self.passed())
    }

    fn wall_ms(&self) -> i64 {
        let passed_ms = i64::try_from(self.passed().as_millis()).expect("a run takes minutes");
        WALL_START_MS + passed_ms + self.wall_ahead_ms.load(Ordering::SeqCst)
    }
}
