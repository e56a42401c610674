//! Reads that miss the caches (`docs/decisions/112-waiting-for-the-disk.md`).
//!
//! Usually such a read waits for the disk, while another thread takes over the other tasks of its own (`waiting`). A caller that must
//! not wait, or that wants many blocks at once, reads within [`Misses::collect`] instead. A miss is then noted, and fails with a fault
//! of the kind `WouldBlock`. [`Misses::load`] reads all noted blocks in parallel, and the caller tries again.
//! On a very quick disk, neither way involves another thread (`disk_speed`).
//!
//! Invariants: no read outside of `collect` fails with `WouldBlock`. Within a budget, a loaded block is held until its `Misses` are
//! dropped, so that the next attempt finds it whatever the cache has evicted.

mod disk_speed;
mod quota;
mod read_threads;
#[cfg(test)]
mod tests;
mod waiting;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use bytes::Bytes;

pub(crate) use self::disk_speed::DiskSpeed;
pub use self::quota::{Quota, Share};
pub use self::read_threads::{has_free_read_thread, spawn_read};
pub use self::waiting::{Scheduler, has_scheduler, is_crowded, set_scheduler, wait, waits};
use crate::{Fault, Result, View};

/// Most blocks that are noted for one [`Misses::load`].
const WANTED_MAX: usize = 4_096;
/// A lookup needs a filter, an index and a data block, one after the other.
pub const LOOKUP_LOADS: usize = 3;
/// The bytes of all held blocks of the process.
static HELD_BYTES: Quota = Quota::new(32 << 20);

/// Names a block within its store.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BlockId(pub(crate) u64, pub(crate) u64);

/// A block that no cache has.
pub(crate) trait ColdBlock: Send + 'static {
    /// Waits for the disk, and returns the bytes in the form in which they are held.
    fn read(&self) -> Result<Bytes>;

    /// Checks and decompresses them, unless `read` has. The thread that uses the block does it, because cached blocks from dozens of
    /// read threads would leave partly used pages in the heap of each.
    fn restore(&self, read: Bytes) -> Result<Bytes> {
        Ok(read)
    }

    /// Adds it to the store's cache.
    fn cache(&self, plain: &Bytes);

    /// `None` if its reads are not timed, and count as slow.
    fn disk(&self) -> Option<&DiskSpeed> {
        None
    }
}

impl dyn ColdBlock {
    fn is_quick(&self) -> bool {
        self.disk().is_some_and(DiskSpeed::is_quick)
    }

    fn read_timed(&self) -> Result<Bytes> {
        self.disk().map_or_else(|| self.read(), |disk| disk.time(|| self.read()))
    }
}

/// The blocks of one store that some reads have missed.
#[derive(Default)]
pub struct Misses(Option<Box<Blocks>>);

#[derive(Default)]
struct Blocks {
    wanted: BTreeMap<BlockId, Box<dyn ColdBlock>>,
    /// A failed load is held too, so that the read which needs the block reports it.
    held: BTreeMap<BlockId, (Result<Bytes>, Share)>,
}

/// What a miss of this thread does.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Wait,
    WaitAndHold,
    Collect,
    /// The same after the first miss.
    Missed,
}

thread_local! {
    static MODE: Cell<Mode> = const { Cell::new(Mode::Wait) };
    static CURRENT: RefCell<Misses> = const { RefCell::new(Misses(None)) };
}

/// Lends misses to the thread, until it is dropped.
struct Scope<'a> {
    misses: &'a mut Misses,
    outer: Mode,
}

impl Misses {
    /// Runs reads that do not wait for the disk.
    #[inline]
    pub fn collect<T>(&mut self, reads: impl FnOnce() -> T) -> T {
        let _scope = Scope::enter(self, Mode::Collect);
        reads()
    }

    /// Runs reads that wait, and holds the blocks that they have waited for.
    pub fn hold<T>(&mut self, reads: impl FnOnce() -> T) -> T {
        let _scope = Scope::enter(self, Mode::WaitAndHold);
        reads()
    }

    /// Whether a read has failed with `WouldBlock` since the last load.
    #[inline]
    pub fn need_load(&self) -> bool {
        self.noted() > 0
    }

    /// The number of blocks that the next load reads.
    #[inline]
    pub fn noted(&self) -> usize {
        self.0.as_ref().map_or(0, |blocks| blocks.wanted.len())
    }

    /// Whether the next load will probably be too short to be worth another thread.
    pub fn is_quick(&self) -> bool {
        self.0.iter().flat_map(|blocks| blocks.wanted.values()).all(|block| block.is_quick())
    }

    /// Reads the noted blocks in parallel, and waits for all of them.
    pub fn load(&mut self) {
        let Some(blocks) = self.0.as_mut().filter(|blocks| !blocks.wanted.is_empty()) else { return };
        let mut wanted = std::mem::take(&mut blocks.wanted).into_iter().peekable();
        // A held block enters the cache at its first use. Otherwise the cache would take that use for a second one.
        let load = |(id, block): (BlockId, Box<dyn ColdBlock>)| {
            let read = block.read_timed();
            let Some(share) = HELD_BYTES.try_take(read.as_ref().map_or(0, Bytes::len)) else {
                block.cache(&block.restore(read.ok()?).ok()?);
                return None;
            };
            Some((id, (read, share)))
        };
        // These overlap too, because their misses of the page cache have started the reads.
        while let Some(quick) = wanted.next_if(|(_, block)| block.is_quick()) {
            blocks.held.extend(waiting::in_place(|| load(quick)));
        }
        if wanted.peek().is_some() {
            blocks.held.extend(wait(|| read_threads::map(wanted.collect(), load)).into_iter().flatten());
        }
    }
}

impl Scope<'_> {
    #[inline]
    fn enter(misses: &mut Misses, mode: Mode) -> Scope<'_> {
        CURRENT.with_borrow_mut(|current| std::mem::swap(current, misses));
        Scope { misses, outer: MODE.replace(mode) }
    }
}

impl Drop for Scope<'_> {
    #[inline]
    fn drop(&mut self) {
        CURRENT.with_borrow_mut(|current| std::mem::swap(current, self.misses));
        MODE.set(self.outer);
    }
}

/// Marks the point after which the work within [`Misses::collect`] cannot be repeated, so later reads wait. Fails if an earlier
/// read has missed, even if its fault was not passed on. Does nothing outside of `collect`.
#[inline]
pub fn stop_collecting() -> Result<()> {
    match MODE.get() {
        Mode::Missed => return Err(Fault::would_block()),
        Mode::Collect => MODE.set(Mode::Wait),
        Mode::Wait | Mode::WaitAndHold => {}
    }
    Ok(())
}

/// Repeats reads until they miss nothing, or as often as a lookup may need. The misses of each attempt overlap. Returns the result
/// of the last attempt, whose reads may still have failed with `WouldBlock`.
pub fn overlapped<T>(mut reads: impl FnMut() -> T) -> T {
    let mut misses = Misses::default();
    for _ in 0..LOOKUP_LOADS {
        let result = misses.collect(&mut reads);
        if !misses.need_load() {
            return result;
        }
        misses.load();
    }
    misses.collect(reads)
}

/// Looks up keys ahead of their use, and passes their positions and values to `found`, in any order. It may leave keys out, and
/// does so after a fault, which a [`View::get`] of the key then reports.
pub fn get_ahead(view: &dyn View, keys: &[Bytes], found: &mut dyn FnMut(usize, Option<Bytes>)) {
    let mut open = Vec::from_iter(keys.iter().enumerate());
    overlapped(|| open.retain(|(position, key)| view.get(key).map(|value| found(*position, value)).is_err()));
}

fn wait_for(block: &dyn ColdBlock) -> Result<Bytes> {
    let read = || block.read_timed();
    if block.is_quick() { waiting::in_place(read) } else { wait(read) }
}

/// Reads a block that the store's cache lacks. `at_once` returns it if that needs no disk.
pub(crate) fn read(
    id: BlockId,
    block: impl ColdBlock,
    at_once: impl FnOnce() -> Option<Result<Bytes>>,
) -> Result<Bytes> {
    let held = CURRENT.with_borrow(|misses| Some(misses.0.as_ref()?.held.get(&id)?.0.clone()));
    let plain = match (held.map(|read| block.restore(read?)).or_else(at_once), MODE.get()) {
        (Some(plain), _) => plain?,
        (None, Mode::Wait) => block.restore(wait_for(&block)?)?,
        (None, Mode::WaitAndHold) => {
            let read = wait_for(&block)?;
            let held = HELD_BYTES.try_take(read.len()).map(|share| (id, (Ok(read.clone()), share)));
            CURRENT.with_borrow_mut(|misses| misses.0.get_or_insert_default().held.extend(held));
            block.restore(read)?
        }
        (None, Mode::Collect | Mode::Missed) => {
            MODE.set(Mode::Missed);
            CURRENT.with_borrow_mut(|misses| {
                let wanted = &mut misses.0.get_or_insert_default().wanted;
                if wanted.len() < WANTED_MAX {
                    wanted.insert(id, Box::new(block));
                }
            });
            return Err(Fault::would_block());
        }
    };
    block.cache(&plain);
    Ok(plain)
}
