//! The disk space of a node: one budget for everything that writes.
//!
//! Other programs share the disk, so the budget is its measured free space. Each [`Purpose`] must leave a part of it free. As the
//! disk fills, background work stops first, then clients' writes, then replication. What frees space goes on longest, and may use
//! the ballast: space that the node has allocated in advance. Work of a known size has a [`DiskReservation`], so that two jobs
//! do not count on the same bytes.
//!
//! Invariant: no purpose gets the last eighth of the ballast. It is for the small writes that a start and a drop need
//! ([`DiskBudget::release_ballast`]).

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use base::{Code, Error};
use parking_lot::Mutex;

use crate::{Fault, Result, blocking};

const MIB: u64 = 1 << 20;
/// The ballast is half of the reserve, up to this size.
const BALLAST_BYTES_MAX: u64 = 64 * MIB;
/// Replication leaves half of the reserve, up to this size.
const REPLICATION_FLOOR_BYTES_MAX: u64 = 512 * MIB;
/// The time between two attempts of a write that waits for space.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// What disk space is used for, in the order in which a filling disk stops it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    /// Copies of shards, index builds and temporary files. They stop a little before the reserve.
    Background,
    /// Clients' writes that may add data. They leave the reserve.
    Write,
    /// Entries and snapshots from primaries on other nodes.
    Replication,
    /// Writes that remove data.
    Delete,
    /// Flushes, compactions and rewrites of the Raft log. Each lets older files go.
    Compaction,
}

impl Purpose {
    /// In their order.
    pub const ALL: [Purpose; 5] =
        [Purpose::Background, Purpose::Write, Purpose::Replication, Purpose::Delete, Purpose::Compaction];

    fn bit(self) -> u8 {
        1 << self as u8
    }

    fn may_use_ballast(self) -> bool {
        matches!(self, Purpose::Delete | Purpose::Compaction)
    }
}

/// The disk under a budget.
pub trait Volume: fmt::Debug + Send + Sync {
    /// The free space, without the ballast.
    fn free_bytes(&self) -> Result<u64>;
    /// The used and the total bytes of the disk at the last measurement of its free space.
    fn usage(&self) -> (u64, u64) {
        (0, 0)
    }
    /// The present size of the ballast.
    fn ballast_bytes(&self) -> u64;
    /// Frees a piece of the ballast. Returns false if none is left.
    fn release_ballast(&self) -> bool;
}

/// Why the budget has refused something.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shortage {
    /// What was asked for. Zero if the size is not known.
    pub wanted_bytes: u64,
    /// What is free and not reserved.
    pub free_bytes: u64,
    /// What the purpose must leave.
    pub floor_bytes: u64,
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.wanted_bytes > 0 {
            write!(f, "{} MiB are needed, ", self.wanted_bytes.div_ceil(MIB))?;
        }
        let (free, floor) = (self.free_bytes / MIB, self.floor_bytes / MIB);
        write!(f, "{free} MiB are free on the disk, and {floor} MiB are kept in reserve")
    }
}

impl Shortage {
    /// `OutOfDiskSpace` (14031). `refused` says what does not happen.
    pub fn error(self, refused: impl fmt::Display) -> Error {
        let advice = "Free some space there, delete documents, or drop collections or indexes";
        Error::new(Code::OUT_OF_DISK_SPACE, format!("{refused}: {self}. {advice}"))
    }
}

impl From<Shortage> for Fault {
    fn from(shortage: Shortage) -> Fault {
        Fault::full(shortage.to_string())
    }
}

/// The disk space of a node. Clones share it. The default has no limit.
#[derive(Clone, Debug, Default)]
pub struct DiskBudget {
    shared: Option<Arc<Shared>>,
}

#[derive(Debug)]
struct Shared {
    volume: Arc<dyn Volume>,
    reserve_bytes: u64,
    /// Held during a measurement, so that an older one never replaces a newer one.
    measuring: Mutex<()>,
    free_bytes: AtomicU64,
    /// What reservations have not written yet.
    reserved_bytes: AtomicU64,
    /// The bits of the purposes that are stopped.
    stopped: AtomicU8,
    is_closed: AtomicBool,
}

impl DiskBudget {
    /// The budget of a disk on which clients' writes leave `reserve_bytes` free.
    pub fn new(volume: Arc<dyn Volume>, reserve_bytes: u64) -> Result<DiskBudget> {
        let shared = Shared {
            volume,
            reserve_bytes,
            measuring: Mutex::new(()),
            free_bytes: 0.into(),
            reserved_bytes: 0.into(),
            stopped: 0.into(),
            is_closed: false.into(),
        };
        shared.measure()?;
        Ok(DiskBudget { shared: Some(Arc::new(shared)) })
    }

    /// The full size of the ballast for a reserve.
    pub fn ballast_bytes_for(reserve_bytes: u64) -> u64 {
        (reserve_bytes / 2).min(BALLAST_BYTES_MAX)
    }

    /// Asks the disk for its free space, and returns it. May block.
    pub fn measure(&self) -> Result<u64> {
        self.shared.as_ref().map_or(Ok(u64::MAX), |shared| shared.measure())
    }

    /// The free space at the last measurement.
    pub fn free_bytes(&self) -> u64 {
        self.shared.as_ref().map_or(u64::MAX, |shared| shared.free_bytes.load(Ordering::Relaxed))
    }

    /// See [`Volume::usage`].
    pub fn usage(&self) -> (u64, u64) {
        self.shared.as_ref().map_or((0, 0), |shared| shared.volume.usage())
    }

    /// The free space that clients' writes leave.
    pub fn reserve_bytes(&self) -> u64 {
        self.shared.as_ref().map_or(0, |shared| shared.reserve_bytes)
    }

    /// Whether writes of unknown size may go on, by the last measurement. Reservations do not stop them.
    #[inline]
    pub fn allows(&self, purpose: Purpose) -> bool {
        self.shared.as_ref().is_none_or(|shared| !shared.is_stopped(purpose))
    }

    /// The last of the purposes that are stopped. Those before it are stopped too.
    #[inline]
    pub fn stopped(&self) -> Option<Purpose> {
        let bits = self.shared.as_ref()?.stopped.load(Ordering::Relaxed);
        Purpose::ALL.get(bits.checked_ilog2()? as usize).copied()
    }

    /// [`DiskBudget::allows`], with the reason.
    pub fn check(&self, purpose: Purpose) -> std::result::Result<(), Shortage> {
        let stopped = self.shared.as_ref().filter(|shared| shared.is_stopped(purpose));
        stopped.map_or(Ok(()), |shared| Err(shared.shortage(purpose, 0, 0)))
    }

    /// The most that could be reserved, by the last measurement.
    pub fn room(&self, purpose: Purpose) -> u64 {
        let room = |shared: &Arc<Shared>| shared.room(purpose, shared.reserved_bytes.load(Ordering::Relaxed));
        self.shared.as_ref().map_or(u64::MAX, room)
    }

    /// Reserves space for work that is expected to write so many bytes, by the last measurement. Does not block.
    pub fn reserve(&self, purpose: Purpose, bytes: u64) -> std::result::Result<DiskReservation, Shortage> {
        if let Some(shared) = &self.shared {
            shared.take(purpose, bytes)?;
        }
        let floor_bytes = self.shared.as_ref().map_or(0, |shared| shared.job_floor(purpose));
        Ok(DiskReservation { budget: self.clone(), purpose, floor_bytes, left_bytes: bytes })
    }

    /// For a small write that the node cannot do without, after the disk has refused it: frees a piece of the ballast. Returns
    /// false if none is left.
    pub fn release_ballast(&self) -> bool {
        self.shared.as_ref().is_some_and(|shared| shared.volume.release_ballast())
    }

    /// The same, but blocks for a moment if no ballast is left. Returns whether to try the write again, which it does until the
    /// budget is closed.
    pub fn wait_for_space(&self) -> bool {
        let Some(shared) = &self.shared else { return false };
        if shared.volume.release_ballast() {
            return true;
        }
        std::thread::sleep(RETRY_INTERVAL);
        !shared.is_closed.load(Ordering::Relaxed)
    }

    /// The node stops: writes no longer wait for space.
    pub fn close(&self) {
        if let Some(shared) = &self.shared {
            shared.is_closed.store(true, Ordering::Relaxed);
        }
    }
}

impl Shared {
    fn measure(&self) -> Result<u64> {
        let _measuring = blocking(|| self.measuring.lock());
        let free_bytes = self.volume.free_bytes()?;
        self.free_bytes.store(free_bytes, Ordering::Relaxed);
        let stopped = Purpose::ALL.into_iter().filter(|purpose| self.usable(*purpose) < self.floor(*purpose));
        self.stopped.store(stopped.map(Purpose::bit).sum(), Ordering::Relaxed);
        Ok(free_bytes)
    }

    #[inline]
    fn is_stopped(&self, purpose: Purpose) -> bool {
        self.stopped.load(Ordering::Relaxed) & purpose.bit() != 0
    }

    /// What a purpose must leave. Once it is stopped, it needs a sixteenth more, which avoids rapid changes.
    fn floor(&self, purpose: Purpose) -> u64 {
        let (reserve, ballast) = (self.reserve_bytes, DiskBudget::ballast_bytes_for(self.reserve_bytes));
        let floor = match purpose {
            // It stops before clients' writes, and resumes with them.
            Purpose::Background if !self.is_stopped(purpose) => reserve.saturating_add(reserve / 32),
            Purpose::Background | Purpose::Write => reserve,
            Purpose::Replication => (reserve / 2).min(REPLICATION_FLOOR_BYTES_MAX),
            Purpose::Delete => ballast / 4,
            Purpose::Compaction => ballast / 8,
        };
        floor.saturating_add(if self.is_stopped(purpose) { floor / 16 } else { 0 })
    }

    /// What a job that begins now must leave. A flush that does not fit is tried again and again, and must not stop deletes each time.
    /// Close to their floor it may, because otherwise they would never free anything.
    fn job_floor(&self, purpose: Purpose) -> u64 {
        let of_deletes = self.floor(Purpose::Delete);
        match purpose == Purpose::Compaction && self.usable(purpose) >= of_deletes / 4 * 7 {
            true => of_deletes / 4 * 5,
            false => self.floor(purpose),
        }
    }

    fn usable(&self, purpose: Purpose) -> u64 {
        let ballast = if purpose.may_use_ballast() { self.volume.ballast_bytes() } else { 0 };
        self.free_bytes.load(Ordering::Relaxed).saturating_add(ballast)
    }

    fn room(&self, purpose: Purpose, reserved: u64) -> u64 {
        self.usable(purpose).saturating_sub(reserved).saturating_sub(self.job_floor(purpose))
    }

    fn shortage(&self, purpose: Purpose, wanted_bytes: u64, reserved: u64) -> Shortage {
        let free_bytes = self.usable(purpose).saturating_sub(reserved);
        Shortage { wanted_bytes, free_bytes, floor_bytes: self.job_floor(purpose) }
    }

    fn take(&self, purpose: Purpose, bytes: u64) -> std::result::Result<(), Shortage> {
        let grown = |reserved: u64| (bytes <= self.room(purpose, reserved)).then(|| reserved + bytes);
        let taken = self.reserved_bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, grown);
        taken.map(drop).map_err(|reserved| self.shortage(purpose, bytes, reserved))
    }
}

/// Space for one job. What it has not written returns to the budget when it is dropped.
#[derive(Debug)]
pub struct DiskReservation {
    budget: DiskBudget,
    purpose: Purpose,
    floor_bytes: u64,
    left_bytes: u64,
}

impl DiskReservation {
    /// Call it before each write, of about a megabyte or more: it measures the disk. The job may write more than it has reserved.
    /// Fails with [`crate::FaultKind::Full`] if the write would not leave what its purpose must, and the job is then given up.
    pub fn spend(&mut self, bytes: u64) -> Result<()> {
        self.give_back(bytes);
        let Some(shared) = &self.budget.shared else { return Ok(()) };
        loop {
            let free_bytes = shared.measure()?;
            let fits = bytes <= shared.usable(self.purpose).saturating_sub(self.floor_bytes);
            if fits && bytes <= free_bytes {
                return Ok(());
            }
            if !fits || !shared.volume.release_ballast() {
                return Err(shared.shortage(self.purpose, bytes, 0).into());
            }
        }
    }

    /// Returns bytes that are no longer needed, or that another part of the node writes.
    pub fn give_back(&mut self, bytes: u64) {
        let bytes = bytes.min(self.left_bytes);
        self.left_bytes -= bytes;
        if let Some(shared) = &self.budget.shared {
            shared.reserved_bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
    }
}

impl Drop for DiskReservation {
    fn drop(&mut self) {
        self.give_back(self.left_bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FaultKind;

    /// The free space and the ballast, in MiB.
    #[derive(Debug)]
    struct Disk(Mutex<(u64, u64)>);

    impl Volume for Disk {
        fn free_bytes(&self) -> Result<u64> {
            Ok(self.0.lock().0 * MIB)
        }

        fn ballast_bytes(&self) -> u64 {
            self.0.lock().1 * MIB
        }

        fn release_ballast(&self) -> bool {
            let (free, ballast) = &mut *self.0.lock();
            let piece = (*ballast).min(4);
            (*free, *ballast) = (*free + piece, *ballast - piece);
            piece > 0
        }
    }

    fn with_free(mebibytes: u64) -> (Arc<Disk>, DiskBudget) {
        let disk = Arc::new(Disk(Mutex::new((mebibytes, 64))));
        (disk.clone(), DiskBudget::new(disk, 1024 * MIB).expect("measures"))
    }

    #[test]
    fn purposes_stop_in_their_order_and_resume_with_a_margin() {
        let (disk, budget) = with_free(2000);
        for (space, stopped) in [
            ((1056, 64), None),
            ((1024, 64), Some(Purpose::Background)),
            ((1023, 64), Some(Purpose::Write)),
            ((0, 64), Some(Purpose::Replication)),
            ((0, 12), Some(Purpose::Delete)),
            ((0, 4), Some(Purpose::Compaction)),
            ((1087, 64), Some(Purpose::Write)),
            ((1088, 64), None),
        ] {
            *disk.0.lock() = space;
            budget.measure().expect("measures");
            assert_eq!(budget.stopped(), stopped, "{space:?}");
            assert!(Purpose::ALL.iter().all(|purpose| budget.allows(*purpose) == (Some(*purpose) > stopped)));
        }
    }

    #[test]
    fn two_jobs_do_not_get_the_same_bytes() {
        let (_, budget) = with_free(1156);
        let first = budget.reserve(Purpose::Background, 60 * MIB).expect("fits");
        let refused = budget.reserve(Purpose::Background, 60 * MIB).expect_err("does not fit");
        assert_eq!(refused.free_bytes, 1096 * MIB);
        drop(first);
        assert_eq!(budget.room(Purpose::Background), 100 * MIB);
    }

    #[test]
    fn only_work_that_frees_space_gets_ballast_and_not_all_of_it() {
        let (disk, budget) = with_free(0);
        let spend = |purpose, mebibytes: u64| {
            budget.reserve(purpose, 0).expect("nothing").spend(mebibytes * MIB).map_err(|fault| fault.kind)
        };
        assert_eq!(spend(Purpose::Background, 1), Err(FaultKind::Full));
        assert_eq!(spend(Purpose::Compaction, 45), Err(FaultKind::Full), "it would stop deletes");
        assert_eq!(*disk.0.lock(), (0, 64));
        assert_eq!(spend(Purpose::Compaction, 10), Ok(()));
        assert_eq!(*disk.0.lock(), (12, 52));
        *disk.0.lock() = (0, 12);
        assert_eq!([5, 4].map(|size| spend(Purpose::Compaction, size)), [Err(FaultKind::Full), Ok(())]);
        *disk.0.lock() = (18, 0);
        budget.measure().expect("measures");
        assert!(
            budget.allows(Purpose::Delete) && spend(Purpose::Compaction, 4).is_ok(),
            "deletes can be flushed"
        );
    }
}
